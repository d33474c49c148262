//! Reports which version of the protocol this binary was built from, and whether the model checker
//! has checked that version.
//!
//! A build counts as checked under two conditions. The digest of the model's sources, which
//! `build.rs` computes, equals the digest of the last successful model check. And integer overflow
//! panics, as it does in the model checker. A build profile can set overflow checks per crate, so
//! each crate of a node reports how it was compiled. A different compiler or different dependency
//! versions are reported, but do not make a build unchecked.

use paxos_model::OVERFLOW_CHECKS;

/// Concatenates the string literals `$before`, and appends a line that says whether the protocol
/// was checked. It is a macro rather than a function because `concat!` takes only literals.
macro_rules! with_check_status {
    ($($before:expr),*) => {
        match PANICS_AT_OVERFLOW {
            Some(false) if DIGEST_MATCHES_SPEC_RECORD => concat!(
                $($before,)* env!("PAXOS_PROTOCOL_NAME"),
                ": NOT checked as it was built: `overflow-checks` is off in the profile of this binary"
            ),
            None if DIGEST_MATCHES_SPEC_RECORD => concat!(
                $($before,)* env!("PAXOS_PROTOCOL_NAME"),
                ": NOT checked as far as this binary can tell: the binary doesn't know whether it was built with \
                 `overflow-checks` on"
            ),
            Some(true) if DIGEST_MATCHES_SPEC_RECORD => concat!(
                $($before,)* env!("PAXOS_PROTOCOL_TOLD"), compiler_flags::changed_dependencies_note!(paxos_model)
            ),
            _ => concat!($($before,)* env!("PAXOS_PROTOCOL_TOLD")),
        }
    };
}

/// The digest of the model's sources, or `unknown` if the build could not compute it.
pub const DIGEST: &str = env!("PAXOS_PROTOCOL_DIGEST");
/// Whether this build has the same protocol code as the last successful model check. That requires
/// two conditions: [`DIGEST`] equals the digest in `spec/record.json`, and integer overflow panics.
/// This guards against a forgotten check, not against an attacker, who could change that file, too.
pub const CHECKED: bool = DIGEST_MATCHES_SPEC_RECORD && matches!(PANICS_AT_OVERFLOW, Some(true));
/// The number of scopes (bounded models of a cluster) in which this protocol has passed the model
/// check. It counts the default scopes, and the larger ones that were run since the protocol last
/// changed. `None` if this build is not [`CHECKED`].
pub const SCOPES_CHECKED: Option<usize> = parse_scope_count(env!("PAXOS_SCOPES_CHECKED"));
/// The total number of scopes (bounded models of a cluster) that the model checker has. `None` if
/// this build is not [`CHECKED`].
pub const SCOPES_TOTAL: Option<usize> = parse_scope_count(env!("PAXOS_SCOPES_TOTAL"));
/// A line for users that gives the digest of the protocol's sources, says whether they have passed
/// the model check, and if so in how many scopes (bounded models).
pub const TOLD: &str = with_check_status!();
/// The output of `--version`, after the binary's name.
pub const VERSION: &str = with_check_status!(env!("CARGO_PKG_VERSION"), "\n");

/// Whether [`DIGEST`] equals the digest in `spec/record.json`.
const DIGEST_MATCHES_SPEC_RECORD: bool = matches!(env!("PAXOS_PROTOCOL_CHECKED").as_bytes(), b"true");

/// Whether integer overflow panics in the model, the runtime and this crate; `None` if unknown. All
/// three crates matter, because generic code of the standard library, such as `sum`, uses the
/// overflow setting of the crate that calls it.
const PANICS_AT_OVERFLOW: Option<bool> =
    match (OVERFLOW_CHECKS, paxos_runtime::OVERFLOW_CHECKS, compiler_flags::overflow_checks!()) {
        (Some(model), Some(runtime), Some(server)) => Some(model && runtime && server),
        _ => None,
    };

/// Parses a number of model checker scopes that was taken from `spec/record.json`. Returns `None`
/// if this build is not [`CHECKED`], because that file then describes different code.
const fn parse_scope_count(recorded: &str) -> Option<usize> {
    match usize::from_str_radix(recorded, 10) {
        Ok(count) if CHECKED => Some(count),
        _ => None,
    }
}

/// Implements the flag `--require-checked`: fails with a message for the operator unless `checked`
/// is true. Callers pass [`CHECKED`].
pub fn require(checked: bool) -> Result<(), String> {
    if checked {
        Ok(())
    } else {
        Err(format!("--require-checked: {TOLD}; not started, because this flag allows only model-checked builds"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_checked_protocol_passes() {
        assert_eq!(require(true), Ok(()));
        assert!(require(false).unwrap_err().contains("--require-checked"));
        assert!(TOLD.contains(if CHECKED { ": checked" } else { "NOT checked" }));
        assert_eq!(VERSION, format!("{}\n{TOLD}", env!("CARGO_PKG_VERSION")));
    }
}
