//! Multi-Paxos, in the order of L. Lamport's *Paxos Made Simple*, sections 2.2 and 2.3.
//!
//! | step | function | file |
//! |---|---|---|
//! | phase 1a: a proposer asks for promises | `prepare` | `proposer.rs` |
//! | phase 1b: an acceptor promises, and reports its votes | `on_prepare` | `acceptor.rs` |
//! | phase 2a: the leader proposes an entry | `propose` | `leader.rs` |
//! | phase 2b: an acceptor votes | `on_accept` | `acceptor.rs` |
//! | the decision: a quorum has voted | `decide_chosen` | `learner.rs` |
//!
//! The paper's proposal number is called a ballot here (`ballot.rs`). Between the two phases,
//! `lead_if_promised` in `proposer.rs` picks the values that the new leader must propose again.
//!
//! The other files add what the paper leaves open: linearizable reads (`reads.rs`), answers in one
//! round trip (`shortcuts.rs`), and the choice of a leader (`election.rs`, `backoff.rs`,
//! `preference.rs`, `handover.rs`).

pub mod acceptor;
pub mod backoff;
pub mod ballot;
pub mod election;
pub mod handover;
pub mod leader;
pub mod learner;
pub mod preference;
pub mod proposer;
mod reads;
mod shortcuts;
