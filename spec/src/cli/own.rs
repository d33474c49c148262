//! The command `check run`, which checks a scope that is not in the catalogue.

use super::Bounds;
use super::arguments::{CheckArguments, OwnArguments};
use super::catalogue::Catalogue;
use super::console::Console;
use super::{check, explore};
use crate::report::OWN;

pub(super) fn run(catalogue: &dyn Catalogue, given: OwnArguments, console: &mut Console<'_>) -> Result<u8, String> {
    let OwnArguments { file, bounds, address, threads, seconds, memory_mib, property, json, .. } = given;
    let bounds = match &file {
        Some(file) => super::bounds::or_in(bounds, file)?,
        None => bounds,
    };
    let own = catalogue.own(&bounds)?;
    if given.explore {
        return explore::explore(&*own, OWN, &address, console);
    }
    if let Some(property) = &property
        && !judges(&*own, OWN, property)
        && let Some(remedy) = remedy(catalogue, &bounds, property)
    {
        return Err(format!("a scope with these bounds does not check `{property}`: {remedy}"));
    }
    let scopes = vec![OWN.to_owned()];
    let arguments =
        CheckArguments { scopes, threads, seconds, memory_mib, property, json, ..CheckArguments::default() };
    check::run(&*own, &arguments, console)
}

fn judges(catalogue: &dyn Catalogue, scope: &str, property: &str) -> bool {
    catalogue.properties(scope, true).iter().any(|judged| judged == property)
}

/// Names the option to add to `bounds`, or else a listed scope, with which `property` is judged.
fn remedy(catalogue: &dyn Catalogue, bounds: &Bounds, property: &str) -> Option<String> {
    let with_progress = Bounds { progress: Some(true), ..bounds.clone() };
    if catalogue.own(&with_progress).is_ok_and(|own| judges(&*own, OWN, property)) {
        return Some("give `--progress`".into());
    }
    let listed = catalogue.scopes().into_iter().find(|scope| judges(catalogue, &scope.name, property))?;
    Some(format!("run `check {}`", listed.name))
}

#[cfg(test)]
mod tests {
    use super::{Bounds, remedy};
    use crate::scopes::run::Scopes;

    #[test]
    fn a_property_that_needs_an_option_names_it() {
        assert_eq!(remedy(&Scopes, &Bounds::default(), "progress").as_deref(), Some("give `--progress`"));
        assert_eq!(remedy(&Scopes, &Bounds::default(), "agreemnt"), None);
    }
}
