//! Finds out how a scope is checked, and counts scopes by their methods.
//!
//! A [`ScopeReport`] does not have the method, so it is looked up by the scope's name.

use super::ScopeReport;
use crate::cli::{Catalogue, ScopeInfo};
pub(crate) use crate::rules::scopes::standalone::Method;
use crate::rules::scopes::{identity, level_2, standalone};
use paxos_digest::protocol::ScopesByMethod;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The method of each of this project's scopes that the engine does not run, by name.
static METHODS: LazyLock<BTreeMap<&str, Method>> = LazyLock::new(|| {
    let standalone = standalone::all().into_iter().map(|scope| (scope.name, scope.method));
    let identity = identity::scopes().into_iter().map(|scope| scope.name);
    let replicated_store = level_2::scopes().into_iter().map(|scope| scope.name);
    let coarse = identity.chain(replicated_store).map(|name| (name, Method::CoarseSteps));
    standalone.chain(coarse).collect()
});

/// Returns the method of the scope with this `name` and these `bounds`.
pub(crate) fn method_of(name: &str, bounds: &str) -> Method {
    METHODS.get(name).copied().unwrap_or_else(|| method_of_unlisted_scope(bounds))
}

/// Returns the method of a scope that the engine searches, or that another program defines.
///
/// Programs build their scopes from released types, which have no field for the method. They can
/// state it only in the bounds, and their seeded runs must not be reported as exhaustive.
fn method_of_unlisted_scope(bounds: &str) -> Method {
    let phrases = [("seeded", Method::Seeded), ("coarse steps", Method::CoarseSteps)];
    let stated = phrases.into_iter().find(|(phrase, _)| bounds.contains(phrase));
    stated.map_or(Method::SingleSteps, |(_, method)| method)
}

/// Returns the method of this project's scope `name`.
pub(crate) fn method_of_built_in(name: &str) -> Method {
    METHODS.get(name).copied().unwrap_or(Method::SingleSteps)
}

/// Returns the method of the scope `name` of `catalogue`.
pub(crate) fn method_in(catalogue: &dyn Catalogue, name: &str) -> Method {
    // Finding the bounds of hundreds of scopes takes too long.
    if catalogue.is_recorded() { method_of_built_in(name) } else { method_of(name, &catalogue.bounds(name)) }
}

/// Counts scopes, given the method of each.
pub(crate) fn count_by_method(methods: impl IntoIterator<Item = Method>) -> ScopesByMethod {
    let mut counts = ScopesByMethod::default();
    for method in methods {
        match method {
            Method::SingleSteps | Method::CoarseSteps => counts.exhaustive += 1,
            Method::Induction => counts.inductive += 1,
            Method::Seeded => counts.seeded += 1,
        }
    }
    counts
}

/// Says how many scopes a run without arguments checks, and how.
pub(crate) fn describe_default_run(catalogue: &dyn Catalogue) -> String {
    let scopes = catalogue.scopes();
    let default: Vec<&ScopeInfo> = scopes.iter().filter(|scope| scope.default).collect();
    let methods = count_by_method(default.iter().map(|scope| method_in(catalogue, &scope.name)));
    format!("{} of {} scopes are checked by default: {methods}", default.len(), scopes.len())
}

/// Returns the `scopes` that use `method`.
pub(super) fn using<'a>(method: Method, scopes: &[&'a ScopeReport]) -> Vec<&'a ScopeReport> {
    scopes.iter().copied().filter(|scope| method_of(&scope.name, &scope.bounds) == method).collect()
}

/// Returns the `scopes` whose method visits every reachable state.
pub(super) fn exhaustive<'a>(scopes: &[&'a ScopeReport]) -> Vec<&'a ScopeReport> {
    scopes.iter().copied().filter(|scope| method_of(&scope.name, &scope.bounds).is_exhaustive()).collect()
}

#[cfg(test)]
mod tests {
    use super::{Method, method_of, method_of_built_in, method_of_unlisted_scope};
    use crate::cli::Catalogue;
    use crate::scopes::run::Scopes;

    /// Readers of a report learn the method from the name and the bounds, so they must agree.
    #[test]
    fn the_bounds_of_each_scope_state_its_method() {
        for scope in Scopes.scopes() {
            let bounds = Scopes.bounds(&scope.name);
            let is_inductive = scope.name.starts_with("one-step-from-anywhere");
            let stated = if is_inductive { Method::Induction } else { method_of_unlisted_scope(&bounds) };
            assert_eq!(stated, method_of_built_in(&scope.name), "{}: {bounds}", scope.name);
        }
    }

    #[test]
    fn the_seeded_scope_of_another_program_is_not_exhaustive() {
        assert_eq!(method_of("shop-orders", "100 seeded runs of 50 steps"), Method::Seeded);
        assert_eq!(method_of("shop-orders", "3 orders"), Method::SingleSteps);
    }
}
