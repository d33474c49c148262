//! Executes the steps of a plan from [`paxos_storage::planner`] on the file system.

use super::etcd_files::{EtcdData, EtcdDirectory};
use super::inspect::{DataDirectoryInspection, FORCE_NEW_CLUSTER_MARKER_FILE, StorePaths};
use super::origin::{ORIGIN_FILE, RecoveryOrigin};
use super::permissions::{check_permissions, nothing_changed};
use super::rollback::{Rollback, store_files_in_removal_order};
use super::space::{check_space_for_import, check_space_for_recovery};
use super::survivor::{OldStore, RecoveredClusterState};
use crate::daemon::{files, placeholders};
use crate::restore_size::snapshot_page_bytes;
use crate::service::revision_jump;
use futures_util::future::LocalBoxFuture;
use paxos_runtime::addresses::NodeSockets;
use paxos_runtime::cluster::retirement::{REPLACED_STORE_DIRECTORY_PREFIX, write_retirement_marker};
use paxos_runtime::options::Options;
use paxos_runtime::storage::disk::DiskStore;
use paxos_runtime::storage::location::check_removable;
use paxos_runtime::storage::unused_directory::UnusedDirectory;
use paxos_runtime::storage::{BOOTSTRAP_FILE, free_bytes_required_for_store};
use paxos_runtime::storage::{SaveError, Store};
use paxos_runtime::transport::joining::find_running_member;
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;
use paxos_runtime::transport::predecessors::PredecessorFile;
use paxos_storage::planner::{DataDirectoryPlan, Outcome, Precondition, Step};
use paxos_store::Mvcc;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

/// The directory to which the files of an earlier recovery attempt are moved.
const ABANDONED_RECOVERY_DIRECTORY: &str = "abandoned-recovery";
const WRITE_FAILURE_REMEDY: &str = "Check the free space and the permissions of that directory and those in it";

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
    pub takeover: Option<Takeover<'a>>,
    /// The directories in which the start creates files after the plan has been executed.
    pub other_directories: Vec<PathBuf>,
}

/// Describes a start with `--force-new-cluster` on a restored etcd snapshot. This member then forms
/// a cluster alone, although the snapshot was restored for several initial members.
pub struct SingleMemberRestore<'a> {
    pub config: &'a Options,
    /// The peer addresses of the other initial members. The start is refused if one of them
    /// answers.
    pub left_out: Vec<String>,
}

/// Describes the cluster that takes the place of the survivor's.
pub struct Takeover<'a> {
    /// The options with the certificates for calling the old members.
    pub config: &'a Options,
    /// The peer addresses of the new cluster's nodes.
    pub new: Vec<&'a str>,
    /// The peer addresses of the old cluster's initial members, if they are known.
    pub listed: Vec<&'a str>,
}

impl<'a> Takeover<'a> {
    /// Describes the start of node `index` of `config`.
    pub fn by_node(config: &'a Options, index: usize) -> Takeover<'a> {
        Takeover { config, new: vec![&config.nodes[index].rpc], listed: Vec::new() }
    }

    /// Fails if the cluster of the `old` store still runs.
    pub async fn check(&self, old: &OldStore) -> Result<(), String> {
        // The members' certificates have the name of the old cluster.
        let config = Options { cluster: old.identity.cluster.clone(), ..self.config.clone() };
        old.refuse_if_cluster_runs(&self.new, &self.listed, &config).await.map_err(nothing_changed)
    }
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
    rollback: Rollback,
}

/// Executes the steps of `plan`. `found` describes the contents of the data directory from which
/// the plan was made.
pub async fn apply(
    plan: &DataDirectoryPlan,
    found: DataDirectoryInspection,
    inputs: DirectoryPlanInputs<'_>,
) -> Result<(), String> {
    let mut operation = PlanExecution { found, inputs, sockets: None, building: None, rollback: Rollback::default() };
    for (index, step) in plan.steps.iter().copied().enumerate() {
        if let Step::Check(need) = step {
            operation.check_precondition(need, plan).await?;
        } else if let Err(error) = operation.execute_step(step) {
            let place = if step == Step::Retire { &operation.found.paths.store } else { operation.target_directory() };
            let why = format!("{} cannot be written: {error}", place.display());
            if !plan.may_fail(step) {
                let why = if error.is::<io::Error>() { format!("{why}. {WRITE_FAILURE_REMEDY}") } else { why };
                return Err(operation.end_after_failure(plan.result, &plan.steps[..=index], why));
            }
            let effect = if step == Step::Retire {
                "The old data directory could not be marked as retired: do not start a node on it, or recover from it"
            } else {
                "Some unused files could not be cleaned up, but the operation continues"
            };
            tracing::warn!("{why}. {effect}");
        }
    }
    Ok(())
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

    async fn check_precondition(&mut self, need: Precondition, plan: &DataDirectoryPlan) -> Result<(), String> {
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
                check_permissions(plan, &self.found, &self.inputs.other_directories).map_err(nothing_changed)?
            }
            Precondition::Space => {
                let paths = &self.found.paths;
                let checked = match &self.inputs.new {
                    Some(new) => check_space_for_recovery(paths, snapshot_page_bytes(&new.state.snapshot.machine)),
                    None => {
                        let to_link = plan.steps.contains(&Step::LinkSeed).then(|| self.etcd_data());
                        check_space_for_import(self.etcd_directory(), &paths.store, self.inputs.seed_bytes, to_link)
                    }
                };
                checked.map_err(nothing_changed)?
            }
            Precondition::OldClusterIsLost => {
                let known = self.inputs.takeover.as_ref().zip(self.found.old.as_ref());
                let (takeover, old) = known.expect("the old store and its successor should be known in a recovery");
                takeover.check(old).await?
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

    /// Ends an operation after the last of the steps `begun` has failed for the reason `why`.
    /// Undoes those steps unless the operation is committed. Returns the message for the operator.
    fn end_after_failure(self, result: Outcome, begun: &[Step], why: String) -> String {
        let StorePaths { store, etcd, .. } = &self.found.paths;
        // A step that commits may fail after its rename, so ask the files whether it took effect.
        let is_committed = begun.iter().any(|step| match step {
            Step::MoveOldStoreAside => !store.exists(),
            Step::BlockEtcd => !self.rollback.has_linked || etcd.as_ref().is_some_and(EtcdDirectory::is_blocked),
            _ => false,
        });
        if result == Outcome::Unchanged {
            return why;
        }
        if is_committed || result == Outcome::Resumed {
            return format!("{why}. The next start finishes the operation");
        }
        match self.rollback.run(&self.found.paths, self.building) {
            Ok(true) => nothing_changed(why),
            Ok(false) => format!("{why}. The old data is unchanged"),
            Err(error) => format!("{why}. The old data is unchanged, but the new files cannot be removed: {error}"),
        }
    }

    /// Executes one step that changes files.
    fn execute_step(&mut self, step: Step) -> Result<(), Box<dyn Error>> {
        let StorePaths { store, new, etcd } = &self.found.paths;
        match step {
            Step::Check(_) => {}
            Step::DeleteNewStore => {
                // Deleting a mount point would fail only after it has been emptied.
                check_removable(new)?;
                self.rollback.has_deleted = true;
                files::remove(new)?
            }
            Step::MoveNewStoreAside => self.move_earlier_attempt_aside()?,
            Step::CreateNewStore => self.create_new_store()?,
            Step::FillNewStore => {
                let (cluster, building) = self
                    .inputs
                    .new
                    .take()
                    .zip(self.building.as_mut())
                    .expect("the new store should be open, because `CreateNewStore` precedes `FillNewStore`");
                building.commit(&cluster.state).map_err(|error| match error {
                    SaveError::Full(_) => format!("{error}. Free some space there, or raise the store's size limit"),
                    SaveError::Fatal(_) => error.to_string(),
                })?;
                let usage = building.usage();
                if usage.is_nearly_full() && usage.limit < (cluster.config.store_max_mib as u64) << 20 {
                    let needed = free_bytes_required_for_store(usage.used).div_ceil(1 << 20);
                    let why = format!("the new store needs more than {needed} MiB of free space");
                    return Err(format!("{why}. Free some space there, or enlarge that file system").into());
                }
                if etcd.is_some() {
                    files::write(&new.join(BOOTSTRAP_FILE), &self.inputs.bootstrap)?;
                }
                self.building = None;
                revision_jump::warn_about_raised_revision(cluster.jump, cluster.state.snapshot.machine.revision());
            }
            Step::MoveOldStoreAside => {
                let aside = files::find_unused_path(self.target_directory(), REPLACED_STORE_DIRECTORY_PREFIX);
                files::rename_durably(store, &aside).map_err(|error| {
                    io::Error::new(error.kind(), format!("{} cannot be renamed: {error}", store.display()))
                })?;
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
                write_retirement_marker(store, &RecoveryOrigin::update_command(new))?;
                tracing::info!(data = %store.display(), "the old data directory is retired: nodes will refuse to start on that directory");
                files::remove(&new.join(ORIGIN_FILE))?;
            }
            Step::ForgetSurvivor => files::remove(&new.join(ORIGIN_FILE))?,
            Step::LinkSeed => {
                self.rollback.has_linked = true;
                self.etcd_data().link_db_into_restore_directory(self.etcd_directory())?;
                // Even within a mount, a file may have been copied: some file systems have no hard
                // links, and Linux lets a user link only files that the user may write.
                check_space_for_import(self.etcd_directory(), store, self.inputs.seed_bytes, None)?
            }
            Step::BlockEtcd => placeholders::prevent_etcd_start(self.target_directory())?,
            Step::ClearEtcd => self.etcd_data().remove_original_files(self.etcd_directory())?,
            Step::DiscardSeed => {
                etcd.iter().flat_map(|it| it.seed().leftovers).try_for_each(|it| files::remove(&it))?
            }
            Step::RecordMember => {
                paxos_runtime::util::private_files::create_directory(store)?;
                placeholders::prevent_etcd_start(self.target_directory())?;
                files::write(&store.join(BOOTSTRAP_FILE), &self.inputs.bootstrap)?;
            }
            Step::RecordFlag(true) => files::write(&self.target_directory().join(FORCE_NEW_CLUSTER_MARKER_FILE), b"")?,
            Step::RecordFlag(false) => files::remove(&self.target_directory().join(FORCE_NEW_CLUSTER_MARKER_FILE))?,
        }
        Ok(())
    }

    fn move_earlier_attempt_aside(&mut self) -> io::Result<()> {
        let new = &self.found.paths.new;
        let aside = files::find_unused_path(self.target_directory(), ABANDONED_RECOVERY_DIRECTORY);
        self.rollback.moved_to = Some(aside.clone());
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
        self.rollback.created_in = Some(UnusedDirectory::record(data));
        let store = DiskStore::open(data, &new.name, new.node, new.config.store_max_mib << 20)?;
        self.building.insert(store).load()?;
        new.origin.write_to_directory(data)?;
        PeerDiskIds::load_from_directory(Some(data), 0, false, false)?;
        new.started.save_if_changed(data);
        Ok(PredecessorFile::write(data, &new.predecessors)?)
    }
}
