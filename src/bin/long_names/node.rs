//! The `paxos-node` binary: the same program as `node`, under a longer name.

#[path = "../node/main.rs"]
mod node;

fn main() -> std::process::ExitCode {
    node::main()
}
