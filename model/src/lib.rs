//! The Multi-Paxos replica: the protocol as it is checked and as it ships.
//!
//! A replica is one [`stateright::actor::Actor`], [`replica::Replica`]. The checker in `spec/`
//! visits every reachable state of bounded systems of replicas. The node in `src/` calls the same
//! three functions (`on_start`, `on_msg`, `on_timeout`) and carries out their outputs. There is no
//! second implementation of the protocol.
//!
//! Where to look:
//!
//! | question | code |
//! |---|---|
//! | How does an acceptor answer a `Prepare` or an `Accept`? | [`replica::acceptor`] |
//! | What survives a crash? | [`replica::durable`], one type |
//! | When may a PUT be answered? | `complete` in [`replica::client_requests`] |
//! | What happens to a write or a read, step by step? | [`replica`] |
//! | How is a linearizable read confirmed? | [`replica::leader`] |
//! | How is a duplicate write recognised? | `perform` in [`replica::executor`] |
//! | How does a replica that is behind catch up? | [`replica::learner`] |
//! | How does it catch up when the log is truncated? | [`replica::snapshot`] |
//! | When does a replica try to lead, and when does a leader stop? | [`replica::election`] |
//! | Which values must a new leader propose again? | [`replica::proposer`] |
//! | How are operations batched, and when do they wait? | `flush_leader` in [`replica::leader`] |
//! | How does a request reach the leader? | [`replica::forwarding`] |
//! | What does each message mean, and what is saved before it? | [`replica::message`] |
//! | What is in the log? | [`replica::operation`] |
//! | Which settings are replicated through the log? | [`replica::settings`] |
//! | How do the members change while the cluster serves? | [`replica::members`] |
//! | Where are a member's address and store identity recorded? | [`replica::registration`] |
//! | What is left after a majority was lost for good? | [`replica::recovery`] |
//! | How does the leadership move without a pause? | [`replica::handover`] |
//! | How is a replica found whose state differs? | [`replica::comparison`] |
//! | Which options are there, and where are they validated? | [`replica::options`] |
//! | What do PUT and DELETE do to a key? | [`kv`] |
//! | How do I replicate a state machine of my own? | [`machine`], `model/examples/counter.rs` |
//!
//! `spec/README.md` has the table of messages, a glossary, and every guarantee with how far it is
//! checked.
//!
//! Sources of the protocol:
//!
//! - L. Lamport, *Paxos Made Simple* (2001), section 3: the protocol itself.
//! - R. van Renesse and D. Altinbuken, *Paxos Made Moderately Complex* (2015): the log, the stable
//!   leader, and the holes that a new leader fills.
//! - D. Ongaro's thesis on Raft (2014): client sessions (section 6.3) and reads that a quorum
//!   confirms (section 6.4).
//!
//! Purity: the outputs of a handler depend on the replica's state and on the input, and on nothing
//! else. No clock, randomness, file, socket or hash map is used here; the lints of the workspace
//! refuse them.

#![forbid(unsafe_code)]

pub mod coverage;
pub mod kv;
pub mod machine;
mod released_names;
pub mod replica;
pub mod trace;

#[allow(deprecated, reason = "programs of the first release use it")]
pub use released_names::mark;

/// Whether integer overflow panics in this crate, as it does during a model check. This depends on
/// the build profile. `None` if the compiler's flags do not reveal the setting.
pub const OVERFLOW_CHECKS: Option<bool> = compiler_flags::overflow_checks!();
