//! Generates `spec/tables/varied.md`: which scope varies each field and each constant of the store.

use crate::ledger::{assert_generated, read, root};
use paxos_model::mvcc::{
    Caller, Command, ItemKey, Maintenance, Operation, Read, Relation, Request, Restore, SortOrder, SortTarget,
    TableItem, Target, TokenChange, UserChange, Versions, WithLease,
};
use paxos_rules::scopes::standalone;
use paxos_rules::store::standalone::fields::{self, Seen};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

const PAGE: &str = "spec/tables/varied.md";
/// The fields that need not vary fully, by a part of their paths, and why.
const EXCUSED: &[(&str, &str)] = &[
    (".checksum", "has 32 bits"),
    ("Command.RaiseFloor", "refused at level 2; see `store-below-level-2`"),
    ("Command.Write", "refused at level 2; see `store-below-level-2`"),
    (".index", "has 32 bits; `store-capacity` reaches the largest revision, with 17"),
    (".level", "is 2 or 3, and stays so in a scope"),
    (".history_bytes", "**not covered**: more bits take 4 GiB of history"),
    (".account.tokens", "a user has two at most"),
];
/// The constants whose value no scope needs to tell from the next lower one, and why.
const FREE: [(&str, &str); 6] = [
    ("DRAFT", "a name"),
    ("NEWEST_LEVEL", "a name; `store-at-level-2` and `store-owners` tell the levels apart"),
    ("LEVEL", "a name; each scope begins with the raise to it"),
    ("NOBODY", "a marker"),
    ("TABLE_FOLLOWS", "a marker; the stores of the releases fix it"),
    ("VISIT_BYTES", "only decides where a batch of events ends"),
];

/// The variants of an enum, which serde lists when it meets an unknown one.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"").err().unwrap().to_string();
    let all = Vec::from_iter(error.split('`').skip(3).step_by(2).map(String::from));
    assert!(all.len() > 1, "{error}");
    all
}

#[test]
fn every_field_of_requests_and_of_stored_items_is_varied() {
    let mut all = BTreeMap::<String, Vec<(&str, Seen)>>::new();
    for scope in standalone::all().into_iter().filter(|scope| scope.property == "store-as-specified") {
        for (path, seen) in fields::record(|| assert_eq!((scope.explore)().broken, None)) {
            all.entry(path).or_default().push((scope.name, seen));
        }
    }
    let mut holes = Vec::new();
    for (path, variants) in [
        ("Command", variants::<Command>()),
        ("Command.Call.caller", variants::<Caller>()),
        ("Command.Maintain", variants::<Maintenance>()),
        ("Request", variants::<Request>()),
        ("Request.Restore", variants::<Restore>()),
        ("Request.Users.change", variants::<UserChange>()),
        ("Request.Users.change.Set.token", variants::<TokenChange>()),
        ("Request.Write.lease", variants::<WithLease>()),
        ("Request.Write.one_of", variants::<Versions>()),
        ("Request.Write.none_of", variants::<Versions>()),
        ("Read", variants::<Read>()),
        ("Operation", variants::<Operation>()),
        ("Range.sort_order", variants::<SortOrder>()),
        ("Range.sort_target", variants::<SortTarget>()),
        ("Txn.compares[].relation", variants::<Relation>()),
        ("Txn.compares[].target", variants::<Target>()),
        ("ItemKey", variants::<ItemKey>()),
        ("TableItem", variants::<TableItem>()),
    ] {
        let missing = variants.iter().filter(|it| !all[path].iter().any(|(_, seen)| seen.variants.contains(*it)));
        holes.extend(missing.map(|variant| format!("{path} is never {variant}\n")));
    }
    let mut table = String::from("\n| field | values | length or width | note |\n|---|---|---|---|\n");
    for (path, scopes) in &all {
        // The first scope that has `enough`, or else the one with the most. Searches come first.
        let best = |enough: usize, of: fn(&Seen) -> Option<usize>| {
            let counts = scopes.iter().rev().filter_map(|(name, seen)| Some((of(seen)?, *name)));
            counts.max_by_key(|(count, _)| enough.min(*count)).map(|(count, name)| (count >= enough, count, name))
        };
        let (is_varied, values, scope) = best(2, |seen| Some(seen.values.len())).unwrap();
        let length = best(3, |seen| seen.length).map(|it| (it, "elements"));
        let extent = length.or(best(33, |seen| seen.bits.map(|bits| bits as usize)).map(|it| (it, "bits")));
        let is_enough = is_varied && extent.is_none_or(|((is_enough, ..), _)| is_enough);
        let extent = extent.map_or(String::new(), |((_, count, scope), unit)| format!("{count} {unit} in `{scope}`"));
        let note = EXCUSED.iter().find(|(part, _)| !is_enough && path.contains(part)).map_or("", |it| it.1);
        let row = format!("| `{path}` | {values} in `{scope}` | {extent} | {note} |\n");
        holes.extend((!is_enough && note.is_empty()).then(|| row.clone()));
        table += &row;
    }
    assert!(holes.is_empty(), "give these two values, three elements or more than 32 bits:\n{}", holes.concat());
    assert_generated(PAGE, "fields", &table);
}

#[test]
fn every_constant_of_the_store_has_a_mutant() {
    let mutants = mutant_patch::table::read_all(&root(), paxos_spec::mutants::DIRECTORY).unwrap();
    let mut rows = Vec::new();
    for file in std::fs::read_dir(root().join("model/store/src")).unwrap() {
        for line in read(file.unwrap().path().to_str().unwrap()).lines() {
            let declared = line.split_once("const ").and_then(|(_, rest)| rest.split_once(": "));
            // Numbers have no type parameters.
            let Some((name, _)) = declared.filter(|(_, rest)| !rest.split('=').next().unwrap().contains('<')) else {
                continue;
            };
            let wanted = name.to_lowercase().replace('_', "-") + "-less-one";
            let scope = mutants.iter().find(|it| it.name == wanted).and_then(|it| it.scope.as_ref());
            let free = FREE.iter().find(|it| it.0 == name).map(|(_, why)| format!("none: {why}"));
            let told = scope.map(|scope| format!("`{scope}`")).or(free);
            rows.push(format!("| `{name}` | {} |\n", told.unwrap_or_else(|| panic!("add the mutant {wanted}"))));
        }
    }
    rows.sort();
    assert_generated(PAGE, "constants", &format!("\n| constant | scope |\n|---|---|\n{}", rows.concat()));
}
