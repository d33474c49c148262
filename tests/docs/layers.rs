//! Tests that imports point one way: `api` → `service` → `paxos-runtime` → `model/`. Cargo
//! enforces that between crates; these tests do it within `paxos` and the runtime. They also keep
//! the feature levels below 5 in directories named `migration`, and system-specific code in
//! `platform`.

use paxos_harness::programs::workspace;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Each folder of `src/`, the modules of this crate that it may name, and words that it may not.
const LAYERS: [(&str, &[&str], &[&str]); 7] = [
    ("api/body.rs", &["service"], &["hyper", "warp"]),
    ("api/shares.rs", &[], &[]),
    ("api/etcd", &["api", "service"], &["NodeHandle", "Running"]),
    ("api/http", &["api", "service", "typed"], &["NodeHandle", "Running"]),
    ("api/listener", &["api"], &["http::", "hyper", "warp", "service::"]),
    ("api/metrics.rs", &["service"], &["NodeHandle"]),
    ("service", &["service"], &["hyper", "warp", "Http", "StatusCode"]),
];

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.expect("an entry").path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

#[test]
fn no_layer_imports_one_above_it() {
    for (layer, below, forbidden) in LAYERS {
        for file in files(&workspace().join("src").join(layer)) {
            let text = fs::read_to_string(&file).expect("a source");
            for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
                // A group, or an item of the crate's root, could hide any module.
                let is_below = |path: &str| below.iter().any(|module| path.starts_with(module));
                let names_above = line.split("crate::").skip(1).any(|path| !is_below(path));
                let is_forbidden = forbidden.iter().chain(&["super::super"]).any(|word| line.contains(word));
                assert!(!names_above && !is_forbidden, "{}: {line}", file.display());
            }
        }
    }
}

#[test]
fn every_source_is_an_entry_point_or_in_a_layer() {
    let source = workspace().join("src");
    let entry_points = ["lib.rs", "server.rs", "arguments.rs", "api/mod.rs", "daemon", "bin"];
    for file in files(&source) {
        let mut known = LAYERS.iter().map(|(layer, ..)| *layer).chain(entry_points);
        assert!(known.any(|place| file.starts_with(source.join(place))), "{}", file.display());
    }
}

/// The sources below `folder` of `src/`, by their paths from there, without comments and tests.
fn sources(folder: &str) -> BTreeMap<String, String> {
    let source = workspace().join("src");
    let is_code = |file: &PathBuf| file.extension().is_some_and(|it| it == "rs") && !file.ends_with("tests.rs");
    let read = |file: PathBuf| {
        let text = fs::read_to_string(&file).expect("a source");
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        let code: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
        (file.strip_prefix(&source).expect("it is in src").display().to_string(), code.join("\n"))
    };
    files(&source.join(folder)).into_iter().filter(is_code).map(read).collect()
}

/// Names that `identity.json` and the handshake hold, and that therefore cannot change.
const STORED_NAMES: [&str; 2] = ["begins_at_level_1", "AtLevel0"];

/// The first name of a feature level below 5 in `line`, or comparison with the number of one.
///
/// A comparison with 0 or 1 asks whether a cluster is bootstrapped, which a new cluster needs too.
fn old_level_in(line: &str) -> Option<String> {
    let line = STORED_NAMES.iter().fold(line.to_owned(), |line, name| line.replace(name, ""));
    let words = line.to_lowercase();
    let code = words.replace([' ', '(', ')'], "");
    let mut names = (0..5).flat_map(|level| [format!("level_{level}"), format!("level{level}")]);
    let mut comparisons = ["==", "!=", "<", "<=", ">", ">="].into_iter().flat_map(|operator| {
        (2..5).flat_map(move |level| [format!("level{operator}{level}"), format!("{level}{operator}level")])
    });
    names.find(|name| words.contains(name)).or_else(|| comparisons.find(|comparison| code.contains(comparison)))
}

#[test]
fn only_directories_named_migration_know_the_levels_below_5() {
    for line in ["use mvcc::migration::FEATURE_LEVEL_3;", "self.require_level_2()?", "if store.level() >= 4 {"] {
        assert!(old_level_in(line).is_some(), "{line}");
    }
    let mut found = Vec::new();
    for file in ["model", "crates", "src"].into_iter().flat_map(|folder| files(&workspace().join(folder))) {
        let path = file.strip_prefix(workspace()).expect("it is in the workspace");
        let is_exempt = path.iter().any(|part| ["migration", "tests", "tests.rs"].iter().any(|name| part == *name));
        if is_exempt || path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let text = fs::read_to_string(&file).expect("a source");
        let lines = (1..).zip(text.lines()).take_while(|(_, line)| *line != "mod tests {");
        for (number, line) in lines.filter(|(_, line)| !line.trim_start().starts_with("//")) {
            found.extend(old_level_in(line).map(|name| format!("{}:{number}: {name}", path.display())));
        }
    }
    assert!(found.is_empty(), "move these into a directory named migration: {found:#?}");
}

/// A module of the service, as the names on its path. The service itself has none.
type Module<'a> = Vec<&'a str>;

/// A cycle of imports among the modules of `sources`. A module imports its children. Modules that
/// are deeper than `depth` count as their ancestor.
fn import_cycle(sources: &BTreeMap<String, String>, depth: usize) -> Option<Vec<String>> {
    fn module_of(file: &str) -> Module<'_> {
        file.trim_end_matches(".rs").split('/').skip(1).filter(|name| *name != "mod").collect()
    }
    let modules: BTreeSet<Module> = sources.keys().map(|file| module_of(file)).collect();
    let name = |module: &[&str]| module[..module.len().min(depth)].join("::");
    let mut imports: BTreeSet<(String, String)> = BTreeSet::new();
    for (file, code) in sources {
        let module = module_of(file);
        let parent = &module[..module.len().saturating_sub(1)];
        imports.insert((name(parent), name(&module)));
        for (prefix, base) in [("super::", parent), ("crate::service::", &[])] {
            for rest in code.split(prefix).skip(1) {
                let path = rest.split(|c: char| !(c.is_alphanumeric() || "_:".contains(c))).next().unwrap_or_default();
                let mut target: Module = base.iter().copied().chain(path.split("::")).collect();
                while !target.is_empty() && !modules.contains(&target) {
                    target.pop();
                }
                imports.insert((name(&module), name(&target)));
            }
        }
    }
    imports.retain(|(from, to)| from != to);
    // An import is on no cycle if its source is not imported, or if its target imports nothing.
    loop {
        let before = imports.clone();
        imports.retain(|(from, to)| before.iter().any(|it| it.1 == *from) && before.iter().any(|it| it.0 == *to));
        if imports == before {
            return (!imports.is_empty()).then(|| imports.iter().map(|(from, to)| format!("{from} -> {to}")).collect());
        }
    }
}

#[test]
fn the_modules_of_the_service_import_each_other_in_no_cycle() {
    let service = sources("service");
    // The folders, and then the files in them.
    for depth in [1, 2] {
        assert_eq!(import_cycle(&service, depth), None);
    }
    for (import, depth) in
        [("super::context::Context", 2), ("crate::service::store::Store", 1), ("crate::service::Service", 1)]
    {
        let mut changed = service.clone();
        *changed.get_mut("service/request/error.rs").expect("a source") += &format!("\nuse {import};");
        assert!(import_cycle(&changed, depth).is_some(), "{import} closes a cycle");
    }
}

/// The modules of the runtime. Each may import only those before it.
const RUNTIME_LAYERS: &str = "platform util errors host memory machine telemetry storage migration typed options \
                              advice addresses tls node wire identity transport cluster running";

/// What `code` in the runtime's `file` imports from a later layer.
fn imported_from_above(file: &str, code: &str) -> Option<String> {
    let name = |path: &str| String::from_iter(path.chars().take_while(|it| it.is_alphanumeric() || *it == '_'));
    let layer = |name: &str| RUNTIME_LAYERS.split(' ').position(|layer| layer == name);
    let own = layer(&name(file)).unwrap_or_else(|| panic!("{file} is in no layer"));
    let to_root = "super::".repeat(file.trim_end_matches("/mod.rs").split('/').count());
    // Released items keep their paths.
    let code = code.replace("pub use crate::compat::", "").replace(&to_root, "crate::");
    let paths = code.split("crate::").skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(group) => group.split(';').next().unwrap().split(',').map(str::trim).collect(),
        None => vec![rest],
    });
    paths.map(name).find(|name| name == "config" || layer(name) > Some(own))
}

#[test]
fn imports_point_one_way_in_the_runtime() {
    for code in
        ["use crate::transport::tcp;", "use crate::{Msg, cluster};", "super::super::wire", "crate::config::Config"]
    {
        assert!(imported_from_above("node/run.rs", code).is_some(), "{code}");
    }
    for (file, code) in sources("../crates/runtime/src") {
        let file = file.trim_start_matches("../crates/runtime/src/");
        if file != "lib.rs" && !file.contains("tests") {
            let code = code.split("mod tests {").next().unwrap();
            assert_eq!(imported_from_above(file, code), None, "{file}");
        }
    }
}

/// Code that selects a system, or that compiles or works only on Linux.
const PLATFORM_CODE: &str = "target_os target_vendor os::linux link_section \"/proc/ \"/sys/ /dev/shm 127.0.0.2 procfs \
    prctl fallocate fadvise ficlone statfs O_DIRECT) O_DSYNC O_SYNC O_TMPFILE fsync( fdatasync( tcp_user_timeout \
    target_env notsent_lowat background_thread target_env malloc_trim";

#[test]
fn only_the_platform_module_depends_on_the_operating_system() {
    let found = |code: &str| {
        // Users may pass such a path.
        let code = code.replace("\"/proc/self/fd", "");
        PLATFORM_CODE.split(' ').find(|word| code.contains(word))
    };
    let all = ["", "../crates", "../clients/rust/src"].into_iter().flat_map(sources);
    let (inside, outside): (Vec<_>, Vec<_>) = all.partition(|(file, _)| file.contains("runtime/src/platform/"));
    assert!(inside.iter().any(|(_, code)| found(code).is_some()));
    for (file, code) in outside.iter().filter(|(file, _)| !file.contains("/tests/")) {
        assert_eq!(found(code), None, "src/{file}: move this to crates/runtime/src/platform");
        let is_durable = !code.contains("mut txn = env.write_txn(") || !code.contains("txn.commit()");
        assert!(is_durable, "src/{file}: use commit_durably, since LMDB's own commit is not durable on macOS");
    }
}
