//! Lists the witnesses that the Explorer offers, and finds a shortest path to each. A witness is a
//! situation that the scope must reach.

use super::properties::event;
use super::server::SEARCHING;
use crate::engine::{self, Limits, Stop};
use crate::properties::participants::{ClientOf, WantOf};
use crate::properties::specified::Specified;
use crate::report::table::thousands;
use crate::rules::scopes::shortest;
use crate::scopes::ScopeOf;
use crate::scopes::oracle::Oracle;
use crate::scopes::witness::{self, Witness};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one search may take.
const TIME_MAX: Duration = Duration::from_secs(30);
/// How much memory one search may add to that of the process, in MiB.
const MEMORY_MAX: u64 = 1024;

/// The index of each action of a path among those that are possible in its state.
type Path = Vec<usize>;

/// The paths that were found in one scope, by the name of the witness.
#[derive(Default)]
pub(super) struct Witnesses(Mutex<BTreeMap<&'static str, Path>>);

impl Witnesses {
    /// The page's `about.witnesses`.
    pub(super) fn listed<M: Specified>(scope: &ScopeOf<M>) -> Value {
        offered(scope).into_iter().map(|witness| json!({"name": name::<M>(witness), "text": event(witness)})).collect()
    }

    /// A shortest path to the witness called `wanted`. The error is one sentence for the reader.
    pub(super) fn path<M: Specified>(&self, scope: &ScopeOf<M>, wanted: &str) -> Result<Path, String> {
        let witness = offered(scope).into_iter().find(|witness| name::<M>(*witness) == wanted);
        let witness = witness.ok_or_else(|| format!("The scope {} has no such witness.", scope.name))?;
        let found = || self.0.lock();
        let known = || found().get(wanted).cloned();
        if let Some(path) = known() {
            return Ok(path);
        }
        let _alone = SEARCHING.lock();
        let path = known().map_or_else(|| search(scope, witness, TIME_MAX), Ok)?;
        found().insert(name::<M>(witness), path.clone());
        Ok(path)
    }
}

fn name<M: Specified>(witness: Witness) -> &'static str {
    witness::rules::<M, Oracle<M>>()[witness as usize].0
}

/// The witnesses of `scope`. A scope of `check run` has none, and gets those that its bounds
/// suggest.
fn offered<M: Specified>(scope: &ScopeOf<M>) -> Vec<Witness> {
    if !scope.witnesses.is_empty() {
        return scope.witnesses.clone();
    }
    let wants = |is_it: fn(&WantOf<M>) -> bool| {
        let has_it = |client: &ClientOf<M>| matches!(client, ClientOf::Script(items) if items.iter().any(|item| is_it(&item.want)));
        scope.clients.iter().any(has_it)
    };
    let has_values = !scope.clients.is_empty();
    let ballots = scope.elections.iter().copied().map(usize::from).sum::<usize>();
    let all = [
        (Witness::Chosen, has_values),
        (Witness::Recovered, has_values && ballots > 1),
        (Witness::CommandDone, wants(|want| matches!(want, WantOf::Command(_)))),
        (Witness::ReadAnswered, wants(|want| matches!(want, WantOf::Read(_)))),
        (Witness::Truncated, has_values && scope.options.snapshot_every > 0),
        (Witness::NamedRule, wants(|want| matches!(want, WantOf::Members(..)))),
    ];
    all.into_iter().filter_map(|(witness, is_likely)| is_likely.then_some(witness)).collect()
}

fn search<M: Specified>(scope: &ScopeOf<M>, witness: Witness, time: Duration) -> Result<Path, String> {
    let limits = Limits { time: Some(time), unique: None, memory: Some(engine::resident_bytes() + (MEMORY_MAX << 20)) };
    let sought = shortest::to_witness(scope, witness, limits).ok_or("The scope's script cannot be played.")?;
    let states = thousands(sought.states as u64);
    let gave_up = |limit: String| {
        format!("The search for a shortest path gave up at its limit of {limit}, after {states} states without it.")
    };
    sought.path.ok_or_else(|| match sought.stop {
        None => format!("This never happens within the bounds: it is in none of the scope's {states} states."),
        Some(Stop::Time) => gave_up(format!("{} seconds", time.as_secs())),
        Some(Stop::Panic(said)) => format!("The search failed: {said}."),
        Some(Stop::Memory | Stop::Unique | Stop::Violation) => gave_up(format!("{MEMORY_MAX} MiB")),
    })
}

#[cfg(test)]
mod tests {
    use super::{TIME_MAX, Witness, search};
    use crate::scopes::catalogue;
    use std::time::Duration;

    #[test]
    fn a_search_without_a_path_says_whether_there_is_none_or_it_gave_up() {
        let small = catalogue::find("busy").unwrap();
        let said = search(&small, Witness::Left, 10 * TIME_MAX).unwrap_err();
        assert!(said.starts_with("This never happens within the bounds"), "{said}");
        let large = catalogue::find("two-slots-three-ballots").unwrap();
        let said = search(&large, Witness::Left, Duration::ZERO).unwrap_err();
        assert!(said.contains("gave up at its limit of 0 seconds"), "{said}");
    }
}
