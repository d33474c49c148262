//! The commands that end in one path: `check FILE` takes the steps of a file, and `check run` with
//! `--find` or `--never` searches for a state.

use super::bounds;
use super::catalogue::Catalogue;
use super::console::Console;
use super::subject::Subject;
use crate::engine::{self, Limits, Stop};
use crate::explorer::page_with;
use crate::path_file::{self, follow};
use crate::report::story::numbered_steps;
use crate::report::table::{duration, thousands};
use crate::report::violations::Violation;
use crate::report::{StoryStep, files};
use serde_json::Value;
use std::path::Path;

/// How many counterexamples of a run get a path file, shortest first. Each is walked once more.
const PATH_FILES_MAX: usize = 20;

/// Whether `name`, where a scope is expected, is that of a file. No scope has a dot or a slash.
pub(super) fn is_file(name: &str) -> bool {
    name.contains(['.', '/'])
}

/// The moments of `data` that follow the script.
fn moments(data: &Value) -> Vec<&Value> {
    data["moments"].as_array().into_iter().flatten().filter(|moment| moment["link"].is_string()).collect()
}

/// The steps of the page's `data` as text, with what their letters mean.
fn steps_as_text(data: &Value) -> String {
    let step = |moment: &&Value| serde_json::from_value::<StoryStep>(moment["step"].clone()).ok();
    let mut steps = Vec::from_iter(moments(data).iter().filter_map(step));
    for (number, step) in (1..).zip(&mut steps) {
        step.number = number;
        step.changes.retain(|change| change != "saves" && !change.starts_with("timers:"));
    }
    let values = data["about"]["values"].as_array().into_iter().flatten();
    let legend = values.filter_map(|it| Some(format!("{} = {}\n", it["letter"].as_str()?, it["meaning"].as_str()?)));
    numbered_steps(&steps) + &String::from_iter(legend)
}

/// Takes the steps of `file`, and checks every property after each. Returns the exit status.
pub(super) fn run(catalogue: &dyn Catalogue, file: &Path, console: &mut Console<'_>) -> Result<u8, String> {
    let parsed = bounds::read(&console.directory.join(file))?;
    let named = |why| format!("{}: {why}", file.display());
    if parsed.steps.is_empty() {
        return Err(named(format!("it has no path; `check run {}` searches its scope", file.display())));
    }
    let source = Subject::of_file(catalogue, &parsed).and_then(|subject| subject.source()).map_err(named)?;
    let followed = follow(&*source, &parsed.steps);
    let data = source.along(&followed.links());
    console.say(&steps_as_text(&data));
    followed.notes.iter().chain(&followed.stuck).for_each(|note| console.say(&named(note.clone())));
    let mut violated: Vec<(&str, usize)> = Vec::new();
    for (number, moment) in (1..).zip(moments(&data)) {
        let broken = moment["rules"].as_array().into_iter().flatten().filter(|rule| rule["broken"].is_string());
        for name in broken.filter_map(|rule| rule["name"].as_str()) {
            if violated.iter().all(|(known, _)| *known != name) {
                violated.push((name, number));
            }
        }
    }
    let violations = Vec::from_iter(violated.iter().map(|(name, step)| format!("`{name}` in step {step}")));
    let count = followed.taken.len();
    let (status, verdict) = match (&violations[..], &followed.stuck) {
        ([], None) => {
            (0, format!("PASSED: no property is violated in these {count} steps. Other paths were not tried."))
        }
        ([], Some(_)) => {
            (2, format!("INCOMPLETE: the path ends after {count} steps, in which no property is violated."))
        }
        _ => (1, format!("FAILED: the path violates {}.", violations.join(", "))),
    };
    console.say(&verdict);
    Ok(status)
}

/// An expression, and whether the user hopes that it is true in some state.
pub(super) struct Question {
    pub(super) expression: String,
    pub(super) is_wanted: bool,
}

/// Searches for a state in which the expression is true. Returns the exit status.
pub(super) fn ask(
    subject: &Subject<'_>,
    question: &Question,
    limits: Limits,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    let source = subject.source()?;
    let questions =
        source.questions().ok_or("only a scope with single messages between replicas takes an expression")?;
    files::prepare(console.directory)?;
    let began = engine::now();
    let sought = questions.find("", &question.expression, limits)?;
    let searched = format!("{} states ({})", thousands(sought.states as u64), duration(began.elapsed().as_secs_f64()));
    let bounds = format!("Bounds: {}", subject.catalogue().bounds(&subject.name));
    let Some(steps) = sought.path else {
        let (status, verdict) = match (sought.stop, question.is_wanted) {
            (None, true) => (1, format!("NOT FOUND: the expression is false in all {searched}.")),
            (None, false) => (0, format!("PASSED: the expression is false in all {searched}.")),
            (Some(stop), _) => {
                let limit = if stop == Stop::Time { "--seconds" } else { "--memory-mib" };
                (2, format!("INCOMPLETE: the expression is false in the nearest {searched}; see {limit}."))
            }
        };
        console.say(&format!("{bounds}\n{}{verdict}", sought.note));
        return Ok(status);
    };
    let mut data = source.along(&steps);
    data["about"]["header"] = subject.header.as_str().into();
    data["about"]["stateright"].take();
    let stem = format!("{}/{}-found", files::DIRECTORY, subject.name);
    files::write(&console.directory.join(format!("{stem}.path")), &path_file::text(&data))?;
    files::write(&console.directory.join(format!("{stem}.html")), &page_with(&data))?;
    let word = if question.is_wanted { "FOUND" } else { "FAILED" };
    let count = moments(&data).len();
    console.say(&format!("{}\nWritten to {stem}.path {stem}.html\n{bounds}", steps_as_text(&data)));
    console.say(&format!("{word}: the expression is true after {count} steps, and no sooner; searched {searched}."));
    Ok(u8::from(!question.is_wanted))
}

/// Saves counterexamples as path files, and adds those to their lists of files. The files begin
/// with `header`, or else with the name of the scope.
pub(super) fn save(
    catalogue: &dyn Catalogue,
    violations: &mut [Violation],
    header: Option<&str>,
    directory: &Path,
) -> Result<(), String> {
    let mut shortest = Vec::from_iter(violations);
    shortest.sort_by_key(|violation| violation.length());
    for Violation { example, files } in shortest.into_iter().take(PATH_FILES_MAX) {
        let Some(steps) = example.explore.strip_prefix("#/steps/0") else { continue };
        let Ok(source) = catalogue.source(&example.scope) else { continue };
        let mut data = source.along(steps);
        if data["lost"].is_null() && !moments(&data).is_empty() {
            data["about"]["header"] = header.into();
            let file = files::name(&example.scope, &example.property, "path");
            let text = format!("# This path violates `{}`.\n{}", example.property, path_file::text(&data));
            files::write(&directory.join(&file), &text)?;
            files.push(file);
        }
    }
    Ok(())
}
