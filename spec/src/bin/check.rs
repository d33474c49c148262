//! The `check` binary: model checks the key-value store. See [`paxos_spec::cli`].

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    paxos_spec::cli::main(paxos_spec::cli::SCOPES)
}
