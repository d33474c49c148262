//! Computes the digest of the protocol, which every trace records. The build script of `paxos`
//! verifies that this protocol was model-checked. That is not done here, so that a new record of
//! the check does not rebuild this crate.

#[cfg(feature = "checked")]
fn digest() -> Option<String> {
    use paxos_digest::protocol;
    protocol::protocol(&protocol::watched_packages(), "").ok()
}

#[cfg(not(feature = "checked"))]
fn digest() -> Option<String> {
    None
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_DIGEST={}", digest().as_deref().unwrap_or("unknown"));
}
