//! The table of `--table`: a row for each scope, the sums, and notes on the whole run.

use super::{RunReport, ScopeReport, Verdict, is_violated, properties_with};
use std::fmt::Write;
use std::ops::Range;

const HEADERS: [&str; 7] = ["scope", "states", "transitions", "longest path", "time", "k/s", "verdict"];
pub(super) const RED: &str = "\x1b[31m";
pub(super) const GREEN: &str = "\x1b[32m";
pub(super) const PLAIN: &str = "\x1b[0m";

/// Renders the table of results and the summary below it, with terminal colours if `coloured`.
///
/// Normally every scope gets a row. If a violation was found, only the scopes that neither passed
/// nor found a violation get one. Violations are reported separately, and the scopes that passed
/// would distract from that report.
pub fn table(run: &RunReport, coloured: bool) -> String {
    let any_violated = run.scopes.iter().any(is_violated);
    let shown = |scope: &&ScopeReport| !any_violated || !is_green(scope) && !is_violated(scope);
    let scopes: Vec<&ScopeReport> = run.scopes.iter().filter(shown).collect();
    let mut rows: Vec<[String; 7]> = vec![HEADERS.map(String::from)];
    rows.extend(scopes.iter().map(|scope| row(scope)));
    let totals = &run.totals;
    rows.push([
        format!("total ({})", run.scopes.len()),
        thousands(totals.unique_states),
        thousands(totals.generated_states),
        String::new(),
        duration(totals.seconds),
        thousands((totals.states_per_second / 1000.0) as u64),
        format!("peak memory {} MiB", totals.peak_memory_bytes >> 20),
    ]);
    let rule = widths(&rows).map(|width| "─".repeat(width)).join("  ");
    for (scope, [.., verdict]) in scopes.iter().zip(&mut rows[1..]).filter(|_| coloured) {
        *verdict = format!("{}{verdict}{PLAIN}", if is_green(scope) { GREEN } else { RED });
    }
    let mut text = String::new();
    for (index, line) in aligned(&rows, 1..6).iter().enumerate() {
        if index == 1 || index + 1 == rows.len() {
            let _ = writeln!(text, "{rule}");
        }
        let _ = writeln!(text, "{line}");
        // A result is meaningful only together with its bounds.
        if let Some(scope) = index.checked_sub(1).and_then(|scope| scopes.get(scope)) {
            let _ = writeln!(text, "    {}", scope.bounds);
        }
    }
    notes(&mut text, run);
    text
}

fn widths<const N: usize>(rows: &[[String; N]]) -> [usize; N] {
    std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0))
}

/// A line for each row. The columns of `numbers` are aligned to the right.
pub(crate) fn aligned<const N: usize>(rows: &[[String; N]], numbers: Range<usize>) -> Vec<String> {
    let widths = widths(rows);
    let cell = |(column, (cell, width)): (usize, (&String, usize))| {
        if numbers.contains(&column) { format!("{cell:>width$}  ") } else { format!("{cell:<width$}  ") }
    };
    rows.iter().map(|row| String::from_iter(row.iter().zip(widths).enumerate().map(cell)).trim_end().into()).collect()
}

/// Appends to `text` notes that name the rules which applied to none of a scope's steps. A scope
/// with such rules gets a note if it is the only scope that ran, or if it checked nothing: none of
/// its properties has the verdict "holds" or "violated".
fn not_asked(text: &mut String, scopes: &[ScopeReport]) {
    for scope in scopes {
        let rules = scope.properties.iter().filter(|p| p.verdict == Verdict::NotAsked);
        let rules = rules.map(|p| format!("`{}`", p.name)).collect::<Vec<_>>().join(", ");
        if rules.is_empty() {
            continue;
        }
        if !scope.properties.iter().any(|p| matches!(p.verdict, Verdict::Holds | Verdict::Violated)) {
            let name = &scope.name;
            let _ = writeln!(text, "Scope `{name}` does not check {rules}: none of its steps exercises that property.");
        } else if scopes.len() == 1 {
            let _ = writeln!(text, "not exercised by any step of this scope: {rules}");
        }
    }
}

fn notes(text: &mut String, run: &RunReport) {
    text.push('\n');
    not_asked(text, &run.scopes);
    let violated = run.scopes.iter().filter(|scope| is_violated(scope)).count();
    if violated > 0 {
        let _ = writeln!(text, "scopes that violate a property: {violated} of {}", run.scopes.len());
    } else {
        let odds = odds(run.totals.collision_odds);
        let _ = writeln!(text, "odds that a fingerprint collision hid a state: {odds}");
    }
    // A scope that breaks a rule ends early, and would have reached more coverage points.
    if let Some(marks) = run.marks.as_ref().filter(|_| violated == 0) {
        let _ = writeln!(
            text,
            "coverage points of the replica: {} of {} reached",
            marks.total - marks.unreached.len(),
            marks.total
        );
        for mark in &marks.unreached {
            let _ = writeln!(text, "  not reached: {}: {}", mark.name, mark.meaning);
        }
    }
    if let Some(record) = &run.record {
        let _ = writeln!(text, "record of the last successful check: {record}");
    }
}

fn row(scope: &ScopeReport) -> [String; 7] {
    [
        scope.name.clone(),
        thousands(scope.unique_states),
        thousands(scope.generated_states),
        scope.depth.to_string(),
        duration(scope.seconds),
        thousands((scope.states_per_second / 1000.0) as u64),
        verdict(scope),
    ]
}

/// The result of a scope in a few words: the names of the properties that failed, or else how many
/// hold.
pub fn verdict(scope: &ScopeReport) -> String {
    let named = |verdict| Vec::from_iter(properties_with(scope, verdict));
    let holds = named(Verdict::Holds);
    let violated = named(Verdict::Violated);
    let witnessed = named(Verdict::Witnessed);
    let mut parts = Vec::new();
    if !violated.is_empty() {
        parts.push(format!("VIOLATED: {}", violated.join(", ")));
    }
    if !scope.exhausted {
        parts.push(format!("INCOMPLETE: {}", scope.why_incomplete.as_deref().unwrap_or("not exhausted")));
    }
    let not_witnessed = named(Verdict::NotWitnessed);
    if !not_witnessed.is_empty() {
        parts.push(format!("NOT WITNESSED: {}", not_witnessed.join(", ")));
    }
    if parts.is_empty() {
        let mut all = match holds.len() {
            0 => "no property exercised".into(),
            1 => "ok: 1 property holds".into(),
            count => format!("ok: {count} properties hold"),
        };
        for (count, what) in [(witnessed.len(), "witnessed"), (named(Verdict::NotAsked).len(), "not exercised")] {
            if count > 0 {
                let _ = write!(all, ", {count} {what}");
            }
        }
        parts.push(all);
    }
    parts.join("; ")
}

fn is_green(scope: &ScopeReport) -> bool {
    scope.exhausted
        && scope.properties.iter().all(|p| matches!(p.verdict, Verdict::Holds | Verdict::Witnessed | Verdict::NotAsked))
}

/// A number with separated thousands: `1,234,567`.
pub fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Seconds with their unit: `0.42 s`, `12.3 s`, `4 min 05 s`.
pub fn duration(seconds: f64) -> String {
    if seconds < 9.995 {
        format!("{seconds:.2} s")
    } else if seconds < 99.95 {
        format!("{seconds:.1} s")
    } else {
        let whole = seconds.round() as u64;
        format!("{} min {:02} s", whole / 60, whole % 60)
    }
}

/// A probability as odds: `1 in 2,000,000`.
pub fn odds(probability: f64) -> String {
    if probability <= 0.0 { "none".into() } else { format!("1 in {}", thousands((1.0 / probability) as u64)) }
}

#[cfg(test)]
mod tests {
    use super::{duration, odds, table, thousands, verdict};
    use crate::report::{CoverageReport, PropertyReport, RunReport, UnreachedCoveragePoint, Verdict, samples};

    fn run() -> RunReport {
        let scopes = vec![samples::report("one-slot"), samples::report("five-replicas")];
        let unreached = vec![UnreachedCoveragePoint { name: "HoleFilled".into(), meaning: "a hole is filled".into() }];
        let marks = Some(CoverageReport { total: 60, unreached });
        RunReport { marks, record: Some("matches".into()), ..samples::run(scopes, 1) }
    }

    #[test]
    fn the_table_is_aligned_and_says_everything() {
        let expected = "\
scope          states  transitions  longest path    time  k/s  verdict
─────────────  ──────  ───────────  ────────────  ──────  ───  ──────────────────────────────────
one-slot        4,408       20,123            31  0.50 s   40  ok: 2 properties hold, 1 witnessed
    3 replicas, 1 slot, 3 ballots
five-replicas   4,408       20,123            31  0.50 s   40  ok: 2 properties hold, 1 witnessed
    3 replicas, 1 slot, 3 ballots
─────────────  ──────  ───────────  ────────────  ──────  ───  ──────────────────────────────────
total (2)       8,816       40,246                1.00 s   40  peak memory 64 MiB

odds that a fingerprint collision hid a state: 1 in 949,372,288,469
coverage points of the replica: 59 of 60 reached
  not reached: HoleFilled: a hole is filled
record of the last successful check: matches
";
        assert_eq!(table(&run(), false), expected);
    }

    #[test]
    fn after_a_violation_only_scopes_that_are_incomplete_have_a_row() {
        let mut run = run();
        run.scopes.push(samples::report("two-slots"));
        run.scopes[0].properties[0].verdict = Verdict::Violated;
        run.scopes[1].exhausted = false;
        let table = table(&run, false);
        assert!(
            table.contains("five-replicas  ") && table.contains("scopes that violate a property: 1 of 3"),
            "{table}"
        );
        for absent in ["one-slot", "two-slots", "HoleFilled", "odds"] {
            assert!(!table.contains(absent), "{table}");
        }
    }

    #[test]
    fn a_single_scope_names_the_rules_that_were_not_asked() {
        let mut run = run();
        run.scopes[0].properties[0].verdict = Verdict::NotAsked;
        assert!(!table(&run, false).contains("`agreement`"));
        run.scopes.truncate(1);
        assert!(table(&run, false).contains("any step of this scope: `agreement`\n"));
        run.scopes[0].properties.truncate(1);
        assert!(table(&run, false).contains("Scope `one-slot` does not check `agreement`: "));
    }

    #[test]
    fn colours_are_for_terminals() {
        let mut run = run();
        run.scopes[1].exhausted = false;
        assert!(!table(&run, false).contains('\x1b'));
        let coloured = table(&run, true);
        assert!(
            coloured.contains("\x1b[32mok: 2 properties hold")
                && coloured.contains("\x1b[31mINCOMPLETE: not exhausted\x1b[0m")
        );
    }

    #[test]
    fn a_property_that_failed_is_named() {
        let mut scope = samples::report("one-slot");
        scope.properties[0].verdict = Verdict::Violated;
        scope.properties.push(PropertyReport { name: "hole filled".into(), verdict: Verdict::NotWitnessed });
        assert_eq!(verdict(&scope), "VIOLATED: agreement; NOT WITNESSED: hole filled");
        scope.exhausted = false;
        scope.why_incomplete = Some("time limit of 5 s".into());
        assert!(verdict(&scope).contains("VIOLATED: agreement; INCOMPLETE: time limit of 5 s"));
        scope.properties.clear();
        scope.exhausted = true;
        assert_eq!(verdict(&scope), "no property exercised");
    }

    #[test]
    fn numbers_are_readable() {
        assert_eq!([0, 999, 1000, 1_234_567].map(thousands), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([0.421, 12.34, 245.2].map(duration), ["0.42 s", "12.3 s", "4 min 05 s"]);
        assert_eq!([0.0, 0.5].map(odds), ["none", "1 in 2"]);
    }
}
