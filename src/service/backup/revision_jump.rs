//! Supplies the wall clock to a [`RevisionBumpOptions`], which raises the revision after a restore
//! or recovery, and logs warnings about the resulting revision.

use paxos_consensus::replica::Replica;
use paxos_consensus::replica::durable::Durable;
use paxos_store::{Mvcc, Revision, RevisionBumpOptions};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the time in microseconds since 1970.
#[allow(clippy::disallowed_methods, reason = "only the time distinguishes two restores of the same data")]
pub(super) fn unix_time_us() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros().try_into().unwrap_or(i64::MAX))
}

/// Returns the initial state of a new cluster that is recovered from `stored`, the durable state of
/// the surviving `node`. `added` holds the peer address and the client address of each new member.
/// See [`Mvcc::recover`].
pub(crate) fn recover_cluster_state(
    replica: &Replica<Mvcc>,
    node: usize,
    stored: Arc<Durable<Mvcc>>,
    added: &[[Arc<str>; 2]],
    jump: RevisionBumpOptions,
) -> Durable<Mvcc> {
    Mvcc::recover(replica, node, stored, rand::random::<u64>().max(1), added, jump, unix_time_us())
}

/// Warns the operator that a restore or a recovery has raised the store's revision to `revision`.
///
/// Logs nothing unless `jump` tries to keep revisions within 14 digits. Only then may clients have
/// seen a higher revision in the old cluster, which the node cannot detect.
pub(crate) fn warn_about_raised_revision(jump: RevisionBumpOptions, revision: Revision) {
    if !jump.prefers_14_digits {
        return;
    }
    if revision >= RevisionBumpOptions::FIRST_15_DIGIT_REVISION {
        return tracing::warn!(
            revision,
            "the revision has more than 14 digits, so clients in Lua, such as APISIX, round it to a wrong value: \
             see `kv doctor`"
        );
    }
    tracing::warn!(
        revision,
        "the revision is raised. Clients may have seen a still higher revision, because a restore or recovery by \
         version 0.3.0 gave revisions of 16 digits. If so, restore again with --revision-floor set to that \
         revision, or restart all clients"
    );
    if revision > RevisionBumpOptions::revision_from_time_since_2025(unix_time_us()) {
        tracing::warn!(
            "the revision is ahead of this host's clock, from which a restore derives its revision. Until the \
             clock catches up, another restore needs --revision-floor to start above the current revision"
        );
    }
}
