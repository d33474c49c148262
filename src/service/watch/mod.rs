//! The operations that wait for changes: watches of ranges, and reads that wait for one key.

mod dispatcher;
mod expiry;
mod group;
mod index;
mod keys;
mod streams;
mod watches;

pub(crate) use group::{ReadBarrierPosition, SharedPollResult, WatchArrival, WatchGroup, WatchPollResult};
pub(crate) use streams::{EventOptions, PolledEvents, Watcher};
pub(crate) use watches::Watches;
