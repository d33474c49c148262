//! `paxos-node`: `node` under its long name.

#[path = "../node/main.rs"]
mod node;

fn main() -> std::process::ExitCode {
    node::main()
}
