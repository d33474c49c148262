//! Finds a shortest path to a witness, for the Explorer.

use super::prefix::BEGINNING;
use super::witness::Witness;
use super::{Scope, ScopeOf, Variation};
use crate::engine::{self, Limits, RunOptions, Stop, Strategy};
use crate::properties::specified::Specified;
use paxos_consensus::kv::Kv;

/// The result of a search for a witness.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sought {
    /// A shortest path, if one was found: the index of each action among the possible ones.
    pub path: Option<Vec<usize>>,
    /// How many distinct states the search has seen.
    pub states: usize,
    /// Why the search ended early. `None` if it has visited every state.
    pub stop: Option<Stop>,
}

/// Searches `scope` for `witness`, which need not be one of its own. The search goes on past
/// violations. `None` if the scope's script cannot be played.
// If this were inlined, the caller's crate would compile the search again, with its own profile.
#[inline(never)]
pub fn to_witness<M: Specified>(scope: &ScopeOf<M>, witness: Witness, limits: Limits) -> Option<Sought> {
    // The engine would evaluate `progress` along with the witness, at many times its cost.
    let mut scope = scope.clone();
    scope.witnesses = vec![witness];
    scope.progress = Vec::new();
    let system = scope.system(Variation { sought: Some(BEGINNING), ..Variation::default() }).ok()?;
    let name = system.predicates().first()?.name;
    // With more threads, the first path that is found need not be a shortest one.
    let options = RunOptions { threads: 1, strategy: Strategy::Bfs, limits };
    let outcome = engine::seek(&system, name, &options, |_| {})?;
    let places = |address: String| address.split('/').skip(1).filter_map(|place| place.parse().ok()).collect();
    let path = outcome.discoveries.get(name).map(|path| places(engine::encode(&system, path)));
    Some(Sought { path, states: outcome.unique, stop: outcome.stop })
}

/// Makes this crate compile the search for the key-value store. Crates without optimisation then
/// call this copy.
#[used]
static COMPILED: fn(&Scope, Witness, Limits) -> Option<Sought> = to_witness::<Kv>;
