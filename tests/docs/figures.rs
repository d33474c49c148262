//! Tests that the limits in the documentation match the code, and that each measured figure matches
//! its source.

use super::pages;
use paxos::{KEY_MAX, TIMEOUT_MS_MAX, VALUE_MAX, backup};
use paxos_consensus::kv::{FLOOR_MAX, VERSION_MAX};
use paxos_harness::programs::workspace;
use paxos_harness::text;
use paxos_runtime::storage::identity;
use paxos_runtime::transport::versions::NEWEST;
use paxos_store::limits::RESTORE_BATCH_MAX;
use std::fs;
use std::process::Command;

#[test]
fn every_documented_limit_matches_the_code() {
    for (file, says) in [
        ("README.md", format!("keys have up to {KEY_MAX} bytes, values up to {} MiB", VALUE_MAX >> 20)),
        ("docs/reference/http.md", format!("up to {KEY_MAX} bytes")),
        ("docs/reference/http.md", format!("up to {TIMEOUT_MS_MAX}")),
        ("docs/reference/http-admin.md", format!("up to {RESTORE_BATCH_MAX} entries")),
        ("docs/reference/http.md", format!("The highest version is {VERSION_MAX}")),
        ("docs/reference/http-admin.md", format!("N is at most {FLOOR_MAX}")),
        ("docs/reference/configuration.md", format!("up to {TIMEOUT_MS_MAX}")),
        ("docs/reference/compatibility.md", format!("| store | {} |", identity::FORMAT)),
        ("docs/reference/compatibility.md", format!("| backup of keys only | {} |", backup::FORMAT)),
        ("docs/reference/compatibility.md", format!("| backup with users and leases | {} |", backup::format2::FORMAT)),
        ("docs/reference/compatibility.md", format!("| protocol between nodes | {NEWEST} |")),
    ] {
        let page = fs::read_to_string(workspace().join(file)).expect("the page can be read");
        let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(page.contains(&says), "{file} does not say: {says}");
    }
}

/// The numbers in a row of a table.
fn numbers(row: &str) -> Vec<f64> {
    let cells = row.trim_matches('|').split('|').map(|cell| cell.replace([',', '*'], ""));
    cells.filter_map(|cell| cell.split_whitespace().next()?.parse().ok()).collect()
}

#[test]
fn the_readme_figures_match_the_performance_page() {
    let all = pages();
    let page = |file: &str| &all.iter().find(|page| page.file == file).expect("there is such a page").text;
    let [readme, performance] = ["README.md", "docs/reference/performance.md"].map(page);
    let headline = |row: &str| {
        let found = readme.lines().find(|line| line.starts_with(row));
        numbers(found.unwrap_or_else(|| panic!("README.md has no row {row}")))
    };
    // The first row after `heading` that begins so.
    let measured = |heading: &str, row: &str| {
        let rest = performance.split_once(heading).unwrap_or_else(|| panic!("no {heading}")).1;
        numbers(rest.lines().find(|line| line.starts_with(row)).unwrap_or_else(|| panic!("no {row}")))
    };
    let rates = |load: &str| {
        let row = numbers(performance.lines().find(|line| line.contains(load)).expect("there is such a row"));
        [row[0], row[1]]
    };
    let seconds = |row: &str| measured("\nFailover, ", row)[0] / 1000.0;
    for (row, expected) in [
        ("| puts of 32 B, 64 clients |", rates("| puts, 32 B, 64 clients |")),
        ("| linearizable reads of 32 B, 64 clients |", rates("| linearizable reads, 32 B, 64 clients |")),
        ("| failover,", [seconds("| ours |"), seconds("| etcd |")]),
    ] {
        let found = headline(row);
        let is_rounded = |(found, expected): (&f64, f64)| (found / expected - 1.0).abs() < 0.01;
        assert!(
            found.len() == 2 && found.iter().zip(expected).all(is_rounded),
            "{row} {found:?}, measured {expected:?}"
        );
    }
}

#[test]
fn the_picture_of_the_comparison_is_drawn_from_its_table() {
    let script = workspace().join("benches/chart.py");
    let output = Command::new("python3").arg(script).arg("--check").output().expect("there is python3");
    assert!(output.status.success(), "{}", text(&output.stderr));
}

#[test]
fn the_manual_names_the_tag_of_this_versions_image() {
    let read = |file| fs::read_to_string(workspace().join(file)).unwrap();
    let prefix = format!("{}-paxos.", paxos::ETCD_VERSION);
    assert!(read("packaging/image").contains(&format!("{prefix}{{VERSION}}")));
    assert!(read("docs/operate/etcd-image.md").contains(&format!("imageTag: {prefix}{}}}", env!("CARGO_PKG_VERSION"))));
}
