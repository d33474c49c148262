//! Checks the rules by which a node decides what to propose, for every combination of a few values
//! of each input. A hand-written table of examples tends to leave one input at its default.

use super::requests::{put, txn};
use super::{Case, Check, raised};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::settings::Settings;
use paxos_spec::rules::scopes::sequences::lists;
use paxos_spec::rules::{ensure, same};
use paxos_store::{
    AutoCompaction, EtcdDirectory, EtcdWal, HistoryRetention, HistoryTrimScheduler, LoginAgeEstimator, LoginLifetime,
    Maintenance, Mvcc, ReadBarrierTimes, Revision, RevisionBumpOptions,
};
use std::sync::Arc;

pub(super) const CASES: [Case; 8] = [
    ("logins are aged by any four barriers, quick or slow", logins),
    ("a recovery has any floor, clock and new members", recoveries),
    ("the history is trimmed to its share of any quota", history_shares),
    ("samples of the history are forgotten at any pace", samples),
    ("a directory of etcd has any members and indexes", directories),
    ("a WAL of etcd has any entries and indexes", wals),
    ("the history is too large, and revisions come at any pace", trims),
    ("a retention compacts revisions that come at any pace", retentions),
];

/// The log grows by one slot in each tick. A barrier sees it as of its beginning or of its end.
fn logins() -> Check {
    const TTL: u64 = 8;
    let lifetime = LoginLifetime::Fixed(TTL);
    for barriers in lists(&[(1, 0), (5, 0), (5, 5)], 4) {
        let mut ages = LoginAgeEstimator::default();
        let mut all = Vec::new();
        let mut passed = 0;
        for (takes, sees) in barriers {
            let began = passed + 2;
            passed = began + takes;
            let barrier = ReadBarrierTimes { began, passed, applied: began + sees };
            ages.record_barrier(barrier, lifetime);
            all.push(barrier);
            for (now, slot) in (passed..passed + 3).flat_map(|now| (1..=now).map(move |slot| (now, slot))) {
                let is_old = all.iter().any(|it| it.applied >= slot && now - it.passed >= TTL);
                let is_young = all.iter().any(|it| it.applied < slot && now - it.began < TTL);
                let counts = [0, now - slot, u64::MAX]
                    .map(|age| lifetime.is_token_valid(ages.token_age_ms(now, slot, age), None));
                ensure!(
                    counts == [!is_old, now - slot < TTL, is_young],
                    "at {now}, after {all:?}, a login of {slot} counts {counts:?} by a slow, a right and a fast clock"
                );
            }
        }
        let mut recent = LoginAgeEstimator::default();
        let needed = all.iter().rposition(|it| passed - it.passed >= TTL).unwrap_or(0);
        all[needed..].iter().for_each(|barrier| recent.record_barrier(*barrier, lifetime));
        same!(format!("{ages:?}"), format!("{recent:?}"), "the barriers that are kept");
    }
    Ok(())
}

fn recoveries() -> Check {
    let now: i64 = 1_800_000_000_000_000;
    let values = [
        0,
        1 << 40,
        RevisionBumpOptions::revision_from_time_since_2025(now),
        RevisionBumpOptions::FIRST_15_DIGIT_REVISION,
        now - 1,
        now,
        2 * now,
    ];
    for (index, numbers) in lists(&values, 3).into_iter().enumerate() {
        for prefers_14_digits in [false, true] {
            let jump = RevisionBumpOptions { prefers_14_digits, floor: numbers[0] };
            let clock = numbers[1];
            let mut stored = Durable::default();
            stored.snapshot.machine = raised();
            stored.snapshot.machine.leave_revisions_behind(0, numbers[2]);
            // Four other members have left.
            let settings =
                Settings { next_number: 5, ..Settings::of_file(&Configuration::of_voters(1), &Options::default()) };
            stored.snapshot.settings = Some(settings.into());
            let known = stored.snapshot.machine.revision();
            let added = vec![["a", "b"].map(Arc::from); index % 4];
            Mvcc::prepare_new_cluster(&mut stored, 7, &added, jump, clock);
            let revision = stored.snapshot.machine.revision();
            ensure!(revision > known.max(jump.floor), "{jump:?} at the time {clock} leads from {known} to {revision}");
            let members = stored.snapshot.settings.iter().flat_map(|it| it.latest().members.keys().copied());
            same!(Vec::from_iter(members.map(usize::from)), [0, 5, 6, 7][..=added.len()].to_vec(), "the new members");
        }
    }
    Ok(())
}

fn history_shares() -> Check {
    let mut store = raised();
    for key in (0..12).cycle().take(48) {
        store.apply(&txn([put(&key.to_string(), "x")]));
    }
    for (has_retention, mut retention) in [
        (false, HistoryTrimScheduler::keeping(paxos_store::limits::HISTORY_BYTES)),
        (true, HistoryTrimScheduler::by_size_only()),
    ] {
        retention.observe(0, store.revision());
        for quota in (8..40).map(|kib| kib << 10) {
            let mut trimmed = store.clone();
            if let Some(trim) = retention.due(1000, &store, quota, false) {
                trimmed.apply(&trim.into());
            }
            let share = store.memory_footprint().history_memory_max(quota, has_retention).min(store.history_bytes());
            let left = trimmed.history_bytes();
            // A record has less than 200 bytes.
            ensure!(
                (left..left + 200).contains(&share),
                "under a quota of {quota}, {left} bytes are left, not {share}"
            );
        }
    }
    Ok(())
}

/// Checks that samples older than ten minutes are forgotten.
fn samples() -> Check {
    for pace_ms in [7_001, 60_000, 299_999] {
        let after = |first: u64| {
            let mut retention = HistoryTrimScheduler::keeping(paxos_store::limits::HISTORY_BYTES);
            (first..200).for_each(|tick| retention.observe(tick * pace_ms, tick as i64));
            retention
        };
        ensure!(after(0) == after(100), "with a sample every {pace_ms} ms, old ones are kept");
    }
    Ok(())
}

fn directories() -> Check {
    for members in (0..=3).flat_map(|count| lists(&[1, 2, 3], count)) {
        for indexes in lists(&[4, 5, 6], 3) {
            let last_write = indexes[0];
            let applied = indexes[1];
            let last = indexes[2];
            let it = EtcdDirectory { own: 2, members: members.clone(), applied, last_write, last };
            ensure!(
                it.db_has_all_acked_writes() == (members == [2] && indexes.is_sorted()),
                "`has_all_writes` is wrong for {it:?}"
            );
        }
    }
    Ok(())
}

/// Only one WAL of each length is that of a restore.
fn wals() -> Check {
    let entries = [(1, 1, true), (1, 2, true), (1, 3, true), (2, 2, true), (1, 1, false), (1, 3, false)];
    for entries in (1..=3).flat_map(|count| lists(&entries, count)) {
        let count = entries.len() as u64;
        let of_restore = Vec::from_iter((1..=count).map(|index| (1, index, true)));
        for numbers in lists(&[count - 1, count, count + 1], 2) {
            for term in 0..=2 {
                let it = EtcdWal { entries: entries.clone(), committed: (term, numbers[0]), snapshot: numbers[1] };
                let is_fresh = entries == of_restore && term == 1 && numbers == [count; 2];
                ensure!(it.is_freshly_restored() == is_fresh, "`is_freshly_restored` is wrong for {it:?}");
            }
        }
    }
    Ok(())
}

/// A store whose only key is written again and again, and when it reached each revision.
struct Timeline {
    store: Mvcc,
    now_ms: u64,
    revisions: Vec<(u64, Revision)>,
}

impl Timeline {
    fn new() -> Timeline {
        let mut store = raised();
        store.apply(&txn([put("a", "x")]));
        Timeline { store, now_ms: 0, revisions: Vec::new() }
    }

    fn write_after(&mut self, ms: u64) {
        self.now_ms += ms;
        self.store.apply(&txn([put("a", "x")]));
        self.revisions.push((self.now_ms, self.store.revision()));
    }

    /// The last write that is at least `age_ms` old, with its time.
    fn last_write(&self, age_ms: u64) -> Option<(u64, Revision)> {
        self.revisions.iter().copied().rfind(|(at_ms, _)| at_ms + age_ms <= self.now_ms)
    }
}

/// Without any memory for the history, a node trims all that watchers have had time to read.
fn trims() -> Check {
    for pauses in lists(&[1, 99, 100, 900, 1000], 3) {
        let mut timeline = Timeline::new();
        let mut schedulers =
            [HistoryTrimScheduler::keeping(paxos_store::limits::HISTORY_BYTES), HistoryTrimScheduler::by_size_only()];
        for pause_ms in &pauses {
            timeline.write_after(*pause_ms);
            let Timeline { store, now_ms, .. } = &timeline;
            for scheduler in &mut schedulers {
                scheduler.observe(*now_ms, store.revision());
                for (is_low_on_memory, grace_ms) in [(false, 1000), (true, 100)] {
                    let found = [0, 1 << 30].map(|quota| scheduler.due(*now_ms, store, quota, is_low_on_memory));
                    let wanted = timeline.last_write(grace_ms).map(|(_, revision)| Maintenance::Trim(revision));
                    same!(found, [wanted, None], "the trims at {now_ms} ms, with writes after {pauses:?} ms");
                }
            }
        }
    }
    Ok(())
}

/// A retention keeps all that it promises, and at most one interval of samples more.
fn retentions() -> Check {
    use HistoryRetention::{Revisions, Time};
    for (retention, interval_ms) in
        [(Time(100), 10), (Time(7000), 700), (Revisions(1), 300_000), (Revisions(3), 300_000)]
    {
        for pauses in lists(&[interval_ms - 1, interval_ms, 9 * interval_ms, 10 * interval_ms], 4) {
            let mut timeline = Timeline::new();
            let mut compaction = AutoCompaction::new(retention);
            let mut sampled_ms = 0;
            for pause_ms in &pauses {
                timeline.write_after(*pause_ms);
                let Timeline { store, now_ms, .. } = &timeline;
                let trim = compaction.due(*now_ms, store);
                let oldest = compaction.oldest_revision_to_keep(*now_ms, store);
                let revision_before = |age_ms| timeline.last_write(age_ms).map_or(0, |(_, revision)| revision);
                let allowed = match retention {
                    Time(ms) => {
                        let age_ms = timeline.last_write(ms).map_or(ms, |(at_ms, _)| now_ms - at_ms);
                        revision_before(age_ms + interval_ms)..=revision_before(ms)
                    }
                    Revisions(count) => store.revision() - count as i64..=store.revision() - count as i64,
                };
                ensure!(allowed.contains(&oldest), "{retention:?} keeps {oldest} at {now_ms} ms, after {pauses:?} ms");
                let is_sampled = now_ms - sampled_ms >= interval_ms;
                let wanted = (is_sampled && oldest > 1).then_some(Maintenance::Trim(oldest - 1));
                same!(trim, wanted, "the compaction of {retention:?} at {now_ms} ms, after {pauses:?} ms");
                sampled_ms = if is_sampled { *now_ms } else { sampled_ms };
            }
        }
    }
    Ok(())
}
