use super::fields::{LISTS, describe_fields};
use super::{Question, limits_in_explorer};
use crate::catalogues::kv::Scopes;
use crate::cli::Catalogue;
use crate::cli::subject::Subject;

const SCOPE: &str = "one-slot-two-ballots";

/// The number of steps to a state in which `expression` is true, after the steps `from`.
fn distance(from: &str, expression: &str) -> Result<usize, String> {
    let source = Scopes.source(SCOPE)?;
    let steps = source.questions().unwrap().find(from, expression, limits_in_explorer())?.into_path()?;
    Ok(steps.split('/').filter(|step| !step.is_empty()).count())
}

#[test]
fn the_path_to_a_state_is_a_shortest_one() {
    assert_eq!(distance("", "nodes.all(n, n.role == 'follower' && n.follows == -1)"), Ok(0));
    assert_eq!(distance("", "nodes.exists(n, n.role == ‘candidate’ && n.promised == 1.1)"), Ok(1));
    assert_eq!(distance("", "nodes.exists(n, n.leads)"), Ok(3));
    assert_eq!(distance("", "nodes.filter(n, n.leads).size() >= 2"), Ok(6));
    assert_eq!(distance("", "nodes.exists(a, nodes.exists(b, a != b && a.leads && b.leads))"), Ok(6));
    assert_eq!(distance("", "messages.exists(m, m.kind == 'promise' && m.to == 0 && m.ballot == 1.0)"), Ok(2));
    assert!(distance("", "chosen.exists(c, c.slot + 1 == 1 && c.value == 'A')").is_ok());
}

#[test]
fn a_search_goes_on_from_the_steps_that_it_is_given() {
    let subject = Subject::of_text(&Scopes, "ballots = 0,1\nclients = 0\nvalues = 2\nlose = heartbeats").unwrap();
    let source = subject.source().unwrap();
    let find =
        |from: &str, expression| source.questions().unwrap().find(from, expression, limits_in_explorer()).unwrap();
    let led = find("", "nodes[1].leads").into_path().unwrap();
    assert!(find(&led, "nodes[1].decided == 1").into_path().unwrap().starts_with(&led));
    let never = find(&led, "nodes[1].promised == 0").into_path().unwrap_err();
    assert!(never.starts_with("This never happens from here within the bounds"), "{never}");
}

#[test]
fn every_listed_field_has_a_value() {
    for list in &LISTS[..3] {
        let all = Vec::from_iter(list.fields().iter().map(|field| format!("has(it.{field})"))).join(" && ");
        assert!(distance("", &format!("{}.exists(it, {all})", list.name())).is_ok(), "{list:?}");
    }
}

#[test]
fn a_wrong_expression_is_refused_with_its_mistake_and_the_fields() {
    for (expression, mistake) in [
        ("", "an expression has 1 to"),
        ("nodes.exists(n, ", "this is not an expression of CEL"),
        ("false && nodes[0].leader", "there is no field `leader`"),
        ("replicas.size() > 0", "there is no list `replicas`"),
        ("nodes.exists(n, n.leads) && n.leads", "there is no list `n`"),
        ("nodes.exists(n, n.role == 'Leader')", r#"`role` is never "Leader": it is one of ["follower""#),
        ("messages.exists(m, 'Accept' != m.kind)", "`kind` is never"),
        ("nodes[0].ballot == '1.0'", "it is a number"),
        ("nodes[0].leads == 1", "it is true or false"),
        ("nodes.size()", "must be true or false, but it gives 3"),
        ("nodes[0].log[0].decided", "fails in a reachable state"),
        ("nodes.count(n, n.leads) > 1", "there is no list `n`"),
        (&format!("{}true{}", "(".repeat(900), ")".repeat(900)), "this is not an expression of CEL"),
        (&format!("{}1 > 0", "1 + ".repeat(400)), ""),
    ] {
        let error = distance("", expression).unwrap_err();
        assert!(error.contains(mistake) && error.ends_with(&describe_fields()), "{expression}: {error}");
    }
    assert!(distance("", &format!("{}1 > 0", "1 + ".repeat(15))).is_ok(), "the deepest one fits on a stack");
    assert!(Question::parse("nodes.map(n, {'a': n.log.map(e, e.value)})").is_ok());
}
