//! The replicated log. These modules define its entries, store and apply them, take snapshots, and
//! let a lagging replica catch up.

mod applying;
pub mod catching_up;
pub mod comparison;
pub mod durable;
pub mod executor;
mod fetching;
pub mod free_space;
pub mod operation;
pub mod retained;
pub mod snapshot;
pub mod snapshot_items;
pub mod unsaved;
