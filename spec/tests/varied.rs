//! Finds, for each field and constant of the model, a scope that varies it, and fails if there is
//! none. See `spec/tables/varied.md`.

mod consensus;
mod identity;
mod store;
mod values;

use crate::cases;
use crate::documentation::{read, root};
use paxos_spec::rules::scopes::{fields, standalone};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::Path;
use values::{FieldValues, Layout};

const PAGE: &str = "spec/tables/varied.md";
/// This scope only compares a run with itself, so it counts only as evidence for the width of
/// numbers.
const ONLY_WIDTH: &str = "wide-numbers";
/// The reason why a field that holds a node number needs no wide values.
const NODE: &str = "a node number, below 2^16; only `settings-operations` has large ones";

/// Saves a table for `docs/tools/tables.py`, which puts it into the site.
fn save_table(section: &str, table: &str) {
    assert!(read(PAGE).contains(&format!("<!-- {section}:begin -->")), "{PAGE} has no place for {section}");
    let directory = root().join("target/tables");
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join(section), table).unwrap();
}

/// The variants of an enum, which serde lists when it meets an unknown one.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"").err().unwrap().to_string();
    let all = Vec::from_iter(error.split('`').skip(3).step_by(2).map(String::from));
    assert!(all.len() > 1, "{error}");
    all
}

/// Parts of the paths of fields, each with the reason for an exception.
type Notes = &'static [(&'static str, &'static str)];

/// The values that each field has had in each scope, by the field's path.
struct Fields {
    layout: &'static Layout,
    all: BTreeMap<String, Vec<(&'static str, FieldValues)>>,
}

impl Fields {
    fn new(layout: &'static Layout) -> Fields {
        Fields { layout, all: BTreeMap::new() }
    }

    /// Adds the values that `run` notes.
    fn add(&mut self, scope: &'static str, run: impl FnOnce()) {
        let mut noted = fields::record(run);
        noted.retain(|(name, _)| self.layout.roots.contains(name));
        if scope == ONLY_WIDTH {
            // It notes thousands of values that are much alike. The first of each variant suffice.
            let mut counts = BTreeMap::<_, usize>::new();
            noted.retain(|(name, value)| {
                let count =
                    counts.entry((*name, value.as_object().and_then(|it| it.keys().next().cloned()))).or_default();
                *count += 1;
                *count <= 600
            });
        }
        for (path, mut seen) in values::fields(self.layout, &noted) {
            if scope == ONLY_WIDTH {
                seen = FieldValues { bits: seen.bits, ..FieldValues::default() };
            }
            self.all.entry(path).or_default().push((scope, seen));
        }
    }

    /// Adds the values of a standalone scope, or of a test of fixed cases.
    fn add_standalone(&mut self, name: &'static str) {
        match cases::TESTS.iter().chain(cases::store::TESTS).find(|(test, _)| *test == name) {
            Some((_, test)) => self.add(name, test),
            None => self.add(name, || assert_eq!((standalone::find(name).unwrap().explore)().broken, None)),
        }
    }

    /// Fails unless all variants of the `enums` occur, every field varies, and the page says so.
    /// The fields that cannot be long or wide are `bounded`, and those that need not even vary are
    /// `excused`.
    fn assert_varied(&self, section: &str, enums: &[(&str, Vec<String>)], bounded: Notes, excused: Notes) {
        let mut holes = Vec::new();
        for (path, variants) in enums {
            let occurs = |variant: &&String| self.all[*path].iter().any(|(_, seen)| seen.variants.contains(*variant));
            holes.extend(variants.iter().filter(|it| !occurs(it)).map(|it| format!("{path} is never {it}\n")));
        }
        let mut table = String::from("\n| field | values | length or width | note |\n|---|---|---|---|\n");
        for (path, scopes) in &self.all {
            // The first scope that has `enough`, or else the one with the most. Searches come
            // first.
            let best = |enough: usize, of: fn(&FieldValues) -> Option<usize>| {
                let counts = scopes.iter().rev().filter_map(|(name, seen)| Some((of(seen)?, *name)));
                counts.max_by_key(|(count, _)| enough.min(*count)).map(|(count, name)| (count >= enough, count, name))
            };
            let (is_varied, values, scope) = best(2, |seen| Some(seen.values.len())).unwrap();
            let length = best(3, |seen| seen.length).map(|it| (it, "elements"));
            let size = length.or(best(33, |seen| seen.bits).map(|it| (it, "bits")));
            let is_enough = is_varied && size.is_none_or(|((is_enough, ..), _)| is_enough);
            let size = size.map_or(String::new(), |((_, count, scope), unit)| format!("{count} {unit} in `{scope}`"));
            let note = bounded.iter().filter(|_| is_varied).chain(excused).find(|(part, _)| path.contains(part));
            let note = note.filter(|_| !is_enough).map_or("", |it| it.1);
            let row = format!("| `{path}` | {values} in `{scope}` | {size} | {note} |\n");
            holes.extend((!is_enough && note.is_empty()).then(|| row.clone()));
            table += &row;
        }
        assert!(
            holes.is_empty(),
            "these fields need two values, three elements or more than 32 bits in some scope:\n{}",
            holes.concat()
        );
        save_table(section, &table);
    }
}

/// Fails unless each numeric constant below `directory` has a mutant. `exempt` lists the constants
/// that need none, each with the reason.
fn assert_constants(section: &str, directory: &str, exempt: &[(&str, &str)]) {
    let mut mutants = mutant_patch::table::read_all_mutant_tables(&root(), paxos_spec::mutants::DIRECTORY).unwrap();
    mutants.retain(|mutant| mutant.edits.iter().all(|edit| edit.file.starts_with(directory)));
    let row = |name: String| {
        let bug = format!("`{name}` is one less");
        let scope = mutants.iter().find(|it| it.bug == bug).and_then(|it| it.scope.as_ref().or(it.test.as_ref()));
        let why = exempt.iter().find(|it| it.0 == name).map(|(_, why)| format!("none: {why}"));
        let cell = scope.map(|scope| format!("`{scope}`")).or(why);
        format!("| `{name}` | {} |\n", cell.unwrap_or_else(|| panic!("add a mutant whose bug is: {bug}")))
    };
    let mut rows = Vec::from_iter(constants(&root().join(directory)).into_iter().map(row));
    rows.sort();
    save_table(section, &format!("\n| constant | scope |\n|---|---|\n{}", rows.concat()));
}

/// The names of the numeric constants in a file or a directory, outside of tests.
fn constants(path: &Path) -> Vec<String> {
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|file| constants(&file.unwrap().path())).collect();
    }
    let number = |line: &str| {
        let (name, rest) = line.split_once("const ")?.1.split_once(": ")?;
        let kind = rest.split_once(" =")?.0;
        (kind != "bool" && kind.chars().all(char::is_alphanumeric)).then(|| name.into())
    };
    read(path.to_str().unwrap()).lines().take_while(|line| *line != "mod tests {").filter_map(number).collect()
}
