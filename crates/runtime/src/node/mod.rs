//! The node loop: it runs the checked [`Node`](paxos_consensus::node::Node) with a clock, a disk
//! and a network.
//!
//! The node decides what is stored and answered, and when a message may leave. The loop measures,
//! bounds every queue, and never waits for a client or a peer. Storing is left to
//! [`crate::storage`], and sending to [`crate::transport`].
//!
//! # The path of a request
//!
//! 1. `requests/pending_requests.rs` numbers the request and keeps its client waiting; `handle.rs`
//!    queues it for the actor thread, unless the caller runs the loop itself (`shared_loop.rs`).
//! 2. `event_loop.rs` takes the request.
//! 3. `driver/mod.rs` hands it to the node, as it does with messages and timers.
//!    `flow/outbound.rs` decides which messages are worth sending.
//! 4. `driver/disk.rs`: the disk thread runs the node's commit, which releases the messages that
//!    have waited for it.
//! 5. `driver/output_router.rs` sends released messages to other nodes, or to the waiting client.
//!
//! A read of many keys does not run in the loop. It waits until the node has applied everything
//! that the read must see (`requests/barrier.rs`), and then reads the state that the loop publishes
//! (`requests/applied_state.rs`).
//!
//! Neither the driver nor the code that runs its disk jobs depends on threads or a clock. So tests
//! run the same loop with a simulated time, network and disk.

mod channels;
pub mod deadlines;
pub(crate) mod driver;
mod event_loop;
pub mod fake;
pub(crate) mod flow;
mod handle;
pub(crate) mod health;
pub mod kept_log;
mod memory_guard;
mod notifier;
pub mod observer;
pub(crate) mod requests;
mod run;
mod shared_loop;
mod side_channels;
pub(crate) mod side_frame;
mod stale_snapshot;
pub mod task_thread;
pub(crate) mod thread;

pub(crate) use channels::ParticipationStatus;
pub use channels::{Common, NumberedRequest, Status};
pub use driver::disk::{DiskJob, DiskJobCompletion};
pub use driver::output_router::Envelope;
pub use driver::output_router::{OutputRouter, Peers};
pub use driver::{ReplicaDriver, Settings};
pub use flow::{AddressedMessages, Links};
pub(crate) use handle::Delivery;
pub use handle::NodeHandle;
pub use health::cluster_settings;
pub use health::differing_state;
pub use health::gauges;
pub use health::health_samples;
pub use health::shared_limits;
pub use health::timeouts::Timeouts;
pub use requests::applied_state::AppliedStates;
pub use requests::barrier::{BarrierError, Consistency};
pub use requests::pending_requests::is_priority_request;
pub use requests::pending_requests::{ClientAnswer, Overloaded, PendingRequests};
pub use requests::waiter::{QueuedWrite, SlidingDeadline, WaitMode, WriteQueues};
pub(crate) use run::{NodeIo, spawn_node_threads, thread_spawn_error};
pub use side_channels::{Listening, SideChannels};
pub use side_frame::{Lane, SIDE_MESSAGE_BYTES_MAX};
