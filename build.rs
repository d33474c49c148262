//! Lets the node report whether the protocol that it runs has passed the model checker.
//!
//! This script computes a digest of the model: the protocol's source code, which is compiled into
//! the node. It compares that digest with the digest that the last successful check recorded. This
//! guards against mistakes, not against tampering: anybody who can change the sources can also
//! change the record.

/// The values that this script passes to `checked_build.rs` in environment variables.
#[derive(Default)]
struct BuildInfo {
    digest: String,
    checked: bool,
    verdict: String,
    /// The number of scopes that passed the check. Empty if unknown.
    scopes_checked: String,
    /// The number of all scopes. Empty if unknown.
    scopes_total: String,
}

#[cfg(feature = "checked")]
fn build_info() -> BuildInfo {
    use paxos_digest::protocol::{self, BuildVerdict, RECORD};

    println!("cargo::rerun-if-changed={RECORD}");
    let record = RECORD.as_ref();
    let BuildVerdict { digest, checked, verdict } =
        protocol::verdict_on(&protocol::watched_packages(), record, std::env::var_os("RUSTC"));
    let (scopes_checked, scopes_total) =
        protocol::scopes(record).map(|it| (it.checked.to_string(), it.total.to_string())).unwrap_or_default();
    BuildInfo { digest, checked, verdict, scopes_checked, scopes_total }
}

#[cfg(not(feature = "checked"))]
fn build_info() -> BuildInfo {
    println!("cargo::rerun-if-changed=Cargo.toml");
    let verdict = "NOT checked as far as this binary can tell, since it was built without its feature `checked`";
    BuildInfo { digest: "unknown".into(), verdict: verdict.into(), ..BuildInfo::default() }
}

fn main() {
    let BuildInfo { digest, checked, verdict, scopes_checked, scopes_total } = build_info();
    println!("cargo::rustc-env=PAXOS_PROTOCOL_DIGEST={digest}");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_CHECKED={checked}");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_VERDICT={verdict}");
    println!("cargo::rustc-env=PAXOS_SCOPES_CHECKED={scopes_checked}");
    println!("cargo::rustc-env=PAXOS_SCOPES_TOTAL={scopes_total}");
}
