//! The node loop: it runs the checked replica with a clock, a disk and a network.
//!
//! The replica handles one input in each *step*, and may ask for a *save* of its durable state. The
//! loop contains no Paxos rules. It enforces one rule of its own: **no output of a step is sent
//! before the save of that step, and of every earlier step, is synced to disk.** The loop bounds
//! every queue, and never waits for a client or a peer. Storing is left to [`crate::storage`], and
//! sending to [`crate::transport`].
//!
//! # The path of a request
//!
//! 1. `requests/pending_requests.rs` numbers the request and keeps its client waiting; `handle.rs`
//!    queues it for the actor thread, unless the caller runs the loop itself (`shared_loop.rs`).
//! 2. `event_loop.rs` takes the request.
//! 3. `driver/mod.rs` hands it to the replica, as it does with messages and timers, and puts the
//!    outputs of each step into the current batch. `flow/outbound.rs` decides what peers get.
//! 4. `driver/batch.rs` holds each message back until the saves before it are synced.
//! 5. `driver/disk.rs`: the disk thread commits the batch's save, and then releases the messages
//!    after it.
//! 6. `driver/output_router.rs` sends released messages to other nodes, back to this replica, or to
//!    the waiting client.
//!
//! A read of many keys does not run in the loop. It waits until the node has applied everything
//! that the read must see (`requests/barrier.rs`), and then reads the state that the loop publishes
//! (`requests/applied_state.rs`).
//!
//! # When may a PUT be answered?
//!
//! A PUT is answered once this node has decided and applied its entry, and has synced everything
//! that it saved up to then. An entry is decided once a majority has voted for it, and each voter
//! syncs its vote before sending it. So an answered write survives any crash. `driver/batch.rs`
//! holds the answer back until then.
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
mod lease_channels;
mod memory_guard;
mod notifier;
pub mod observer;
pub(crate) mod requests;
mod run;
mod shared_loop;
pub(crate) mod side_frame;
mod stale_snapshot;
pub mod task_thread;
pub(crate) mod thread;

pub(crate) use channels::ParticipationStatus;
pub use channels::{Common, NumberedRequest, Status};
pub use driver::disk::{DiskJob, DiskJobCompletion, Outcome};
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
pub use lease_channels::LeaseChannels;
pub use requests::applied_state::AppliedStates;
pub use requests::barrier::{BarrierError, Consistency};
pub use requests::pending_requests::is_priority_request;
pub use requests::pending_requests::{ClientAnswer, Overloaded, PendingRequests};
pub use requests::waiter::{QueuedWrite, SlidingDeadline, WaitMode, WriteQueues};
pub(crate) use run::{NodeIo, spawn_node_threads, thread_spawn_error};
