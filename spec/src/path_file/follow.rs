//! Finds the steps of a file in a model, whose protocol may have changed since it was saved.

use super::Step;
use crate::explorer::source::Source;
use crate::explorer::stepwise::NO_EFFECT;

/// How many of the possible steps an error lists.
const LISTED_MAX: usize = 12;

/// How far the steps of a file could be taken.
#[derive(Debug, Default)]
pub(crate) struct Followed {
    /// The link of each step that was taken, with its caption.
    pub(crate) taken: Vec<(String, Option<String>)>,
    /// A sentence for each step that has other words now, or no effect.
    pub(crate) notes: Vec<String>,
    /// Why the next step cannot be taken, unless the file has ended.
    pub(crate) stuck: Option<String>,
}

impl Followed {
    /// The path, as [`Source::along`] takes it.
    pub(crate) fn links(&self) -> String {
        Vec::from_iter(self.taken.iter().map(|(link, _)| link.as_str())).join("/")
    }
}

/// The kind of a message and its first argument, as in `accept(1.0`.
fn head(label: &str) -> &str {
    label.split([',', ')']).next().unwrap_or(label)
}

/// The index of the step among `offered` that `wanted` names. That is the one with the same words,
/// or else the only one that begins with them, or else the only message of that kind and ballot.
/// Of several, one that `has_effect` is preferred.
pub(super) fn find(wanted: &Step, offered: &[Step], has_effect: &dyn Fn(usize) -> bool) -> Option<usize> {
    let label = wanted.label.to_lowercase();
    let tests: [&dyn Fn(&Step) -> bool; 4] = [
        &|it| it.label == wanted.label && it.twin == wanted.twin,
        &|it| it.label.to_lowercase().strip_prefix(&label).is_some_and(|rest| !rest.starts_with(char::is_alphanumeric)),
        &|it| it.label == wanted.label,
        &|it| label.contains(',') && head(&it.label.to_lowercase()) == head(&label),
    ];
    let is_at_actor = |it: &Step| it.actor == wanted.actor && (wanted.src.is_none() || it.src == wanted.src);
    let matching = |test: &dyn Fn(&Step) -> bool| {
        Vec::from_iter((0..offered.len()).filter(|index| is_at_actor(&offered[*index]) && test(&offered[*index])))
    };
    let found = tests.into_iter().map(matching).find(|found| !found.is_empty())?;
    let effective = Vec::from_iter(found.iter().copied().filter(|index| has_effect(*index)));
    match (&effective[..], &found[..]) {
        ([only], _) | ([], [only, ..]) => Some(*only),
        _ => None,
    }
}

/// Says that no single one of `possible` is the step `wanted`.
pub(super) fn not_found<'a>(wanted: &Step, possible: impl Iterator<Item = &'a Step>) -> String {
    let mut possible = Vec::from_iter(possible);
    possible.sort_by_key(|step| step.actor != wanted.actor);
    let lines = String::from_iter(possible.iter().take(LISTED_MAX).map(|step| format!("\n  {step}")));
    let others = if possible.is_empty() { "Nothing can happen there." } else { "Among the possible steps are:" };
    format!("line {}: `{wanted}` is not possible, or fits several steps. {others}{lines}", wanted.line)
}

/// Takes `steps` in the model of `source`. A step without effect is skipped.
pub(crate) fn follow(source: &dyn Source, steps: &[Step]) -> Followed {
    let names = source.along("")["about"]["nodes"].take();
    let mut followed = Followed::default();
    let mut choices = None;
    for wanted in steps {
        let (actions, offered) = &*choices.get_or_insert_with(|| {
            let actions = source.choices(&followed.links());
            let offered = Step::of_actions(&names, &actions);
            (actions, offered)
        });
        let has_effect = |index: usize| actions[index]["does"] == true;
        let Some(index) = find(wanted, offered, &has_effect) else {
            let possible = offered.iter().enumerate().filter(|(index, _)| has_effect(*index));
            return Followed { stuck: Some(not_found(wanted, possible.map(|(_, step)| step))), ..followed };
        };
        let text = |field: &str| actions[index][field].as_str().unwrap_or_default();
        let why = if text("why").is_empty() { String::new() } else { format!(": {}", text("why")) };
        let line = wanted.line;
        if has_effect(index) {
            if !offered[index].label.to_lowercase().starts_with(&wanted.label.to_lowercase()) {
                followed.notes.push(format!("line {line}: `{wanted}` is now `{}`", offered[index].label));
            }
            followed.taken.push((text("link").into(), wanted.caption.clone()));
            choices = None;
        } else if text("idle") == NO_EFFECT {
            followed.notes.push(format!("line {line}: `{wanted}` has no effect{why}"));
        } else {
            return Followed { stuck: Some(format!("line {line}: `{wanted}` is beyond the bounds{why}")), ..followed };
        }
    }
    followed
}
