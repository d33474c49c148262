//! The catalogue of all scopes that run replicas. The submodules define the scopes by topic, and
//! most scopes start from the same base scope.

mod absences;
mod adjustments;
pub(super) mod any_machine;
mod attempts;
mod ballots;
mod bootstrap;
mod clients;
mod corner_cases;
mod decisions;
mod disks;
mod handovers;
mod horizons;
mod intruders;
mod invariant;
mod leadership;
mod levels;
mod measured;
mod members;
mod partitions;
mod reads;
mod recovery;
mod repeated_reads;
mod sessions;
mod short;
mod shortcuts;
mod snapshots;

use super::Scope;
use super::blocks::{CORE, base, elect, forwarded, item, options, put};
use crate::rules::properties::participants::{Client, Item, Msg, Want};
use crate::rules::properties::progress::Links;
use paxos_consensus::kv::{Kv, Query};
use stateright::actor::Id;

fn read(key: &str) -> Want {
    Want::Read(Query::Get(key.into()))
}

/// Returns a step of a client script that writes `val` to key `k` without a version condition.
fn command(tag: u8, val: &str, nodes: &[usize]) -> Item {
    item(Want::Command(put(tag, "k", val, None)), nodes)
}

/// Gives `node` something to propose if it leads: a `Forward` message with one put for each tag. A
/// tag is a number by which the checker identifies a command.
///
/// The puts share one message, so either all arrive or none does. The scope still covers the loss
/// of a single put, because losing that put's `Accept` has the same effect.
///
/// The operations belong to a session that was never opened. So they can be chosen, but applying
/// them changes nothing.
fn for_leader(node: usize, tags: &[u8]) -> (Id, Msg) {
    forwarded::<Kv>(node, tags.iter().map(|tag| put(*tag, "k", "v", None)))
}

/// A client that sends one operation to each of `nodes`.
fn one_operation_each(nodes: &[usize]) -> Client {
    Client::Source(nodes.iter().map(|node| for_leader(*node, &[*node as u8 + 1])).collect())
}

/// Returns the working links of each majority of three nodes.
fn majorities() -> Vec<Links> {
    vec![Links::among(&[0, 1]), Links::among(&[0, 2]), Links::among(&[1, 2]), Links::among(&[0, 1, 2])]
}

/// The scopes that take the longest. The default run should finish within minutes, so these run
/// only with `--full`. The same holds for scopes that have a smaller version in `short.rs`.
const LONG: &[&str] = &[
    "batches",
    "deposed-read",
    "five-replicas",
    "follower-session-lost",
    "half-voted",
    "handed-on-in-part",
    "inherited-read",
    "invariant-decided",
    "invariant-three-ballots",
    "leader-further-behind",
    "level-raised",
    "member-unaware",
    "members-added",
    "minority-down-amid-an-exchange",
    "new-leader-read",
    "new-value-beyond-horizon",
    "node-joins",
    "overtaken-beside-a-stranger",
    "partitions-behind",
    "partitions-of-five",
    "partitions-of-three-twice",
    "pre-vote-three-ballots",
    "read-over-lost-session",
    "retry",
    "sessions",
    "snapshot-begun-anew",
    "snapshot-interrupted",
    "snapshot-later-elsewhere",
    "snapshot-left-behind",
    "step-down-voted",
    "strangers-ahead",
    "two-clients-all-at-once",
    "two-clients-new-leader",
    "two-slots-three-ballots",
];

/// Returns every scope, in the order in which `check` visits them.
pub fn scopes() -> Vec<Scope> {
    let mut all = ballots::scopes();
    all.extend(decisions::scopes());
    all.extend(reads::scopes());
    all.extend(repeated_reads::scopes());
    all.extend(sessions::scopes());
    all.extend(clients::scopes());
    all.extend(intruders::scopes());
    all.extend(attempts::scopes());
    all.extend(leadership::scopes());
    all.extend(handovers::scopes());
    all.extend(corner_cases::scopes());
    all.extend(disks::scopes());
    all.extend(snapshots::scopes());
    all.extend(partitions::scopes());
    all.extend(levels::scopes());
    all.extend(bootstrap::scopes());
    all.extend(members::scopes());
    all.extend(horizons::scopes());
    all.extend(absences::scopes());
    all.extend(recovery::scopes());
    all.extend(invariant::scopes());
    all.extend(shortcuts::scopes());
    let measured = measured::scopes(&all);
    for scope in all.iter_mut().filter(|scope| LONG.contains(&scope.name)) {
        scope.default = false;
    }
    short::with_short_versions(all).into_iter().map(adjustments::adjusted).chain(measured).collect()
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<Scope> {
    scopes().into_iter().find(|scope| scope.name == name)
}
