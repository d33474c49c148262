//! A cluster of whole nodes: the [`Node`](paxos_consensus::node::Node) and the
//! [`LeaseDriver`](paxos_store::lease_driver::LeaseDriver) that ship, with the store that ships.
//!
//! The cluster supplies only what a process does: a clock, timers, a network and disks. Everything
//! that happens to it is a `Step`, so scripts, faults and clients are data. The same checks judge
//! every step, in the exhaustive scopes and in random runs. The scopes of
//! [`replicated`](super::replicated) and `lost_majority` add their own clients and checks to it.
//!
//! | file | job |
//! |---|---|
//! | `step.rs` | what can happen |
//! | `cluster.rs` | the network, and the effect of each step |
//! | `host.rs` | a node with its timers and measurements |
//! | `disk.rs` | disks that fill up |
//! | `clients.rs` | requests, and the checks of their answers |
//! | `leases.rs` | questions to voters, and the checks of when a lease ends |
//! | `chosen.rs` | the chosen log, and the checks of messages and applied states |
//! | `goals.rs` | what must be possible once the faults end |
//! | `scopes.rs` | the exhaustive scopes |
//! | `random.rs` | random runs |

mod chosen;
mod clients;
pub(super) mod cluster;
mod disk;
mod goals;
mod host;
mod leases;
mod random;
mod scopes;
pub(super) mod step;

pub use cluster::{Cluster, Setup};
pub use random::{WITNESSES, walk};
pub use scopes::{NodesScope, SCOPES, find, of_single_steps};
pub use step::Step;

/// The property that every step of a cluster must keep.
pub(super) const ALL_RULES: &str = "runs-keep-all-rules";

/// What some run of a scope must reach.
pub(super) mod witness {
    pub(super) const TIMED_OUT: &str = "sometimes a request times out behind a slow disk";
    pub(super) const HELD_SPACE_USED: &str = "sometimes a value is stored in the space that was held back";
    pub(super) const VALUE_DROPPED: &str = "sometimes the leader drops a value for lack of credit";
    pub(super) const VALUE_REFUSED: &str = "sometimes a node with space refuses a value for which no quorum has any";
    pub(super) const RETAINED_READ: &str = "sometimes a local read is answered after a commit found no space";
    pub(super) const INTERRUPTED: &str = "sometimes a request is interrupted";
    pub(super) const STEP_UNDONE: &str = "sometimes a step is undone for lack of space";
    pub(super) const IN_MEMORY: &str = "sometimes a full node installs a snapshot without saving it";
    pub(super) const LEAN: &str = "sometimes a save fits only without its decided entries";
    pub(crate) const BY_SNAPSHOT: &str = "sometimes a node catches up by a snapshot";
    pub(super) const ONLY_VOTED: &str = "sometimes a served write is stored only as a vote";
    pub(super) const ONLY_LEARNED: &str = "sometimes only the last save of a clean stop keeps a served write";
    pub(super) const OVERRULED: &str = "sometimes a served write has overruled a stored vote";
    pub(super) const RENEWED_TOGETHER: &str = "sometimes one question renews some leases, and not others";
    pub(super) const AGREED_EXPIRY: &str = "sometimes a quorum consents to an expiry";
    pub(super) const EXPIRED: &str = "sometimes a lease expires";
    pub(super) const MEMBERS_CHANGED: &str = "sometimes the voters change";
    pub(super) const CHOSEN_TWICE: &str = "sometimes a put is chosen in two slots";
    pub(super) const DENIED: &str = "sometimes a user is denied";
}
