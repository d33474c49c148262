//! Keeps the public paths of earlier releases valid, by re-exporting items that have since moved to
//! other modules and crates.
//!
//! An old path and its new one refer to the same item, so a program may use both.

pub use crate::api::{http, metrics};
pub use crate::service::{backup_format as backup, checked_build, first_token, join_command};
pub use paxos_client::no_answer;
pub use paxos_runtime::cluster::{maintenance, replacement};
#[doc(inline)]
pub use paxos_runtime::node::differing_state;
pub use paxos_runtime::telemetry::{line_queue, trace};
pub use paxos_runtime::util::private_files;
pub use paxos_runtime::{addresses, node, storage, tls, transport};
pub use text_file;
