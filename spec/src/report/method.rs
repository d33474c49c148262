//! How a scope was checked. Only an exhaustive search speaks for every state.
//!
//! A report has the bounds of its scope only as text, so the method is read from that.

use super::ScopeReport;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// Exhaustive; a step is one message, timer or call.
    SingleSteps,
    /// Exhaustive; a step is a whole exchange of messages, in order.
    CoarseSteps,
    /// Random runs with fixed seeds.
    Seeded,
    /// A list of cases.
    Cases,
}

impl Method {
    pub(crate) fn of(bounds: &str) -> Method {
        let markers =
            [("seeded", Method::Seeded), ("fixed cases", Method::Cases), ("coarse steps", Method::CoarseSteps)];
        markers.into_iter().find(|(marker, _)| bounds.contains(marker)).map_or(Method::SingleSteps, |(_, it)| it)
    }

    pub(crate) fn is_search(self) -> bool {
        matches!(self, Method::SingleSteps | Method::CoarseSteps)
    }

    /// How many of `scopes` use this method.
    pub(crate) fn count<'a>(self, scopes: impl IntoIterator<Item = &'a ScopeReport>) -> usize {
        scopes.into_iter().filter(|scope| Method::of(&scope.bounds) == self).count()
    }
}

/// Those of `scopes` whose method visits every state.
pub(super) fn exhaustive<'a>(scopes: &[&'a ScopeReport]) -> Vec<&'a ScopeReport> {
    scopes.iter().copied().filter(|scope| Method::of(&scope.bounds).is_search()).collect()
}

#[cfg(test)]
mod tests {
    use super::Method;
    use crate::cli::Catalogue;
    use crate::scopes::run::Scopes;
    use paxos_rules::scopes::{identity, level_2};

    #[test]
    fn the_bounds_of_each_scope_tell_its_method() {
        let all = Vec::from_iter(Scopes.scopes().into_iter().map(|it| (Method::of(&Scopes.bounds(&it.name)), it.name)));
        let with = |method| Vec::from_iter(all.iter().filter(|it| it.0 == method).map(|it| it.1.as_str()));
        assert_eq!(with(Method::Seeded), ["all-features", "wide-numbers", "store-seeded-wide", "store-seeded"]);
        let cases = "member-roles promotions upgrades replica-cases identity-cases storage-cases storage-plan-cases \
                     store-role-cases store-bulk store-cases store-capacity store-quotas store-listings \
                     store-operators store-small-members store-login-ages store-rewrites";
        assert_eq!(with(Method::Cases).join(" "), cases);
        // Five scopes have full disks, and four a lost majority.
        assert_eq!(with(Method::CoarseSteps).len(), identity::scopes().len() + level_2::scopes().len() + 9);
    }
}
