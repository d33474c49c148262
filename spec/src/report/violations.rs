//! Prints a run's violations: the shortest counterexample in full, and one line for each of the
//! others.

use super::{Counterexample, CounterexampleSummary, story};
use crate::engine::DEAD_STAYS_DEAD;
use std::fmt::Write;

/// A counterexample and the files to which it was written.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The counterexample.
    pub example: Counterexample,
    /// The files, relative to the working directory; the text comes first.
    pub files: Vec<String>,
}

impl Violation {
    /// The entry in the report that `--json` writes.
    pub fn summary(&self) -> CounterexampleSummary {
        CounterexampleSummary {
            scope: self.example.scope.clone(),
            property: self.example.property.clone(),
            steps: self.steps(),
            files: self.files.clone(),
        }
    }

    /// The number of steps, with those that are folded into others.
    fn steps(&self) -> usize {
        self.example.steps.last().map_or(0, |last| last.number)
    }

    /// Returns the length for ranking: the number of steps plus the lines of the script.
    pub(crate) fn length(&self) -> usize {
        self.example.beginning.len() + self.steps()
    }
}

/// All violations of a run, in the order in which the scopes are listed; empty if there are none.
pub fn text(violations: &[Violation]) -> String {
    // A violated assumption of a reduction says less about the bug than a violated property of the
    // protocol, so it ranks last.
    let rank = |violation: &Violation| (violation.example.property == DEAD_STAYS_DEAD, violation.length());
    // `min_by_key` takes the first of equals, and the scopes that come first are the simplest.
    let shortest = (0..violations.len()).min_by_key(|index| rank(&violations[*index]));
    shortest.map_or_else(String::new, |index| text_beginning_with(violations, index))
}

/// Like [`text`], and the violation at `index` is the one that is printed in full.
pub(crate) fn text_beginning_with(violations: &[Violation], index: usize) -> String {
    let first = &violations[index];
    let mut text = story::story(&first.example);
    let _ = writeln!(text, "Written to {}", first.files.join(" "));
    let others = violations.iter().enumerate().filter(|(other, _)| *other != index);
    let mut rows: Vec<[String; 4]> = others.map(|(_, violation)| row(violation)).collect();
    if rows.is_empty() {
        return text;
    }
    let _ = writeln!(text, "\nOther violations: {}", rows.len());
    rows.insert(0, ["scope", "property", "steps", "file"].map(String::from));
    text + &super::table::aligned(&rows, 2..3).join("\n") + "\n"
}

fn row(violation: &Violation) -> [String; 4] {
    let Violation { example, files } = violation;
    let file = files.first().cloned().unwrap_or_default();
    [example.scope.clone(), example.property.clone(), violation.steps().to_string(), file]
}

#[cfg(test)]
mod tests {
    use super::{Violation, text};
    use crate::report::{samples, story};

    fn violation(scope: &str, steps: usize) -> Violation {
        let mut example = samples::counterexample();
        example.scope = scope.into();
        example.steps.truncate(steps);
        Violation { example, files: vec![format!("{scope}.txt"), format!("{scope}.json")] }
    }

    #[test]
    fn the_shortest_is_printed_in_full_and_each_other_in_one_line() {
        let all = [violation("one", 5), violation("two", 3), violation("three-slots", 3)];
        let expected = format!(
            "{}Written to two.txt two.json\n
Other violations: 2
scope        property       steps  file
one          promises-kept      5  one.txt
three-slots  promises-kept      3  three-slots.txt
",
            story::story(&all[1].example)
        );
        assert_eq!(text(&all), expected);
        assert_eq!(text(&all[..1]), story::story(&all[0].example) + "Written to one.txt one.json\n");
        assert_eq!(text(&[]), "");
    }

    #[test]
    fn a_property_of_the_protocol_is_printed_before_that_of_a_reduction() {
        let mut reduction = violation("short", 2);
        reduction.example.property = "dead-stays-dead".into();
        assert!(text(&[reduction, violation("long", 5)]).starts_with("`promises-kept` does not hold in scope `long`"));
    }

    #[test]
    fn a_scripted_beginning_counts_as_steps() {
        let mut scripted = violation("scripted", 2);
        scripted.example.beginning = vec!["node 0 leads".into(), "node 1 restarts".into()];
        assert!(text(&[scripted, violation("plain", 3)]).starts_with("`promises-kept` does not hold in scope `plain`"));
    }
}
