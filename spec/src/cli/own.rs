//! The command `check run`, which checks a scope that is not in the catalogue.

use super::arguments::{CheckArguments, CustomScopeArguments};
use super::bounds::{self, Setting};
use super::catalogue::Catalogue;
use super::console::Console;
use super::subject::{ScopeOptions, Subject};
use super::{Bounds, Events, Rejoin, check, explore, paths};
use crate::report::OWN;

/// `settings` are the options of the command line that choose the scope. They override those of
/// the file.
pub(super) fn run(
    catalogue: &dyn Catalogue,
    given: CustomScopeArguments,
    settings: Vec<Setting>,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    let CustomScopeArguments { address, threads, seconds, memory_mib, property, json, .. } = given;
    let file =
        given.file.as_ref().map(|file| bounds::read(&console.directory.join(file))).transpose()?.unwrap_or_default();
    let mut all = bounds::settings(&file.header)?;
    all.retain(|(name, _)| settings.iter().all(|(other, _)| other != name));
    all.extend(settings);
    let subject = Subject::new(catalogue, &all, &[file.script, file.steps].concat())?;
    let ScopeOptions { scope, bounds, events } = &subject.options;
    let own = subject.catalogue();
    if let Some(property) = property.as_ref().filter(|_| !given.explore && scope.is_none())
        && !checks_property(own, OWN, property)
        && let Some(remedy) = remedy(catalogue, bounds, events, property)
    {
        return Err(format!("a scope with these bounds does not check `{property}`: {remedy}"));
    }
    let question = match (given.find, given.never) {
        (Some(expression), _) => Some(paths::Question { expression, is_wanted: true }),
        (_, never) => never.map(|expression| paths::Question { expression, is_wanted: false }),
    };
    if let Some(question) = &question {
        crate::question::Question::parse(&question.expression)?;
    }
    if let Some(note) = subject.note {
        let _ = writeln!(console.err, "{note}");
    }
    let is_unchecked = events.rejoin == Some(Rejoin::Unchecked);
    // This scope violates agreement on purpose. Print its description, which a counterexample
    // lacks, so that the violation is not mistaken for a bug.
    for scope in own.scopes().iter().filter(|_| is_unchecked && json.as_ref().is_none_or(|json| json != "-")) {
        let _ = writeln!(console.err, "{}", scope.description);
    }
    if given.explore {
        return explore::explore(&subject, "", &address, console);
    }
    if let Some(question) = question {
        return paths::ask(&subject, &question, check::limits_of_larger_scope(seconds, memory_mib), console);
    }
    // Check only agreement: losing the disk violates other properties at once, and those violations
    // would hide the later one.
    let property = property.or_else(|| is_unchecked.then(|| "agreement".into()));
    let arguments = CheckArguments {
        scopes: vec![subject.name.clone()],
        table: given.table,
        harm_seconds: given.harm_seconds,
        is_other_machine: !catalogue.is_recorded(),
        header: Some(subject.header.clone()),
        threads,
        seconds,
        memory_mib,
        property,
        json,
        ..Default::default()
    };
    check::run(own, &arguments, console)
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
