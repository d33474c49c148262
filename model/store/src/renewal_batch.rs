//! Decides which verdict answers which renewal, when a stream renews several leases in one write.
//!
//! The store denies the whole write if the caller may not renew one of its leases. The permitted
//! renewals must still be answered, so a denied part is split, and its pieces are written again.
//! Reading the leases' permissions would work too, but a read must wait until the node has applied
//! all decided log entries.

use crate::{LeaseId, Revision};
use std::mem::take;

/// The renewals that have arrived together, and what is known of each.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RenewalBatch {
    due: Vec<BatchPart>,
    verdicts: Vec<Option<RenewalVerdict>>,
}

/// Consecutive renewals of a batch, which are to be written as one request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BatchPart {
    /// The position of the first renewal in the batch.
    first: usize,
    /// The leases to renew.
    pub leases: Vec<LeaseId>,
}

/// The answer to a permitted renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RenewalVerdict {
    /// The revision that the write of this renewal has reported.
    pub revision: Revision,
    /// The lease's TTL, or `None` if the lease has ended.
    pub ttl: Option<i64>,
}

impl RenewalBatch {
    /// Begins a batch that renews `leases`, which may repeat.
    pub fn new(leases: Vec<LeaseId>) -> RenewalBatch {
        RenewalBatch { verdicts: vec![None; leases.len()], due: vec![BatchPart { first: 0, leases }] }
    }

    /// Returns the parts to write next, in any order. The batch is finished when all written parts
    /// are recorded, and none is due.
    pub fn take_due_parts(&mut self) -> Vec<BatchPart> {
        take(&mut self.due)
    }

    /// Records the answer to the write of `part`: its `revision`, and a TTL for each lease.
    pub fn record_renewed(&mut self, part: BatchPart, revision: Revision, ttls: Vec<Option<i64>>) {
        for (verdict, ttl) in self.verdicts.iter_mut().skip(part.first).zip(ttls) {
            *verdict = Some(RenewalVerdict { revision, ttl });
        }
    }

    /// Records that the write of `part` was denied. Unless it has only one renewal, it is split
    /// into at most `pieces` parts, which must be 2 or more.
    pub fn record_denied(&mut self, part: BatchPart, pieces: usize) {
        if part.leases.len() > 1 {
            let length = part.leases.len().div_ceil(pieces);
            let pieces = (part.first..).step_by(length).zip(part.leases.chunks(length));
            self.due.extend(pieces.map(|(first, leases)| BatchPart { first, leases: leases.into() }));
        }
    }

    /// Returns the verdict of each renewal of a finished batch, in the order of their arrival. A
    /// denied renewal has none.
    pub fn verdicts(&self) -> &[Option<RenewalVerdict>] {
        &self.verdicts
    }

    /// Whether the stream must end with a denial after the answers. It need not after each denied
    /// write: the keys of the leases may change, so that all pieces are permitted.
    pub fn ends_with_denial(&self) -> bool {
        self.verdicts.contains(&None)
    }
}
