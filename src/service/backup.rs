//! Takes a backup of the cluster's state as it is at one moment.

use super::backup_format::Parts;
use super::context::{Consistency, Context};
use super::error::{Error, Unavailable};
use super::ranges::HISTORY_MIB;
use super::state::{BACKUPS_MAX, Service};
use paxos_model::mvcc::{self, KeyRange, Mvcc, Required};
use paxos_model::replica::executor::Executor;
use paxos_runtime::node::cluster_settings;
use std::collections::BTreeMap;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

/// What a backup holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackupFormat {
    /// Format 1: the keys with their values and versions.
    Keys,
    /// Format 2: also revisions, leases, settings and users. It needs feature level 2.
    Whole,
}

/// The parts of a backup file that are still to be read.
pub(crate) struct Backup {
    parts: Parts,
    stop: watch::Receiver<bool>,
    _permit: OwnedSemaphorePermit,
}

impl Iterator for Backup {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if *self.stop.borrow() {
            return Some(Err(Unavailable::Stopping.because("the node stops")));
        }
        self.parts.next().map(Ok)
    }
}

impl Service {
    /// A backup with every write that was decided before the call. The deadline applies only to
    /// this call; the caller may take any time to read the backup.
    ///
    /// If format 1 cannot hold a key, that is an invalid argument.
    pub(crate) async fn backup(&self, context: &Context<'_>, format: BackupFormat) -> Result<Backup, Error> {
        let required = Required::Read(KeyRange::all());
        self.authorize(context, &required, Consistency::Linearizable).await?;
        let busy =
            |_| Unavailable::Busy.because(format!("{BACKUPS_MAX} backups are being read, as many as there may be"));
        let permit = self.backups.clone().try_acquire_owned().map_err(busy)?;
        let state = self.authorized_state(context, &required, Consistency::Linearizable).await?;
        let (cluster, caller, stop) = (self.about.cluster.clone(), self.caller(context), self.stop.clone());
        let slot = state.applied;
        // Before its first byte, format 1 looks at every key, and format 2 at every lease.
        let begun = spawn_blocking(move || {
            Ok(Backup { parts: parts(format, &cluster, state, &caller)?, stop, _permit: permit })
        });
        match timeout_at(context.deadline, begun).await {
            Ok(Ok(backup)) => {
                self.audit(context.caller, "take backup", format!("the state at slot {slot}")).end(backup)
            }
            Ok(Err(error)) if error.is_panic() => Err(Error::Internal("the backup has panicked".into())),
            Ok(Err(_)) => Err(Unavailable::Stopping.because("the node stops; ask another")),
            Err(_) => Err(Error::read_failed("the backup did not begin in time")),
        }
    }
}

fn parts(format: BackupFormat, cluster: &str, state: Executor<Mvcc>, caller: &mvcc::Caller) -> Result<Parts, Error> {
    match format {
        BackupFormat::Keys => Parts::of_format_1(cluster, state.applied, state.machine).map_err(Error::invalid),
        BackupFormat::Whole if state.machine.released().is_some() => Err(mvcc::Error::LevelTooLow.into()),
        BackupFormat::Whole => {
            let settings = settings(&state);
            Ok(Parts::of_format_2(cluster, state.applied, state.machine, settings, caller))
        }
    }
}

/// The settings that `PUT /config` can change.
fn settings(state: &Executor<Mvcc>) -> BTreeMap<String, u64> {
    let in_log = state.settings.iter().flat_map(|settings| cluster_settings::fields(settings));
    let history = (HISTORY_MIB.to_owned(), state.machine.history_bytes_max() >> 20);
    in_log.filter_map(|(name, value)| Some((name, value.as_u64()?))).chain([history]).collect()
}
