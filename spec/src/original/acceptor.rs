//! The acceptor and the ballots of the *original*, a faulty Paxos written in Go. The acceptor is
//! transcribed from `paxos/simple_acceptor.go`, for one slot. The ballots come from
//! `paxos/proposer.go`.
//!
//! In the comments below, "Go `name`" gives an item's name in the original. The original packs a
//! ballot into one number: the round in the upper 32 bits, the node in the lower ones.

use std::fmt;

/// Go `INITIAL`: the ballot that a slot holds before any promise or vote.
pub const INITIAL: u64 = 0;
/// Go `COMMITTED`: marks a committed slot. It stands in the field that otherwise holds a ballot.
pub const COMMITTED: u64 = u64::MAX;
/// Go `PROPOSAL_STEP`: the difference between the ballots of two rounds of one node.
pub const PROPOSAL_STEP: u64 = 1 << 32;

/// Go `compose`: the ballot of a node in a round. It wraps around silently, as Go's unsigned
/// arithmetic does.
pub fn compose(round: u64, node: u64) -> u64 {
    PROPOSAL_STEP.wrapping_mul(round).wrapping_add(node)
}

/// Go `decompose`: round and node of a ballot.
pub fn decompose(proposal: u64) -> (u64, u64) {
    (proposal / PROPOSAL_STEP, proposal % PROPOSAL_STEP)
}

/// Go `quorum`: the size of a majority.
pub fn quorum(nodes: usize) -> usize {
    nodes / 2 + 1
}

/// Go `Cmd`: the value that a client writes. In this model a value has no content. It is just the
/// number of the node at which the client writes.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Value(pub u8);

impl Value {
    /// Its name in a trace: A for the value of node 1, B for that of node 2, and C for that of node
    /// 0, which writes in few scopes.
    pub fn letter(self) -> char {
        match self.0 {
            1 => 'A',
            2 => 'B',
            _ => 'C',
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

/// Selects the original or its repaired version. They differ only in this fix.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Repair {
    /// The Go code as it stands.
    None,
    /// The repaired version of the Go original. The acceptor has a separate field for the ballot at
    /// which it accepted a value. Phase 1 takes the value that was accepted at the highest ballot.
    AcceptedBallotKeptApart,
}

/// Go `Promise[T]`: the record that an acceptor stores for a slot, and returns in its answers.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Promise {
    /// The ballot of the last promise or of the last accepted value, whichever came later. Using
    /// one field for both is the bug in the Go original.
    pub proposal: u64,
    /// The value accepted, if any.
    pub value: Option<Value>,
    /// The ballot at which `value` was accepted. Only the fixed version sets this field; the Go
    /// original has no such field.
    pub accepted: u64,
}

impl Promise {
    /// Models Go's `simpleAcceptor.prepare`. Returns the acceptor's new state for the slot, and
    /// whether it promised. The answer to the proposer carries the old state.
    pub fn prepare(self, proposal: u64) -> (Self, bool) {
        if self.proposal < proposal { (Self { proposal, ..self }, true) } else { (self, false) }
    }

    /// Models Go's `simpleAcceptor.accept`. Returns the acceptor's new state for the slot, and
    /// whether it accepted the value.
    pub fn accept(self, proposal: u64, value: Value, repair: Repair) -> (Self, bool) {
        if self.proposal <= proposal { (Self::holding(proposal, value, repair), true) } else { (self, false) }
    }

    /// Models Go's `simpleAcceptor.commit`. It checks no ballot, and overwrites the acceptor's
    /// state for the slot even if a value is already committed there.
    pub fn commit(self, value: Value, repair: Repair) -> Self {
        Self::holding(COMMITTED, value, repair)
    }

    fn holding(proposal: u64, value: Value, repair: Repair) -> Self {
        let accepted = if repair == Repair::None { INITIAL } else { proposal };
        Self { proposal, value: Some(value), accepted }
    }
}
