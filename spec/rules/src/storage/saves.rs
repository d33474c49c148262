//! The values that a replica saves, and when a recovered value is equivalent to a saved one.
//!
//! The decided log is fixed, so the right snapshot of each slot is known in advance.

use crate::engine::changes;
use crate::scopes::display::{self, Fields};
use paxos_consensus::kv::{Command, Kv};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Entry, Operation};
use paxos_consensus::replica::snapshot::Arriving;
use paxos_consensus::replica::snapshot_items::SnapshotKey;
use std::sync::{Arc, LazyLock};

pub type Value = Arc<Durable<Kv>>;

const SLOTS: Slot = 32;

/// The entry that is decided in `slot`. Each entry changes the state in a different way.
pub fn chosen(slot: Slot) -> Entry<Command> {
    Entry::Batch([Operation::Open { node: (slot as usize).into(), incarnation: 1 }].into())
}

/// The state after the entries below `slot`.
pub fn applied(slot: Slot) -> &'static Executor<Kv> {
    static STATES: LazyLock<Vec<Executor<Kv>>> = LazyLock::new(|| {
        let next = |state: &Executor<Kv>| {
            let mut next = state.clone();
            next.apply(state.applied, &chosen(state.applied), &Configuration::of_voters(3));
            Some(next)
        };
        std::iter::successors(Some(Executor::default()), next).take(SLOTS as usize).collect()
    });
    &STATES[slot as usize]
}

/// What a replica has done since its last save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Save {
    Promise,
    /// The replica learns that the slots of its votes are decided, and votes in this many more
    /// slots.
    Votes(u64),
    /// The replica votes for an entry that will not be decided.
    LosingVote,
    /// The replica takes a snapshot, and keeps this many of the entries that it covers.
    Snapshot(u64),
    /// The replica learns that its votes are decided, takes a snapshot, and keeps no entry.
    DecisionsAndSnapshot,
    /// A part of a peer's snapshot arrives.
    Chunk,
    /// The replica installs a peer's snapshot.
    PeerSnapshot,
}

impl Save {
    pub fn after(self, before: &Durable<Kv>) -> Value {
        let mut value = before.clone();
        let of_peer = value.arriving.as_ref().map_or(value.decided + 2, |arriving| arriving.executor.applied);
        if matches!(self, Save::Votes(_) | Save::DecisionsAndSnapshot) {
            while value.accepted.remove(&value.decided).is_some() {
                value.log.insert(value.decided, chosen(value.decided));
                value.decided += 1;
            }
        }
        match self {
            Save::Promise => {
                value.promised.round += 1;
                value.promised_at = value.decided;
                value.incarnation += 2;
            }
            Save::Votes(count) => {
                (value.decided..value.decided + count).for_each(|slot| vote(&mut value, slot, chosen(slot)))
            }
            Save::LosingVote => vote(&mut value, before.decided, Entry::Noop),
            Save::Snapshot(tail) => take_snapshot(&mut value, tail),
            Save::DecisionsAndSnapshot => take_snapshot(&mut value, 0),
            Save::Chunk => {
                let after = value.arriving.is_some().then_some(SnapshotKey::Settings);
                value.arriving = Some(Arriving { executor: applied(of_peer).clone(), after });
            }
            Save::PeerSnapshot => {
                value.decided = of_peer;
                value.accepted = value.accepted.split(&(of_peer - 1)).1;
                take_snapshot(&mut value, 0);
            }
        }
        value.arriving.take_if(|arriving| arriving.executor.applied <= value.decided);
        Arc::new(value)
    }
}

fn vote(value: &mut Durable<Kv>, slot: Slot, entry: Entry<Command>) {
    value.accepted.insert(slot, value.promised);
    value.log.insert(slot, entry);
}

fn take_snapshot(value: &mut Durable<Kv>, tail: u64) {
    value.snapshot = applied(value.decided).clone();
    (0..value.decided.saturating_sub(tail)).for_each(|slot| _ = value.log.remove(&slot));
}

/// Whether a replica that starts from `found` has the promises, votes and applied state of `saved`.
pub fn is_equivalent(found: &Durable<Kv>, saved: &Durable<Kv>) -> bool {
    let Durable { promised, promised_at, accepted, log, decided, incarnation, snapshot, arriving } = found;
    (promised, promised_at, decided, incarnation)
        == (&saved.promised, &saved.promised_at, &saved.decided, &saved.incarnation)
        && (accepted, arriving) == (&saved.accepted, &saved.arriving)
        && log.range(*decided..).eq(saved.log.range(*decided..))
        && snapshot.applied <= *decided
        && snapshot == applied(snapshot.applied)
        && (found.first().min(snapshot.applied)..*decided).all(|slot| log.get(&slot) == Some(&chosen(slot)))
}

fn fields(value: &Durable<Kv>) -> Fields {
    let is_wrong = |state: &Executor<Kv>| state.applied >= SLOTS || state != applied(state.applied);
    let arriving = value.arriving.as_ref().is_some_and(|arriving| is_wrong(&arriving.executor));
    let wrong = [("content of the snapshot", is_wrong(&value.snapshot)), ("content of the chunks", arriving)];
    let contents = wrong.map(|(name, is_wrong)| (name.into(), if is_wrong { "wrong" } else { "right" }.into()));
    let plain = |text: String| text.replace("session of node", "entry").replace(" in incarnation 1", "");
    display::durable(value).into_iter().map(|(name, text)| (name, plain(text))).chain(contents).collect()
}

/// Describes how `found` differs from `saved`: `promised: 1.0 instead of 2.0`.
pub fn difference(found: &Durable<Kv>, saved: &Durable<Kv>) -> String {
    let differing = changes(&fields(found), &fields(saved));
    if differing.is_empty() {
        return display::contrast([found, saved], |_| "a value".into()).join(" instead of ");
    }
    Vec::from_iter(differing.iter().map(|(name, found, saved)| format!("{name}: {found} instead of {saved}")))
        .join("; ")
}
