//! The `paxos-etcd` binary. It runs the same server as the `node` binary, but takes etcd's flags.
//!
//! Its code is in the library, in `daemon/etcd/`, so that the simulator can run it too.

use std::process::ExitCode;

paxos::use_jemalloc!();

fn main() -> ExitCode {
    paxos::daemon::etcd::main()
}
