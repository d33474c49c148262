//! Reads the mutants that a command line names: from the tables, or from patches that are given by
//! their paths.

use super::patch;
use crate::cli::{catalogue::Catalogue, console::Console, nearest::unknown_name_error};
use crate::rules::collections::collect;
use mutant_patch::{
    Change,
    table::{self, Entry, Expected},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The directory of the model's mutants, below the workspace.
pub const DIRECTORY: &str = "spec/mutants";
/// The directory of the mutants of the runtime and the service.
const OUTSIDE_THE_MODEL: &str = "tests/faults/mutants";

/// The test that must find a mutant, from the cheapest to the most expensive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Method {
    /// The model check, or its fixed cases
    #[default]
    Check,
    /// Simulated servers, as in `cargo simulate`
    Simulation,
    /// Real nodes under faults, as in `cargo soak`
    Soak,
    /// Real nodes whose cluster moves, as in `cargo moves`
    Moves,
    /// A counterexample of the check, which the loop of real nodes repeats
    RoundTrip,
}

impl Method {
    /// The programs to build. The first one is the test.
    pub(super) fn binaries(self) -> &'static [&'static str] {
        match self {
            Method::Check => &["check"],
            Method::Simulation => &["simulate"],
            Method::Soak => &["soak", "node", "logcat"],
            Method::Moves => &["moves", "node"],
            Method::RoundTrip => &["roundtrip", "check"],
        }
    }
}

/// A known bug, written as an entry of a table or as a patch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mutant {
    /// Its name in the table, or the name of the patch without `.patch`.
    pub name: String,
    /// What is wrong with it, in one line.
    pub description: String,
    /// Where such a bug was seen.
    pub from: String,
    /// The scope that refutes it. Empty for a patch without a header: any default scope may.
    pub scope: String,
    /// The property that it breaks. Empty for a patch without a header.
    pub property: String,
    /// The test in `spec/tests/` that it fails. Then `scope` and `property` are empty.
    pub test: Option<String>,
    /// Whether the check of this mutant ignores all properties except `property`. This is for a
    /// mutant that would violate another property first.
    pub alone: bool,
    /// The test that must find it in this run.
    pub method: Method,
    /// How that test must fail, unless it is the check.
    pub expected: Expected,
    /// The tests that its table names, each with how it must fail.
    pub methods: BTreeMap<Method, Expected>,
    /// The path of the table or the patch.
    pub file: PathBuf,
    /// The files that it changes, relative to the workspace.
    pub changed: Vec<PathBuf>,
}

impl Mutant {
    fn of_entry(entry: &Entry, root: &Path) -> Result<Mutant, String> {
        let methods = [
            (Method::Check, entry.scope.as_ref().or(entry.test.as_ref()).map(|_| Expected::default())),
            (Method::Simulation, entry.simulation.clone()),
            (Method::Soak, entry.soak.clone()),
            (Method::Moves, entry.moves.clone()),
            (Method::RoundTrip, entry.round_trip.clone()),
        ];
        let methods = BTreeMap::from_iter(methods.into_iter().filter_map(|(method, it)| Some((method, it?))));
        let (scope, property) = match (entry.scope.clone(), entry.property.clone(), &entry.test) {
            (Some(scope), Some(property), None) => (scope, property),
            (None, None, _) if !methods.is_empty() => Default::default(),
            _ => return Err(entry.error("give it either a `scope` and a `property`, or a `test`")),
        };
        let changed: BTreeSet<PathBuf> = collect(entry.edits.iter().map(|edit| edit.file.clone()));
        let Entry { name, bug: description, from, test, alone, table, .. } = entry.clone();
        let file = root.join(table);
        let changed = Vec::from_iter(changed);
        Ok(Mutant {
            name,
            description,
            from,
            scope,
            property,
            test,
            alone,
            methods,
            file,
            changed,
            ..Mutant::default()
        })
    }

    /// Returns the mutant once for each test that must find it. A mutant that the command line
    /// names gets each of `wanted`, or else its cheapest test.
    fn trials(self, wanted: &[Method], is_named: bool) -> Vec<Mutant> {
        let cheapest = self.methods.keys().next().copied().filter(|_| is_named).unwrap_or_default();
        let wanted = if wanted.is_empty() { &[cheapest] } else { wanted };
        let is_patch = self.methods.is_empty();
        let methods =
            wanted.iter().filter(|it| is_named || self.methods.contains_key(it) || is_patch && **it == Method::Check);
        let expected = |method| self.methods.get(&method).cloned().unwrap_or_default();
        methods.map(|&method| Mutant { method, expected: expected(method), ..self.clone() }).collect()
    }

    /// The files of the workspace at `root` that the mutant changes; at least one.
    pub(super) fn changes(&self, root: &Path) -> Result<Vec<Change>, String> {
        let file = self.file.strip_prefix(root).unwrap_or(&self.file);
        if !table::is_mutant_table_file(file) {
            let changes = mutant_patch::changes(&patch::text(&self.file, root)?, root);
            return changes.map_err(|why| self.error(root, &format!("it does not apply: {why}")));
        }
        let entry = table::read_mutant_table(root, file)?.into_iter().find(|entry| entry.name == self.name);
        entry.ok_or_else(|| self.error(root, "it was removed from its table during the run"))?.changes(root)
    }

    /// A one-line error that names the mutant and its file before `why`.
    fn error(&self, root: &Path, why: &str) -> String {
        format!("{}: mutant `{}`: {why}", patch::shown(&self.file, root), self.name)
    }
}

/// The mutants that `names` names, or all of the workspace if it is empty. A name that is the path
/// of a file stands for that patch. Fails with one line if a mutant is unknown or malformed, or if
/// `catalogue` lacks its scope or its property.
pub(super) fn select(
    catalogue: &dyn Catalogue,
    names: &[String],
    methods: &[Method],
    console: &Console<'_>,
) -> Result<Vec<Mutant>, String> {
    let Console { root, directory, .. } = *console;
    if !root.join(DIRECTORY).exists() {
        return Err(format!(
            "mutants are made from the sources of this binary, and there is no {DIRECTORY} in {}: \
             run `cargo run --bin check -- mutants` where the sources are",
            root.display()
        ));
    }
    let is_named = !names.is_empty();
    let (paths, names): (Vec<String>, Vec<String>) =
        names.iter().cloned().partition(|name| is_path(name) && directory.join(name).is_file());
    let mut mutants = if paths.is_empty() || !names.is_empty() { choose(read_all(root)?, &names)? } else { vec![] };
    for path in paths {
        mutants.push(patch::read(&directory.join(path), root, false)?);
    }
    let scopes = catalogue.scopes();
    let scopes: Vec<&str> = scopes.iter().map(|scope| scope.name.as_str()).collect();
    for mutant in mutants.iter().filter(|mutant| !mutant.scope.is_empty()) {
        let known = if scopes.contains(&mutant.scope.as_str()) {
            catalogue.ensure_judged(&mutant.property, &mutant.scope, true)
        } else {
            Err(unknown_name_error("scope", &mutant.scope, &scopes, "`check --list`"))
        };
        known.map_err(|why| mutant.error(root, &why))?;
    }
    let mut trials = Vec::from_iter(mutants.into_iter().flat_map(|mutant| mutant.trials(methods, is_named)));
    trials.sort_by_key(|trial| trial.method);
    Ok(trials)
}

fn is_path(name: &str) -> bool {
    name.contains(['/', '.'])
}

/// Reads all mutants of the workspace at `root`, sorted by name: those of the tables, and the
/// patches that were put beside the tables.
fn read_all(root: &Path) -> Result<Vec<Mutant>, String> {
    let directories = Vec::from_iter([DIRECTORY, OUTSIDE_THE_MODEL].into_iter().filter(|it| root.join(it).exists()));
    let entries = table::read_mutant_tables(root, &directories)?;
    let mut mutants = entries.iter().map(|entry| Mutant::of_entry(entry, root)).collect::<Result<Vec<_>, _>>()?;
    let failed = |error| format!("cannot read {DIRECTORY}: {error}");
    for file in fs::read_dir(root.join(DIRECTORY)).map_err(failed)? {
        let file = file.map_err(failed)?.path();
        if file.extension().is_some_and(|extension| extension == "patch") {
            let mutant = patch::read(&file, root, true)?;
            if let Some(entry) = entries.iter().find(|entry| entry.name == mutant.name) {
                return Err(mutant.error(root, &format!("{} has this name too", entry.table.display())));
            }
            mutants.push(mutant);
        }
    }
    if mutants.is_empty() {
        return Err(format!("there is no mutant in {DIRECTORY}"));
    }
    mutants.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(mutants)
}

/// Those of `mutants` that have one of `names`, or all if it is empty. A name may be written as the
/// path of a patch.
pub(super) fn choose(mut mutants: Vec<Mutant>, names: &[String]) -> Result<Vec<Mutant>, String> {
    let known: Vec<&str> = mutants.iter().map(|mutant| mutant.name.as_str()).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(&patch::plain(name))) {
        let unknown_name_error = unknown_name_error("mutant", patch::plain(name), &known, DIRECTORY);
        return Err(if is_path(name) {
            format!("there is no file {name}, and {unknown_name_error}")
        } else {
            unknown_name_error
        });
    }
    mutants.retain(|mutant| names.is_empty() || names.iter().any(|name| patch::plain(name) == mutant.name));
    Ok(mutants)
}
