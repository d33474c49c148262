//! Computes the digest of the protocol, which each trace names. Whether that protocol was checked
//! is left to the build script of `paxos`, so that a new record does not rebuild this crate.

#[cfg(feature = "checked")]
fn digest() -> Option<String> {
    use paxos_digest::{MODEL, protocol};
    use std::env::var_os;

    let directory = |variable| std::path::PathBuf::from(var_os(variable).unwrap_or_default());
    let packages = [(MODEL[0].0, directory("DEP_PAXOS_MODEL_ROOT")), (MODEL[1].0, directory("DEP_PAXOS_MODEL_STEP"))];
    for (_, directory) in &packages {
        println!("cargo::rerun-if-changed={}", directory.display());
    }
    protocol::protocol(&packages, &paxos_digest::compiler(var_os("RUSTC")).ok()?).ok()
}

#[cfg(not(feature = "checked"))]
fn digest() -> Option<String> {
    None
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_DIGEST={}", digest().as_deref().unwrap_or("unknown"));
}
