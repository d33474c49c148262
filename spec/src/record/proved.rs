//! Says whether the proof applies to this checker.
//!
//! The check shows that a replica refines the abstract protocol as it is written in Rust. The proof
//! is about a second text, in Python. `spec/proof/run` compares the two, and then saves a digest of
//! the Rust text. After an edit of that text, a pass says nothing about the proof.

use super::built::FILES;
use paxos_digest::SourcesByCrate;

/// The abstract protocol with its invariant, and the rules that tie a replica's steps to them.
const DIRECTORIES: [&str; 2] = ["spec/rules/src/refinement/", "spec/rules/src/properties/refines/"];

/// The digest of those sources, as this checker was built from them. Comments and layout do not
/// count.
pub(crate) fn digest_of_rules() -> Result<String, String> {
    digest(FILES.iter().copied())
}

fn digest<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>) -> Result<String, String> {
    let rules = files.filter(|(path, _)| DIRECTORIES.iter().any(|directory| path.starts_with(directory)));
    let sources =
        SourcesByCrate::from([(String::new(), rules.map(|(path, text)| (path.into(), text.into())).collect())]);
    Ok(paxos_digest::digests_by_crate(&sources)?.into_values().collect())
}

pub(crate) fn rules_are_proved() -> bool {
    digest_of_rules().is_ok_and(|digest| digest == include_str!("../../proof/rules.sha256").trim())
}

#[cfg(test)]
mod tests {
    use super::{FILES, digest, digest_of_rules, rules_are_proved};

    #[test]
    fn the_rules_are_those_that_the_proof_was_compared_with() {
        assert!(rules_are_proved(), "change spec/proof/ to match the rules, and run spec/proof/run");
    }

    #[test]
    fn another_quorum_in_the_rules_is_noticed_and_a_comment_is_not() {
        let edited = |from: &str, to: &str| {
            let texts = Vec::from_iter(FILES.iter().map(|(_, text)| String::from_utf8_lossy(text).replace(from, to)));
            digest(FILES.iter().zip(&texts).map(|((path, _), text)| (*path, text.as_bytes())))
        };
        assert_ne!(edited("of_size(voters.len() / 2 + 1)", "of_size(2)"), digest_of_rules());
        assert_eq!(edited("/// Their votes choose a value.", "/// Phase 2."), digest_of_rules());
    }
}
