//! Formats a counterexample as text.
//!
//! First comes the property with the reason why it does not hold, then the numbered steps. Below a
//! step, `|` marks what changed in the node, and `!` the rule that the step breaks. What the node
//! sends is marked `>` if it does not fit in the line of the step.

use super::{Counterexample, OWN, StoryStep};
use crate::explorer::ADDRESS;
use std::collections::BTreeMap;
use std::fmt::Write;

/// Texts are joined in one line up to this length.
pub(super) const COLUMNS: usize = 120;

/// The counterexample as it is printed, and written to a file. Ends with a line break.
pub fn story(example: &Counterexample) -> String {
    let mut text = format!("`{}` does not hold in scope `{}`.\n", example.property, example.scope);
    for line in example.explanation.lines() {
        let _ = writeln!(text, "{line}");
    }
    text.push('\n');
    if !example.beginning.is_empty() {
        text.push_str("First, the scope's script takes these steps:\n");
        for line in &example.beginning {
            let _ = writeln!(text, "    {line}");
        }
        text.push('\n');
    }
    text += &numbered_steps(&example.steps);
    if example.steps.is_empty() {
        text.push_str("It is violated before the first step.\n");
    }
    if example.explore.is_empty() {
        return text;
    }
    let command = match example.scope.as_str() {
        OWN => "give the same command with --explore".to_owned(),
        scope => format!("cargo run --bin check -- explore {scope}"),
    };
    let address = example.explore.trim_start_matches('/');
    let _ = write!(text, "\nTo walk through it: {command}\n  then open http://{ADDRESS}/walk{address}\n");
    text
}

/// The lines of `steps`, each with its number.
pub(crate) fn numbered_steps(steps: &[StoryStep]) -> String {
    let mut text = String::new();
    // A step that was merged from several shows the range of their numbers.
    let number = |(index, step): (usize, &StoryStep)| match steps.get(index + 1) {
        Some(next) if next.number > step.number + 1 => format!("{}-{}", step.number, next.number - 1),
        _ => step.number.to_string(),
    };
    let numbers: Vec<String> = steps.iter().enumerate().map(number).collect();
    let width = numbers.iter().map(String::len).fold(2, usize::max);
    for (number, step) in numbers.iter().zip(steps) {
        let (line, sends) = headline(step).map_or_else(|| (step.what.clone(), sends(step)), |line| (line, Vec::new()));
        let _ = writeln!(text, "{number:>width$}. {line}");
        for (mark, lines) in [("|", &step.changes), ("> sends", &sends), ("! BROKEN:", &step.broke)] {
            text.extend(lines.iter().map(|line| format!("{:width$}  {mark} {line}\n", "")));
        }
    }
    text
}

/// Returns one line with the step and the messages that it sends, or `None` if they do not fit.
pub(super) fn headline(step: &StoryStep) -> Option<String> {
    let line = sends(step).iter().fold(step.what.clone(), |line, sent| line + "; sends " + sent);
    (line.chars().count() <= COLUMNS).then_some(line)
}

/// The messages of one step, in the order in which they were sent. A message to several receivers
/// is listed once, with all of them. Those at which it has no effect come last, with the reason.
fn sends(step: &StoryStep) -> Vec<String> {
    let mut labels: Vec<&str> = Vec::new();
    for (_, label, _) in &step.sends {
        if !labels.contains(&label.as_str()) {
            labels.push(label);
        }
    }
    let describe = |label: &&str| {
        let mut by_reason: BTreeMap<Option<&str>, Vec<&str>> = BTreeMap::new();
        for (receiver, _, why) in step.sends.iter().filter(|(_, other, _)| other == label) {
            by_reason.entry(why.as_deref()).or_default().push(receiver);
        }
        let group = |(why, receivers): (Option<&str>, Vec<&str>)| {
            let receivers = match &receivers[..] {
                [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
                one => one.concat(),
            };
            why.map_or_else(|| format!("to {receivers}"), |why| format!("to {receivers} ({why})"))
        };
        format!("{label} {}", Vec::from_iter(by_reason.into_iter().map(group)).join(", "))
    };
    labels.iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::story;
    use crate::report::samples;

    #[test]
    fn a_counterexample_reads_like_a_story() {
        let expected = "\
`promises-kept` does not hold in scope `one-slot`.
Node 1 promised ballot 1.2 to node 2, and voted in ballot 0.0 afterwards.

 1. node 0: its Election timer fires; sends Prepare{0.0} to node 1 and node 2
    | role: follower → candidate
 2. node 1 receives Prepare{0.0} from node 0; sends Promise{0.0, nothing} to node 0
 3. node 0 receives Promise{0.0, nothing} from node 1; sends Accept{0.0, slot 0, a} to node 1 and node 2
 4. node 1 receives Prepare{1.2} from node 2
    | promised: 0.0 → 1.2
 5. node 1 restarts
    | promised: 1.2 → none
 6. node 1 receives Accept{0.0, slot 0, a} from node 0; sends Accepted{0.0} to node 0
    ! BROKEN: promises-kept: node 1 votes in ballot 0.0 after it promised 1.2

To walk through it: cargo run --bin check -- explore one-slot
  then open http://127.0.0.1:8300/walk#/steps/1/2/3
";
        assert_eq!(story(&samples::counterexample()), expected);
    }

    #[test]
    fn a_violation_in_the_initial_state_is_reported() {
        let mut example = samples::counterexample();
        example.steps.clear();
        assert!(story(&example).contains("It is violated before the first step.\n"));
    }

    #[test]
    fn what_was_scripted_comes_first_and_a_page_is_named_only_if_there_is_one() {
        let mut example = samples::counterexample();
        example.beginning = vec!["node 0 leads".into()];
        example.explore.clear();
        let text = story(&example);
        assert!(
            text.contains("\n\nFirst, the scope's script takes these steps:\n    node 0 leads\n\n 1. node 0: its"),
            "{text}"
        );
        assert!(!text.contains("explore"));
    }
}
