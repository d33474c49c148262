//! Checks that the process may make every change of a plan, on the mounts and through the links
//! that the directories really have. Nothing is written.

use super::inspect::{DataDirectoryInspection, StorePaths};
use crate::daemon::placeholders::is_placeholder;
use paxos_runtime::storage::location::{check_removable, check_writable_directory, check_writable_store};
use paxos_storage::planner::{DataDirectoryPlan, Step};
use std::path::PathBuf;

/// Returns the message of an operation that was refused for the reason `why`.
pub(crate) fn nothing_changed(why: String) -> String {
    format!("nothing was changed: {why}")
}

/// Fails if a step of `plan` would not be permitted, or if the node could not open its store
/// afterwards. The start also creates files in `other_directories`.
pub(super) fn check_permissions(
    plan: &DataDirectoryPlan,
    found: &DataDirectoryInspection,
    other_directories: &[PathBuf],
) -> Result<(), String> {
    let StorePaths { store, new, etcd } = &found.paths;
    // `node recover` must work even if the survivor's disk has become read-only.
    let Some(etcd) = etcd else { return check_writable_store(new) };
    let has = |step| plan.steps.contains(&step);
    check_writable_directory(&etcd.member)?;
    other_directories.iter().try_for_each(|it| check_writable_directory(it))?;
    if has(Step::ActivateNewStore) {
        check_removable(new)?;
    }
    if has(Step::MoveOldStoreAside) {
        check_removable(store)?;
    } else {
        check_writable_store(if has(Step::ActivateNewStore) { new } else { store })?;
    }
    let snap = etcd.member.join("snap");
    if snap.is_dir() && !is_placeholder(&snap.join("db")) {
        check_writable_directory(&snap)?;
    }
    if has(Step::LinkSeed) {
        etcd.link_directories().iter().try_for_each(|it| check_removable(it))?;
    }
    if has(Step::ClearEtcd) {
        etcd.original_files().map_err(|error| error.to_string())?.iter().try_for_each(|it| check_removable(it))?;
    }
    Ok(())
}
