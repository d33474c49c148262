//! Finds out how the scope of a report was checked.
//!
//! [`ScopeReport`] is released and cannot gain a field, so the method is looked up by the scope's
//! name.

use super::ScopeReport;
pub(crate) use paxos_rules::scopes::standalone::Method;
use paxos_rules::scopes::{identity, level_2, standalone};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The method of each scope that the engine does not run, by name.
static METHODS: LazyLock<BTreeMap<&str, Method>> = LazyLock::new(|| {
    let standalone = standalone::listed().into_iter().map(|listed| (listed.scope.name, listed.method));
    let identity = identity::scopes().into_iter().map(|scope| scope.name);
    let replicated_store = level_2::scopes().into_iter().map(|scope| scope.name);
    let coarse = identity.chain(replicated_store).map(|name| (name, Method::CoarseSteps));
    standalone.chain(coarse).collect()
});

/// Returns the method of the scope `name`. Every other kind of scope, including those that users
/// define, is an exhaustive search of single steps.
pub(crate) fn method_of(name: &str) -> Method {
    METHODS.get(name).copied().unwrap_or(Method::SingleSteps)
}

/// Counts the `scopes` that use `method`.
pub(crate) fn count_using<'a>(method: Method, scopes: impl IntoIterator<Item = &'a ScopeReport>) -> usize {
    scopes.into_iter().filter(|scope| method_of(&scope.name) == method).count()
}

/// Returns the `scopes` whose method visits every state.
pub(super) fn exhaustive<'a>(scopes: &[&'a ScopeReport]) -> Vec<&'a ScopeReport> {
    scopes.iter().copied().filter(|scope| method_of(&scope.name).is_exhaustive()).collect()
}

#[cfg(test)]
mod tests {
    use super::{Method, method_of};
    use crate::cli::Catalogue;
    use crate::scopes::run::Scopes;

    /// Readers of a report learn the method from the bounds, so the two must agree.
    #[test]
    fn the_bounds_of_each_scope_state_its_method() {
        let phrases =
            [(Method::Seeded, "seeded"), (Method::Cases, "fixed cases"), (Method::CoarseSteps, "coarse steps")];
        for scope in Scopes.scopes() {
            let bounds = Scopes.bounds(&scope.name);
            for (method, phrase) in phrases {
                assert_eq!(method_of(&scope.name) == method, bounds.contains(phrase), "{}: {bounds}", scope.name);
            }
        }
    }
}
