//! Keeps a tool that reads a store from getting the running node killed for lack of memory.
//!
//! The tool and the node may share the limit of one container. When that is reached, the kernel
//! kills the larger process, or all processes of the container.

use crate::platform;
use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// How often the free memory is measured.
const MEASURE_INTERVAL: Duration = Duration::from_millis(2);
/// The memory to leave to the node, in bytes. It also covers what the tool allocates between two
/// measurements.
const FREE_BYTES_MIN: u64 = 32 << 20;

/// Runs `work` on another thread, and returns its result. Fails as soon as memory is nearly used
/// up. The thread cannot be stopped, so the caller must then end the process.
pub fn run_beside_node<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    let check_memory = || match platform::free_memory_bytes() {
        Some(..FREE_BYTES_MIN) => Err("too little memory is free to read the store beside its node".to_owned()),
        _ => Ok(()),
    };
    check_memory()?;
    // The thread drops the sender when it ends, even if it panics.
    let (running, ended) = mpsc::sync_channel::<()>(0);
    let worker = thread::Builder::new().spawn(move || {
        let _running = running;
        work()
    });
    let worker = worker.map_err(|error| format!("no thread can be started to read the store: {error}"))?;
    while ended.recv_timeout(MEASURE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        check_memory()?;
    }
    Ok(worker.join().unwrap_or_else(|panic| resume_unwind(panic)))
}
