//! A blocking Rust client for the HTTP API of the replicated key-value store.
//!
//! ```no_run
//! use paxos_client::{Options, Store};
//!
//! # fn main() -> Result<(), paxos_client::Error> {
//! let store = Store::new(["http://10.0.0.1:4000", "http://10.0.0.2:4000"], Options::default())?;
//! store.put("user/7", "Ada")?;
//! assert_eq!(store.get("user/7")?.val, "Ada");
//!
//! // A write in a session is applied at most once, even if it is retried.
//! let mut session = store.session();
//! let visits = session.update("visits", |number| (number.parse().unwrap_or(0) + 1).to_string())?;
//!
//! for entry in store.watch("visits") {
//!     println!("{}", entry?.val); // the current value, then each new one
//! }
//! # Ok(())
//! # }
//! ```
//!
//! From feature level 2 on, the store has revisions, transactions, leases and locks:
//!
//! ```no_run
//! use paxos_client::{Compare, Operation, Options, Relation, Store, Txn};
//! use std::time::Duration;
//!
//! # fn main() -> Result<(), paxos_client::Error> {
//! # let store = Store::new(["http://10.0.0.1:4000"], Options::default())?;
//! let is_absent = Compare::version("user/8", Relation::Equal, 0);
//! let create = Txn::new().when(is_absent).then(Operation::put("user/8", "Bob"));
//! let created = store.txn(&create)?.succeeded;
//!
//! let lock = store.lock("locks/report", Duration::from_secs(10))?;
//! store.txn(&Txn::new().when(lock.guard()).then(Operation::put("report", "done")))?;
//! lock.release()?;
//!
//! let users = store.list("user/")?;
//! for change in store.watch_prefix("user/", users.revision + 1)? {
//!     println!("{:?}", change?.events); // every change after the listing
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A request tries the nodes in turn, each with a timeout; only a watch waits indefinitely.
//! [`Error`] distinguishes a request that was certainly not carried out from one whose outcome is
//! unknown.
//!
//! | question | module |
//! |---|---|
//! | How are requests of any kind sent? | [`nodes`] |
//! | What does an answer mean? | [`answer`] |
//! | Which certificates does a client trust? | [`tls`], [`pem`] |
//! | Why is there no answer? | [`no_answer`] |
//! | How does a watcher notice a restore? | [`watch`] |

#![forbid(unsafe_code)]

pub mod answer;
mod changes;
mod lease;
mod lock;
pub mod no_answer;
pub mod nodes;
mod not_sent;
mod proxies;
mod records;
mod renewal;
mod session;
mod store;
pub mod tls;
mod txn;
pub mod watch;

pub use changes::{Change, Changes, Event};
pub use lease::{KeptLease, Lease};
pub use lock::Lock;
#[doc(inline)]
pub use paxos_certificates::pem;
#[doc(hidden)]
pub use paxos_certificates::tls_errors;
pub use records::{HistoryError, Keys, Listing, Record};
pub use session::Session;
pub use store::{Entry, Error, Options, Store, Watch};
pub use txn::{Compare, Operation, Relation, Response, Txn, TxnResult};
