//! Computes a digest of the protocol's source code. A node writes this digest into every trace of
//! its steps.
//!
//! The build script of the `paxos` crate verifies that the protocol with this digest was
//! model-checked. That verification is not done here, because every new result of the model checker
//! would then rebuild this crate.

#[cfg(feature = "checked")]
fn protocol_digest() -> Option<String> {
    use paxos_digest::protocol;
    protocol::protocol(&protocol::watched_packages()).ok()
}

#[cfg(not(feature = "checked"))]
fn protocol_digest() -> Option<String> {
    None
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_DIGEST={}", protocol_digest().as_deref().unwrap_or("unknown"));
}
