//! The text format of a path: a clicked one, a counterexample, a story or a script.
//!
//! ```text
//! # Lines with `=` name a scope, or give the bounds of `check run`.
//! scope = one-slot-two-ballots
//!
//! node 0: election timer
//! node 1: prepare(1.0) from node 0
//!     > A caption for the step above.
//! ```
//!
//! Steps are written as the Explorer labels them, so a file outlasts most edits of the protocol.
//! Steps above a line `start` are a script: they use up no bounds, and searches begin after them.
//! This file parses and writes the format, `follow.rs` finds the steps in a model, and `script.rs`
//! adds them to a scope's script.

mod follow;
mod script;

pub(crate) use follow::{Followed, follow};
pub(crate) use script::with_script;

use serde_json::Value;
use std::fmt;

/// The line that ends a script.
const START: &str = "start";
/// Stands for the actor of a step that no single node takes.
const NOBODY: &str = "step";

/// The content of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PathFile {
    /// The lines with `=`, each with its number.
    pub(crate) header: Vec<(usize, String)>,
    pub(crate) script: Vec<Step>,
    pub(crate) steps: Vec<Step>,
}

/// A step, as a line names it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The number of the line; 0 for a step that a model offers.
    line: usize,
    actor: String,
    label: String,
    /// The sender of a message. A file may leave it out.
    src: Option<String>,
    /// Which of several steps with the same words this is, counted from 0.
    twin: usize,
    caption: Option<String>,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.actor, self.label)?;
        self.src.iter().try_for_each(|src| write!(f, " from {src}"))?;
        if self.twin > 0 { write!(f, " [{}]", self.twin + 1) } else { Ok(()) }
    }
}

impl Step {
    fn parse(line: usize, text: &str) -> Option<Step> {
        let (actor, rest) =
            text.split_once(':').filter(|(actor, rest)| !actor.is_empty() && !rest.trim().is_empty())?;
        let numbered = rest.strip_suffix(']').and_then(|rest| rest.rsplit_once(" ["));
        let twin = numbered.and_then(|(rest, number)| Some((rest, number.parse::<usize>().ok()?.checked_sub(1)?)));
        let (rest, twin) = twin.unwrap_or((rest, 0));
        let is_name = |name: &str| name.split_once(' ').is_some_and(|(_, number)| number.parse::<usize>().is_ok());
        let (label, src) = rest.rsplit_once(" from ").filter(|(_, src)| is_name(src)).unzip();
        let label = label.unwrap_or(rest).trim().into();
        Some(Step {
            line,
            actor: actor.trim().to_lowercase(),
            label,
            src: src.map(str::to_lowercase),
            twin,
            caption: None,
        })
    }

    /// The steps for the page's `actions`, among participants with these `names`.
    fn of_actions(names: &Value, actions: &Value) -> Vec<Step> {
        let name = |index: &Value| Some(names[index.as_u64()? as usize].as_str()?.to_owned());
        let mut all: Vec<Step> = Vec::new();
        for action in actions.as_array().into_iter().flatten() {
            let actor = name(&action["dst"]).or_else(|| name(&action["node"])).unwrap_or_else(|| NOBODY.into());
            let label = action["label"].as_str().unwrap_or_default().into();
            let step = Step { actor, label, src: name(&action["src"]), ..Step::default() };
            let twin = all
                .iter()
                .filter(|it| (&it.actor, &it.label, &it.src) == (&step.actor, &step.label, &step.src))
                .count();
            all.push(Step { twin, ..step });
        }
        all
    }
}

impl PathFile {
    /// Parses `text`, whose lines end with LF, CR LF or CR. An error names the line.
    pub(crate) fn parse(text: &str) -> Result<PathFile, String> {
        let mut file = PathFile::default();
        for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
            let line = Vec::from_iter(line.split_whitespace()).join(" ");
            let is_name = |name: &str| name.trim().chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
            if line.is_empty() || line.starts_with('#') {
                continue;
            } else if line.split_once('=').is_some_and(|(name, _)| is_name(name)) {
                file.header.push((number, line));
            } else if line.eq_ignore_ascii_case(START) {
                file.script.append(&mut file.steps);
            } else if let Some(words) = line.strip_prefix('>') {
                let step = file.steps.last_mut().ok_or(format!("line {number}: a caption must follow a step"))?;
                step.caption = Some(step.caption.take().map_or_else(|| words.trim().into(), |caption| caption + words));
            } else {
                let wrong =
                    format!("line {number}: it must be NAME = VALUE, or a step such as `node 0: election timer`");
                file.steps.push(Step::parse(number, &line).ok_or(wrong)?);
            }
        }
        Ok(file)
    }
}

/// The lines of a `script`, with the line that ends it. Empty if there is no script.
pub(crate) fn script_text(script: &[Step]) -> String {
    if script.is_empty() {
        String::new()
    } else {
        format!("\n{}{START}\n", String::from_iter(script.iter().map(|step| format!("{step}\n"))))
    }
}

/// The file for the path whose data, as the page gets it, is `data`. It begins with `about.header`,
/// or else with the name of the scope.
pub(crate) fn text(data: &Value) -> String {
    let about = &data["about"];
    let named = || format!("scope = {}\n", about["scope"].as_str().unwrap_or_default());
    let mut text = about["header"].as_str().map_or_else(named, str::to_owned) + "\n";
    for pair in data["moments"].as_array().map_or(&[][..], Vec::as_slice).windows(2) {
        let actions = &pair[0]["actions"];
        let is_taken = |action: &Value| action["link"].is_string() && action["link"] == pair[1]["link"];
        if let Some(taken) = actions.as_array().and_then(|all| all.iter().position(is_taken)) {
            text += &format!("{}\n", Step::of_actions(&about["nodes"], actions)[taken]);
        }
    }
    text
}

#[cfg(test)]
mod tests;
