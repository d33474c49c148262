//! Which version of the protocol this program was built from, and whether the model checker has
//! checked that version.
//!
//! A build counts as checked if the digest of the model's sources, which `build.rs` computes, is
//! that of the last successful model check, and if integer overflow panics, as it does in the model
//! checker. A build profile can set overflow checks per crate, so each crate of a node reports how
//! it was compiled. Another compiler or other versions of dependencies are only reported.

use paxos_model::OVERFLOW_CHECKS;

/// Concatenates the string literals `$before`, and appends a line that says whether the protocol
/// was checked. It is a macro rather than a function because `concat!` takes only literals.
macro_rules! told {
    ($($before:expr),*) => {
        match PANICS_AT_OVERFLOW {
            Some(false) if RECORDED => concat!(
                $($before,)* env!("PAXOS_PROTOCOL_NAME"),
                ": NOT checked as it was built: `overflow-checks` is off in the profile of this binary"
            ),
            None if RECORDED => concat!(
                $($before,)* env!("PAXOS_PROTOCOL_NAME"),
                ": NOT checked as far as this binary can tell: it doesn't know whether `overflow-checks` is on"
            ),
            Some(true) if RECORDED => concat!(
                $($before,)* env!("PAXOS_PROTOCOL_TOLD"), compiler_flags::dependency_note!(paxos_model)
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
pub const CHECKED: bool = RECORDED && matches!(PANICS_AT_OVERFLOW, Some(true));
/// How many scopes of the model checker the protocol has passed: the default ones, and those larger
/// ones that have run since it changed. `None` unless [`CHECKED`].
pub const SCOPES_CHECKED: Option<usize> = count(env!("PAXOS_SCOPES_CHECKED"));
/// How many scopes the model checker has. `None` unless [`CHECKED`].
pub const SCOPES_TOTAL: Option<usize> = count(env!("PAXOS_SCOPES_TOTAL"));
/// [`DIGEST`], [`CHECKED`] and the numbers of scopes as one line of text.
pub const TOLD: &str = told!();
/// The output of `--version`, after the program's name.
pub const VERSION: &str = told!(env!("CARGO_PKG_VERSION"), "\n");

const RECORDED: bool = matches!(env!("PAXOS_PROTOCOL_CHECKED").as_bytes(), b"true");

/// Whether integer overflow panics in the model, the runtime and this crate; `None` if unknown. All
/// matter, because generic code of the standard library, such as `sum`, uses the overflow setting
/// of the crate that calls it.
const PANICS_AT_OVERFLOW: Option<bool> =
    match (OVERFLOW_CHECKS, paxos_runtime::OVERFLOW_CHECKS, compiler_flags::overflow_checks!()) {
        (Some(model), Some(runtime), Some(server)) => Some(model && runtime && server),
        _ => None,
    };

/// A number from the record, which is about this build only if that is [`CHECKED`].
const fn count(recorded: &str) -> Option<usize> {
    match usize::from_str_radix(recorded, 10) {
        Ok(count) if CHECKED => Some(count),
        _ => None,
    }
}

/// Returns the error of `--require-checked` if the protocol is not `checked`.
pub fn require(checked: bool) -> Result<(), String> {
    if checked { Ok(()) } else { Err(format!("--require-checked: {TOLD}; not started")) }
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
