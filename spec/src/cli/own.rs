//! The command `check run`, which checks a scope that is not in the catalogue.

use super::arguments::{CheckArguments, CustomScopeArguments};
use super::catalogue::Catalogue;
use super::console::Console;
use super::{Bounds, Events, Rejoin, check, explore};
use crate::report::OWN;
use crate::scopes::Scope;

const DEFAULT_BOUNDS: &str =
    "All bounds have their defaults, so heartbeats are never delivered; `run --help` lists the bounds.";
const HEARTBEATS_DELIVERED: &str =
    "With these bounds, heartbeats are delivered. That adds many states; --lose heartbeats avoids it.";

pub(super) fn run(
    catalogue: &dyn Catalogue,
    given: CustomScopeArguments,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    let CustomScopeArguments { mut bounds, events, address, threads, seconds, memory_mib, property, json, .. } = given;
    let is_plain = events == Events::default();
    // With heartbeats, the default bounds take minutes, which is too long for a first try.
    let is_default = is_plain && are_defaults(&bounds);
    if is_default {
        bounds.lose = Some("heartbeats".into());
    }
    let own = catalogue.own_with(&bounds, &events)?;
    if let Some(property) = property.as_ref().filter(|_| !given.explore)
        && !checks_property(&*own, OWN, property)
        && let Some(remedy) = remedy(catalogue, &bounds, &events, property)
    {
        return Err(format!("a scope with these bounds does not check `{property}`: {remedy}"));
    }
    if is_default {
        let _ = writeln!(console.err, "{DEFAULT_BOUNDS}");
    } else if is_plain && bounds.lose.as_deref().is_none_or(|lose| lose == "none") {
        let _ = writeln!(console.err, "{HEARTBEATS_DELIVERED}");
    }
    let is_unchecked = events.rejoin == Some(Rejoin::Unchecked);
    // This scope violates agreement on purpose. Print its description, which a counterexample
    // lacks, so that the violation is not mistaken for a bug.
    for scope in own.scopes().iter().filter(|_| is_unchecked && json.as_ref().is_none_or(|json| json != "-")) {
        let _ = writeln!(console.err, "{}", scope.description);
    }
    if given.explore {
        return explore::explore(&*own, OWN, &address, console);
    }
    // Check only agreement: losing the disk violates other properties at once, and those violations
    // would hide the later one.
    let property = property.or_else(|| is_unchecked.then(|| "agreement".into()));
    let scopes = vec![OWN.to_owned()];
    let shown = CheckArguments { table: given.table, is_other_machine: !catalogue.is_recorded(), ..Default::default() };
    let arguments = CheckArguments { scopes, threads, seconds, memory_mib, property, json, ..shown };
    check::run(&*own, &arguments, console)
}

/// Whether `bounds` describe the same scope as no bounds at all. `--lose` has no fixed default, so
/// any value of it is a choice.
fn are_defaults(bounds: &Bounds) -> bool {
    // The description of a scope shows every bound that differs from its default.
    let describe = |bounds: &Bounds| Scope::own(bounds).map(|scope| scope.bounds());
    bounds.lose.is_none() && describe(bounds) == describe(&Bounds::default())
}

fn checks_property(catalogue: &dyn Catalogue, scope: &str, property: &str) -> bool {
    catalogue.properties(scope, true).iter().any(|checked| checked == property)
}

/// Returns advice on how to get `property` checked: an option to add to `bounds`, or else a
/// built-in scope to run.
fn remedy(catalogue: &dyn Catalogue, bounds: &Bounds, events: &Events, property: &str) -> Option<String> {
    let with_progress = Bounds { progress: Some(true), ..bounds.clone() };
    if catalogue.own_with(&with_progress, events).is_ok_and(|own| checks_property(&*own, OWN, property)) {
        return Some("give `--progress`".into());
    }
    let listed = catalogue.scopes().into_iter().find(|scope| checks_property(catalogue, &scope.name, property))?;
    Some(format!("run `check {}`", listed.name))
}

#[cfg(test)]
mod tests {
    use super::{Bounds, Events, remedy};
    use crate::scopes::run::Scopes;

    #[test]
    fn a_property_that_needs_an_option_names_it() {
        assert_eq!(
            remedy(&Scopes, &Bounds::default(), &Events::default(), "progress").as_deref(),
            Some("give `--progress`")
        );
        assert_eq!(remedy(&Scopes, &Bounds::default(), &Events::default(), "agreemnt"), None);
    }
}
