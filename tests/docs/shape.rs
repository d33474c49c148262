//! The manual stays easy to enter: one index, a complete runbook.

use super::{Page, pages, read};

const LINES_BEFORE_TOUR_MAX: usize = 80;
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

#[test]
fn the_readme_reaches_its_tour_within_two_screens() {
    let lines = read("README.md").lines().position(|line| line.starts_with("## A tour")).expect("there is a tour");
    assert!(lines <= LINES_BEFORE_TOUR_MAX, "the README has {lines} lines before its tour");
}

#[test]
fn each_release_in_the_changelog_is_grouped() {
    let changelog = read("CHANGELOG.md");
    for release in changelog.split("\n## ").skip(1) {
        let lines: Vec<&str> = release.trim_end().lines().collect();
        let mut groups = ["Security", "Lost data", "Breaking", "Added", "Fixed"].into_iter();
        for heading in lines.iter().filter_map(|line| line.strip_prefix("### ")) {
            assert!(groups.any(|group| group == heading), "{}: {heading} is unknown, or out of order", lines[0]);
        }
        let mut before_groups = lines.iter().take_while(|line| !line.starts_with("### "));
        assert!(!before_groups.any(|line| line.starts_with("- ")), "{}: a change is in no group", lines[0]);
    }
}

fn alerts() -> Vec<String> {
    let rules = read("packaging/monitoring/alerts.yml");
    rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).map(String::from).collect()
}

/// The codes of the doctor's findings. In its source, each follows a severity.
fn findings() -> Vec<String> {
    let source: String = read("src/service/monitor/diagnosis/findings.rs").split_whitespace().collect();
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
