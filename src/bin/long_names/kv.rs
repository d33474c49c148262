//! `paxos-kv`: `kv` under its long name.

#[path = "../kv/main.rs"]
mod kv;

fn main() -> std::process::ExitCode {
    kv::main()
}
