//! Tests the structure of the manual: the index lists every page, and the runbook covers every
//! alert and finding.

use super::{Page, pages, read};

const INDEX: &str = "docs/SUMMARY.md";

fn manual() -> impl Iterator<Item = Page> {
    pages().into_iter().filter(|page| page.file.starts_with("docs/") && page.file != INDEX)
}

#[test]
fn every_page_is_in_the_index() {
    let index = read(INDEX);
    for page in manual() {
        let link = format!("]({})", page.file.trim_start_matches("docs/"));
        assert_eq!(index.matches(&link).count(), 1, "{INDEX} must name {} once", page.file);
    }
}

fn alerts() -> Vec<String> {
    let rules = read("packaging/monitoring/alerts.yml");
    rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).map(String::from).collect()
}

/// The codes of the doctor's findings. In its source, each follows a severity.
fn findings() -> Vec<String> {
    let files = ["findings", "near_limits"].map(|name| read(&format!("src/service/monitor/diagnosis/{name}.rs")));
    let source: String = files.concat().split_whitespace().collect();
    let starts = ["(Critical,\"", "(Warning,\"", "(Note,\""].into_iter().flat_map(|it| source.split(it).skip(1));
    let codes: Vec<String> = starts.filter_map(|rest| rest.split('"').next()).map(String::from).collect();
    assert!(codes.len() >= source.matches(":Kind=").count().max(1), "the code of some finding was not recognised");
    codes
}

#[test]
fn every_alert_and_every_finding_has_an_entry_in_the_runbook() {
    let runbook: Vec<Page> = manual().filter(|page| page.file.starts_with("docs/operate/runbook")).collect();
    let entries: Vec<&str> = runbook.iter().flat_map(|page| page.text.split("\n## ").skip(1)).collect();
    assert!(!alerts().is_empty(), "no alert was recognised");
    for name in alerts().into_iter().chain(findings()) {
        let has_entry = entries.iter().any(|entry| entry.contains(&format!("`{name}`")));
        assert!(has_entry, "docs/operate/runbook.md has no entry for {name}");
    }
}
