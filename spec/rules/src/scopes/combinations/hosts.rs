//! Random runs in the world of the scopes of identity, where voters lose their disks and start
//! again under the same node numbers. Any action may follow any other, and that world checks its
//! own properties. Some runs also search every sequence of a few actions from one of their states.

use super::shorter::time_limit;
use super::{COMBINATIONS, Draw, Walked, describe_shortening};
use crate::engine::NO_PANIC;
use crate::engine::Random;
use crate::scopes::coarse::caught;
use crate::scopes::identity::{Action, Bootstrap, HostConfig, IdentityScope, World, story};
use crate::scopes::run::RunOptions;
use crate::scopes::shortening::shorten;
use crate::verdict::Counterexample;
use crate::verdict::ScopeRun;
use paxos_store::NEWEST_LEVEL;
use std::collections::BTreeSet;

const ACTIONS: usize = 80;
/// The number of actions in each sequence of a search. Each action is a whole exchange of messages.
const SEARCH_DEPTH: u8 = 2;
/// With more hosts, a search would take seconds.
const SEARCHED_HOSTS_MAX: usize = 3;
/// The random numbers whose actions lose a disk, bring one back, or declare one lost.
const ACCIDENTS: [usize; 11] = [32, 32, 33, 33, 34, 35, 35, 35, 36, 36, 39];

/// Generates and checks one random run. `name` identifies the run in a counterexample.
pub(super) fn walk(random: &mut Random, name: &str) -> Walked {
    let (hosts, file) = random.pick(&[(2, 2), (3, 1), (3, 2), (3, 3), (3, 3), (4, 3), (5, 5)]);
    // With the shipped horizon, a membership change takes 129 slots.
    let (host_configs, disks) = match random.next_below(6) {
        0 => (HostConfig::cluster(hosts, file), "the shipped horizon"),
        1 => (HostConfig::old_disks(hosts, file), "disks of an earlier release"),
        _ => (HostConfig::short_horizon(hosts, file), "a horizon of one slot"),
    };
    let actions = draw(random, hosts, file);
    let mut walked = Walked { steps: 0, searched_states: 0, witnessed: BTreeSet::new(), counterexample: None };
    let mut world = World::new(&host_configs);
    for action in &actions {
        let mut findings = caught(|| world.apply(action));
        walked.steps += 1;
        walked.witnessed.extend(findings.seen);
        if let Some((property, why)) = findings.violated.pop_first() {
            walked.counterexample = Some(shortened(&host_configs, &actions[..walked.steps], property, why));
            break;
        }
    }
    if walked.counterexample.is_none() && hosts <= SEARCHED_HOSTS_MAX && random.one_in(8) {
        // Early states are the most useful: later on, an assumption is often broken.
        let script = &actions[..file + 2 + random.next_below(ACTIONS / 2)];
        let ScopeRun { report, counterexamples } = search(host_configs, script);
        walked.searched_states = report.unique_states as usize;
        walked.counterexample = counterexamples.into_iter().next();
    }
    if let Some(example) = &mut walked.counterexample {
        example.explanation += &format!("\n{name}: {hosts} hosts, {file} in the file, with {disks}.");
    }
    walked
}

/// The counterexample of `actions`, without those that the violation of `property` does not need.
fn shortened(
    host_configs: &[HostConfig],
    actions: &[Action],
    property: &'static str,
    mut why: String,
) -> Counterexample {
    let kept = shorten(actions.len(), time_limit(), &mut |indexes| {
        let mut world = World::new(host_configs);
        let (position, mut violated) = indexes.iter().enumerate().find_map(|(position, index)| {
            Some((position, caught(|| world.apply(&actions[*index])).violated)).filter(|(_, it)| !it.is_empty())
        })?;
        // Without the start of its host, an action may panic for a reason of its own.
        why = violated.remove(&property).filter(|reason| property != NO_PANIC || *reason == why)?;
        Some(indexes[..=position].to_vec())
    });
    let steps = Vec::from_iter(kept.iter().map(|index| actions[*index].clone()));
    let mut example = story(COMBINATIONS, property, &steps, &why);
    example.explanation += &describe_shortening(actions.len(), steps.len());
    example
}

/// Searches every sequence of a few actions after `script`.
fn search(host_configs: Vec<HostConfig>, script: &[Action]) -> ScopeRun {
    let has_started = |host: &usize| script.iter().any(|action| matches!(action, Action::Empty(at, _) if at == host));
    let hosts = Vec::from_iter((0..host_configs.len()).filter(has_started));
    let mut actions = vec![Action::Listen, Action::AllBackgroundTasks(hosts.clone())];
    for &host in &hosts {
        let others = Vec::from_iter(hosts.iter().copied().filter(|other| *other != host));
        actions.extend([Action::Restart(host), Action::Empty(host, Bootstrap::Implicit), Action::Restore(host, host)]);
        actions.push(Action::Write(host, [&[host], &others[..]].concat()));
        for other in others {
            actions.extend([Action::Replace(host, other), Action::Write(host, vec![host, other])]);
        }
    }
    let scope = IdentityScope {
        name: COMBINATIONS,
        description: "",
        default: true,
        host_configs,
        script: script.to_vec(),
        moves: vec![(SEARCH_DEPTH, actions)],
        recovering: Vec::new(),
        witnesses: Vec::new(),
    };
    scope.search(&RunOptions { threads: 1, ..RunOptions::default() }, None)
}

fn draw(random: &mut Random, hosts: usize, file: usize) -> Vec<Action> {
    let bootstrap_mode = random.pick(&[Bootstrap::Implicit, Bootstrap::Init]);
    let mut actions: Vec<Action> = (0..file).map(|host| Action::Empty(host, bootstrap_mode)).collect();
    actions.extend([Action::Listen, Action::Write(0, (0..file).collect())]);
    if file < hosts || random.one_in(2) {
        actions.extend([Action::Raise((0..file).collect()), Action::AllBackgroundTasks((0..file).collect())]);
    }
    // Damaged disks are repaired only at the higher levels.
    let has_damage = random.one_in(3);
    if has_damage {
        actions.push(Action::Raise((0..file).collect()));
        actions.extend((1..NEWEST_LEVEL).map(|_| Action::RaiseAgain((0..file).collect())));
        actions.push(Action::AllBackgroundTasks((0..file).collect()));
    }
    let has_breaks = random.one_in(2);
    // The number of hosts that have been started so far.
    let mut known = file;
    // Some bugs take several accidents in a row.
    let is_unlucky = random.one_in(2);
    while actions.len() < ACTIONS {
        let host = random.next_below(known);
        let other = random.next_below(known);
        let leaves_out = random.pick(&[2, 4, 100]);
        let others = (0..known).filter(|other| *other != host && !random.one_in(leaves_out));
        let group: Vec<usize> = [host].into_iter().chain(others).collect();
        let wiped =
            Action::Empty(other, random.pick(&[Bootstrap::Implicit, Bootstrap::Majority, Bootstrap::RequireInit]));
        let drawn = if is_unlucky && random.one_in(3) { random.pick(&ACCIDENTS) } else { random.next_below(40) };
        let action = match drawn {
            0..10 if known < hosts => {
                let all: Vec<usize> = (0..=known).collect();
                let added = Action::Add(known, all[..known].to_vec());
                actions.extend([added, Action::Empty(known, Bootstrap::Implicit), Action::Run(all.clone())]);
                known += 1;
                actions.extend(vec![Action::BackgroundTask(all.clone()); random.pick(&[1, 6])]);
                Action::Run(all)
            }
            0..4 if has_breaks => Action::WriteAndBreak(group),
            0..10 => Action::Write(random.pick(&group), group),
            15 | 16 if has_breaks => Action::BackgroundTaskAndBreak(group),
            23 if has_breaks => Action::Stop(host),
            24 | 32 if has_damage => Action::Damage(host),
            10..15 => Action::Read(random.pick(&group), group),
            15..19 => Action::BackgroundTask(group),
            19..23 => Action::AllBackgroundTasks(group),
            23..26 => Action::Restart(host),
            26 => Action::Meet(group),
            27 | 28 if host != other => Action::Call(host, other),
            29 => Action::Hold(group),
            30 => Action::Arrive,
            31 => Action::Listen,
            32 => wiped,
            33 => {
                // As the operator should: the loss is declared at every other node.
                actions.push(wiped);
                actions.extend((0..known).filter(|host| *host != other).map(|host| Action::Replace(host, other)));
                Action::BackgroundTask(group)
            }
            34 if random.one_in(2) => Action::SnapshotMachine(host),
            34 => Action::Image(host),
            35 if random.one_in(3) => Action::RevertMachine(host),
            35 => Action::Restore(host, host),
            36 if random.one_in(2) => Action::Replace(host, other),
            37 if random.one_in(2) => Action::Remove(other, group),
            38 => Action::Raise(group),
            39 if random.one_in(3) => {
                let bootstrap_mode = random.pick(&[Bootstrap::Implicit, Bootstrap::Majority]);
                actions.extend(group.iter().map(|host| Action::Empty(*host, bootstrap_mode)));
                actions.push(Action::Listen);
                Action::Write(host, group)
            }
            _ => Action::Run(group),
        };
        actions.push(action);
    }
    actions
}
