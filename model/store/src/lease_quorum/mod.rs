//! Renews leases in the memory of a quorum, from feature level 5 on. Such a renewal needs no
//! leader and no disk.
//!
//! 1. The first renewal of a lease goes through the log, and *marks* the lease
//!    ([`Request::RenewAndMark`](crate::Request::RenewAndMark)).
//! 2. For a later one, the receiving node asks all voters. Each restarts its timer. Equal answers
//!    from a quorum of one membership acknowledge the renewal. Otherwise it goes through the log.
//! 3. A marked lease expires only with the *consent* of a quorum of one membership. A voter
//!    consents once its timer has run out. From then on it refuses to renew that serial number.
//!
//! The two quorums share a voter. Either it saw the renewal first, and a whole TTL has passed on
//! its clock, or it consented first, and refused the renewal. So a lease lasts at least its TTL
//! from when its last acknowledged renewal was sent.
//!
//! A voter forgets its renewals and consents in a restart, and the quorums of two memberships need
//! not share a voter. In both cases the timers begin again, and only new serial numbers are renewed
//! in memory. A change of learners keeps the quorums, and so the timers.
//!
//! 4. Timers that begin again and again would never run out. So a voter also times how long a
//!    serial number has been *closed*: refused for good by a quorum. No renewal that is sent from
//!    then on succeeds in memory, so after one more TTL the lease expires without consent.
//!
//! | file | decides |
//! |---|---|
//! | `voter.rs` | how a voter answers |
//! | `votes.rs` | which undecided entries make it refuse |
//! | `timers.rs` | when its timer for a lease has run out |
//! | `tally.rs` | what the answers mean to the node that asked |
//!
//! The runtime carries the messages, and matches answers to questions by a
//! [`Ticket`](crate::delegation::Ticket). Each question has a new ticket, so no renewal joins a
//! round that has already begun.

mod messages;
mod tally;
mod timers;
mod voter;
mod votes;

pub use messages::{Membership, Question, Verdict, VoterAnswer};
pub use tally::Tally;
pub use voter::{LeaseVoter, ReplicaView, VoterTick};
