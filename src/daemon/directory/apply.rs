//! Executes the steps of a plan from [`paxos_model::storage::planner`] on the file system.

use super::etcd_files::{EtcdData, EtcdDirectory};
use super::inspect::{
    DataDirectoryInspection, FORCE_NEW_CLUSTER_MARKER_FILE, REPLACED_STORE_DIRECTORY_PREFIX, StorePaths,
};
use super::origin::{ORIGIN_FILE, RecoveryOrigin};
use super::survivor::RecoveredClusterState;
use crate::addresses::NodeSockets;
use crate::daemon::{files, placeholders};
use crate::service::revision_jump;
use crate::storage::Store;
use crate::storage::disk::DiskStore;
use crate::transport::pins::Pins;
use futures_util::future::LocalBoxFuture;
use paxos_model::mvcc::Mvcc;
use paxos_model::storage::planner::{DataDirectoryPlan, Precondition, Step};
use paxos_runtime::cluster::recovery::RETIREMENT_MARKER_FILE;
use paxos_runtime::options::Options;
use paxos_runtime::storage::{
    BOOTSTRAP_FILE, NEW_TOKEN_HASH_FILE, STORE_FILE, free_bytes_required_for_store, free_disk_bytes,
};
use paxos_runtime::transport::joining::find_running_member;
use paxos_runtime::transport::predecessors::PredecessorFile;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::error::Error;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The directory to which the files of an earlier recovery attempt are moved.
const ABANDONED_RECOVERY_DIRECTORY: &str = "abandoned-recovery";

/// A future that fails if the node would be unable to start. It yields the node's bound sockets,
/// unless the caller has already bound them.
pub type StartPreflightFuture<'a> = LocalBoxFuture<'a, Result<Option<NodeSockets>, String>>;

/// The inputs that the steps of a plan need. Each kind of request (a start or a recovery) uses only
/// some of the fields.
#[derive(Default)]
pub struct DirectoryPlanInputs<'a> {
    pub start: Option<StartPreflightFuture<'a>>,
    pub new: Option<RecoveredClusterState>,
    /// The bytes to write to `bootstrap.json`, the file that records which cluster member this node
    /// is.
    pub bootstrap: Vec<u8>,
    /// The disk space, in bytes, that the keys imported from etcd's database or snapshot may need.
    pub seed_bytes: u64,
    pub solo_restore: Option<SingleMemberRestore<'a>>,
}

/// Describes a start with `--force-new-cluster` on a restored etcd snapshot. This member then forms
/// a cluster alone, although the snapshot was restored for several initial members.
pub struct SingleMemberRestore<'a> {
    pub config: &'a Options,
    /// The peer addresses of the other initial members. The start is refused if one of them
    /// answers.
    pub left_out: Vec<String>,
}

/// The state of a plan while it is being executed.
struct PlanExecution<'a> {
    found: DataDirectoryInspection,
    inputs: DirectoryPlanInputs<'a>,
    /// The node's sockets. They stay bound until the plan has been executed, so that a second
    /// process with the same flags fails before it changes any file.
    sockets: Option<NodeSockets>,
    /// The new store, while it is being built.
    building: Option<DiskStore<Mvcc>>,
}

/// Executes the steps of `plan`. `found` describes the contents of the data directory from which
/// the plan was made.
pub async fn apply(
    plan: &DataDirectoryPlan,
    found: DataDirectoryInspection,
    inputs: DirectoryPlanInputs<'_>,
) -> Result<(), String> {
    let mut operation = PlanExecution { found, inputs, sockets: None, building: None };
    for step in plan.steps.iter().copied() {
        if let Step::Check(need) = step {
            operation.check_precondition(need).await?;
        } else if let Err(error) = operation.execute_step(step) {
            let place = if step == Step::Retire { &operation.found.paths.store } else { operation.target_directory() };
            let why = format!("{} cannot be written: {error}", place.display());
            if !plan.may_fail(step) {
                let is_before_activation = matches!(step, Step::CreateNewStore | Step::FillNewStore | Step::LinkSeed);
                operation.remove_unfinished_store();
                return Err(if is_before_activation { format!("{why}. The old data is unchanged") } else { why });
            }
            let effect = if step == Step::Retire {
                "The old data directory could not be marked as retired: do not start a node on it"
            } else {
                "Some unused files could not be cleaned up, but the operation continues"
            };
            tracing::warn!("{why}. {effect}");
        }
    }
    Ok(())
}

/// Returns `path` if it exists, or else its nearest ancestor that does.
fn nearest_existing_ancestor(path: &Path) -> &Path {
    path.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."))
}

/// Lists the files of the store in `data`, in a safe order for removal. The database comes first,
/// since no node starts without it. The origin file comes last, since it marks the remaining files
/// as leftovers of a recovery.
fn store_files_in_removal_order(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(data)?.map(|file| Ok(file?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.is_file());
    paths.sort_by_key(|path| (!path.ends_with(STORE_FILE), path.ends_with(ORIGIN_FILE)));
    Ok(paths)
}

impl PlanExecution<'_> {
    /// Returns the directory in which the operation writes.
    fn target_directory(&self) -> &Path {
        self.found.paths.etcd.as_ref().map_or(&self.found.paths.new, |etcd| &etcd.member)
    }

    fn etcd_directory(&self) -> &EtcdDirectory {
        self.found
            .paths
            .etcd
            .as_ref()
            .expect("etcd's paths should be set, because only `paxos-etcd` plans steps on etcd's files")
    }

    fn etcd_data(&self) -> &EtcdData {
        self.found.etcd.as_ref().expect("etcd's data should have been found, because the plan has steps that use it")
    }

    async fn check_precondition(&mut self, need: Precondition) -> Result<(), String> {
        match need {
            Precondition::Start => {
                self.sockets = self
                    .inputs
                    .start
                    .take()
                    .expect("the caller should supply a startup check, because the plan starts a node")
                    .await?
            }
            Precondition::Permission => {
                let StorePaths { new, etcd, .. } = &self.found.paths;
                let of_etcd = etcd.iter().filter(|_| self.found.etcd.is_some());
                let mut paths = Vec::from_iter(of_etcd.flat_map(|it| [it.member.join("snap"), it.wal.clone()]));
                paths.extend([nearest_existing_ancestor(self.target_directory()).into(), new.join(STORE_FILE)]);
                for path in paths.iter().filter(|path| path.exists()) {
                    accessat(CWD, path, Access::WRITE_OK, AtFlags::empty()).map_err(|error| {
                        format!("nothing was changed: {} cannot be written: {error}", path.display())
                    })?;
                }
            }
            Precondition::Space => {
                let (bytes, freed) = match &self.inputs.new {
                    // The size of the current keys and values is only a lower bound for the new
                    // store. `Step::FillNewStore` checks the real size, before the new store is
                    // activated.
                    Some(new) => (new.state.snapshot.machine.current_keys_disk_bytes(), self.unfinished_store_bytes()),
                    None => {
                        (self.inputs.seed_bytes, self.etcd_data().bytes_freed_by_deleting_wal(self.etcd_directory()))
                    }
                };
                let needed = free_bytes_required_for_store(bytes);
                let free = free_disk_bytes(nearest_existing_ancestor(self.target_directory())).saturating_add(freed);
                if needed >= free {
                    let upper_bound_mib =
                        self.inputs.new.as_ref().map(|_| free_bytes_required_for_store(3 * bytes).div_ceil(1 << 20));
                    let upper_bound_note = upper_bound_mib
                        .map(|mib| format!(". The new store may need up to {mib} MiB"))
                        .unwrap_or_default();
                    let needed = needed.div_ceil(1 << 20);
                    let folder = self.target_directory().display();
                    let free = free >> 20;
                    return Err(format!(
                        "nothing was changed: the new store needs more than {needed} MiB, and the file system of {folder} has \
                         {free} MiB of free space{upper_bound_note}"
                    ));
                }
            }
            Precondition::NoOtherInitialMember => {
                let known = self.inputs.solo_restore.as_ref().zip(self.sockets.as_ref());
                let (SingleMemberRestore { config, left_out: others }, sockets) = known.expect(
                    "the other members and the bound sockets should be known, because the start check ran first",
                );
                if let Some(other) = find_running_member(others, &config.nodes[0].rpc, &sockets.peers, config).await? {
                    return Err(format!(
                        "nothing was changed: --force-new-cluster would restore the snapshot alone, but another member of \
                         this restore answers at {other}. Remove the flag. To start alone, first stop the other members"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the size of the unfinished store that `--force-new-cluster` deletes before it starts
    /// over.
    fn unfinished_store_bytes(&self) -> u64 {
        let StorePaths { new, etcd, .. } = &self.found.paths;
        let is_discarded = etcd.is_some() && !new.join(BOOTSTRAP_FILE).exists();
        new.join(STORE_FILE).metadata().ok().filter(|_| is_discarded).map_or(0, |file| file.len())
    }

    /// Executes one step that changes files.
    fn execute_step(&mut self, step: Step) -> Result<(), Box<dyn Error>> {
        let StorePaths { store, new, etcd } = &self.found.paths;
        match step {
            Step::Check(_) => {}
            Step::DeleteNewStore => files::remove(new)?,
            Step::MoveNewStoreAside => self.move_earlier_attempt_aside()?,
            Step::CreateNewStore => self.create_new_store()?,
            Step::FillNewStore => {
                let (cluster, building) = self
                    .inputs
                    .new
                    .take()
                    .zip(self.building.as_mut())
                    .expect("the new store should be open, because `CreateNewStore` precedes `FillNewStore`");
                building.commit(&cluster.state)?;
                let usage = building.usage();
                if usage.is_nearly_full() && usage.limit < (cluster.config.store_max_mib as u64) << 20 {
                    let needed = free_bytes_required_for_store(usage.used).div_ceil(1 << 20);
                    return Err(format!("the new store needs more than {needed} MiB of free space").into());
                }
                if etcd.is_some() {
                    files::write(&new.join(BOOTSTRAP_FILE), &self.inputs.bootstrap)?;
                }
                self.building = None;
                revision_jump::warn_about_raised_revision(cluster.jump, cluster.state.snapshot.machine.revision());
            }
            Step::MoveOldStoreAside => {
                let aside = files::find_unused_path(self.target_directory(), REPLACED_STORE_DIRECTORY_PREFIX);
                files::rename_durably(store, &aside)?;
                tracing::warn!(
                    old_files = %aside.display(),
                    "--force-new-cluster has created a new cluster with this node as its only member. Writes that only other members had are lost"
                );
            }
            Step::ActivateNewStore => {
                // The rename needs an empty target directory, but a failed start may have left
                // `bootstrap.json` in it.
                files::remove(&store.join(BOOTSTRAP_FILE))?;
                files::rename_durably(new, store)?;
                files::remove(&store.join(ORIGIN_FILE))?;
            }
            Step::Retire => {
                files::write(
                    &store.join(RETIREMENT_MARKER_FILE),
                    RecoveryOrigin::read(new).unwrap_or_default().command.as_bytes(),
                )?;
                tracing::info!(data = %store.display(), "the old data directory is retired: nodes will refuse to start on that directory");
                files::remove(&new.join(ORIGIN_FILE))?;
            }
            Step::ForgetSurvivor => files::remove(&new.join(ORIGIN_FILE))?,
            Step::LinkSeed => self.etcd_data().link_db_into_restore_directory(self.etcd_directory())?,
            Step::BlockEtcd => placeholders::prevent_etcd_start(self.target_directory())?,
            Step::ClearEtcd => self.etcd_data().remove_original_files(self.etcd_directory())?,
            Step::DiscardSeed => {
                etcd.iter().flat_map(|it| it.seed().leftovers).try_for_each(|it| files::remove(&it))?
            }
            Step::RecordMember => {
                crate::private_files::create_directory(store)?;
                placeholders::prevent_etcd_start(self.target_directory())?;
                files::write(&store.join(BOOTSTRAP_FILE), &self.inputs.bootstrap)?;
            }
            Step::RecordFlag(true) => files::write(&self.target_directory().join(FORCE_NEW_CLUSTER_MARKER_FILE), b"")?,
            Step::RecordFlag(false) => files::remove(&self.target_directory().join(FORCE_NEW_CLUSTER_MARKER_FILE))?,
        }
        Ok(())
    }

    fn move_earlier_attempt_aside(&self) -> io::Result<()> {
        let new = &self.found.paths.new;
        let aside = files::find_unused_path(self.target_directory(), ABANDONED_RECOVERY_DIRECTORY);
        if self.found.paths.etcd.is_some() {
            files::rename_durably(new, &aside)?;
        } else {
            // Move the files one by one, since the directory itself may be a mount point.
            RecoveryOrigin::read(new).map_or_else(|| RecoveryOrigin::default().write_to_directory(new), |_| Ok(()))?;
            files::create_directory_durably(&aside)?;
            for file in store_files_in_removal_order(new)? {
                files::rename_durably(&file, &aside.join(file.file_name().unwrap_or_default()))?;
            }
        }
        tracing::warn!(path = %aside.display(), "moved aside the files that an earlier recovery attempt left behind");
        Ok(())
    }

    fn create_new_store(&mut self) -> Result<(), Box<dyn Error>> {
        let data = &self.found.paths.new;
        let new = self
            .inputs
            .new
            .as_mut()
            .expect("the caller should supply the recovered state, because only a recovery creates a new store");
        new.config.limit_store(1)?;
        let store = DiskStore::of_machine(data, &new.name, new.node, new.config.store_max_mib << 20)?;
        self.building.insert(store).load()?;
        new.origin.write_to_directory(data)?;
        Pins::open(Some(data), 0, false)?;
        new.started.save_if_changed(data);
        Ok(PredecessorFile::write(data, &new.predecessors)?)
    }

    /// Deletes the store that this operation failed to build, since the old store may need the
    /// space.
    fn remove_unfinished_store(&mut self) {
        let StorePaths { new, etcd, .. } = &self.found.paths;
        let removed = match self.building.take() {
            None => Ok(()),
            Some(_) if etcd.is_some() => files::remove(new),
            // Delete everything but the file that `node token` wrote: the operator expects that
            // token to take effect at the next attempt.
            Some(_) => store_files_in_removal_order(new).and_then(|all| {
                all.iter().filter(|file| !file.ends_with(NEW_TOKEN_HASH_FILE)).try_for_each(|file| files::remove(file))
            }),
        };
        if let Err(error) = removed {
            tracing::warn!(%error, "the unfinished store in {} cannot be removed", new.display());
        }
    }
}
