//! Shortens a random run that ends in a violation, by repeating it with fewer steps.

use super::cluster::Cluster;
use super::features::NODES;
use super::workload::Workload;
use crate::engine::Random;
use crate::properties::step_checker::Rule;
use crate::scopes::shortening::shorten;
use crate::scopes::standalone::scope::context;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::message::Message;
use paxos_consensus::trace::Input;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// A violated property, with an explanation.
type Violation = (&'static str, String);

/// How long a run may be shortened.
pub(crate) fn time_limit() -> Duration {
    Duration::from_secs(context().0.shortening_seconds.min(10))
}

/// Returns a shorter run than `run` that violates the first of `violations`, or else `run`.
pub(super) fn shortened<M: Workload>(run: Cluster<M>, violations: Vec<Violation>) -> (Cluster<M>, Vec<Violation>) {
    let mut best = None;
    shorten(run.all_measured.len(), time_limit(), &mut |indexes| {
        let repeated = catch_unwind(AssertUnwindSafe(|| repeat(&run, &violations[0], indexes)));
        let (shorter, violation, taken) = repeated.ok()??;
        best = Some((shorter, vec![violation]));
        Some(taken)
    });
    best.unwrap_or((run, violations))
}

/// Takes the steps of `run` with these `indexes`, as far as they are possible. If they lead to the
/// same violation, returns the new run, the violation, and the indexes of the steps to it.
fn repeat<M: Workload>(
    run: &Cluster<M>,
    (property, why): &Violation,
    indexes: &[usize],
) -> Option<(Cluster<M>, Violation, Vec<usize>)> {
    let mut cluster = Cluster::new(&run.scope, Random::new(0, 0)).ok()?;
    cluster.checker = run.checker.clone();
    let (script, steps) = run.now.steps.split_at(cluster.now.steps.len());
    // Without the answer to one request, a client's next one is an overlap that it never made.
    let is_same =
        |(name, reason): &(&str, String)| name == property && (*name != Rule::Linearizable.name() || reason == why);
    let mut taken = Vec::new();
    let mut checked = Ok(());
    for &index in indexes {
        let step = &steps[index];
        let node = step.node;
        let is_possible = match &step.input {
            Input::Start => true,
            Input::Timeout(timer) => cluster.now.hosts[node].timers.contains(timer),
            Input::Deliver { src, msg } => {
                let sent = (node.into(), msg.clone());
                let is_from_operator = || {
                    matches!(msg, Message::Forward { .. })
                        && !steps[..index].iter().any(|it| it.node == usize::from(*src) && it.sends.contains(&sent))
                };
                usize::from(*src) >= NODES
                    || cluster.now.network.iter().rev().any(|it| (it.0, it.1, &it.2) == (*src, sent.0, msg))
                    || is_from_operator()
            }
        };
        if !is_possible {
            continue;
        }
        let earlier = script.iter().chain(&steps[..index]).rfind(|it| it.node == node);
        if step.input == Input::Start && earlier.map_or(&None, |it| &it.after.stored) != &step.before.stored {
            // Only a node that has never promised may come back with a new disk.
            if cluster.state(node).durable.promised != Ballot::default() {
                return None;
            }
            cluster.now.hosts[node].stored.clone_from(&step.before.stored);
            cluster.note(format!("node {node} has a new disk"));
        }
        let drawn = run.measured.iter().filter(|(other, _)| *other == script.len() + index);
        cluster.measured.extend(drawn.map(|(_, measured)| (cluster.now.steps.len(), *measured)));
        taken.push(index);
        checked = cluster.step_with(node, step.input.clone(), run.all_measured[index]);
        if checked.is_err() {
            break;
        }
    }
    let violation = checked.and_then(|()| cluster.check_state(&[])).err()?.into_iter().find(is_same)?;
    Some((cluster, violation, taken))
}
