//! The implementation for macOS.

pub(super) mod files;
pub(super) mod memory;
pub(super) mod process;
pub(super) mod sockets;

use std::ffi::{CStr, c_int};
use std::{io, ptr};

/// Converts the status of a C function that returns -1 on failure to a `Result`.
fn c_status_to_io_result(status: c_int) -> io::Result<()> {
    if status == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Reads a kernel variable, and pads its value with zeros.
fn sysctl<const BYTES: usize>(name: &CStr) -> Option<[u8; BYTES]> {
    let mut value = [0; BYTES];
    let mut bytes = BYTES;
    // SAFETY: the call writes at most `bytes` bytes to `value`.
    let status =
        unsafe { libc::sysctlbyname(name.as_ptr(), value.as_mut_ptr().cast(), &mut bytes, ptr::null_mut(), 0) };
    (status == 0).then_some(value)
}
