//! Random runs in the world of the scopes of identity, where voters lose their disks and start
//! again under the same node numbers. Any action may follow any other, and that world checks its
//! own properties.

use super::{COMBINATIONS, Draw, Walked};
use crate::engine::{NO_PANIC, Random, panic_text};
use crate::scopes::identity::{Action, Founding, Seat, World, story};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

const ACTIONS: usize = 80;
/// The random numbers whose actions lose a disk, bring one back, or declare one lost.
const ACCIDENTS: [usize; 11] = [32, 32, 33, 33, 34, 35, 35, 35, 36, 36, 39];

/// Generates and checks one random run. `name` identifies the run in a counterexample.
pub(super) fn walk(random: &mut Random, name: &str) -> Walked {
    let (hosts, file) = random.pick(&[(2, 2), (3, 1), (3, 2), (3, 3), (3, 3), (4, 3), (5, 5)]);
    // With the bootstrap mark, a membership change takes the default 129 slots.
    let is_marked = random.one_in(6);
    let actions = draw(random, hosts, file);
    let mut world = World::new(&Seat::cluster(hosts, file, is_marked));
    let mut witnessed = BTreeSet::new();
    for (index, action) in actions.iter().enumerate() {
        let violated = match catch_unwind(AssertUnwindSafe(|| world.apply(action))) {
            Ok(mut findings) => {
                witnessed.extend(findings.seen);
                findings.violated.pop_first()
            }
            Err(payload) => Some((NO_PANIC, panic_text(&*payload))),
        };
        if let Some((property, why)) = violated {
            let mark = if is_marked { "with" } else { "without" };
            let explanation = format!("{why}\n{name}: {hosts} hosts, {file} in the file, {mark} the bootstrap mark.");
            let story = story(COMBINATIONS, property, &actions[..=index], &explanation);
            return Walked { steps: index + 1, witnessed, counterexample: Some(story) };
        }
    }
    Walked { steps: actions.len(), witnessed, counterexample: None }
}

fn draw(random: &mut Random, hosts: usize, file: usize) -> Vec<Action> {
    let bootstrap_mode = random.pick(&[Founding::Implicit, Founding::Init]);
    let mut actions: Vec<Action> = (0..file).map(|host| Action::Empty(host, bootstrap_mode)).collect();
    actions.extend([Action::Listen, Action::Write(0, (0..file).collect())]);
    if file < hosts || random.one_in(2) {
        actions.extend([Action::Raise((0..file).collect()), Action::Chores((0..file).collect())]);
    }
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
        let wiped = Action::Empty(other, random.pick(&[Founding::Implicit, Founding::RequireInit]));
        let drawn = if is_unlucky && random.one_in(3) { random.pick(&ACCIDENTS) } else { random.next_below(40) };
        let action = match drawn {
            0..10 if known < hosts => {
                let all: Vec<usize> = (0..=known).collect();
                let added = Action::Add(known, all[..known].to_vec());
                actions.extend([added, Action::Empty(known, Founding::Implicit), Action::Run(all.clone())]);
                known += 1;
                actions.extend(vec![Action::Chore(all.clone()); random.pick(&[1, 6])]);
                Action::Run(all)
            }
            0..10 => Action::Write(random.pick(&group), group),
            10..15 => Action::Read(random.pick(&group), group),
            15..19 => Action::Chore(group),
            19..23 => Action::Chores(group),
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
                Action::Chore(group)
            }
            34 => Action::Image(host),
            35 => Action::Restore(host, host),
            36 if random.one_in(2) => Action::Replace(host, other),
            37 if random.one_in(2) => Action::Remove(other, group),
            38 => Action::Raise(group),
            39 if random.one_in(3) => {
                actions.extend(group.iter().map(|host| Action::Empty(*host, Founding::Implicit)));
                actions.push(Action::Listen);
                Action::Write(host, group)
            }
            _ => Action::Run(group),
        };
        actions.push(action);
    }
    actions
}
