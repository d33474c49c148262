//! `progress`: the cluster recovers from any state. Suppose that faults have ended and that some
//! node can exchange messages with a quorum. Then a leader must emerge, answer every request, and
//! remain the leader.
//!
//! *How it is checked.* From each state of the scope, a fair schedule is run (`schedule.rs`). All
//! messages in flight are lost first. Then every message over a working link is delivered, and
//! every timer runs out when it is due. The schedule is repeated for each set of working links that
//! the scope names, and with each node as the one with the shortest election timeout. `settled.rs`
//! defines the outcome that each run must reach.
//!
//! The requests that were already waiting must be answered first, because a new request could get a
//! stuck one moving and so hide a bug. Then each node is given a write and a read. A refused
//! request is sent again, as a client would do.
//!
//! A node with a request fetches entries and contacts all members, and a write wakes waiting reads.
//! So one request can free another. Further runs therefore give a single write or a single read to
//! a single member, which must answer it.
//!
//! *What it assumes.* One node times out well before the others: its election timeout is four
//! resend intervals, and theirs is seven. Deployed nodes draw their timeouts at random, so a gap
//! like this occurs sooner or later. When node 0 has the shortest timeout and there are at least
//! three nodes, a second run gives every node a different timeout.
//!
//! Some scopes give the replicas a flow and a window (`fair_flow.rs`). Some have slow links, where
//! a round trip outlasts these timeouts until the election backoff has stretched them (`slow.rs`).
//!
//! *What it does not see.* Only this kind of schedule is run. Deadlines of requests never run out
//! in it, syncs take no time, and bandwidth is unlimited.

mod fair_flow;
mod links;
mod memo;
pub mod schedule;
mod settled;
mod slow;

pub use links::Links;
pub use memo::Memo;
pub use schedule::Frozen;

use super::audit::AuditOf;
use crate::collections::VecMap;
use crate::display;
use crate::properties::specified::Specified;
use paxos_consensus::coverage;
use paxos_consensus::replica::{Role, State};
use schedule::{Schedule, Timeouts};
use stateright::actor::Id;
use std::collections::BTreeMap;

/// Checks that the cluster recovers from the node states in `frozen`, if only `links` work and no
/// further faults occur. `first` is the node with the shortest election timeout. The error
/// describes how the recovery fails.
pub fn check<M: Specified>(
    memo: &Memo<M>,
    frozen: &BTreeMap<Id, Frozen>,
    links: &Links,
    first: usize,
) -> Result<(), String> {
    Timeouts::with_first(first, memo.replicas().len()).try_for_each(|timeouts| {
        let mut run = Schedule::new(memo, frozen, links, timeouts);
        // Leave the steps of this run out of the coverage report. The other rules are not checked
        // on these steps, so the code that they reach must not be reported as covered.
        coverage::unseen(|| run.guarded(|_| ()))?;
        memo.pass(run.trail);
        Ok(())
    })
}

/// Runs the same schedules as `check`, and describes the first one that fails: what each node did
/// in each round, and how the run ended. Returns `None` if all succeed.
pub fn tell<M: Specified>(
    memo: &Memo<M>,
    frozen: &BTreeMap<Id, Frozen>,
    links: &Links,
    first: usize,
) -> Option<String> {
    Timeouts::with_first(first, memo.replicas().len())
        .find_map(|timeouts| describe_failure(memo, frozen, links, timeouts))
}

fn describe_failure<M: Specified>(
    memo: &Memo<M>,
    frozen: &BTreeMap<Id, Frozen>,
    links: &Links,
    timeouts: Timeouts,
) -> Option<String> {
    let mut run = Schedule::new(memo, frozen, links, timeouts);
    let mut lines: Vec<(u64, String)> = Vec::new();
    let mut known: VecMap<Id, String> = VecMap::new();
    let mut last = 0;
    let why = run.guarded(|run| {
        // A run with a single probe restarts from the round before the probes, so drop the later
        // lines.
        if std::mem::replace(&mut last, run.round) > run.round {
            lines.retain(|(round, _)| *round < run.round);
            known.clear();
        }
        for (id, node) in run.nodes() {
            let activity = activity(node);
            if known.get(&id) != Some(&activity) {
                lines.push((run.round, format!("  round {}: node {} {activity}", run.round, usize::from(id))));
                known.insert(id, activity);
            }
        }
    });
    let why = why.err()?;
    let others = if timeouts.others_are_equal { "the others together" } else { "the others one after the other" };
    let first = timeouts.first;
    let mut text = format!("{why}, if the links {links:?} are up, and node {first} times out first, then {others}\n");
    text += "All messages are lost, and then:\n";
    text += &lines.into_iter().map(|(_, line)| line).collect::<Vec<_>>().join("\n");
    text += &format!("\nAt the end, after round {}:\n", run.round);
    for (id, node) in run.nodes() {
        text += &format!("  node {} {}{}\n", usize::from(id), activity(node), run.waiting(id));
    }
    Some(text)
}

/// A node's current activity, in a few words.
fn activity<M: Specified>(state: &State<AuditOf<M>>) -> String {
    let State { durable, role, following, outbid, .. } = state;
    let role = match role {
        Role::Following => "wants nothing".into(),
        Role::Polling { ballot, granted } => format!("asks for {ballot}, granted by {}", display::nodes(granted)),
        Role::Preparing(proposer) => {
            format!("prepares {}, promised by {}", proposer.ballot, display::nodes(&proposer.promised))
        }
        Role::Leading(leader) => format!("leads in {}", leader.ballot),
    };
    let following = following.map_or("nobody".into(), |ballot| ballot.to_string());
    let outbid = if *outbid > durable.promised { format!(", heard of {outbid}") } else { String::new() };
    format!("{role}; follows {following}, promised {}{outbid}, decided {}", durable.promised, durable.decided)
}
