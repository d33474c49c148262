//! Lets the node report whether the protocol that it runs has passed the model checker.
//!
//! This script computes a digest of the model: the protocol's source code, which is compiled into
//! the node. It compares that digest with the digest that the last successful check recorded. This
//! guards against mistakes, not against tampering: anybody who can change the sources can also
//! change the record.

#[cfg(feature = "checked")]
fn judged() -> paxos_digest::protocol::Judged {
    use paxos_digest::protocol;

    println!("cargo::rerun-if-changed={}", protocol::RECORD);
    // The manifest of the workspace, which says more about the model's dependencies.
    println!("cargo::rerun-if-changed=Cargo.toml");
    println!("cargo::rerun-if-env-changed=RUSTC");
    protocol::judge(&protocol::watched_packages(), protocol::RECORD.as_ref(), std::env::var_os("RUSTC"))
}

/// How many scopes have passed according to the record, and how many there are.
#[cfg(feature = "checked")]
fn scopes() -> Option<(usize, usize)> {
    use paxos_digest::protocol;
    protocol::scopes(protocol::RECORD.as_ref()).map(|scopes| (scopes.checked, scopes.total))
}

#[cfg(not(feature = "checked"))]
fn scopes() -> Option<(usize, usize)> {
    None
}

#[cfg(not(feature = "checked"))]
fn judged() -> Judged {
    let verdict = "NOT checked as far as this binary can tell, since it was built without its feature `checked`";
    Judged { digest: "unknown".into(), checked: false, verdict: verdict.into() }
}

/// What `paxos-digest` would find out.
#[cfg(not(feature = "checked"))]
struct Judged {
    digest: String,
    checked: bool,
    verdict: String,
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let judged = judged();
    let name = format!("protocol {}", judged.digest.get(..16).unwrap_or(&judged.digest));
    println!("cargo::rustc-env=PAXOS_PROTOCOL_DIGEST={}", judged.digest);
    println!("cargo::rustc-env=PAXOS_PROTOCOL_CHECKED={}", judged.checked);
    println!("cargo::rustc-env=PAXOS_PROTOCOL_NAME={name}");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_TOLD={name}: {}", judged.verdict);
    let (checked, total) =
        scopes().map(|(checked, total)| (checked.to_string(), total.to_string())).unwrap_or_default();
    println!("cargo::rustc-env=PAXOS_SCOPES_CHECKED={checked}");
    println!("cargo::rustc-env=PAXOS_SCOPES_TOTAL={total}");
}
