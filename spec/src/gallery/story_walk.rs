//! Finds the path of a story, and adds the story's texts to the data of the Explorer's page.

use super::lost_chunk::{Progress, UnfixedScope};
use super::narrator::NO_SESSION;
use super::search::{self, GoalPath, until};
use super::stories::{Plot, Sequel, Story};
use crate::catalogues::kv::Scopes;
use crate::cli::Catalogue;
use crate::explorer::source::Source;
use crate::explorer::{Walk, system};
use serde_json::{Value, json};
use std::sync::Arc;

/// A story, its live model, and its path.
pub(super) struct StoryWalk {
    story: &'static Story,
    model: Box<dyn Source>,
    /// The link of each step, and the story's own sentence on it if it has one.
    path: Vec<(String, Option<&'static str>)>,
}

/// Returns the moments that the steps of a path lead to, without those of the scope's script.
pub(super) fn linked_moments(data: &mut Value) -> impl Iterator<Item = &mut Value> {
    data["moments"].as_array_mut().into_iter().flatten().filter(|moment| moment["link"].is_string())
}

/// The link of `sequel` in the last state of `data`. The error is one line.
fn link_of(sequel: &Sequel, data: &mut Value) -> Result<String, String> {
    let is_it = |action: &&Value| {
        action["does"] == true
            && (action["dst"] == sequel.node || action["node"] == sequel.node)
            && action["label"].as_str().is_some_and(|label| label.starts_with(sequel.label))
    };
    let link =
        linked_moments(data).last().and_then(|last| last["actions"].as_array()?.iter().find(is_it)?["link"].as_str());
    link.map(String::from).ok_or_else(|| format!("node {} has no step `{}`", sequel.node, sequel.label))
}

impl StoryWalk {
    /// Has the checker find the path of `story`. The error is one line.
    pub(super) fn find(story: &'static Story) -> Result<StoryWalk, String> {
        let (model, steps, sentences): (Box<dyn Source>, _, _) = match story.plot {
            Plot::Goals(plot) => {
                let (scope, goals) = plot(story.base());
                let scope = if story.is_plain { scope.plain() } else { scope };
                let system = system(&scope)?;
                let GoalPath { steps, sentences } = search::path(&system, &goals)?;
                (Box::new(Walk::new(&scope, system)), steps, sentences)
            }
            Plot::Original(name) => {
                let model = Scopes.source(name)?;
                let steps = model.witness(crate::original::AGREEMENT)?;
                (model, steps, Vec::new())
            }
            Plot::LostChunk(plot, say, sequels) => {
                let (mut scope, mut goals) = plot(story.base());
                let progress = Progress::take(&mut scope);
                let checker = Arc::clone(&progress);
                goals.push(until(move |seen| checker.violation(seen).is_some()).saying(say));
                let scope = if story.is_plain { scope.plain() } else { scope };
                let system = system(&scope)?;
                let GoalPath { mut steps, mut sentences } = search::path(&system, &goals)?;
                let model = Box::new(Walk::new(&scope, system.clone()));
                for sequel in sequels {
                    steps = format!("{steps}/{}", link_of(sequel, &mut model.along(&steps))?);
                    sentences.push(Some(sequel.say));
                }
                (Box::new(UnfixedScope { model, system, progress }), steps, sentences)
            }
        };
        let mut data = model.along(&steps);
        let links = linked_moments(&mut data).filter_map(|moment| moment["link"].as_str().map(String::from));
        let path = links.zip(sentences.into_iter().chain(std::iter::repeat(None))).collect();
        Ok(StoryWalk { story, model, path })
    }

    /// The number of steps.
    pub(super) fn length(&self) -> usize {
        self.path.len()
    }

    /// The whole path, as [`Source::along`] takes it.
    pub(super) fn steps(&self) -> String {
        self.path.iter().map(|(link, _)| link.as_str()).collect::<Vec<_>>().join("/")
    }
}

impl Source for StoryWalk {
    fn along(&self, steps: &str) -> Value {
        let mut data = self.model.along(steps);
        // The story's own sentences hold only as long as the reader has stayed on its path.
        let on_path =
            linked_moments(&mut data).zip(&self.path).take_while(|(moment, (link, _))| moment["link"] == **link);
        for (moment, (_, say)) in on_path {
            if let Some(say) = say {
                moment["say"] = json!(say);
            }
        }
        // No session expires in a story, so a client without a session never had one.
        let why = "that its value is chosen but not applied: only writes in a session are applied, and this story \
                   opens none, to keep the log short";
        for moment in linked_moments(&mut data) {
            if let Some(say) = moment["say"].as_str().map(|say| say.replace(NO_SESSION, why)) {
                moment["say"] = say.into();
            }
        }
        let Story { name, title, intro, moral, .. } = self.story;
        data["story"] = json!({"name": name, "title": title, "intro": intro, "moral": moral, "steps": self.steps()});
        // The story starts after the scope's script.
        data["story"]["start"] = data["about"]["scripted"].as_u64().unwrap_or(0).into();
        data
    }

    fn witness(&self, name: &str) -> Result<String, String> {
        self.model.witness(name)
    }
}
