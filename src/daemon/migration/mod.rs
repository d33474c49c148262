//! The first start on a data directory of an earlier release.

use super::started_with::LastStartOptions;
use crate::first_token;
use paxos_consensus::identity::History;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::{Options, Replica};
use paxos_runtime::storage::disk::peek_of;
use paxos_store::{Mvcc, Users};
use std::path::Path;

/// Fails if a release up to 0.6 has served clients without credentials from `data`. Call this
/// before a closed node opens the directory. A rolling upgrade then stops at its first node, which
/// can still go back, and not after the last one has locked its clients out.
pub(super) fn refuse_to_lock_out_clients(data: &Path) -> Result<(), String> {
    let has_run_before = LastStartOptions::read(data, None).is_ok_and(|started| started.insecure.is_some());
    if has_run_before || first_token::is_enforcement_pending(data) {
        return Ok(());
    }
    // A directory that cannot be read is new, or its start reports the reason.
    let Ok((identity, Some(stored))) = peek_of::<Mvcc>(data) else { return Ok(()) };
    if History::of_stored(&stored) == History::Empty {
        return Ok(());
    }
    let replica = Replica::new(Configuration::of_voters(0), Options::default());
    let state = replica.state_with_votes_applied((identity.node as usize).into(), stored);
    let (version, record) = state.machine.permissions();
    Users::parse(version, &record).are_enforced().ok_or_else(|| {
        format!(
            "an earlier release has served {} to clients without credentials, and this release would refuse them. \
             Nothing was changed. To go on serving everybody, add --insecure. If all clients have certificates, add \
             --client-cert-auth. Otherwise turn on users first: see docs/operate/users.md",
            data.display()
        )
    })
}
