//! Prepares the data directory for a start. [`paxos_storage::planner`] decides which steps
//! are needed.

use super::bootstrap::{BootstrapIdentity, own_peer_urls};
use super::directory::{self, read_bootstrap};
use super::flags::Flags;
use super::options::ConfigFromFlags;
use super::{bootstrap_marker, founder, security, urls};
use crate::daemon::directory::{
    DirectoryPlanInputs, RecoveredClusterState, Settings, StorePaths, Takeover, apply, has_store,
    inspect_data_directory, may_retire_old_data_directory, retire_old_data_directory,
};
use crate::daemon::serve::{LocalNodeId, SafetyOverrides, check_start_preconditions};
use crate::daemon::spare_bootstrap;
use crate::server::Config;
use paxos_runtime::memory::Gauge;
use paxos_storage::planner::{Outcome, Request, Step};

/// Prepares the data directory. Returns the cluster's configuration, and which node of that
/// configuration this member is. A new member of an existing cluster first asks the other members
/// for its identity.
pub(crate) async fn prepare_data_directory(
    flags: &Flags,
    memory: Gauge,
    overrides: SafetyOverrides,
) -> Result<(Config, LocalNodeId), String> {
    let directory = directory::resolve_from_flags(flags)?;
    let mut options = ConfigFromFlags::parse_non_tls_flags(flags, memory)?;
    let paths = StorePaths::from(directory.clone());
    let force_new_cluster = flags.is_true("force-new-cluster");
    let missing_marker = bootstrap_marker::missing_marker_path(flags)?;
    spare_bootstrap::restore(&paths.store);
    let has_store = has_store(&paths.store);
    let known = read_bootstrap(&paths.store, flags)?;
    if has_store && known.is_none() && directory.seed().file.exists() {
        return Err(format!(
            "{} has files but no store, so the pending restore of an etcd snapshot cannot begin. Move \
             that folder aside, and start again",
            paths.store.display()
        ));
    }
    let old = known.clone().unwrap_or_default();
    let config = options.config();
    let founders = old.initial_members.len();
    // The log lacks the addresses of members that had not registered when this one stopped.
    let first_address = |list: &str| Some(urls::Url::parse("initial-cluster", list.split(',').next()?).ok()?.address);
    let listed = Vec::from_iter(old.initial_members.iter().map_while(|(_, list)| first_address(list)));
    let uses_seed = old.snapshot_digest.is_some();
    let settings = Settings { jump: options.store.revision_jump, config, initial_member_count: founders, uses_seed };
    let mut found = inspect_data_directory(Request::Start { force_new_cluster }, paths, &settings)?;
    let plan = found.plan()?;

    // If the start may still be refused, create self-signed certificates in a temporary directory
    // first, so that a refused start leaves no new certificates in the data directory.
    let uses_auto_tls = flags.is_true("auto-tls") || flags.is_true("peer-auto-tls");
    let may_refuse =
        matches!(plan.steps[..], [Step::Check(_), ..]) || may_retire_old_data_directory(&found.paths.store);
    let trial_directory = (uses_auto_tls && may_refuse).then(|| tempfile::tempdir().ok()).flatten();
    options.apply_tls_flags(trial_directory.as_ref().map_or(&directory.member, |it| it.path()))?;

    let mut new = None;
    let mut left_out = Vec::new();
    let mut seed_bytes = 0;
    let bootstrap = match (plan.result, known) {
        (Outcome::Unchanged, Some(known)) => {
            if found.old.is_some() {
                tracing::info!(
                    "--force-new-cluster has no effect, since this is the only member of the cluster already"
                );
            } else if force_new_cluster {
                tracing::warn!(
                    "--force-new-cluster is ignored, since it was also set at the previous start. To use \
                     the flag again, first start this member once without the flag"
                );
            }
            known
        }
        (Outcome::Unchanged, None) => {
            if !has_store {
                crate::daemon::directory::check_space_for_first_start(&found.paths.store)?;
                bootstrap_marker::explain_missing_data(flags);
            }
            let bootstrap = BootstrapIdentity::from_flags(flags, &options.config(), missing_marker.is_some()).await?;
            if !bootstrap.initial_members.is_empty() {
                directory::fail_if_only_placeholder_files(&directory)?;
            }
            bootstrap
        }
        (Outcome::Recovered, _) => {
            let survivor =
                found.old.as_ref().expect("the old store should have been found, because a recovery was planned");
            bootstrap_for_forced_cluster(flags, old, new.insert(settings.build_recovered_cluster(survivor, &[])))
        }
        (Outcome::Resumed, _) => read_bootstrap(&found.paths.new, flags)?
            .ok_or("cannot resume the interrupted recovery, because the recovered store has disappeared")?,
        (Outcome::Seeded { is_alone }, _) => {
            let data = found.etcd.take().map_or_else(|| directory.open_moved_etcd_db(), Ok)?;
            let member =
                founder::initial_member_from_etcd_data(found.etcd.insert(data), is_alone, flags, options.limits())?;
            left_out = member.left_out;
            seed_bytes = member.disk_bytes;
            member.bootstrap
        }
    };

    let (config, local_node) = options.to_member_config(&bootstrap, &directory, has_store)?;
    let start = || check_start_preconditions(&config.node, local_node, overrides, true);
    if plan.result == Outcome::Unchanged {
        retire_old_data_directory(&config.node, local_node.index(), bootstrap.node, start()).await?;
    }
    let bytes = serde_json::to_vec(&bootstrap).map_err(|error| error.to_string())?;
    let has_trial = |folder: &&str| trial_directory.as_ref().is_some_and(|it| it.path().join(folder).exists());
    let certificates = security::SELF_SIGNED_DIRECTORIES.into_iter().filter(has_trial);
    let mut other_directories = Vec::from_iter(certificates.map(|folder| directory.member.join(folder)));
    other_directories.extend(missing_marker.as_ref().map(|marker| marker.with_file_name(".")));
    let inputs = DirectoryPlanInputs {
        start: Some(start()),
        new,
        bootstrap: bytes,
        seed_bytes,
        solo_restore: Some(crate::daemon::directory::SingleMemberRestore { config: &config.node, left_out }),
        takeover: Some(Takeover {
            listed: listed.iter().map(String::as_str).collect(),
            ..Takeover::by_node(&config.node, local_node.index())
        }),
        other_directories,
    };
    apply(&plan, found, inputs).await?;
    if trial_directory.is_some() {
        options.apply_tls_flags(&directory.member)?;
    }
    security::copy_self_signed_certificates_to_etcd_paths(&directory);
    let (config, local_node) = options.to_member_config(&bootstrap, &directory, has_store)?;
    if let Some(marker) = missing_marker {
        // Create the marker file, which forbids bootstrapping again, only after
        // `check_start_preconditions` has passed. Otherwise a first start that fails because of a
        // port or a certificate could not be repeated.
        check_start_preconditions(&config.node, local_node, overrides, true).await?;
        bootstrap_marker::create(&marker)?;
    }
    Ok((config, local_node))
}

/// Returns this member's identity after `--force-new-cluster`, as the only member of the `new`
/// cluster. `old` is its identity in the previous cluster.
fn bootstrap_for_forced_cluster(
    flags: &Flags,
    old: BootstrapIdentity,
    new: &RecoveredClusterState,
) -> BootstrapIdentity {
    let names_urls =
        flags.explicit_value("initial-cluster").or(flags.explicit_value("initial-advertise-peer-urls")).is_some();
    let peer_urls =
        own_peer_urls(flags).ok().filter(|_| names_urls).map_or(old.peer_urls, |own| urls::to_comma_list(&own));
    BootstrapIdentity { cluster: new.name.clone(), node: new.node, peer_urls, ..BootstrapIdentity::default() }
}
