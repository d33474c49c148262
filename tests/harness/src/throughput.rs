//! Clients that write as fast as a node answers, for benchmarks of throughput and latency.

use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Instant;
use ureq::Agent;

/// Runs `clients` concurrent clients against the node at `address` (`host:port`). Each client sends
/// one write at a time, and the writes are spread over `keys` keys. Before each write, `enough` is
/// called with the number of writes begun so far. The client stops if it returns true.
///
/// Returns the duration of each write in microseconds, in rising order. Panics if a write is not
/// acknowledged.
pub fn write(address: &str, clients: u64, keys: u64, enough: &(dyn Fn(u64) -> bool + Sync)) -> Vec<u32> {
    let begun = AtomicU64::new(0);
    let client = || {
        let agent = Agent::new_with_defaults();
        let mut durations = Vec::new();
        loop {
            let number = begun.fetch_add(1, Ordering::Relaxed);
            if enough(number) {
                return durations;
            }
            // Multiplying by 7919 sends successive writes to distant keys. It is prime, so every
            // key has its turn, unless `keys` is a multiple of it.
            let url = format!("http://{address}/kvstore/k{:08}", number.wrapping_mul(7919) % keys);
            let begin = Instant::now();
            agent.put(&url).send(json!({ "val": format!("{number:032}") }).to_string()).expect("a write is answered");
            durations.push(u32::try_from(begin.elapsed().as_micros()).unwrap_or(u32::MAX));
        }
    };
    let mut all = thread::scope(|scope| {
        let clients: Vec<_> = (0..clients).map(|_| scope.spawn(client)).collect();
        clients.into_iter().flat_map(|client| client.join().expect("no client panics")).collect::<Vec<u32>>()
    });
    all.sort_unstable();
    all
}
