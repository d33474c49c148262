//! Tests that the documentation refers only to what exists: files, links, commands and their
//! options, routes and fields. `figures` checks its numbers, and `shape` its layout.
//!
//! Other tests cover the rest. `spec/tests/documentation.rs` checks the documented Cargo commands
//! and the names of the model checker's scopes, properties and mutants. Reference tables are
//! checked by the tests of their topic: `metrics.rs`, `http/errors.rs` and `clients/page.rs`.

mod advice;
mod figures;
mod layers;
mod shape;

use paxos::http::ROUTES;
use paxos_harness::programs::workspace;
use paxos_harness::{program, text};
use paxos_runtime::options::Options;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Options that the pages mention, and that belong to tools outside this workspace.
const EXTERNAL_OPTIONS: &str = "--backup --all-targets --bin --cacert --example --features --git --help --ignored --include-ignored \
    --no-default-features \
    --lib --nocapture --path --release --retry --retry-all-errors --root --test --test-threads --timings --tries --version --workspace";
/// The same for etcd's binaries and Kubernetes.
const ETCD_OPTIONS: &str = "--advertise-client-urls --bump-revision --data-dir --endpoints --etcd-cafile \
    --etcd-certfile --etcd-keyfile --etcd-servers --listen-client-urls --listen-peer-urls --load --mark-compacted \
    --peer-urls --rev";
/// The same for Docker, Helm and kubectl.
const CONTAINER_OPTIONS: &str = "--cluster --detach --for --from --from-file --from-literal --rm --set --tag \
    --timeout --values --volumes";
const EXTERNAL_NAMES: &str = "ClientTLSInfo RESOURCE_EXHAUSTED INVALID_ARGUMENT HttpClient HttpURLConnection net/http proxy_next_upstream retryPost \
    LLVM_PROFILE_FILE mem_limit OWNER/REPO ETCD_DATA_DIR member/fixtures member/paxos member/restore member/snap member/snap/db member/wal member/forced \
    member/before-swap member/paxos.new member/abandoned-recovery member.paxos/member/before-swap member/before-recovery \
    data/dev 10.0.0.0/8";
/// Names that no longer exist. Only the changelog may have them.
const REMOVED_NAMES: &str = "initial_feature_level --initial-feature-level mode_of_scopes --costs";
/// The first directories of absolute paths. Any other path that begins with `/` is a route.
const ROOTS: &str = "dev etc opt proc tmp usr var";

struct Page {
    file: String,
    text: String,
}

impl Page {
    fn records_removal_of(&self, name: &str) -> bool {
        self.file == "CHANGELOG.md" && is_one_of(name, REMOVED_NAMES)
    }

    /// The lines outside of blocks of code.
    fn prose(&self) -> impl Iterator<Item = &str> {
        self.text.split("```").step_by(2).flat_map(str::lines)
    }

    /// Everything in backquotes, except blocks of code.
    fn quoted(&self) -> impl Iterator<Item = &str> {
        self.prose().flat_map(|line| line.split('`').skip(1).step_by(2))
    }

    /// The blocks of code in one of these languages.
    fn blocks(&self, languages: &[&str]) -> impl Iterator<Item = &str> {
        let blocks = self.text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        blocks.filter(move |(language, _)| languages.contains(language)).map(|(_, code)| code)
    }

    /// The command lines in blocks of code, without their comments.
    fn command_lines(&self) -> Vec<String> {
        let scripts = self.blocks(&["bash", "ini"]).map(|code| code.replace("\\\n", " "));
        let mut lines: Vec<String> =
            scripts.flat_map(|code| code.lines().map(String::from).collect::<Vec<_>>()).collect();
        // The other lines of such a block are what the commands print.
        lines.extend(
            self.blocks(&["console"]).flat_map(str::lines).filter_map(|line| line.strip_prefix("$ ")).map(String::from),
        );
        lines.iter().map(|line| line.split(" #").next().unwrap_or_default().to_owned()).collect()
    }
}

fn files_below(path: &str) -> Vec<String> {
    if !workspace().join(path).is_dir() {
        return vec![path.into()];
    }
    let entries = fs::read_dir(workspace().join(path)).expect("the pages can be listed");
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    names.flat_map(|name| files_below(&format!("{path}/{}", name.to_string_lossy()))).collect()
}

fn read(file: &str) -> String {
    fs::read_to_string(workspace().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn pages() -> Vec<Page> {
    let listed = ["docs", "spec/tables"].into_iter().flat_map(files_below);
    let others =
        ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "spec/README.md", "spec/tla/README.md"];
    let files = others.map(String::from).into_iter().chain(listed.filter(|file| file.ends_with(".md")));
    files.map(|file| Page { text: read(&file), file }).collect()
}

/// The files below these places of the workspace, without pages and whatever was built.
fn sources(places: &[&str]) -> Vec<String> {
    let mut pending: Vec<PathBuf> = places.iter().map(|place| workspace().join(place)).collect();
    let mut found = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            if !path.ends_with("target") {
                pending.extend(fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry").path()));
            }
        } else if path.extension().is_none_or(|extension| extension != "md" && extension != "lock") {
            found.extend(fs::read_to_string(path));
        }
    }
    found
}

/// The parts of `text` that consist of letters, digits and the characters in `others`.
fn words<'a>(text: &'a str, others: &'static str) -> impl Iterator<Item = &'a str> {
    text.split(move |c: char| !c.is_ascii_alphanumeric() && !others.contains(c)).filter(|word| !word.is_empty())
}

fn is_one_of(word: &str, list: &str) -> bool {
    list.split(' ').any(|other| other == word)
}

/// The tests here, and those of the ledger, look for names line by line.
#[test]
fn no_name_in_backquotes_is_broken_over_two_lines() {
    for page in pages() {
        let broken: Vec<&str> = page.prose().filter(|line| line.matches('`').count() % 2 == 1).collect();
        assert!(broken.is_empty(), "{}: {broken:?}", page.file);
    }
}

#[test]
fn every_file_that_a_page_names_exists() {
    let written = sources(&["src", "crates/runtime/src"]).concat();
    for page in pages() {
        let file = &page.file;
        let below = workspace().join(Path::new(file).parent().expect("a file has a directory"));
        let places = [workspace().to_path_buf(), below];
        let exists = |path: &str| places.iter().any(|place| place.join(path).exists());
        // A section of the code map names its directory once.
        let mut directory = "";
        for word in page.quoted() {
            if page.text.contains(&format!("\nFiles are in [`{word}`]")) {
                directory = word;
            }
            let exists = |path: &str| exists(path) || exists(&format!("{directory}{path}"));
            // Patterns, addresses and assignments are no files, and what a run writes is not there.
            if word.contains([' ', '*', '=', ':']) || word.starts_with(['/', '-']) || word.starts_with("target/") {
                continue;
            }
            let (_, extension) = word.rsplit_once('.').unwrap_or_default();
            if word.contains('/') {
                let is_of_others = word.contains("NAME") || is_one_of(word, EXTERNAL_NAMES);
                assert!(exists(word) || is_of_others, "{file}: there is no {word}");
            } else if is_one_of(extension, "json md mdb py rs tla toml") {
                assert!(exists(word) || written.contains(word), "{file}: there is no {word}, and no node writes it");
            }
        }
        for line in page.command_lines() {
            let script = line.split_whitespace().find(|word| !word.contains('='));
            if let Some(script) = script.filter(|word| word.contains('/') && !word.starts_with('/')) {
                assert!(exists(script), "{file}: there is no {script}");
            }
        }
    }
}

/// Messages, comments and the descriptions of mutants name pages, too.
#[test]
fn every_page_that_a_source_names_exists() {
    let places = [
        "src",
        "model",
        "crates",
        "benches",
        "clients",
        "packaging",
        "spec",
        "tests/etcd",
        "tests/faults",
        "tests/faults",
        "tests/harness",
        "tests/node",
        ".ci",
    ];
    let named = |source: &str| -> Vec<String> {
        let paths = words(source, "_-/.").map(|word| word.trim_matches(['.', '/']));
        paths.filter(|path| path.len() > ".md".len() && path.ends_with(".md")).map(String::from).collect()
    };
    let in_manual = named(&sources(&places).join("\n")).into_iter().filter(|path| path.starts_with("docs/"));
    let of_mutants = named(&sources(&["spec/mutants", "tests/faults/mutants"]).join("\n"));
    let missing: Vec<String> = in_manual.chain(of_mutants).filter(|path| !workspace().join(path).exists()).collect();
    assert!(missing.is_empty(), "sources name {missing:?}");
}

/// Every link between the pages leads to a file, and to one of its headings.
#[test]
fn every_link_points_to_an_existing_file_and_heading() {
    let anchor = |heading: &str| -> String {
        let kept = heading.to_lowercase().replace(' ', "-");
        kept.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    for Page { file, text } in &pages() {
        for link in text.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link) {
            if link.contains("://") {
                continue;
            }
            let (target, fragment) = link.split_once('#').unwrap_or((link, ""));
            let here = workspace().join(file);
            let path = if target.is_empty() { here } else { here.parent().expect("a directory").join(target) };
            let bytes = fs::read(&path).unwrap_or_else(|error| panic!("{file}: {link}: {error}"));
            let page = String::from_utf8_lossy(&bytes);
            let headings = page.lines().filter(|line| line.starts_with('#'));
            let found = headings.map(|line| anchor(line.trim_start_matches('#').trim())).any(|found| found == fragment);
            assert!(fragment.is_empty() || found, "{file}: no heading for {link}");
        }
    }
}

/// An identifier here is a name in backticks that contains `_` or an inner capital letter. That
/// covers fields, metrics, error codes, variables, messages and types.
#[test]
fn every_identifier_that_a_page_names_is_in_the_sources() {
    let places = [
        "src",
        "crates",
        "model",
        "spec/src",
        "spec/rules",
        "spec/agreement",
        "spec/engine",
        "spec/mutation",
        "spec/proof",
        "spec/tla",
        "spec/tests/cases",
        "clients",
        "examples",
        "benches",
        "tests/node",
        "tests/console",
        "tests/released/states.py",
        "docs/tools/hosts",
        "compose.yaml",
        ".ci",
        "packaging",
    ];
    let sources = sources(&places).join("\n");
    let known: BTreeSet<&str> = words(&sources, "_").collect();
    let is_joined = |word: &&str| {
        let inner = word.trim_matches('_');
        let has_inner_capital =
            inner.chars().zip(inner.chars().skip(1)).any(|(c, next)| c.is_lowercase() && next.is_uppercase());
        inner.contains('_') || has_inner_capital
    };
    for page in pages() {
        let names = page.quoted().flat_map(|quoted| words(quoted, "_")).filter(is_joined);
        let names = names.filter(|name| !page.records_removal_of(name));
        let unknown: Vec<&str> =
            names.filter(|name| !known.contains(name) && !is_one_of(name, EXTERNAL_NAMES)).collect();
        assert!(unknown.is_empty(), "{}: no source has {unknown:?}", page.file);
    }
}

/// The options that a Rust source declares for `clap`, or has in quotes.
fn options_in_rust(source: &str) -> Vec<String> {
    let quoted = source.split("\"--").skip(1).filter(|rest| rest.starts_with(char::is_alphabetic));
    let quoted = quoted.filter_map(|rest| words(rest, "-").next()).map(|name| format!("--{name}"));
    let mut options: Vec<String> = quoted.collect();
    for rest in source.replace("\"clap\", arg(", "#[arg(").split("#[arg(").skip(1) {
        let Some((attribute, rest)) = rest.split_once(")]") else { continue };
        let field = rest
            .lines()
            .map(str::trim)
            .find(|line| !line.is_empty() && !line.starts_with("///") && !line.starts_with("#["));
        let field = field.and_then(|line| line.split_once(':')).and_then(|(name, _)| name.split_whitespace().last());
        let given = attribute.split_once("long = \"").and_then(|(_, rest)| rest.split('"').next());
        if let Some(name) = given.or(field).filter(|_| words(attribute, "_").any(|word| word == "long")) {
            options.push(format!("--{}", name.replace('_', "-")));
        }
    }
    options
}

#[test]
fn every_option_that_a_page_names_belongs_to_some_program() {
    let places = [
        "src/bin",
        "src/daemon",
        "crates/manual",
        "spec/src",
        "spec/rules",
        "spec/mutation",
        "spec/proof",
        "spec/tests/browser.py",
        "tests/faults",
        "tests/harness",
        "tests/links",
        "benches",
        "examples",
        ".ci",
        "packaging",
    ];
    let mut known = BTreeSet::new();
    for source in sources(&places) {
        if source.starts_with("#!") || source.contains("argparse") {
            known.extend(words(&source, "-").filter(|word| word.starts_with("--")).map(String::from));
        } else {
            known.extend(options_in_rust(&source));
        }
    }
    let of_etcd = Command::new(program("paxos-etcd")).arg("--help").output().unwrap();
    known.extend(words(&text(&of_etcd.stdout), "-").map(String::from));
    let of_others = [EXTERNAL_OPTIONS, ETCD_OPTIONS, CONTAINER_OPTIONS];
    for page in pages() {
        // A dash or a line of a table is no option.
        let options = words(&page.text, "-")
            .filter(|word| word.strip_prefix("--").is_some_and(|name| name.starts_with(char::is_alphabetic)));
        let unknown: Vec<&str> = options
            .filter(|word| !known.contains(*word) && !page.records_removal_of(word))
            .filter(|word| !of_others.iter().any(|list| is_one_of(word, list)))
            .collect();
        assert!(unknown.is_empty(), "{}: no program here takes {unknown:?}", page.file);
    }
}

/// Caches the `--help` output of the binaries, by binary and subcommand.
#[derive(Default)]
struct HelpCache(BTreeMap<String, String>);

impl HelpCache {
    fn help_for(&mut self, name: &str, subcommand: Option<&str>) -> String {
        let words = subcommand.iter().flat_map(|words| words.split(' '));
        let ask = || {
            let output = Command::new(program(name)).args(words).arg("--help").output().expect("the program runs");
            assert!(output.status.success(), "{name} {subcommand:?} --help: {}", text(&output.stderr));
            text(&output.stdout)
        };
        self.0.entry(format!("{name} {}", subcommand.unwrap_or_default())).or_insert_with(ask).clone()
    }
}

/// If the word `line[at]` starts a command that runs `node`, `kv` or `logcat`, returns the name of
/// the binary and its arguments.
fn invocation<'a>(line: &[&'a str], at: usize) -> Option<(&'a str, Vec<&'a str>)> {
    let name = line[at].rsplit('/').next()?;
    let name = name.strip_prefix("paxos-").unwrap_or(name);
    let mut arguments = &line[at + 1..];
    match at.checked_sub(1).map(|before| line[before]) {
        Some("--bin") => arguments = arguments.strip_prefix(&["--"])?,
        Some(before) if !is_one_of(before, "sudo do | || && ;") => return None,
        _ => {}
    }
    let arguments = arguments.iter().copied().take_while(|word| !is_one_of(word, "| || && & ; > done"));
    is_one_of(name, "node kv logcat").then(|| (name, arguments.collect()))
}

#[test]
fn every_command_in_a_page_uses_existing_subcommands_and_options() {
    let mut helps = HelpCache::default();
    for page in pages() {
        for line in page.command_lines().iter().map(String::as_str).chain(page.quoted()) {
            let line_words: Vec<&str> = line.split_whitespace().collect();
            for (name, arguments) in (0..line_words.len()).filter_map(|at| invocation(&line_words, at)) {
                let general = helps.help_for(name, None);
                let commands = general.split_once("Commands:\n").map_or("", |(_, rest)| rest);
                let commands = commands.lines().take_while(|line| !line.is_empty());
                let commands: Vec<&str> = commands.filter_map(|line| line.split_whitespace().next()).collect();
                let subcommand = arguments.iter().copied().find(|word| commands.contains(word));
                let mut help = helps.help_for(name, subcommand.filter(|subcommand| *subcommand != "help"));
                // `kv member add` has options that `kv member` has not.
                if let (Some(subcommand), Some((_, further))) = (subcommand, help.split_once("Commands:\n")) {
                    let further: Vec<&str> =
                        further.lines().filter_map(|line| line.split_whitespace().next()).collect();
                    let last = arguments.iter().copied().find(|word| further.contains(word) && *word != "help");
                    if let Some(last) = last {
                        help = helps.help_for(name, Some(&format!("{subcommand} {last}")));
                    }
                }
                for option in
                    arguments.iter().take_while(|word| **word != "--").filter_map(|word| word.split('=').next())
                {
                    let is_known = !option.starts_with("--") || words(&help, "-").any(|word| word == option);
                    assert!(is_known, "{}: `{line}`: {name} has no {option}", page.file);
                }
                // Check the first positional argument, skipping any word that may be an option's
                // value. It must be a subcommand, or, except for `kv`, look like a file name or a
                // number: `node` can also be started without a subcommand, with just a file and a
                // number.
                let before = [""].into_iter().chain(arguments.iter().copied());
                let mut pairs = arguments.iter().copied().zip(before);
                let first = pairs.find(|(word, before)| !word.starts_with('-') && !before.starts_with('-'));
                let first = first.map(|(word, _)| word);
                let is_value = |word: &str| name != "kv" && word.contains(|c: char| !c.is_ascii_lowercase());
                let is_known = subcommand.is_some() || first.is_none_or(is_value);
                assert!(is_known, "{}: `{line}`: {name} has no {first:?}", page.file);
            }
        }
    }
}

/// The path of a request that `word` names: `/status`, or `http://localhost:4000/status`.
fn path_of_request(word: &str) -> Option<&str> {
    let word = word.trim_matches(['\'', '"']);
    let path = match word.split_once("://") {
        Some((_, rest)) => {
            rest.split_once('/').filter(|(host, _)| host.contains(':')).map(|(host, _)| &rest[host.len()..])?
        }
        None => word,
    };
    // With this parameter the path of the list is that of a key.
    let path = if path.contains("?key=") { "/kvstore/KEY" } else { path.split('?').next().unwrap_or_default() };
    let root = path.strip_prefix('/')?.split('/').next().unwrap_or_default();
    (!root.is_empty() && !is_one_of(root, ROOTS)).then_some(path)
}

#[test]
fn every_route_that_a_page_names_is_served() {
    for page in pages() {
        for line in page.command_lines().iter().map(String::as_str).chain(page.quoted()) {
            let mut method = None;
            for word in line.split_whitespace() {
                // The Explorer serves `/walk`. `/CN=` begins a subject, and `/_etcd` a key.
                let is_of_node = !["/walk", "/CN=", "/v3", "/_etcd"].iter().any(|other| word.contains(other));
                if let Some(path) = path_of_request(word).filter(|_| is_of_node) {
                    let serves = |route: &&paxos::http::Route| match route.path.split_once('{') {
                        Some((before, _)) => path.strip_prefix(before).is_some_and(|rest| !rest.is_empty()),
                        None => path == route.path,
                    };
                    let mut routes = ROUTES.iter().filter(serves).peekable();
                    assert!(routes.peek().is_some(), "{}: `{line}`: no node serves {path}", page.file);
                    let takes = |method| routes.any(|route| route.methods.contains(&method));
                    assert!(method.is_none_or(takes), "{}: `{line}`: {path} has no such method", page.file);
                }
                method = ["GET", "PUT", "POST", "DELETE"].into_iter().find(|method| *method == word);
            }
        }
    }
}

#[test]
fn every_example_configuration_in_a_page_is_valid() {
    for page in pages() {
        for example in page.blocks(&["json"]) {
            let is_whole = example.contains("\"nodes\"");
            let file = if is_whole { example.to_owned() } else { format!("[{example}]") };
            if let Err(why) = Options::parse(&file) {
                panic!("{}: {why}: {example}", page.file);
            }
        }
    }
}
