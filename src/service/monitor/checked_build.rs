//! Reports which version of the protocol this binary was built from, and whether the model checker
//! has checked that version.
//!
//! A build counts as checked under two conditions. The digest of the model's sources, which
//! `build.rs` computes, equals the digest of the last successful model check. And integer overflow
//! panics, as it does in the model checker. A different compiler is reported, but does not make a
//! build unchecked.

use paxos_consensus::has_overflow_checks;
use std::sync::LazyLock;

/// The digest of the model's sources, or `unknown` if the build could not compute it.
pub const DIGEST: &str = env!("PAXOS_PROTOCOL_DIGEST");

/// Whether [`DIGEST`] equals the digest in `spec/record.json`.
const DIGEST_MATCHES_SPEC_RECORD: bool = matches!(env!("PAXOS_PROTOCOL_CHECKED").as_bytes(), b"true");

/// Whether this build has the same protocol code as the last successful model check. That requires
/// two conditions: [`DIGEST`] equals the digest in `spec/record.json`, and integer overflow panics.
/// This guards against a forgotten check, not against an attacker, who could change that file, too.
pub fn is_checked() -> bool {
    DIGEST_MATCHES_SPEC_RECORD && has_overflow_checks()
}

/// The number of scopes (bounded models of a cluster) in which this protocol has passed the model
/// check. It counts the default scopes, and the larger ones that were run since the protocol last
/// changed. `None` if this build is not checked, because the record then describes different code.
pub fn scopes_checked() -> Option<usize> {
    if is_checked() { env!("PAXOS_SCOPES_CHECKED").parse().ok() } else { None }
}

/// The total number of scopes that the model checker has. `None` if this build is not checked.
pub fn scopes_total() -> Option<usize> {
    if is_checked() { env!("PAXOS_SCOPES_TOTAL").parse().ok() } else { None }
}

/// A line for users that gives the digest of the protocol's sources, says whether they have passed
/// the model check, and if so in how many scopes.
pub fn summary() -> String {
    let verdict = if DIGEST_MATCHES_SPEC_RECORD && !has_overflow_checks() {
        "NOT checked as it was built: the profile of this binary needs `overflow-checks = true` and \
         `panic = \"unwind\"`"
    } else {
        env!("PAXOS_PROTOCOL_VERDICT")
    };
    format!("protocol {DIGEST:.16}: {verdict}")
}

/// The output of `--version`, after the binary's name.
pub fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| format!("{}\n{}", env!("CARGO_PKG_VERSION"), summary()));
    &VERSION
}

/// Implements the flag `--require-checked`: fails with a message for the operator unless `checked`
/// is true. Callers pass [`is_checked`].
pub fn require(checked: bool) -> Result<(), String> {
    if checked {
        Ok(())
    } else {
        Err(format!(
            "--require-checked: {}; not started, because this flag allows only model-checked builds",
            summary()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_checked_protocol_passes() {
        assert_eq!(require(true), Ok(()));
        assert!(require(false).unwrap_err().contains("--require-checked"));
        assert!(summary().contains(if is_checked() { ": checked" } else { "NOT checked" }));
        assert_eq!(version(), format!("{}\n{}", env!("CARGO_PKG_VERSION"), summary()));
    }
}
