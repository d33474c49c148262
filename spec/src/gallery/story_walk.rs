//! Follows the path of a story, and adds the story's texts to the data of the Explorer's page.

use super::lost_chunk::{Progress, UnfixedScope};
use super::narrator::NO_SESSION;
use super::stories::{Plot, Story};
use crate::catalogues::kv::Scopes;
use crate::cli::Catalogue;
use crate::explorer::source::{Questions, Source};
use crate::explorer::{Walk, system};
use crate::path_file::{Followed, PathFile, follow};
use serde_json::{Value, json};

/// A story, its live model, and its path.
pub(super) struct StoryWalk {
    story: &'static Story,
    model: Box<dyn Source>,
    /// The link of each step, and the story's own sentence on it if it has one.
    path: Vec<(String, Option<String>)>,
}

/// Returns the moments that the steps of a path lead to, without those of the scope's script.
pub(super) fn linked_moments(data: &mut Value) -> impl Iterator<Item = &mut Value> {
    data["moments"].as_array_mut().into_iter().flatten().filter(|moment| moment["link"].is_string())
}

impl StoryWalk {
    /// Follows the file of `story`. Fails unless each step is still as the file says.
    pub(super) fn find(story: &'static Story) -> Result<StoryWalk, String> {
        let model: Box<dyn Source> = match (story.scope(), &story.plot) {
            (Some(mut scope), Plot::LostChunk(_)) => {
                let progress = Progress::take(&mut scope);
                let system = system(&scope)?;
                Box::new(UnfixedScope { model: Box::new(Walk::new(&scope, system.clone())), system, progress })
            }
            (Some(scope), _) => Box::new(Walk::new(&scope, system(&scope)?)),
            (None, _) => Scopes.source(story.scope_name)?,
        };
        let Followed { taken, notes, stuck } = follow(&*model, &PathFile::parse(story.path)?.steps);
        notes.into_iter().chain(stuck).next().map_or(Ok(StoryWalk { story, model, path: taken }), Err)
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

    fn choices(&self, steps: &str) -> Value {
        self.model.choices(steps)
    }

    fn questions(&self) -> Option<&dyn Questions> {
        self.model.questions()
    }
}
