//! Model-checks the replicated queue: visits every reachable state of a few small, bounded systems
//! of replicas and clients, called scopes.
//!
//! `--help` shows the options. `run --replicas 4 --clients 2` checks other bounds, and
//! `explore requests` walks through the states in a browser.

use std::process::ExitCode;

fn main() -> ExitCode {
    paxos_spec::check::<work_queue::WorkQueue>()
}
