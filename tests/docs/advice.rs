//! Tests that no message, help text, alert or page advises destroying a data directory. The node
//! that gives such advice may be the one with the real data.

use super::{files_below, is_one_of, pages, words};
use paxos_harness::programs::workspace;

const ERASING: &str = "empty erase wipe reformat";
/// These also apply to keys and members, so their object decides.
const DELETING: &str = "clear delete destroy discard purge remove";
const DETERMINERS: &str = "a all each every its that the their these this those your";
const STORAGE: &str = "damaged data-dir directories directory disk disks files folder subdirectory volume volumes";
/// After one of these, the word is no instruction.
const HARMLESS: &str = "an are calls is never not";

/// The clauses of `text` that tell the reader to destroy stored data.
fn destructive_clauses(text: &str) -> Vec<String> {
    let text = text.to_lowercase();
    let clauses = text.split(['.', ',', ';', ':', '"', '(', '{', '=']).map(|it| Vec::from_iter(words(it, "-_'")));
    let destroys = |clause: &[&str], at: usize| match clause[at..] {
        _ if at > 0 && is_one_of(clause[at - 1], HARMLESS) => false,
        [verb, next, ..] if is_one_of(verb, ERASING) => is_one_of(next, DETERMINERS) || is_one_of(next, "it them"),
        [verb, next, ..] if is_one_of(verb, DELETING) => {
            let object = clause[at + 1..].iter().take(if is_one_of(next, DETERMINERS) { 4 } else { 1 });
            object.into_iter().any(|word| is_one_of(word, STORAGE))
        }
        ["rm", "-r" | "-rf", "var" | "data" | "data-dir", ..] => true,
        _ => false,
    };
    clauses.filter(|it| (0..it.len()).any(|at| destroys(it, at))).map(|it| it.join(" ")).collect()
}

#[test]
fn no_advice_destroys_a_data_directory() {
    for advice in [
        "Stop it, empty \\\n its data directory",
        "so wipe them",
        "Delete `damaged`",
        "remove the old\nvolume",
        "rm -r /var/lib/etcd",
    ] {
        assert_eq!(destructive_clauses(advice).len(), 1, "{advice}");
    }
    let files =
        ["src", "crates", "clients", "conf", "examples", "model", "packaging"].into_iter().flat_map(files_below);
    let sources = files.filter(|file| !file.contains("/test"));
    let sources = sources.filter_map(|file| Some((std::fs::read_to_string(workspace().join(&file)).ok()?, file)));
    let mut found = Vec::new();
    for (text, file) in sources.chain(pages().into_iter().map(|page| (page.text, page.file))) {
        found.extend(destructive_clauses(&text).into_iter().map(|clause| format!("{file}: {clause}")));
    }
    assert!(found.is_empty(), "advise to move the directory aside instead: {found:#?}");
}
