//! Lets the node report whether the protocol that it runs has passed the model checker.
//!
//! This script computes a digest of the model: the protocol's source code, which is compiled into
//! the node. It compares that digest with the digest that the last successful check recorded. This
//! guards against mistakes, not against tampering: anybody who can change the sources can also
//! change the record.

/// The variables for `checked_build.rs`.
#[derive(Default)]
struct Build {
    digest: String,
    checked: bool,
    verdict: String,
    scopes: (String, String),
    dependencies: String,
}

#[cfg(feature = "checked")]
fn build() -> Build {
    use paxos_digest::protocol::{self, Judged, RECORD};

    println!("cargo::rerun-if-changed={RECORD}");
    let record = RECORD.as_ref();
    let Judged { digest, checked, verdict } =
        protocol::judge(&protocol::watched_packages(), record, std::env::var_os("RUSTC"));
    let scopes = protocol::scopes(record).map(|it| (it.checked.to_string(), it.total.to_string())).unwrap_or_default();
    Build { digest, checked, verdict, scopes, dependencies: protocol::dependencies(record).join(",") }
}

#[cfg(not(feature = "checked"))]
fn build() -> Build {
    println!("cargo::rerun-if-changed=Cargo.toml");
    let verdict = "NOT checked as far as this binary can tell, since it was built without its feature `checked`";
    Build { digest: "unknown".into(), verdict: verdict.into(), ..Build::default() }
}

fn main() {
    let Build { digest, checked, verdict, scopes: (passed, total), dependencies } = build();
    let name = format!("protocol {}", digest.get(..16).unwrap_or(&digest));
    println!("cargo::rustc-env=PAXOS_PROTOCOL_DIGEST={digest}");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_CHECKED={checked}");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_NAME={name}");
    println!("cargo::rustc-env=PAXOS_PROTOCOL_TOLD={name}: {verdict}");
    println!("cargo::rustc-env=PAXOS_SCOPES_CHECKED={passed}");
    println!("cargo::rustc-env=PAXOS_SCOPES_TOTAL={total}");
    println!("cargo::rustc-env=RECORDED_DEPENDENCIES={dependencies}");
}
