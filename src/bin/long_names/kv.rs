//! The `paxos-kv` binary: the command-line client `kv` under a longer name.

#[path = "../kv/main.rs"]
mod kv;

fn main() -> std::process::ExitCode {
    kv::main()
}
