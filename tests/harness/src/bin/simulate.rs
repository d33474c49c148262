//! Simulates whole clusters with clients and faults. Each run is determined by a seed.
//!
//! ```bash
//! cargo simulate --seconds 60
//! cargo simulate --seed 7 --runs 1 --verbose    # repeats one run, and prints its whole history
//! cargo simulate --focus capacity               # only runs on slow links and disks
//! ```
//!
//! Prints the number of runs and what happened in them. For a failed run it prints the plan, the
//! last events and the broken rules. The exit status is 0 if no run failed, 1 if one did, and 2 for
//! wrong usage or an unusable `TMPDIR`.

use std::process::ExitCode;

#[cfg(target_os = "linux")]
paxos_harness::replace_c_library!();

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    paxos_harness::simulator::run_if_launched();
    paxos_harness::simulator::command::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("the simulator needs Linux, because it replaces functions of the C library");
    ExitCode::from(2)
}
