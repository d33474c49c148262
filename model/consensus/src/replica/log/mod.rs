//! The log: its entries, what of it is stored and applied, and how a replica gets what it lacks.

mod applying;
pub mod catching_up;
pub mod comparison;
pub mod durable;
pub mod executor;
mod fetching;
pub mod operation;
pub mod retained;
pub mod room;
pub mod snapshot;
pub mod snapshot_items;
pub mod unsaved;
