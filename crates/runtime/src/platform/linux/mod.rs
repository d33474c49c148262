//! The implementation for Linux.

pub(super) mod files;
pub(super) mod memory;
pub(super) mod process;
pub(super) mod sockets;
