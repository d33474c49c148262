//! Draws schedules of faults.

use super::{Fault, FaultKind, Moment, Shape, Target, log_uniform, ms};
use crate::random::Random;
use std::time::Duration;

pub fn draw_slow_link(random: &mut Random) -> FaultKind {
    FaultKind::SlowLink {
        latency_ms: log_uniform(random, 5..150),
        bytes_per_second: *random.pick(&[60_000, 125_000, 1_250_000]),
        lost_per_mille: *random.pick(&[0, 0, 10]),
    }
}

/// Draws the parameters of one kind of fault.
type DrawKind = fn(&mut Random) -> FaultKind;

/// The faults that end a process, or keep its messages from arriving.
const OUTAGES: [DrawKind; 9] = [
    |random| FaultKind::Crash(*random.pick(&[Moment::Now, Moment::AtSync, Moment::AfterAnswer])),
    |random| FaultKind::PowerCut(*random.pick(&[Moment::Now, Moment::AtSync, Moment::AtSync, Moment::AfterAnswer])),
    |_| FaultKind::Stop,
    |_| FaultKind::Pause,
    |random| FaultKind::Cut { outgoing: true, incoming: true, only_one_peer: random.percent(30) },
    |random| {
        let outgoing = random.percent(50);
        FaultKind::Cut { outgoing, incoming: !outgoing, only_one_peer: random.percent(40) }
    },
    |_| FaultKind::RotateLeaders,
    |_| FaultKind::ResetConnections,
    |random| FaultKind::LossyLink { lost_per_mille: *random.pick(&[100, 300]) },
];

/// The faults of a member that stays up and connected.
const DEGRADATIONS: [DrawKind; 6] = [
    draw_slow_link,
    |random| FaultKind::SlowDisk { commit_ms: log_uniform(random, 20..1000) },
    |_| FaultKind::DiskHangs,
    |random| FaultKind::FullDisk { free_bytes: *random.pick(&[0, 0, 100_000, 3_000_000]) },
    |_| FaultKind::WritesFail,
    |_| FaultKind::SyncFails,
];

/// The faults that only [`draw_each_kind`] has.
const OTHERS: [DrawKind; 8] = [
    |_| FaultKind::Partition(Shape::Star),
    |_| FaultKind::Partition(Shape::Chain),
    |random| FaultKind::Partition(Shape::Any(random.next_u64())),
    |random| FaultKind::GarbledLink { garbled_per_mille: random.within(10..100) },
    |random| FaultKind::CrashInTransfer { after_ms: random.below(150) },
    |_| FaultKind::DeposedLeader,
    |random| FaultKind::ClockJump { ms: random.within(1000..1_000_000_000) as i64 * *random.pick(&[-1, 1]) },
    |_| FaultKind::Demote,
];

/// The faults that always hit the leader in [`draw_each_kind`].
const OF_THE_LEADER: [FaultKind; 7] = [
    FaultKind::Crash(Moment::Now),
    FaultKind::Pause,
    FaultKind::Cut { outgoing: true, incoming: false, only_one_peer: false },
    FaultKind::Cut { outgoing: false, incoming: true, only_one_peer: false },
    FaultKind::Partition(Shape::Halves { target_has_majority: false }),
    FaultKind::Partition(Shape::Halves { target_has_majority: true }),
    FaultKind::Demote,
];

/// The faults that hit all members at once in [`draw_each_kind`].
const OF_ALL: [FaultKind; 6] = [
    FaultKind::Crash(Moment::Now),
    FaultKind::Crash(Moment::AtSync),
    FaultKind::CrashAtFullDisk,
    FaultKind::ISOLATION,
    FaultKind::LossyLink { lost_per_mille: 200 },
    FaultKind::GarbledLink { garbled_per_mille: 50 },
];

fn draw_one_member(random: &mut Random) -> Target {
    if random.percent(50) { Target::Leader } else { Target::Follower(random.below(6) as usize) }
}

fn draw_target(random: &mut Random) -> Target {
    let follower = random.below(4) as usize;
    match random.below(10) {
        0..4 => Target::Leader,
        4..8 => Target::Follower(follower),
        8 => Target::LeaderAndFollower(follower),
        _ => Target::All,
    }
}

/// Draws faults of about a third of all kinds, which begin at any time within `duration`.
pub fn draw_mix(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let kinds = Vec::from_iter(OUTAGES.into_iter().chain(DEGRADATIONS).filter(|_| random.percent(30)));
    let duration_ms = duration.as_millis() as u64;
    // Many short faults test safety. A few long ones leave the time in which progress is due.
    let (count, lasts_ms) = match random.percent(50) {
        true => (random.within(5..30), 100..5000),
        false => (random.within(1..5), 8000..duration_ms),
    };
    let draw_fault = |_| {
        let target = draw_target(random);
        let at = random.below(duration_ms);
        let lasts = log_uniform(random, lasts_ms.clone());
        Fault::new(ms(at), ms(lasts), random.pick(&kinds)(random), target).with_random_restarts(random)
    };
    let mut faults = Vec::from_iter((0..if kinds.is_empty() { 0 } else { count }).map(draw_fault));
    faults.sort_by_key(|fault| fault.at);
    faults
}

/// Draws faults that follow each other closely. Most hit the leader, and outlast an election.
pub fn draw_elections(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let mut kinds = Vec::from_iter((0..3).map(|_| *random.pick(&OUTAGES)));
    kinds.extend((0..random.below(3)).map(|_| *random.pick(&DEGRADATIONS)));
    let mut faults = Vec::new();
    if random.percent(40) {
        faults.push(Fault::new(Duration::ZERO, duration, FaultKind::RotateLeaders, Target::Leader));
    }
    let pause_ms_max = if faults.is_empty() { 2000 } else { 8000 };
    let mut at = ms(random.below(pause_ms_max));
    while at < duration {
        let target = if random.percent(50) { Target::Leader } else { draw_target(random) };
        let lasts = ms(log_uniform(random, 100..2500));
        faults.push(Fault::new(at, lasts, random.pick(&kinds)(random), target).with_random_restarts(random));
        at += ms(random.below(pause_ms_max));
    }
    faults
}

/// Draws one fault after the other. Most last until progress is due in spite of them.
pub fn draw_long_ones(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let kinds = [&OUTAGES[..], &DEGRADATIONS, &DEGRADATIONS].concat();
    let mut faults = Vec::new();
    let mut at = ms(random.below(2000));
    while at < duration {
        let target = if random.percent(30) { Target::Leader } else { draw_target(random) };
        let lasts = ms(random.within(15_000..30_000));
        faults.push(Fault::new(at, lasts, random.pick(&kinds)(random), target).with_random_restarts(random));
        at += lasts + ms(random.below(2000));
    }
    faults
}

/// Repeats one fault of which the peers get no sign, so that their connections go stale. After a
/// short pause their timers back off further, and after a long one their recovery is due.
pub fn draw_silent_ones(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let outages = [FaultKind::Pause, FaultKind::PowerCut(Moment::Now), FaultKind::ISOLATION];
    let kind = if random.percent(50) { FaultKind::DiskHangs } else { *random.pick(&outages) };
    let mut faults = Vec::new();
    let mut at = ms(random.within(1000..3000));
    while at < duration {
        let target = if random.percent(60) { Target::Leader } else { draw_target(random) };
        let lasts = ms(random.within(10_000..25_000));
        faults.push(Fault::new(at, lasts, kind, target));
        at += lasts + ms(*random.pick(&[3000, 12_000]));
    }
    faults
}

/// Draws disks that hang or are very slow, mostly all at once. They begin after the clients have
/// had time for their first renewals, which need the disks.
pub fn draw_stalls(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut at = ms(random.within(6000..8000));
    while at < duration {
        let target = if random.percent(60) { Target::All } else { draw_target(random) };
        let kind = *random.pick(&[FaultKind::DiskHangs, FaultKind::DiskHangs, FaultKind::SlowDisk { commit_ms: 6000 }]);
        let lasts = ms(random.within(1000..25_000));
        faults.push(Fault::new(at, lasts, kind, target));
        at += lasts + ms(random.below(5000));
    }
    faults
}

/// Draws an outage during which a follower falls behind. The follower comes back over a slow link,
/// and the leader dies before it has caught up. Independent faults rarely meet in this order.
pub fn draw_failover_beside_lagging_member(random: &mut Random, duration: Duration) -> Vec<Fault> {
    let follower = Target::Follower(random.below(4) as usize);
    let outage = *random.pick(&[FaultKind::ISOLATION, FaultKind::Pause, FaultKind::Crash(Moment::Now)]);
    let returns_at = ms(random.within(4000..12_000));
    let leader_dies_at = returns_at + ms(random.below(3000));
    vec![
        Fault::new(Duration::ZERO, duration, draw_slow_link(random), follower),
        Fault::new(Duration::ZERO, returns_at, outage, follower),
        Fault::new(leader_dies_at, duration - leader_dies_at, FaultKind::Crash(Moment::Now), Target::Leader),
    ]
}

/// Draws one short fault after the other. Each kind that `is_wanted` comes once before any comes
/// again. Some have a second fault in their middle: another wanted one, or a demotion.
pub fn draw_each_kind(
    random: &mut Random,
    duration: Duration,
    is_wanted: impl Fn(&Fault) -> bool,
    is_possible: impl Fn(FaultKind) -> bool,
) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut deck = Vec::new();
    let mut at = Duration::ZERO;
    while at < duration {
        // A deck may lack what is wanted, since it has most kinds at one random member only.
        for _ in 0..100 {
            if deck.is_empty() {
                deck.extend(draw_deck(random).filter(|fault| is_wanted(fault) && is_possible(fault.kind)));
            }
        }
        let Some(fault) = (!deck.is_empty()).then(|| deck.swap_remove(random.below(deck.len() as u64) as usize)) else {
            break;
        };
        at += ms(random.within(100..700));
        let lasts = ms(random.within(300..1800));
        faults.push(Fault { at, lasts, ..fault });
        let seconds = [FaultKind::Crash(Moment::Now), FaultKind::Pause, FaultKind::LossyLink { lost_per_mille: 100 }];
        let second = match is_possible(FaultKind::Demote) && random.percent(60) {
            true => Some(FaultKind::Demote),
            false => random.percent(25).then(|| *random.pick(&seconds)),
        };
        let second = second.map(|kind| Fault::new(at + lasts / 2, lasts / 2, kind, draw_one_member(random)));
        let fits = |second: &Fault| is_possible(second.kind) && (second.kind == FaultKind::Demote || is_wanted(second));
        // A second fault would spoil one that has stages.
        faults.extend(second.filter(|second| fits(second) && fault.parts().len() == 1));
        at += lasts;
    }
    faults
}

/// Draws one fault of each kind, without its times.
fn draw_deck(random: &mut Random) -> impl Iterator<Item = Fault> + use<> {
    let kinds = OUTAGES.into_iter().chain(DEGRADATIONS).chain(OTHERS);
    let of_one = Vec::from_iter(kinds.map(|draw| (draw(random), draw_one_member(random))));
    let fixed =
        OF_THE_LEADER.map(|kind| (kind, Target::Leader)).into_iter().chain(OF_ALL.map(|kind| (kind, Target::All)));
    of_one.into_iter().chain(fixed).map(|(kind, target)| Fault::new(Duration::ZERO, Duration::ZERO, kind, target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wanted_fault_fills_the_time_and_comes_alone() {
        let duration = Duration::from_secs(60);
        for seed in 0..50 {
            let is_wanted = |fault: &Fault| fault.name() == "partition: mute a follower";
            let faults =
                draw_each_kind(&mut Random::new(seed, 0), duration, is_wanted, |kind| kind != FaultKind::Demote);
            assert!(faults.iter().all(is_wanted), "seed {seed}");
            assert!(faults.last().is_some_and(|last| last.at + last.lasts >= duration), "seed {seed}");
        }
    }
}
