//! Checks which verdict answers which renewal of a batch. The parts of the batch are written in
//! every order, while the permission for any lease comes and goes.

use super::{Check, Commands, Found, Step};
use paxos_rules::ensure;
use paxos_store::renewal_batch::{BatchPart, RenewalBatch};
use paxos_store::{LeaseId, Revision};
use std::collections::{BTreeMap, BTreeSet};

/// The batch, out of order. Each lease has its ID as its TTL, except for [`ENDED`].
const LEASES: [LeaseId; 5] = [3, 1, 5, 2, 4];
const ENDED: LeaseId = 2;

fn ttl(lease: LeaseId) -> Option<i64> {
    (lease != ENDED).then_some(lease)
}

enum Event {
    TogglePermission(LeaseId),
    /// The part with this index among those in flight is applied, and split so if it is denied.
    Apply {
        index: usize,
        pieces: usize,
    },
}

impl Step for Event {
    fn describe(&self) -> String {
        match self {
            Event::TogglePermission(lease) => format!("the permission to renew lease {lease} changes"),
            Event::Apply { index, pieces } => format!("write {index} is applied, and split in {pieces} if denied"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stream {
    batch: RenewalBatch,
    in_flight: Vec<BatchPart>,
    forbidden: BTreeSet<LeaseId>,
    /// The revision at which the store has renewed each lease.
    renewed: BTreeMap<LeaseId, Revision>,
    /// The leases that were forbidden in a write without other leases.
    denied_alone: BTreeSet<LeaseId>,
}

impl Stream {
    fn apply(&mut self, event: &Event) -> Check {
        match *event {
            Event::TogglePermission(lease) => self.forbidden = &self.forbidden ^ &[lease].into(),
            Event::Apply { index, pieces } if index < self.in_flight.len() => self.write(index, pieces)?,
            Event::Apply { .. } => {}
        }
        if self.in_flight.is_empty() { self.judge_answers() } else { Ok(()) }
    }

    fn write(&mut self, index: usize, pieces: usize) -> Check {
        let part = self.in_flight.remove(index);
        let leases = part.leases.clone();
        if leases.iter().any(|lease| self.forbidden.contains(lease)) {
            if let [alone] = leases[..] {
                self.denied_alone.insert(alone);
            }
            self.batch.record_denied(part, pieces);
        } else {
            let revision = self.renewed.len() as Revision + 1;
            for lease in &leases {
                ensure!(self.renewed.insert(*lease, revision).is_none(), "lease {lease} is renewed twice");
            }
            self.batch.record_renewed(part, revision, leases.iter().copied().map(ttl).collect());
        }
        let due = self.batch.take_due_parts();
        ensure!(due.iter().all(|next| next.leases.len() < leases.len()), "{leases:?} is written again, without end");
        self.in_flight.extend(due);
        Ok(())
    }

    fn judge_answers(&self) -> Check {
        let found = Vec::from_iter(self.batch.verdicts().iter().map(|it| it.map(|it| (it.revision, it.ttl))));
        let wanted = LEASES.map(|lease| self.renewed.get(&lease).map(|revision| (*revision, ttl(lease))));
        ensure!(found == wanted, "the leases {LEASES:?} get the revisions and TTLs {found:?}, not {wanted:?}");
        let is_settled = |lease: &LeaseId| self.renewed.contains_key(lease) || self.denied_alone.contains(lease);
        let dropped = LEASES.into_iter().find(|lease| !is_settled(lease));
        ensure!(dropped.is_none(), "lease {dropped:?} is not renewed, although it was never denied by itself");
        let is_told = self.batch.ends_with_denial();
        ensure!(
            is_told != self.denied_alone.is_empty(),
            "denied: {:?}; the client is told: {is_told}",
            self.denied_alone
        );
        Ok(())
    }
}

pub(super) fn explore() -> Found {
    let mut batch = RenewalBatch::new(LEASES.into());
    let in_flight = batch.take_due_parts();
    let stream = Stream {
        batch,
        in_flight,
        forbidden: BTreeSet::new(),
        renewed: BTreeMap::new(),
        denied_alone: BTreeSet::new(),
    };
    let writes = (0..LEASES.len()).flat_map(|index| [2, 3].map(|pieces| Event::Apply { index, pieces }));
    let steps = LEASES.map(Event::TogglePermission).into_iter().chain(writes).collect();
    let commands = Commands { steps, depth: usize::MAX, last: Vec::new() };
    commands.search(vec![(Vec::new(), Ok(stream))], |stream, event| stream.apply(event), |_, _| Ok(()))
}
