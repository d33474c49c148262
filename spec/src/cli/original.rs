//! The command `check original`: searches a model of the faulty Go Paxos that preceded this project
//! for its known bugs. The exit status is 0 if all of them are found.

use super::catalogue::{Catalogue, RunOptions};
use super::console::Console;
use super::runs::{with_progress, write};
use crate::report::{Verdict, files, story};

pub(super) fn run(catalogue: &dyn Catalogue, console: &mut Console<'_>) -> Result<u8, String> {
    let exhibits = catalogue.exhibits();
    if exhibits.is_empty() {
        return Err("this catalogue has no scopes of the Go original".into());
    }
    files::prepare(console.directory)?;
    let mut lines = Vec::new();
    for (index, exhibit) in exhibits.iter().enumerate() {
        let mut run = with_progress(console, &exhibit.scope, index + 1, exhibits.len(), |progress| {
            catalogue.run(&exhibit.scope, &RunOptions::default(), progress)
        });
        run.counterexamples.retain(|example| example.property == exhibit.property);
        let (report, violations) = write(catalogue, console, run)?;
        if let Some(shown) = violations.first() {
            console.say(&format!("\n{}", story::story(&shown.example)));
        }
        let verdict = report.properties.iter().find(|property| property.name == exhibit.property);
        let refuted = verdict.is_some_and(|property| property.verdict == Verdict::Violated);
        lines.push(match (refuted, violations.first()) {
            (true, Some(shown)) => {
                let steps = shown.example.steps.len();
                let files = shown.files.join(" ");
                (true, format!("refuted   {} by {}, {steps} steps: {files}", exhibit.claim, exhibit.property))
            }
            (true, None) => (true, format!("refuted   {} by {}", exhibit.claim, exhibit.property)),
            (false, _) => (false, format!("SURVIVED  {}: {} was not found violated", exhibit.claim, exhibit.property)),
        });
    }
    for (_, line) in &lines {
        console.say(line);
    }
    Ok(u8::from(!lines.iter().all(|(refuted, _)| *refuted)))
}
