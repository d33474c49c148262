//! Finds out how the scope of a report was checked.
//!
//! [`ScopeReport`] is released and cannot gain a field, so the method is looked up by the scope's
//! name.

use super::ScopeReport;
pub(crate) use paxos_rules::scopes::standalone::Method;
use paxos_rules::scopes::{identity, level_2, standalone};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The method of each of this project's scopes that the engine does not run, by name.
static METHODS: LazyLock<BTreeMap<&str, Method>> = LazyLock::new(|| {
    let standalone = standalone::listed().into_iter().map(|listed| (listed.scope.name, listed.method));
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
    let phrases = [("seeded", Method::Seeded), ("fixed cases", Method::Cases), ("coarse steps", Method::CoarseSteps)];
    let stated = phrases.into_iter().find(|(phrase, _)| bounds.contains(phrase));
    stated.map_or(Method::SingleSteps, |(_, method)| method)
}

/// Counts the `scopes` that use `method`.
pub(crate) fn count_using<'a>(method: Method, scopes: impl IntoIterator<Item = &'a ScopeReport>) -> usize {
    scopes.into_iter().filter(|scope| method_of(&scope.name, &scope.bounds) == method).count()
}

/// Returns the `scopes` whose method visits every state.
pub(super) fn exhaustive<'a>(scopes: &[&'a ScopeReport]) -> Vec<&'a ScopeReport> {
    scopes.iter().copied().filter(|scope| method_of(&scope.name, &scope.bounds).is_exhaustive()).collect()
}

#[cfg(test)]
mod tests {
    use super::{METHODS, Method, method_of, method_of_unlisted_scope};
    use crate::cli::Catalogue;
    use crate::scopes::run::Scopes;

    /// Readers of a report learn the method from the bounds, so the two must agree.
    #[test]
    fn the_bounds_of_each_scope_state_its_method() {
        for scope in Scopes.scopes() {
            let bounds = Scopes.bounds(&scope.name);
            let listed = METHODS.get(scope.name.as_str()).copied().unwrap_or(Method::SingleSteps);
            assert_eq!(method_of_unlisted_scope(&bounds), listed, "{}: {bounds}", scope.name);
        }
    }

    #[test]
    fn the_seeded_scope_of_another_program_is_not_exhaustive() {
        assert_eq!(method_of("shop-orders", "100 seeded runs of 50 steps"), Method::Seeded);
        assert_eq!(method_of("shop-orders", "3 orders"), Method::SingleSteps);
    }
}
