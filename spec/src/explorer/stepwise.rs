//! Builds the Explorer's data for models that the engine does not run: the Go original, and the
//! scopes with coarse steps. Such a model lists the possible steps in each state, and this module
//! follows the steps that a URL selects.

use super::source::Source;
use crate::properties::effect::digest;
use crate::report::Counterexample;
use serde_json::{Value, json};
use std::path::Path;

/// The prefix of a counterexample's Explorer URL. The links of its steps follow it.
const ADDRESS: &str = "#/steps/0";

/// A possible step in a state.
pub(crate) struct Choice<S> {
    /// The node that takes the step.
    pub(super) node: usize,
    /// The sender, if the step delivers a message.
    pub(super) src: Option<usize>,
    pub(super) label: String,
    /// The step in full, if the label leaves something out.
    pub(super) detail: Option<String>,
    /// The state after the step, or why the step is not taken.
    pub(super) next: Result<S, &'static str>,
}

/// A step that is not taken, because the scope does not allow it.
pub(super) const BEYOND_THE_BOUNDS: &str = "beyond the bounds";
/// A step that is not taken, because nothing would happen.
pub(crate) const NO_EFFECT: &str = "no effect";

/// A model whose paths all end, within the bounds of its scope.
pub(crate) trait Stepwise: Send + Sync {
    /// A state, with the step that has led to it.
    type State;

    /// Returns the field `about` of the page's data, which describes the scope as a whole.
    fn about(&self) -> Value;

    /// The states of the scope's script, and the first state of the search, which follows them.
    fn beginning(&self) -> (Vec<Self::State>, Self::State);

    /// What can happen in `state`, always in the same order.
    fn choices(&self, state: &Self::State) -> Vec<Choice<Self::State>>;

    /// Returns the page's data for `state`, without its link and its possible actions.
    fn moment(&self, state: &Self::State) -> Value;

    /// A shortest path to the witness `name`, as the index of each choice.
    fn path_to(&self, name: &str) -> Result<Vec<usize>, String>;
}

impl<S> Choice<S> {
    /// Returns a checksum by which a link can find the step even if its index has changed.
    fn checksum(&self) -> String {
        format!("{:04x}", digest(&(self.node, self.src, &self.label)) as u16)
    }

    fn link(&self, index: usize) -> String {
        format!("{index}.{}", self.checksum())
    }

    fn action(&self, index: usize) -> Value {
        let link = self.link(index);
        let idle = self.next.as_ref().err();
        let mut action =
            json!({"link": link, "label": self.label, "detail": self.detail, "does": idle.is_none(), "idle": idle});
        match self.src {
            Some(src) => (action["src"], action["dst"]) = (src.into(), self.node.into()),
            None => action["node"] = self.node.into(),
        }
        action
    }
}

/// The index of the choice that `link` names.
pub(super) fn find_linked_choice<C>(choices: &[C], link: &str, checksum_of: impl Fn(&C) -> String) -> Option<usize> {
    let (index, checksum) = link.split_once('.').map_or((link, None), |(index, checksum)| (index, Some(checksum)));
    let is_wanted = |choice: &C| checksum.is_none_or(|checksum| checksum_of(choice) == checksum);
    let in_place = index.parse().ok().filter(|index: &usize| choices.get(*index).is_some_and(is_wanted));
    in_place.or_else(|| checksum.and_then(|_| choices.iter().position(is_wanted)))
}

pub(super) fn stale_link_message(step: usize) -> String {
    format!("step {step} of this link is not possible any more: the sources or the scope have changed")
}

/// Returns the links of the steps of `path`, up to the first step that cannot be taken.
fn links<M: Stepwise>(model: &M, path: &[usize]) -> String {
    let mut state = model.beginning().1;
    let link = |index: &usize| {
        let choice = model.choices(&state).into_iter().nth(*index)?;
        let link = choice.link(*index);
        state = choice.next.ok()?;
        Some(link)
    };
    path.iter().map_while(link).collect::<Vec<_>>().join("/")
}

/// Returns the Explorer URL of the state at the end of `path`, for [`Counterexample::explore`].
pub(super) fn address(model: &impl Stepwise, path: &[usize]) -> String {
    format!("{ADDRESS}/{}", links(model, path)).trim_end_matches('/').to_owned()
}

/// Writes the files of a counterexample. They include a page if its Explorer URL can be followed.
pub(crate) fn write(source: &dyn Source, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
    let data = example.explore.strip_prefix(ADDRESS).map(|steps| source.along(steps));
    let data = data.filter(|data| data["lost"].is_null()).map(|mut data| {
        data["broken"] = json!({"property": example.property, "why": example.explanation});
        data
    });
    super::files::write(directory, example, None::<()>, data.as_ref())
}

impl<M: Stepwise> Source for M {
    fn along(&self, steps: &str) -> Value {
        let (script, mut state) = self.beginning();
        let mut moments: Vec<Value> = script.iter().map(|state| self.moment(state)).collect();
        let mut steps = steps.split('/').filter(|step| !step.is_empty());
        let mut link = None;
        let lost = loop {
            let mut moment = self.moment(&state);
            let mut choices = self.choices(&state);
            moment["actions"] = choices.iter().enumerate().map(|(index, choice)| choice.action(index)).collect();
            if let Some(link) = link.take() {
                moment["link"] = Value::String(link);
            }
            moments.push(moment);
            let Some(step) = steps.next() else { break None };
            let taken = find_linked_choice(&choices, step, Choice::checksum)
                .map(|index| (choices[index].link(index), choices.swap_remove(index).next));
            let Some((taken, Ok(next))) = taken else { break Some(stale_link_message(moments.len() - script.len())) };
            link = Some(taken);
            state = next;
        };
        if !script.is_empty() {
            moments[..=script.len()].iter_mut().for_each(|moment| moment["scripted"] = true.into());
        }
        let mut about = self.about();
        about["scripted"] = script.len().into();
        json!({"about": about, "moments": moments, "lost": lost})
    }

    fn witness(&self, name: &str) -> Result<String, String> {
        Ok(links(self, &self.path_to(name)?))
    }
}
