//! Adds the steps of a file to the script of a scope, so that its search begins after them.

use super::Step;
use super::follow::{find, not_found};
use crate::display;
use crate::explorer::choices::RESTART;
use crate::explorer::vocabulary::Vocabulary;
use crate::properties::specified::Specified;
use crate::report::OWN;
use crate::scopes::ScopeOf;
use crate::scopes::prefix::{BEGINNING, InitialState, SetupStep, SingleStep};
use serde_json::{Value, json};
use stateright::actor::Actor;

/// `scope`, with `steps` at the end of its script. An error names the line that cannot be taken.
pub(crate) fn with_script<M: Specified>(scope: &ScopeOf<M>, steps: &[Step]) -> Result<ScopeOf<M>, String> {
    let names = scope.parties().iter().zip(0..).map(|(party, id)| format!("{} {id}", party.name())).collect();
    // What the scope must reach from its own beginning may lie before the new one.
    let mut scope = ScopeOf { witnesses: Vec::new(), machine_witnesses: Vec::new(), ..scope.clone() };
    if !steps.is_empty() {
        scope.name = OWN;
    }
    for wanted in steps {
        let now = scope.begin(Some(BEGINNING)).map_err(|broken| broken.why())?;
        let (inputs, actions): (Vec<_>, Vec<_>) = possible(&scope, &now).into_iter().unzip();
        let offered = Step::of_actions(&names, &actions.into());
        let index = find(wanted, &offered, &|_| true).ok_or_else(|| not_found(wanted, offered.iter()))?;
        let (node, input) = inputs[index].clone();
        scope.prefix.push(SetupStep::Single(node, input, offered[index].to_string()));
    }
    Ok(scope)
}

/// Every step that can follow `now`, whatever the bounds, each also as one of the page's `actions`.
fn possible<M: Specified>(scope: &ScopeOf<M>, now: &InitialState<M>) -> Vec<((usize, SingleStep), Value)> {
    let mut words = Vocabulary::new(scope);
    now.steps.iter().for_each(|step| words.note_state(&step.after.state));
    let mut all = Vec::new();
    for (index, sent @ (src, dst, message)) in now.network.iter().enumerate() {
        if !now.network[..index].contains(sent) {
            let action =
                json!({"src": usize::from(*src), "dst": usize::from(*dst), "label": words.message(*dst, message)});
            all.push((((*dst).into(), SingleStep::Deliver(index)), action));
        }
    }
    for (node, host) in now.hosts.iter().enumerate().take(scope.replicas) {
        let timers =
            host.timers.iter().map(|timer| (SingleStep::Fire(timer.clone()), display::timer(timer) + " timer"));
        let own = timers.chain([(SingleStep::Restart, RESTART.into())]);
        all.extend(own.map(|(input, label)| ((node, input), json!({"node": node, "label": label}))));
    }
    all
}
