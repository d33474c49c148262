//! Saves a counterexample with its Explorer page. The text and the diagram use the same short names
//! for values as the page.

use super::vocabulary::Vocabulary;
use crate::properties::specified::Specified;
use crate::report::folding::{Cause, fold};
use crate::report::{
    Counterexample, StepKind, StoryStep, exact_steps::Replay, files, story, svg, violations::Violation,
};
use crate::scopes::ScopeOf;
use serde::Serialize;
use serde_json::Value;
use std::path::Path;

/// Saves a counterexample of a scope with replicas. The text file omits irrelevant details. The
/// JSON keeps the exact steps, so that they can be replayed.
pub(crate) fn write_folded<M: Specified>(
    directory: &Path,
    scope: &ScopeOf<M>,
    exact: &Counterexample,
) -> Result<Violation, String> {
    let data = super::data_of(scope, exact);
    let files = write(directory, exact, Replay::of_scope(scope, exact), data.as_ref())?;
    let words = Vocabulary::new(scope);
    let cause = Cause::of(exact);
    let mut example = exact.clone();
    example.explanation = words.explain(&exact.explanation);
    let is_exact = cause.needs_exact_messages() || words.needs_ids(&exact.explanation);
    // Match the steps from the end, because the page's data begins with the steps of the script.
    let mut moments = data.iter().filter(|_| !is_exact).filter_map(|data| data["moments"].as_array()).flatten();
    for step in example.steps.iter_mut().rev() {
        let labels = step.sends.iter_mut().map(|(_, label, _)| label);
        let texts = labels.chain([&mut step.what]).chain(&mut step.changes).chain(&mut step.broke);
        texts.for_each(|text| *text = words.with_letters(text, true));
        if let Some(Ok(short)) = moments.next_back().map(|moment| serde_json::from_value(moment["step"].clone())) {
            *step = short;
        }
    }
    example.explanation = example.explanation.trim_end().to_owned() + &words.legend_of(&story::story(&example));
    let example = fold(example, &cause);
    files::write(&directory.join(&files[0]), &story::story(&example))?;
    Ok(Violation { example, files })
}

/// Like [`files::write_with_replay`], and also writes an Explorer page if `data` is given.
pub(crate) fn write(
    directory: &Path,
    example: &Counterexample,
    replay: Option<impl Serialize>,
    data: Option<&Value>,
) -> Result<Vec<String>, String> {
    let mut written = files::write_with_replay(directory, example, replay)?;
    let Some(data) = data else {
        files::remove_page(directory, example);
        return Ok(written);
    };
    if let Some(svg) = written.iter().find(|file| file.ends_with(".svg")) {
        files::write(&directory.join(svg), &diagram(data))?;
    }
    written.insert(1, files::write_page(directory, example, &super::page_with(data))?);
    Ok(written)
}

/// Draws the sequence diagram of the page's `data`, with a lane for every node and an arrow for
/// every pair of nodes that communicate. The script's steps are shown only if the violation occurs
/// in the script.
fn diagram(data: &Value) -> String {
    let lanes: Vec<String> = serde_json::from_value(data["about"]["nodes"].clone()).unwrap_or_default();
    let lane = |node: &Value| node.as_u64().and_then(|node| lanes.get(node as usize)).cloned().unwrap_or_default();
    let moments = data["moments"].as_array().into_iter().flatten();
    let is_searched = |moment: &Value| moment["scripted"] != true;
    let has_search = moments.clone().any(is_searched);
    let mut rows = Vec::new();
    for moment in moments.filter(|moment| !has_search || is_searched(moment)) {
        let Ok(step) = serde_json::from_value::<StoryStep>(moment["step"].clone()) else { continue };
        let arrow = |meet: &Value| {
            let src = lane(&meet["src"]);
            let dst = lane(&meet["dst"]);
            let label = meet["label"].as_str()?.to_owned();
            let actor = dst.clone();
            let kind = StepKind::Deliver { src, dst, label };
            Some(StoryStep { actor, kind, broke: Vec::new(), ..step.clone() })
        };
        let arrows: Vec<StoryStep> = moment["meets"].as_array().into_iter().flatten().filter_map(arrow).collect();
        rows.extend([step].into_iter().chain(arrows));
    }
    let legend = data["about"]["values"].as_array().into_iter().flatten();
    let meaning = |value: &Value| Some(format!("{} = {}", value["letter"].as_str()?, value["meaning"].as_str()?));
    svg::with_legend(&lanes, &rows, &legend.filter_map(meaning).collect::<Vec<_>>())
}
