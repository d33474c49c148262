//! Checks that a member with little memory or a wrong clock does not affect the other members.

use super::quotas::declare;
use super::requests::{put, txn};
use super::{Case, Check, at_level_2, raised};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::settings::Settings;
use paxos_spec::rules::scopes::probe::{applied, change_members};
use paxos_spec::rules::scopes::sequences::lists;
use paxos_spec::rules::{ensure, same};
use paxos_store::{LoginAgeEstimator, LoginLifetime, Mvcc, NEWEST_LEVEL, ReadBarrierTimes};

pub(super) const QUOTAS: [Case; 2] = [
    ("the members of a new cluster declare quotas", || quotas(raised())),
    ("the members of an upgraded cluster declare quotas", || quotas(at_level_2())),
];
pub(super) const CLOCKS: [Case; 1] = [("a token is used at a node with another wall clock", clocks)];

fn quotas(mut store: Mvcc) -> Check {
    store.apply(&txn([put("a", "x")]));
    store.raise_level(NEWEST_LEVEL);
    same!(store.current_keys_disk_bytes(), 2 + 56 + 128, "the bytes of the present keys");
    let full = store.memory_footprint().required_memory_quota();
    let choices = [None, Some(1), Some(full), Some(full + 2), Some(1 << 40)];
    for voters in 1..=5 {
        let mut members = Configuration::of_voters(voters);
        members.members.insert(voters.into(), Role::Learner);
        // The members have just changed from one voter, or from six.
        let mut former = Configuration::of_voters(6);
        former
            .members
            .extend((1..6).filter(|_| voters > 2).map(|node| (stateright::actor::Id::from(node), Role::Learner)));
        let settings =
            applied(&Settings::of_file(&former, &Options::default()), Some(change_members(1, &members)), 2).settings;
        let mut state = Executor { machine: store.clone(), settings, ..Executor::default() };
        for declared in lists(&choices, voters + 1) {
            (0..).zip(&declared).for_each(|(node, quota)| drop(state.machine.apply(&declare(node, *quota, None))));
            check_quotas(&state, &members, &declared).map_err(|why| format!("with the quotas {declared:?}: {why}"))?;
        }
    }
    Ok(())
}

/// The last of the `declared` quotas is the learner's.
fn check_quotas(state: &Executor<Mvcc>, members: &Configuration, declared: &[Option<u64>]) -> Check {
    let learner = declared.len() - 1;
    let full = state.machine.memory_footprint().required_memory_quota();
    let own = |node: usize| declared[node].unwrap_or(u64::MAX);
    let above = |quota| (0..learner).filter(move |node| own(*node) > quota);
    let quorum_exceeds = |quota| members.is_majority(&above(quota).map(Into::into).collect());
    same!(Mvcc::is_memory_quota_exhausted(state), !quorum_exceeds(full), "whether values are refused");
    let is_too_small = |node| own(node) <= full && quorum_exceeds(own(node));
    for node in 0..=learner {
        same!(
            Mvcc::is_node_short_of_memory(state, node as u64),
            is_too_small(node),
            "whether node {node} is too small"
        );
    }
    let is_awaited =
        declared[learner].is_none() && !state.machine.has_pre_quota_data() && !quorum_exceeds(u64::MAX - 1);
    same!(
        Mvcc::has_memory_to_become_voter(state, learner as u64),
        !is_too_small(learner) && !is_awaited,
        "whether the learner votes"
    );
    for leader in [0, learner / 2, learner] {
        let successors = Vec::from_iter(above(full).filter(|node| *node != leader).map(|node| node as u64));
        same!(
            Mvcc::voters_with_more_memory(state, leader as u64, full),
            successors,
            "the successors of node {leader}, which is out of memory"
        );
    }
    Ok(())
}

fn clocks() -> Check {
    for (login, pace) in (1..=24).flat_map(|login| [2, 3, 5].map(|pace| (login, pace))) {
        for (offset, start) in [-1000, -4, 0, 4, 1000].into_iter().flat_map(|it| [(it, 0), (it, login + 3)]) {
            check_clock(login, pace, offset, start)
                .map_err(|why| format!("a login at {login}, a start at {start}, clocks {offset} apart: {why}"))?;
        }
    }
    Ok(())
}

/// Checks one login. From the time `start` on, the node begins a read barrier every `pace` ticks,
/// and each barrier takes one tick.
fn check_clock(login: u64, pace: u64, offset: i64, start: u64) -> Check {
    const TTL: u64 = 12;
    let mut ages = LoginAgeEstimator::default();
    let lifetime = LoginLifetime::Fixed(TTL);
    for now in start + 1..login + 4 * TTL {
        if (now - 1 - start).is_multiple_of(pace) {
            ages.record_barrier(
                ReadBarrierTimes { began: now - 1, passed: now, applied: u64::from(now > login) },
                lifetime,
            );
        }
        let Some(age) = now.checked_sub(login) else { continue };
        let counts = lifetime.is_token_valid(ages.token_age_ms(now, 1, age.saturating_add_signed(offset)), None);
        ensure!(offset != 0 || counts == (age < TTL), "with right clocks, its validity is wrong at the age of {age}");
        ensure!(counts || age + pace >= TTL || start > login, "it has expired at the age of {age}");
        ensure!(!counts || now < login.max(start) + TTL + pace, "it still counts at the age of {age}");
    }
    Ok(())
}
