//! `paxos-logcat`: `logcat` under its long name.

#[path = "../logcat.rs"]
mod logcat;

fn main() -> std::process::ExitCode {
    logcat::main()
}
