//! Embeds nodes in your program, with your own state machine.
//!
//! The machine implements [`StateMachine`](crate::model::machine::StateMachine) and [`Hosted`].
//! Each node stores its copy of the machine on disk and replicates commands with the other nodes,
//! just as the nodes of this package's key-value store do:
//!
//! ```
//! # use paxos::model::machine::StateMachine;
//! # #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
//! # struct Counter(u64);
//! # impl StateMachine for Counter {
//! #     type Command = u64;
//! #     type Reply = u64;
//! #     type Query = ();
//! #     type Answer = u64;
//! #     type Place = ();
//! #     type Item = u64;
//! #     fn apply(&mut self, add: &u64) -> u64 { self.0 = self.0.wrapping_add(*add); self.0 }
//! #     fn size(_: &u64) -> usize { 8 }
//! #     fn query(&self, _: &()) -> u64 { self.0 }
//! #     fn items(&self, after: Option<&()>) -> impl Iterator<Item = ((), u64)> {
//! #         after.is_none().then_some(((), self.0)).into_iter()
//! #     }
//! #     fn put(&mut self, _: (), item: u64) { self.0 = item; }
//! #     fn reply_size(_: &u64) -> usize { 8 }
//! #     fn item_size(_: &(), _: &u64) -> usize { 8 }
//! # }
//! # impl paxos::machine::Hosted for Counter {
//! #     const NAME: &'static str = "counter";
//! #     fn probe() {}
//! # }
//! use paxos::embed::{Config, Node};
//!
//! # fn free() -> String {
//! #     std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
//! # }
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data = tempfile::tempdir()?;
//! # let addresses = [free(), free(), free()];
//! # let data = data.path();
//! let config = Config::new("orders", addresses); // as 127.0.0.1:7000, the same in each node
//! let mut nodes = Vec::new();
//! for number in 0..3 {
//!     nodes.push(Node::<Counter>::start(&config, number, data.join(number.to_string())).await?);
//! }
//! let mut session = nodes[0].session().await?;
//! assert_eq!(session.write(5).await?, 5);
//! assert_eq!(nodes[2].write(2).await?, 7); // without a session
//! assert_eq!(nodes[1].read(()).await?, 7); // linearizable, at any node
//! for node in nodes {
//!     node.stop().await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The members are those of the [`Config`]. A node that lost its data directory must not start
//! again with its old node number. The other nodes would refuse it, so its requests would find no
//! leader. Its log output would give the reason.

mod node;
mod session;

pub use node::{Config, Node, StartError};
#[cfg(doc)]
use paxos_runtime::machine::Hosted;
pub use session::{Error, Session};
