//! The Linux implementation of the operating system services that the `platform` module provides.

pub(super) mod files;
pub(super) mod memory;
pub(super) mod process;
pub(super) mod sockets;
