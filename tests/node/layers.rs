//! Imports point one way: `api` → `service` → `paxos-runtime` → `paxos-model`. Cargo enforces
//! that between crates; these tests do it within the crate `paxos`.

use paxos_harness::programs::workspace;
use std::fs;
use std::path::{Path, PathBuf};

/// Each folder of `src/`, the modules of this crate that it may name, and words that it may not.
const LAYERS: [(&str, &[&str], &[&str]); 7] = [
    ("api/budget.rs", &[], &[]),
    ("api/etcd", &["api", "service"], &["NodeHandle", "Running"]),
    ("api/http", &["api", "service"], &["NodeHandle", "Running"]),
    ("api/listener", &["api"], &["http::", "hyper", "warp", "service::"]),
    ("api/metrics.rs", &["service"], &["NodeHandle"]),
    ("service", &["service"], &["hyper", "warp", "Http", "StatusCode"]),
    ("embed", &["embed"], &["hyper", "warp"]),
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
    let entry_points = ["lib.rs", "server.rs", "compat.rs", "api/mod.rs", "bin"];
    for file in files(&source) {
        let mut known = LAYERS.iter().map(|(layer, ..)| *layer).chain(entry_points);
        assert!(known.any(|place| file.starts_with(source.join(place))), "{}", file.display());
    }
}
