//! Shows the latest steps of a replay in a browser, both in our Explorer and on stateright's own
//! page. Stateright's page needs a stateright model, so the steps are wrapped as a model with a
//! single path.

use super::shown::Steps;
use super::timeline::Absence;
use super::verdicts::Replayed;
use super::windows::TracePager;
use super::{SHOWN, search};
use crate::explorer::server::{Answer, SEARCHING, parameter, serve_beside};
use crate::question::{Sought, limits_in_explorer};
use crate::report::StoryStep;
use crate::report::svg::sequence_diagram;
use serde_json::{Value, json};
use stateright::actor::Id;
use stateright::{Model, Path, Property};
use std::collections::BTreeMap;
use std::fmt::{self, Formatter};
use std::hash::{Hash, Hasher};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

/// The steps that the Explorer shows.
#[derive(Clone)]
pub struct Playback(Arc<PlaybackData>);

struct PlaybackData {
    shown: Steps,
    steps: Vec<StoryStep>,
    /// Before the first step and after each, the nodes that do not run, with the reason.
    absent: Vec<BTreeMap<Id, Absence>>,
    /// The rules that are broken after the last step, each with the reason.
    broken: Vec<(String, String)>,
}

/// The state after this many of the steps.
#[derive(Clone)]
pub struct At {
    playback: Arc<PlaybackData>,
    steps: usize,
}

impl PartialEq for At {
    fn eq(&self, other: &Self) -> bool {
        self.steps == other.steps
    }
}

impl Hash for At {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.steps.hash(state);
    }
}

/// Prints each node as far as its state is known at this point.
impl fmt::Debug for At {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let shown = &self.playback.shown;
        // Before its first step in the list, a node has the state in which it takes that step.
        let before = shown.range(self.steps..).rev().map(|shown| (shown.node, shown.before.as_ref()));
        let after = shown.range(..self.steps).map(|shown| (shown.node, Some(&shown.after)));
        let mut latest = BTreeMap::new();
        latest.extend(before.chain(after));
        let nodes: BTreeMap<Id, _> =
            latest.into_iter().map(|(node, moment)| (node, moment.map(|moment| moment.fields()))).collect();
        if self.steps == self.playback.steps.len() {
            for (rule, why) in &self.playback.broken {
                writeln!(f, "BROKEN: {rule}: {why}\n")?;
            }
        }
        for (node, fields) in nodes {
            if let Some(absence) = self.playback.absent[self.steps].get(&node) {
                writeln!(f, "node {}: {}", usize::from(node), absence.role())?;
                continue;
            }
            writeln!(f, "node {}", usize::from(node))?;
            for (name, value) in fields.unwrap_or_default() {
                writeln!(f, "  {name}: {value}")?;
            }
        }
        Ok(())
    }
}

impl Playback {
    /// The latest steps of a replay.
    pub fn new(replayed: &Replayed) -> Playback {
        let shown: Steps = replayed.shown.range(replayed.shown.len().saturating_sub(SHOWN)..).cloned().collect();
        let timeline = &replayed.timeline;
        let absent = |step| timeline.nodes().filter_map(|node| Some((node, timeline.absence(node, step)?))).collect();
        let absent = (timeline.now.step - shown.len() as u64..=timeline.now.step).map(absent).collect();
        Playback(Arc::new(PlaybackData {
            steps: replayed.story(SHOWN),
            shown,
            absent,
            broken: replayed.broken.clone(),
        }))
    }

    /// Serves stateright's page without our Explorer, until the process ends. [`Playback::page`]
    /// returns the address at which that page shows the last state.
    pub fn serve(self, address: SocketAddr) {
        let _ = self.checker().serve(address);
    }

    /// Serves the Explorer and stateright's page, until the process ends. The error is one line.
    pub fn serve_on(self, replayed: &Replayed, listener: TcpListener) -> Result<(), String> {
        let windows = TracePager::new(replayed);
        serve_beside(listener, Arc::new(move |address| self.clone().serve(address)), |path, query| match path {
            "walk" => Some(Answer::Page(crate::explorer::PAGE.into())),
            "walk/find" => {
                let _alone = SEARCHING.lock();
                let count = parameter(query, "after").parse().unwrap_or(usize::MAX);
                let sought = search::find(replayed, count, &parameter(query, "expression"), limits_in_explorer());
                let found = sought.and_then(Sought::into_path).map(|lines| json!({"lines": lines}));
                Some(Answer::Data(found.unwrap_or_else(|error| json!({"error": error}))))
            }
            _ => (path == "walk/data").then(|| Answer::Data(windows.answer(query))),
        })
    }

    /// The latest steps as the page of the Explorer shows them.
    pub fn data(replayed: &Replayed) -> Value {
        let total = replayed.shown.len();
        let from = total.saturating_sub(SHOWN);
        TracePager::new(replayed).steps(from, total, total - from)
    }

    /// Returns the URL fragment at which stateright's page shows the state after all steps.
    pub fn page(&self) -> String {
        format!("#/steps/{}", vec!["0"; self.0.steps.len() + 1].join("/"))
    }
}

impl Model for Playback {
    type State = At;
    type Action = usize;

    fn init_states(&self) -> Vec<At> {
        vec![At { playback: Arc::clone(&self.0), steps: 0 }]
    }

    fn actions(&self, state: &At, actions: &mut Vec<usize>) {
        actions.extend((state.steps < self.0.steps.len()).then_some(state.steps));
    }

    fn next_state(&self, state: &At, action: usize) -> Option<At> {
        Some(At { playback: Arc::clone(&state.playback), steps: action + 1 })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("all properties hold", |model: &Playback, state: &At| {
            state.steps < model.0.steps.len() || model.0.broken.is_empty()
        })]
    }

    fn format_action(&self, action: &usize) -> String {
        self.0.steps[*action].what.clone()
    }

    fn format_step(&self, _: &At, action: usize) -> Option<String> {
        let step = &self.0.steps[action];
        let mut lines: Vec<String> = step.broke.iter().map(|broke| format!("BROKEN: {broke}")).collect();
        lines.extend(step.changes.iter().cloned());
        lines.extend(step.sends.iter().map(|(dst, message, _)| format!("→ {dst}: {message}")));
        Some(lines.join("\n"))
    }

    fn as_svg(&self, path: Path<At, usize>) -> Option<String> {
        let actions = path.into_actions();
        Some(sequence_diagram(&[], &self.0.steps[..actions.len()]))
    }
}
