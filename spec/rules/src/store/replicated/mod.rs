//! Checks the store of feature level 2 on a [cluster of whole nodes](super::nodes): transactions,
//! watches, leases, permissions, and raising the level.
//!
//! The steps are coarse. In one [`Action`], a group of hosts exchanges messages in order until
//! nothing is left to do. Messages to other hosts are lost. A request that finds no quorum stays at
//! its host, so it overlaps with later ones and can be applied much later. The scopes of
//! `scopes::catalogue` check the orders of single messages, with the store of level 1.
//!
//! The checker takes the order of the decided proposals as the serial order, and applies them to a
//! simple reference store. Every answer, event and applied state must agree with that store.
//!
//! | file | job |
//! |---|---|
//! | `action.rs` | the actions, and their descriptions |
//! | `world.rs` | the cluster, and the exchange of messages within a group |
//! | `clients.rs` | requests and retries, and the checks of their answers |
//! | `serial.rs` | the reference store |
//! | `checker.rs` | the properties, and the checks of proposals and applied states |
//! | `watches.rs` | watchers, and the checks of their events |
//! | `leases.rs` | time, and the checks of when a lease ends |
//! | `delegation.rs` | renewals that a lagging host delegates |
//! | `catalogue.rs` | the scopes |

mod action;
mod catalogue;
mod checker;
mod clients;
mod delegation;
mod leases;
mod serial;
mod watches;
mod world;

pub use action::{Action, Ask, Group, Loss, Others};
pub use catalogue::{find, scopes};
pub use world::{HostConfig, World};

/// A scope of the store of feature level 2.
pub type Level2Scope = crate::scopes::coarse::CoarseScope<World>;
