//! Checks the rules for disk space and memory on generated inputs: every short list of a few
//! values.

use super::{Broken, Cases, KvNode, report, stored, value, value_bytes, write};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::catching_up::has_unstored_snapshot_data;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::free_space::SpaceReports;
use paxos_consensus::replica::inputs::{RuntimeMeasurements, SendLimits};
use paxos_consensus::replica::message::{Entry, Message, ReadId, SessionId};
use paxos_consensus::replica::retained::RetainedState;
use paxos_consensus::replica::snapshot::Arriving;
use paxos_consensus::replica::snapshot_items::SnapshotKey;
use paxos_consensus::trace::{Input, step};
use paxos_spec::rules::scopes::sequences::lists;
use stateright::actor::{Command, Id};
use std::time::Duration;

type Case = fn(&Cases<'_>) -> Result<(), Broken>;

pub(super) const CASES: [Case; 7] = [spending, noted_sizes, large_votes, retained, recovered_votes, skips, waits];

/// Every entry since a report uses up its credit, however many are decided or under way.
fn spending(c: &Cases<'_>) -> Result<(), Broken> {
    let mut leader = KvNode::leading(stored(0, 9));
    leader.replica.options.window = 4;
    leader.replica.options.pipeline = 4;
    for proposed in 0..=4 {
        for mut lags in lists(&[0, 1, 3], 3) {
            let mut reports = SpaceReports::default();
            (0..)
                .zip(&lags)
                .for_each(|(node, lag)| reports.record_report(Id::from(node), report(9 - lag, 6 * value_bytes())));
            let what = format!("the credit with {proposed} proposals, if the reports lag by {lags:?} slots");
            lags.sort_unstable();
            c.expect(
                &what,
                reports.quorum_reserved_bytes_left(&leader.replica, &leader.state),
                Some(6u64.saturating_sub(proposed + lags[1]) * value_bytes()),
            )?;
        }
        leader.flush(&["v"], value_bytes());
    }
    Ok(())
}

/// A leader knows the sizes of its last proposals after a snapshot, and keeps no others.
fn noted_sizes(c: &Cases<'_>) -> Result<(), Broken> {
    let mut leader = KvNode::leading(stored(0, 9));
    leader.replica.options.window = 4;
    leader.replica.options.pipeline = 4;
    for proposed in 1..=4 {
        let mut reports = SpaceReports::default();
        (0..2).for_each(|node| reports.record_report(node.into(), report(9, 6 * value_bytes())));
        reports.quorum_reserved_bytes_left(&leader.replica, &leader.state);
        let before = reports.clone();
        leader.flush(&["v"], value_bytes());
        reports.cache_proposal_sizes(&leader.state);
        let credits = [9 + proposed, 99].map(|slot| {
            reports.quorum_reserved_bytes_left(&leader.replica, &KvNode::leading(stored(slot, slot)).state)
        });
        c.expect(
            &format!("the credit after {proposed} truncated proposals"),
            credits,
            [Some((6 - proposed) * value_bytes()), Some(0)],
        )?;
        c.expect("what is kept of them much later", reports, before)?;
    }
    Ok(())
}

/// Checks that large votes total less than 24 MiB, except for the vote in the first undecided slot.
fn large_votes(c: &Cases<'_>) -> Result<(), Broken> {
    let entries = [7, 13].map(|mib: usize| (mib, Entry::Batch([write(1, &"v".repeat(mib << 20))].into())));
    for slots in [[2, 3, 4], [3, 2, 4], [5, 4, 3], [3, 4, 2]] {
        for proposed in lists(&entries, 3) {
            let mut node = KvNode::start(stored(0, 2));
            let ballot = Ballot { round: 1, node: 1.into() };
            let mut held = 0;
            for (slot, (mib, entry)) in slots.into_iter().zip(proposed) {
                node.deliver(1, Message::Accept { ballot, slot, entry });
                let votes = node.state.durable.accepted.contains_key(&slot);
                c.expect(
                    &format!("a vote of {mib} MiB in slot {slot}, after {held} MiB"),
                    votes,
                    slot == 2 || held + mib < 24,
                )?;
                held += if votes { mib } else { 0 };
            }
        }
    }
    Ok(())
}

fn retained(c: &Cases<'_>) -> Result<(), Broken> {
    for served in lists(&[3, 4, 5], 3) {
        let mut retained = RetainedState::default();
        for decided in &served {
            let mut state = KvNode::start(stored(0, *decided)).state;
            state.gateway.current = true;
            retained.keep(&state);
        }
        let shown = retained.latest_state(&KvNode::start(stored(0, 2)).state).applied;
        c.expect(&format!("what is shown after restarts at {served:?}"), Some(&shown), served.iter().max())?;
    }
    Ok(())
}

fn recovered_votes(c: &Cases<'_>) -> Result<(), Broken> {
    let replica = KvNode::start(Durable::default()).replica;
    for has_voted in lists(&[false, true], 4) {
        let mut voted = stored(0, 2);
        let mut end = 2;
        for (slot, _) in (2..).zip(&has_voted).filter(|(_, has_voted)| **has_voted) {
            voted.log.insert(slot, value());
            voted.accepted.insert(slot, Ballot { round: 1, node: 1.into() });
            end = slot + 1;
        }
        c.expect(
            &format!("the slots with the votes {has_voted:?}"),
            replica.state_with_votes_applied(0.into(), voted.into()).applied,
            end,
        )?;
    }
    Ok(())
}

/// Checks that any change to the arriving snapshot counts as a skip, because the log cannot
/// reproduce it.
fn skips(c: &Cases<'_>) -> Result<(), Broken> {
    let with = |progress: Option<(u64, u64)>| {
        let arriving = progress.map(|(applied, slot)| Arriving::<Kv> {
            executor: Executor { applied, ..Executor::default() },
            after: Some(SnapshotKey::Session(SessionId { slot, position: 0 })),
        });
        Durable { arriving, ..stored(0, 2) }
    };
    for pair in lists(&[None, Some((5, 0)), Some((5, 1)), Some((6, 0))], 2) {
        c.expect(
            &format!("whether {pair:?} is a skip"),
            has_unstored_snapshot_data(&with(pair[0]), &with(pair[1])),
            pair[0] != pair[1],
        )?;
    }
    Ok(())
}

/// If a batch and a round both wait, the next flush is for the earlier one.
fn waits(c: &Cases<'_>) -> Result<(), Broken> {
    let mut leader = KvNode::leading(stored(0, 2));
    leader.replica.options.pipeline = 1;
    for number in 1..3 {
        leader.deliver(
            1,
            Message::ReadIndex { read: ReadId { origin: 1.into(), incarnation: 1, number }, relayed: false },
        );
        leader.flush(&["v"], u64::MAX);
    }
    for waits in lists(&[None, Some(1), Some(2)].map(|ms| ms.map(Duration::from_millis)), 2) {
        let flow = Some(SendLimits { next_batch: waits[0], next_round: waits[1], ..SendLimits::default() });
        leader.replica.set_measurements(RuntimeMeasurements { flow, ..RuntimeMeasurements::default() });
        let taken = step(&leader.replica, 0.into(), Some(&leader.state), &None, &Input::Timeout(Timer::Flush));
        let set = taken
            .outputs
            .iter()
            .find_map(|it| if let Command::SetTimer(Timer::Flush, time) = it { Some(&time.start) } else { None });
        c.expect(&format!("the next flush with the waits {waits:?}"), set, waits.iter().flatten().min())?;
    }
    Ok(())
}
