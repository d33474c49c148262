//! Compares the documentation with the programs.
//!
//! Every scope, property, mutant and Cargo command that the documentation mentions must exist. In
//! addition, `spec/README.md` must list every property, and `spec/tables/` every message.
//! `tests/docs/main.rs` checks the other references in the documentation, such as files, links and
//! routes.

use paxos_spec::cli::Catalogue;
use paxos_spec::engine::{DEAD_STAYS_DEAD, NO_PANIC};
use paxos_spec::mutants;
use paxos_spec::record::{self, Record};
use paxos_spec::replay;
use paxos_spec::scopes::catalogue;
use paxos_spec::scopes::run::Scopes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const GUARANTEES: &str = "spec/README.md";

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("spec/ is in the workspace").to_path_buf()
}

pub(crate) fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

pub(crate) fn files_below(path: &str) -> Vec<String> {
    if !root().join(path).is_dir() {
        return vec![path.into()];
    }
    let entries = fs::read_dir(root().join(path)).expect("the pages can be listed");
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    names.flat_map(|name| files_below(&format!("{path}/{}", name.to_string_lossy()))).collect()
}

/// The pages of the documentation, as seen from the root.
fn pages() -> Vec<String> {
    let listed = ["docs", "spec/tables"].into_iter().flat_map(files_below);
    let others = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", GUARANTEES, "spec/tla/README.md"];
    others.map(String::from).into_iter().chain(listed.filter(|file| file.ends_with(".md"))).collect()
}

fn set(names: impl IntoIterator<Item = impl Into<String>>) -> BTreeSet<String> {
    names.into_iter().map(Into::into).collect()
}

/// The text between two lines of a page.
fn between<'a>(text: &'a str, begin: &str, end: &str) -> &'a str {
    let rest = text.split_once(begin).unwrap_or_else(|| panic!("the page has no {begin}")).1;
    rest.split_once(end).unwrap_or_else(|| panic!("the page has no {end}")).0
}

/// The section of a page under a heading of the second level.
fn section<'a>(text: &'a str, heading: &str) -> &'a str {
    let rest = text.split_once(&format!("\n## {heading}\n")).unwrap_or_else(|| panic!("no section {heading}")).1;
    rest.split_once("\n## ").map_or(rest, |(section, _)| section)
}

/// The cells of each row of the first table in `text`, without its head.
fn rows(text: &str) -> Vec<Vec<&str>> {
    let table = text.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    table.skip(2).map(|line| line.trim_matches('|').split(" | ").map(str::trim).collect()).collect()
}

/// The rows of all tables of guarantees. Each table has a heading of its own.
fn guarantees(text: &str) -> Vec<Vec<&str>> {
    section(text, "Guarantees").split("\n### ").flat_map(rows).collect()
}

/// Everything in backquotes, except blocks of code.
fn quoted(text: &str) -> Vec<&str> {
    let prose = text.split("```").step_by(2);
    prose.flat_map(|part| part.lines().flat_map(|line| line.split('`').skip(1).step_by(2))).collect()
}

/// Whether `word` looks like the name of a scope, a property or a mutant: lower-case words with
/// hyphens.
fn is_name(word: &str) -> bool {
    let part = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    word.contains('-') && word.split('-').all(part)
}

fn scope_names() -> BTreeSet<String> {
    set(Scopes.scopes().into_iter().map(|scope| scope.name))
}

fn mutant_names() -> BTreeSet<String> {
    let entries =
        mutant_patch::table::read_all_mutant_tables(&root(), mutants::DIRECTORY).expect("the mutants can be read");
    set(entries.into_iter().map(|entry| entry.name))
}

/// Every property, except the witnesses.
fn properties() -> BTreeSet<String> {
    let mut names = set([DEAD_STAYS_DEAD, NO_PANIC]);
    for scope in Scopes.scopes() {
        names.extend(Scopes.properties(&scope.name, true));
    }
    names
}

#[test]
fn the_default_scopes_are_those_of_the_record() {
    let record: Record = serde_json::from_str(&read(record::FILE)).expect("spec/record.json is a record");
    let default = set(Scopes.scopes().into_iter().filter(|scope| scope.default).map(|scope| scope.name));
    let recorded = set(record.scopes.iter().map(|scope| scope.name.as_str()));
    assert_eq!(default, recorded, "the default scopes are not those of the record; `check --record` writes a new one");
}

#[test]
fn every_property_has_its_row_and_every_row_its_property() {
    let text = read(GUARANTEES);
    let protocol = read("spec/tla/MultiPaxos.tla");
    let proof = read("spec/proof/protocol.py") + &read("spec/proof/prove.py");
    let mut named = Vec::new();
    for row in guarantees(&text) {
        assert_eq!(row.len(), 4, "{row:?}");
        for name in quoted(row[3]) {
            let defines = |line: &str| line.strip_prefix(name).is_some_and(|rest| rest.trim_start().starts_with("=="));
            assert!(protocol.lines().any(defines), "{name} is not defined in MultiPaxos.tla");
            assert!(proof.contains(name), "{name} is not among what is proved");
        }
        assert!(row[0].ends_with('.'), "a guarantee is one sentence: {}", row[0]);
        named.extend(quoted(row[1]).into_iter().map(String::from));
    }
    assert_eq!(set(named.clone()), properties(), "the table of guarantees");
    assert_eq!(named.len(), properties().len(), "a property has one row");
}

/// Returns the scopes that a cell in the third column of the table of guarantees describes.
fn scopes_of(checked_in: &str) -> BTreeSet<String> {
    let those = |which: &dyn Fn(&paxos_spec::rules::scopes::Scope) -> bool| {
        set(catalogue::scopes().iter().filter(|s| which(s)).map(|s| s.name))
    };
    let first = checked_in.split([',', ':', ';']).next().unwrap_or_default();
    let of_store = paxos_spec::rules::store::messages::scopes();
    let with_store = |names: BTreeSet<String>, which: &dyn Fn(u64) -> bool| {
        &names | &set(of_store.iter().filter(|scope| which(scope.options.snapshot_every)).map(|scope| scope.name))
    };
    let described = match first {
        "every scope" => with_store(those(&|_| true), &|_| true),
        "scopes with clients" => with_store(those(&|scope| !scope.step_checker().scripts.is_empty()), &|_| true),
        "scopes with local reads" => those(&|scope| scope.step_checker().reads_locally),
        "scopes with snapshots" => with_store(those(&|scope| scope.options.snapshot_every > 0), &|every| every > 0),
        "scopes in which members change" => those(&|scope| scope.step_checker().names_members),
        "scopes with stores for a new cluster" => those(&|scope| scope.bounds().contains("a new store at")),
        "scopes of identity" => set(paxos_spec::rules::scopes::identity::scopes().iter().map(|scope| scope.name)),
        "scopes of replacement" => {
            set(paxos_spec::rules::scopes::identity::replacement::scopes().iter().map(|it| it.name))
        }
        "scopes of storage" => {
            let is_of_journal = |name: &str| !["-cases", "-operator-", "-plan-"].iter().any(|part| name.contains(part));
            set(scope_names().into_iter().filter(|name| name.starts_with("storage-") && is_of_journal(name)))
        }
        "scopes of level 2" => set(paxos_spec::rules::scopes::level_2::scopes().iter().map(|scope| scope.name)),
        "scopes with a script" => with_store(those(&|scope| !scope.prefix.is_empty()), &|_| true),
        "scopes whose bounds say so" => those(&|scope| scope.bounds().contains("progress checked")),
        "scopes whose bounds name recovery" => those(&|scope| scope.bounds().contains("recovery checked")),
        name if name.starts_with('`') => BTreeSet::new(),
        other => panic!("unknown description of scopes: {other}"),
    };
    let known = scope_names();
    let named = set(quoted(checked_in).into_iter().filter(|word| known.contains(*word)));
    if first == "scopes with local reads" {
        assert_eq!(named, described, "{checked_in}");
    }
    described.into_iter().chain(named).collect()
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_property_is_checked_in_the_scopes_that_its_row_names() {
    let text = read(GUARANTEES);
    let scopes = Scopes.scopes();
    let replicas = set(catalogue::scopes().iter().map(|scope| scope.name));
    for row in guarantees(&text) {
        let described = scopes_of(row[2]);
        for name in quoted(row[1]) {
            let checking = scopes.iter().filter(|scope| Scopes.properties(&scope.name, true).iter().any(|p| p == name));
            let checking = set(checking.map(|scope| scope.name.as_str()));
            // A row must name exactly the scopes that check its property, unless every scope of
            // replicas checks it, as with a rule on steps. The row of such a rule names only the
            // scopes in which the rule has something to check, so a subset is accepted.
            let exact = !replicas.is_subset(&checking);
            let missing: Vec<_> = described.difference(&checking).collect();
            assert!(missing.is_empty(), "{name} is not checked in {missing:?}");
            assert!(!exact || checking == described, "{name} is checked in {checking:?}");
        }
    }
}

#[test]
fn every_rule_of_a_replay_has_its_row() {
    let text = read("docs/internals/trace-replay.md");
    let named =
        rows(section(&text, "What must hold")).into_iter().flat_map(|row| quoted(row[1]).into_iter().map(String::from));
    let named: Vec<String> = named.collect();
    assert_eq!(set(named.clone()), set(replay::names()), "the table of replay rules");
    assert_eq!(named.len(), replay::names().len(), "a rule has one row");
}

#[test]
fn every_name_in_backquotes_exists() {
    let crates =
        "agreement client consensus digest embed harness machine rules runtime simulation spec storage store tests";
    let packages = set(crates.split(' ').map(|name| format!("paxos-{name}")).chain(["mutant-patch".into()]));
    let programs = set(["docker-compose", "paxos-check", "paxos-etcd", "paxos-kv", "paxos-logcat", "paxos-node"]);
    // The changelog records the removal of `must-fail` and `paxos-model`.
    let values =
        "abandoned-recovery allowed-cn github-pages must-fail new-number no-op paxos-model round-trip too-late";
    let values = set(values.split(' '));
    let of_chart = set(["paxos-0", "paxos-1", "paxos-backups", "paxos-bootstrap", "paxos-peer-tls", "paxos-root"]);
    let known =
        [scope_names(), mutant_names(), properties(), packages, programs, values, of_chart, set(replay::names())];
    let mut known: BTreeSet<String> = known.into_iter().flatten().collect();
    // Only the Explorer has the scopes of the Go original.
    let original = read("spec/src/explorer/original.rs");
    known.extend(original.split("name: \"").skip(1).filter_map(|rest| rest.split('"').next()).map(String::from));
    for file in pages() {
        let text = read(&file);
        let unknown: Vec<&str> =
            quoted(&text).into_iter().filter(|word| is_name(word) && !known.contains(*word)).collect();
        assert!(unknown.is_empty(), "{file} names unknown scopes, properties or mutants: {unknown:?}");
    }
}

/// The page about the Go original names its scopes and tests, too.
#[test]
fn every_name_in_the_page_about_the_original_exists() {
    let exhibit: String =
        ["actor", "mod", "tests", "trace"].map(|file| read(&format!("spec/src/original/{file}.rs"))).concat();
    let known: BTreeSet<String> = [scope_names(), mutant_names(), properties()].into_iter().flatten().collect();
    for word in quoted(&read("spec/original.md")).into_iter().filter(|word| !word.starts_with('_')) {
        if is_name(word) {
            assert!(known.contains(word) || exhibit.contains(&format!("\"{word}\"")), "there is no {word}");
        } else if word.matches('_').count() > 2 && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            assert!(exhibit.contains(&format!("fn {word}()")), "there is no test {word}");
        }
    }
}

#[test]
fn the_mutants_are_counted_right_and_no_results_are_committed() {
    let names = mutant_names();
    for file in pages() {
        let text = read(&file);
        let words: Vec<&str> = text.split_whitespace().collect();
        for pair in words.windows(2).filter(|pair| pair[1].starts_with("mutants")) {
            if let Ok(count) = pair[0].parse::<usize>() {
                assert_eq!(count, names.len(), "{file}: {} {}", pair[0], pair[1]);
            }
        }
    }
    let text = read("spec/tables/mutants.md");
    assert_eq!(between(&text, mutants::BEGIN, mutants::END).trim(), "", "the results of `--write` are not committed");
}

/// The variants of `Message`, each with the names of its fields, read from the source.
fn messages() -> BTreeMap<String, BTreeSet<String>> {
    let source = read("model/consensus/src/replica/message.rs");
    let body = source.split_once("pub enum Message<").expect("message.rs has the messages").1;
    let body = body.split_once("{\n").expect("it opens").1.split_once("\n}").expect("it closes").0;
    let mut messages: Vec<(String, BTreeSet<String>)> = Vec::new();
    for line in body.lines().map(str::trim).filter(|line| !line.starts_with("///")) {
        if let Some(name) = line.strip_suffix(" {") {
            messages.push((name.into(), BTreeSet::new()));
        } else if let Some((field, _)) = line.split_once(": ") {
            messages.last_mut().expect("a field belongs to a message").1.insert(field.into());
        }
    }
    messages.into_iter().collect()
}

#[test]
fn the_table_of_messages_has_every_message_with_what_it_carries() {
    let text = read("spec/tables/messages.md");
    let mut listed = BTreeMap::new();
    for row in rows(&text) {
        assert_eq!(row.len(), 6, "{row:?}");
        listed.insert(row[0].trim_matches('`').to_string(), set(quoted(row[3])));
    }
    assert_eq!(listed, messages());
}

#[test]
fn every_command_in_the_documentation_exists() {
    let names: BTreeSet<String> = [scope_names(), mutant_names()].into_iter().flatten().collect();
    for file in pages() {
        let text = read(&file);
        let blocks = text.split("```").skip(1).step_by(2).flat_map(str::lines);
        for line in blocks.chain(quoted(&text)) {
            let command = line.split('#').next().unwrap_or_default();
            // What is in single quotes counts as one word.
            let parts = command.split('\'').zip([false, true].into_iter().cycle());
            let words = parts.flat_map(|(part, is_quoted)| if is_quoted { "QUOTED" } else { part }.split_whitespace());
            let words: Vec<&str> = words.skip_while(|word| word.contains('=')).collect();
            match words.as_slice() {
                ["cargo", "run", "--bin", "check" | "agreement"]
                | ["cargo", "run", "--bin", "agreement", "explore"] => {}
                ["cargo", "run", "--bin", "check", "--", rest @ ..] | ["cargo", "run", "--bin", "check", rest @ ..] => {
                    assert_check_accepts(rest, &names, line);
                }
                ["cargo", "run", "--bin", name, ..] => {
                    let is = |path: String| root().join(path).exists();
                    let exists = is(format!("src/bin/{name}.rs")) || is(format!("src/bin/{name}/main.rs"));
                    assert!(exists, "{file}: {line}");
                }
                ["cargo", "run", "-p", package, "--example", name] => {
                    let directory = package.replace("paxos-", "model/");
                    assert!(root().join(format!("{directory}/examples/{name}.rs")).exists(), "{file}: {line}");
                }
                ["cargo", "run", "-p", package, rest @ ..] => {
                    let directory = match *package {
                        "paxos-harness" => "tests/harness/src".into(),
                        example => format!("examples/{}/src", example.replace('-', "_")),
                    };
                    let program = match rest {
                        ["--bin", name, ..] => format!("bin/{name}.rs"),
                        _ => "main.rs".into(),
                    };
                    assert!(root().join(directory).join(program).exists(), "{file}: {line}");
                }
                ["cargo", "run", "--release", "--example", name, ..] | ["cargo", "run", "--example", name] => {
                    let declared = format!("[[example]]\nname = \"{name}\"\n");
                    assert!(read("tests/Cargo.toml").contains(&declared), "{file}: {line}");
                }
                ["cargo", "bench", "-p", "paxos-spec", "--bench", name] => {
                    assert!(root().join(format!("spec/benches/{name}.rs")).exists(), "{file}: {line}");
                }
                ["cargo", "bench", "-p", "paxos-embed"] => {
                    assert!(read("crates/embed/Cargo.toml").contains("[[bench]]"))
                }
                ["cargo", "test", rest @ ..] => {
                    let named = rest.iter().skip_while(|word| **word != "--test").nth(1);
                    let is = |path: String| root().join(format!("{path}.rs")).exists() || root().join(path).is_dir();
                    let declared = read("spec/Cargo.toml") + &read("tests/Cargo.toml");
                    let exists = |name: &&str| {
                        is(format!("tests/{name}")) || declared.contains(&format!("[[test]]\nname = \"{name}\"\n"))
                    };
                    assert!(named.is_none_or(exists), "{file}: {line}");
                }
                ["cargo", "build" | "check" | "install" | "package", ..] => {}
                ["cargo", alias, ..] if read(".cargo/config.toml").contains(&format!("\n{alias} = ")) => {}
                ["cargo", ..] => panic!("{file}: `{line}` is not known to this test"),
                _ => {}
            }
        }
    }
}

/// Panics unless the program `check` knows all `arguments`: its subcommands and options, and the
/// names of scopes and mutants. A word in capitals is a placeholder for any name.
fn assert_check_accepts(arguments: &[&str], names: &BTreeSet<String>, line: &str) {
    let subcommand = arguments.first().filter(|first| paxos_spec::cli::SUBCOMMANDS.contains(first));
    let output = Command::new(env!("CARGO_BIN_EXE_check")).args(subcommand).arg("--help").output().expect("check runs");
    assert!(output.status.success(), "`{line}`: {}", String::from_utf8_lossy(&output.stderr));
    let help = String::from_utf8(output.stdout).expect("UTF-8");
    let rest = &arguments[usize::from(subcommand.is_some())..];
    for (index, word) in rest.iter().enumerate() {
        let is_value = index > 0 && help.contains(&format!("{} <", rest[index - 1]));
        // `replay` takes the names of files that a reader has yet to make. Other commands may name
        // files of this repository, scopes and mutants.
        let is_file = subcommand == Some(&"replay") || root().join(word).is_file();
        let any = is_file || word.chars().all(|c| c.is_uppercase() || c == '…');
        let known = if word.starts_with('-') { help.contains(*word) } else { is_value || any || names.contains(*word) };
        assert!(known, "`{word}` of `{line}` does not exist");
    }
}
