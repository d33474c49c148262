//! Checks what must happen from a state on, once the faults have ended.

use super::LeaseQuorumScope;
use super::log::{Change, LEASE, TTL_MS};
use super::world::{World, renewal_question};
use crate::ensure;
use crate::scopes::space::Check;
use paxos_consensus::replica::message::Act;
use paxos_store::FOLLOWER_DELAY_MS;
use paxos_store::lease_quorum::{Tally, Verdict, VoterAnswer};
use std::sync::Arc;

/// What keeps happening, between any two steps of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disturbance {
    Nothing,
    /// All voters but one restart.
    Restarts,
    /// The members change, and the nodes cannot tell whether the voters have.
    Changes,
}

/// Lets all nodes catch up, and loses the renewal in flight. Then checks both futures: the holder
/// is dead, or it renews again.
pub(super) fn check(world: &World, scope: &LeaseQuorumScope) -> Check {
    if world.log.latest().machine.marked_lease(LEASE).is_none() {
        return Ok(());
    }
    let mut world = world.clone();
    if world.log.is_changing_members() {
        world.decide(Change::Completion, 0, scope)?;
    }
    catch_up(&mut world, scope);
    let voters = scope.memberships[world.log.count(Change::Members)];
    let may_be_down = if voters.len() >= 3 { voters } else { &[] };
    for down in may_be_down.iter().map(Some).chain([None]) {
        let running = Vec::from_iter(voters.iter().copied().filter(|node| Some(node) != down));
        for disturbance in [Disturbance::Nothing, Disturbance::Restarts, Disturbance::Changes] {
            ends_in_time(world.clone(), &running, voters, disturbance, scope)?;
        }
    }
    if world.log.is_holder_allowed() { returns_to_memory(world, voters, scope) } else { Ok(()) }
}

fn catch_up(world: &mut World, scope: &LeaseQuorumScope) {
    for node in 0..world.nodes.len() {
        world.move_replica(node, world.log.last(), scope);
        world.tick(node, 0, true, scope);
    }
}

/// Checks that the `running` voters agree on the expiry in time, even if none of them leads.
fn ends_in_time(
    mut world: World,
    running: &[usize],
    voters: &[usize],
    disturbance: Disturbance,
    scope: &LeaseQuorumScope,
) -> Check {
    let ttls = if disturbance == Disturbance::Nothing { 1 } else { 2 };
    let steps = ttls * (TTL_MS + FOLLOWER_DELAY_MS).div_ceil(scope.step_ms());
    for _ in 0..steps {
        if disturbance == Disturbance::Changes {
            world.log.repeat_members();
            running.iter().for_each(|node| world.install_snapshot(*node, scope));
            catch_up(&mut world, scope);
        }
        running.iter().for_each(|node| world.tick(*node, scope.step_ms(), true, scope));
        if disturbance == Disturbance::Restarts {
            running[1..].iter().for_each(|node| world.restart(*node, world.log.last(), scope));
            catch_up(&mut world, scope);
        }
        for asker in running {
            let Some(question) = world.nodes[*asker].voter.due(false).pop() else { continue };
            let mut tally = Tally::new(question.clone(), voters.len());
            voters
                .iter()
                .filter(|node| !running.contains(node))
                .for_each(|node| tally.record(*node, VoterAnswer::default()));
            // The asker's own answer comes first, and none counts after the round is settled.
            for node in [asker].into_iter().chain(running.iter().filter(|node| *node != asker)) {
                let answer = world.ask(*node, &question);
                if !tally.is_settled() {
                    tally.record(*node, answer);
                }
            }
            if !Arc::make_mut(&mut world.nodes[*asker].voter).conclude(&tally).is_empty() {
                return Ok(());
            }
            world.tick(*asker, 0, true, scope);
        }
    }
    Err(format!("without renewals, nodes {running:?} have not ended the lease {steps} steps later ({disturbance:?})"))
}

/// Checks that all voters renew in memory again, after one renewal and what that makes them log.
fn returns_to_memory(mut world: World, voters: &[usize], scope: &LeaseQuorumScope) -> Check {
    for node in voters {
        let has_renewed = matches!(world.ask(*node, &renewal_question()).verdicts[..], [Verdict::Renewed(_)]);
        let calls = Arc::make_mut(&mut world.nodes[*node].voter).take_renewals_to_log(&world.log.latest().machine);
        ensure!(!has_renewed || calls.is_empty(), "node {node} renews in memory, and also through the log");
        for call in calls {
            world.log.decide_act(Change::Renewal, Act::Apply(call.into()), 0);
            catch_up(&mut world, scope);
        }
    }
    for node in voters {
        let verdicts = world.ask(*node, &renewal_question()).verdicts;
        ensure!(matches!(verdicts[..], [Verdict::Renewed(_)]), "node {node} keeps refusing renewals in memory");
    }
    Ok(())
}
