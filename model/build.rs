//! Exports the directories of all packages of the model to the build scripts of dependent packages.
//! The node's build hashes their sources, and compares the digest with the one that the last model
//! check recorded.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    for (name, variable) in [
        ("root", "CARGO_MANIFEST_DIR"),
        ("consensus", "DEP_PAXOS_CONSENSUS_ROOT"),
        ("storage", "DEP_PAXOS_STORAGE_ROOT"),
        ("store", "DEP_PAXOS_STORE_ROOT"),
        ("step", "DEP_PAXOS_CONSENSUS_STEP"),
    ] {
        println!("cargo::metadata={name}={}", std::env::var(variable).expect("cargo tells it"));
    }
}
