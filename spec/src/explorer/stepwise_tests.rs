//! Tests the pages of the Go original and of the scopes of identity, through the catalogue.

use crate::catalogues::kv::Scopes;
use crate::cli::{Catalogue, RunOptions};
use crate::report::{Counterexample, StepKind, files, method::method_of};
use crate::rules::scopes::identity::{self, Action, IdentityScope};
use crate::rules::scopes::standalone;
use serde_json::Value;

fn moments(data: &Value) -> &[Value] {
    data["moments"].as_array().unwrap()
}

pub(crate) fn broken(moment: &Value) -> Vec<&str> {
    let rules = moment["rules"].as_array().unwrap().iter();
    rules.filter(|rule| rule["broken"].is_string()).map(|rule| rule["name"].as_str().unwrap()).collect()
}

/// The contents of the files that show a counterexample.
struct WrittenFiles {
    page: String,
    svg: String,
}

fn written(catalogue: &dyn Catalogue, example: &Counterexample) -> WrittenFiles {
    let root = tempfile::tempdir().unwrap();
    files::prepare(root.path()).unwrap();
    let files = catalogue.write(root.path(), example).unwrap();
    let read = |end: &str| {
        std::fs::read_to_string(root.path().join(files.iter().find(|file| file.ends_with(end)).unwrap())).unwrap()
    };
    WrittenFiles { page: read(".html"), svg: read(".svg") }
}

#[test]
fn the_original_chooses_two_values_step_by_step() {
    let source = Scopes.source("original-tie").unwrap();
    let data = source.along(&source.witness("agreement").unwrap());
    let [.., before, last] = moments(&data) else { panic!("{data}") };
    assert_eq!((broken(before), broken(last)), (vec![], vec!["agreement"]));
    assert_eq!(last["chosen"][0]["values"], serde_json::json!(["A", "B"]));
    let says: Vec<&str> = moments(&data)[1..].iter().map(|moment| moment["say"].as_str().unwrap()).collect();
    assert_eq!(says.len(), 13);
    assert_eq!(says.iter().filter(|say| say.starts_with("Here is the bug")).count(), 1, "{says:#?}");
    assert!(source.witness("nothing").is_err());
}

#[test]
fn a_link_finds_a_step_that_has_moved_and_reports_one_that_is_gone() {
    let source = Scopes.source("original-tie").unwrap();
    let link = source.along("1")["moments"][1]["link"].as_str().unwrap().to_owned();
    assert_eq!(source.along(&link.replacen('1', "0", 1))["moments"][1]["link"], link.as_str());
    for gone in ["1/9", "1/0.none", "1/é"] {
        let data = source.along(gone);
        assert!(moments(&data).len() == 2 && data["lost"].as_str().unwrap().starts_with("step 2 "), "{gone}");
    }
}

#[test]
fn a_counterexample_of_the_original_has_lanes_arrows_and_a_page() {
    let example = Scopes.run("original-tie", &RunOptions::default(), &mut |_| {}).counterexamples.remove(0);
    let mut arrows = 0;
    for (index, step) in example.steps.iter().enumerate() {
        let StepKind::Deliver { src, dst, label } = &step.kind else { continue };
        let sent = (dst.clone(), label.clone(), None);
        assert!(example.steps[..index].iter().any(|by| by.actor == *src && by.sends.contains(&sent)), "{step:?}");
        arrows += 1;
    }
    let WrittenFiles { page, svg } = written(&Scopes, &example);
    assert!(page.contains("Here is the bug") && svg.contains(">A = a client"));
    assert_eq!((svg.matches("svg-actor-timeline").count(), svg.matches("marker-end").count(), arrows), (3, 9, 9));
}

#[test]
fn every_witness_of_identity_has_a_path() {
    for scope in identity::scopes().into_iter().filter(|scope| scope.default) {
        let source = Scopes.source(scope.name).unwrap();
        for witness in &scope.witnesses {
            let steps = source.witness(witness).unwrap_or_else(|why| panic!("{}, {witness}: {why}", scope.name));
            let data = source.along(&steps);
            let (script, search) = moments(&data).split_at(scope.script.len() + 1);
            assert_eq!(
                (search.len(), &data["about"]["scripted"]),
                (steps.split_terminator('/').count(), &scope.script.len().into())
            );
            assert!(script.iter().all(|moment| moment["scripted"] == true && moment["link"].is_null()));
            assert!(search.iter().all(|moment| moment["say"].is_string() && broken(moment).is_empty()));
            if witness.ends_with("is fenced") {
                let hosts = moments(&data).last().unwrap()["nodes"].as_array().unwrap();
                assert!(hosts.iter().any(|host| host["role"] == "fenced"), "{}, {witness}", scope.name);
            }
        }
    }
}

#[test]
fn a_scope_of_level_2_shows_a_lease_that_expires() {
    let source = Scopes.source("leases-renewed").unwrap();
    let data = source.along(&source.witness("sometimes a lease expires").unwrap());
    let last = moments(&data).last().unwrap();
    assert!(last["say"].is_string() && broken(last).is_empty(), "{last}");
    assert!(last["step"]["changes"].to_string().contains("leases: 7 (renewal 274877906946) → nothing"), "{last}");
}

/// A scope that demands the recovery of a pair, although one of the two is removed.
fn wedged() -> IdentityScope {
    let mut scope = identity::find("removed-from-a-pair").unwrap();
    let removal = scope.script.pop().unwrap();
    scope.moves = vec![(2, vec![Action::Listen, removal])];
    scope.recovering = vec![0, 1];
    scope
}

#[test]
fn a_counterexample_of_identity_has_lanes_arrows_a_page_and_a_link() {
    let scope = wedged();
    let example = scope.run("", &RunOptions::default(), &mut |_| {}).counterexamples.remove(0);
    let [step] = &example.steps[..] else { panic!("{example:#?}") };
    assert!(step.actor == "host 0" && step.broke[0].starts_with("every-member-votes: "), "{step:?}");
    let data = scope.source("").unwrap().along(example.explore.strip_prefix("#/steps/0/").unwrap());
    let [.., before, last] = moments(&data) else { panic!("{data}") };
    assert_eq!((broken(before), broken(last)), (vec![], vec!["every-member-votes"]));
    assert_eq!(before["actions"][0]["idle"], "no effect");
    let WrittenFiles { page, svg } = written(&scope, &example);
    assert!(page.contains(&example.explanation));
    assert_eq!((svg.matches("svg-actor-timeline").count(), svg.matches("marker-end").count()), (2, 1));
}

#[test]
fn a_panic_in_a_script_of_identity_is_its_last_step() {
    let mut scope = wedged();
    scope.script.insert(1, Action::Stop(7));
    let example = scope.run("", &RunOptions::default(), &mut |_| {}).counterexamples.remove(0);
    let data = scope.source("").unwrap().along("");
    let [_, _, last] = moments(&data) else { panic!("{data}") };
    assert_eq!(broken(last), ["no-panic"]);
    assert!(written(&scope, &example).svg.contains("no-panic: index out of bounds"));
}

#[test]
fn a_scope_that_is_no_search_says_what_it_checks() {
    for alone in
        standalone::all().into_iter().filter(|it| !method_of(it.name, it.bounds).is_exhaustive() && it.ui().is_none())
    {
        let why = Scopes.begin(alone.name).unwrap_err();
        assert!(why.contains(alone.property) && !why.contains('\n'), "{why}");
    }
}
