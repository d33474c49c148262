//! Finds each story, and asserts its point on the data that the page gets.

use super::lost_chunk::PROGRESS;
use super::stories::{LOST_CHUNK, STORIES};
use super::{Gallery, Layout, OPEN_MAX};
use crate::catalogues::kv::Scopes;
use crate::cli::{Catalogue, RunOptions};
use crate::explorer::server::Answer;
use crate::report::Verdict;
use serde_json::{Value, json};
use std::sync::LazyLock;
use tiny_http::Method;

/// One gallery for all tests, so that each story is searched once.
static GALLERY: LazyLock<Gallery<'static>> = LazyLock::new(|| Gallery::of(&Scopes));

fn data(url: &str) -> Value {
    match GALLERY.answer(&Method::Get, url) {
        Answer::Data(data) => data,
        other => panic!("{url}: {other:?}"),
    }
}

/// The states that the steps of a story lead to.
struct Path(Vec<Value>);

impl Path {
    fn of(name: &str) -> Path {
        let story = &data(&format!("/story/{name}/walk/data?steps="))["story"];
        Path::along(&format!("/story/{name}"), story["steps"].as_str().unwrap())
    }

    fn along(place: &str, steps: &str) -> Path {
        let data = data(&format!("{place}/walk/data?steps={steps}"));
        assert_eq!(data["lost"], Value::Null);
        let moments = data["moments"].as_array().unwrap().iter();
        let path = Path(moments.filter(|moment| moment["link"].is_string()).cloned().collect());
        for moment in &path.0 {
            let say = moment["say"].as_str().unwrap();
            assert!(say.starts_with(char::is_uppercase) && say.ends_with('.') && !say.contains(". "), "{say}");
        }
        path
    }

    /// The index of the first step whose sentence has `words`.
    fn says(&self, words: &str) -> usize {
        let all: Vec<&str> = self.0.iter().map(|moment| moment["say"].as_str().unwrap()).collect();
        all.iter().position(|say| say.contains(words)).unwrap_or_else(|| panic!("no `{words}` in {all:#?}"))
    }

    fn node(&self, step: usize, node: usize) -> &Value {
        &self.0[step]["nodes"][node]
    }

    fn last(&self) -> usize {
        self.0.len() - 1
    }

    fn chosen(&self, step: usize) -> Value {
        self.0[step]["chosen"].as_array().unwrap().iter().map(|slot| slot["values"].clone()).collect()
    }

    fn broken(&self, step: usize) -> Vec<&str> {
        crate::explorer::stepwise_tests::broken(&self.0[step])
    }
}

#[test]
fn each_story_is_short_and_can_be_left_and_only_the_bugs_end_in_a_violation() {
    for story in STORIES {
        let path = Path::of(story.name);
        assert!((8..=25).contains(&path.0.len()), "{}: {} steps", story.name, path.0.len());
        let expected = match story.name {
            "original" => vec!["agreement"],
            "bug" => vec![PROGRESS],
            _ => vec![],
        };
        assert_eq!(path.broken(path.last()), expected, "{}", story.name);
        let end = if story.name == "bug" { path.says("hangs on one message") } else { path.last() };
        assert!((0..end).all(|step| path.broken(step).is_empty()), "{}", story.name);

        let actions = path.0[0]["actions"].as_array().unwrap();
        let other = actions.iter().rfind(|action| action["does"] == true && action["link"] != path.0[1]["link"]);
        let steps = [&path.0[0]["link"], &other.unwrap()["link"]].map(|link| link.as_str().unwrap()).join("/");
        let left = Path::along(&format!("/story/{}", story.name), &steps);
        assert_ne!(left.0[1]["say"], path.0[1]["say"], "{}", story.name);
    }
}

#[test]
fn a_value_is_chosen_before_any_node_knows_it() {
    let path = Path::of("chosen");
    let step = path.says("A is chosen for slot 0 for ever");
    assert_eq!((path.chosen(step - 1), path.chosen(step)), (json!([]), json!([["A"]])));
    assert!((0..3).all(|node| path.node(step, node)["decided"] == 0));
    assert_eq!(path.node(path.last(), 1)["decided"], 1);
    assert!(path.0.iter().all(|moment| moment["step"]["actor"] != "node 2"));
}

#[test]
fn the_second_leader_proposes_the_value_of_the_first_and_its_own_comes_next() {
    let path = Path::of("duel");
    let step = path.says("must propose A for slot 0, not its own B: node 1 reports its vote for A");
    assert_eq!(path.chosen(step), json!([["A"]]));
    assert!([0, 2].iter().all(|node| path.node(step, *node)["role"] == "leads"));
    assert_eq!(path.chosen(path.last()), json!([["A"], ["B"]]));
    let ends = |moment: &Value| ["src", "dst"].map(|end| &moment["step"][end]).map(Value::to_string);
    assert!(path.0.iter().map(ends).any(|ends| ends == ["\"node 1\"", "\"node 2\""]));
    assert!(
        path.0.iter().map(ends).all(|ends| !["0", "2"].iter().all(|node| ends.iter().any(|end| end.contains(node))))
    );
}

#[test]
fn a_follower_serves_a_write_and_a_read_before_its_leader_decides() {
    let path = Path::of("shortcuts");
    assert!(path.says("passes the leader's vote on to itself") < path.says("names its next free slot at once"));
    assert_eq!([0, 1].map(|node| &path.node(path.last(), node)["decided"]), [2, 3]);
}

#[test]
fn a_vote_that_no_promise_reports_is_replaced() {
    let path = Path::of("too-late");
    let value = |step| &path.node(step, 0)["log"][0]["value"];
    assert_eq!((value(path.last() - 1), value(path.last())), (&json!("A"), &json!("B")));
    assert_eq!(path.chosen(path.last()), json!([["B"]]));
    let mut actions = path.0[path.says("it will refuse")]["actions"].as_array().unwrap().iter();
    let to_node_1 = |action: &&Value| action["dst"] == 1 && action["label"].as_str().unwrap().starts_with("accept(");
    assert!(actions.find(to_node_1).is_none_or(|action| action["does"] == false));
}

#[test]
fn a_decision_that_everybody_has_forgotten_is_found_again() {
    let path = Path::of("crash");
    let step = path.says("crashes and forgets that it led and that it had decided slot 0");
    assert!((0..3).all(|node| path.node(step, node)["decided"] == 0));
    assert!(step < path.says("must propose A for slot 0"));
    assert_eq!((path.chosen(path.last()), &path.node(path.last(), 2)["decided"]), (json!([["A"]]), &json!(1)));
}

#[test]
fn a_read_waits_for_the_write_that_was_answered_before_it() {
    let path = Path::of("read");
    let step = path.says("the read has to wait");
    assert!(path.says("its request is done") < step);
    assert_eq!(path.node(step, 2)["applied"], 2);
    assert_eq!(path.says("reads A"), path.last());
    assert!(path.0[path.last()]["step"]["label"].as_str().unwrap().contains("k=A"));
}

#[test]
fn a_node_gets_truncated_slots_as_a_snapshot() {
    let path = Path::of("snapshot");
    assert_eq!(path.node(path.says("by a snapshot"), 0)["first"], 3);
    assert_eq!(path.says("installs the complete snapshot"), path.last());
    let node = path.node(path.last(), 2);
    assert_eq!((&node["applied"], &node["log"]), (&json!(3), &json!([])));
}

#[test]
fn a_change_of_members_needs_the_promises_of_the_old_and_of_the_new_voters() {
    let path = Path::of("members");
    let step = path.says("a majority of the old voters, but that is not enough");
    assert_eq!(path.node(step, 0)["role"], "prepares");
    assert!(step < path.says("leads, with promises from nodes 0, 2 and 3"));
    assert!(
        path.says("still belongs to the old voters, nodes 0, 1 and 2") < path.says("the new voters, nodes 0, 1 and 3")
    );
}

#[test]
fn the_original_chooses_two_values() {
    let path = Path::of("original");
    assert_eq!(path.chosen(path.last())[0].as_array().unwrap().len(), 2);
}

#[test]
fn the_leader_of_the_bug_ignores_the_repeated_chunk() {
    let path = Path::of("bug");
    path.says("it has itself voted for A");
    let last = &path.0[path.last()];
    // A step lists no message that is in flight already, so the doubled pause shows the repetition.
    assert!(last["step"]["changes"][0].as_str().unwrap().ends_with("sent again after 2"));
    let mut actions = last["actions"].as_array().unwrap().iter();
    let chunk = actions.find(|action| action["label"].as_str().unwrap().contains("first part"));
    assert_eq!(chunk.unwrap()["idle"], "no effect");
    assert_eq!(path.node(path.last(), 1)["decided"], 2);
}

#[test]
fn a_scope_without_a_page_is_listed_without_a_link() {
    let index = GALLERY.index(Layout::Served);
    assert!(index.contains("wide-numbers") && !index.contains("wide-numbers/walk"));
}

#[test]
fn the_index_features_a_dozen_scopes_that_open() {
    assert_eq!(GALLERY.index(Layout::Served).matches("\"featured\":true").count(), 12);
    for name in super::FEATURED {
        assert_eq!(Scopes.begin(name), Ok(()), "{name}");
    }
}

#[test]
fn the_gallery_counts_the_scopes_of_the_check() {
    let all = Scopes.scopes().len();
    assert!(GALLERY.contents().ends_with(&format!(" {all} scopes")));
    assert!(GALLERY.index(Layout::Served).contains(&format!(" of {all} scopes are checked by default: ")));
}

#[test]
fn every_search_has_a_page_of_stateright() {
    let index = GALLERY.index(Layout::Served);
    for scope in crate::rules::scopes::standalone::all() {
        assert!(!index.contains(&format!("\"scope/{}/\"", scope.name)) || scope.ui().is_some(), "{}", scope.name);
    }
    for name in ["actor-model", "step-down", "disk-copied", "store-barriers", "original-tie"] {
        let answer = GALLERY.answer(&Method::Get, &format!("/scope/{name}/.states/0"));
        assert!(
            matches!(&answer, Answer::Other { status: 200, body: steps, .. } if steps.contains("outcome")),
            "{name}: {answer:?}"
        );
    }
}

#[test]
fn the_scope_of_the_bug_makes_progress_without_it() {
    let story = Path::of("bug");
    let links: Vec<&str> =
        story.0[..=story.says("hangs on one message")].iter().map(|moment| moment["link"].as_str().unwrap()).collect();
    let fixed = Path::along(&format!("/scope/{LOST_CHUNK}"), &links.join("/"));
    assert_eq!((fixed.0.len(), fixed.broken(fixed.last())), (links.len(), vec![]));
    let report = Scopes.run(LOST_CHUNK, &RunOptions { threads: 1, ..RunOptions::default() }, &mut |_| {}).report;
    let progress = report.properties.iter().find(|property| property.name == PROGRESS);
    assert_eq!((report.exhausted, progress.map(|property| property.verdict)), (true, Some(Verdict::Holds)));
}

#[test]
fn scopes_are_built_on_demand_and_only_a_few_are_kept() {
    let gallery = Gallery::of(&Scopes);
    for name in gallery.scopes().iter().map(|scope| &scope.name).take(OPEN_MAX + 1) {
        let answer = gallery.answer(&Method::Get, &format!("/scope/{name}/walk/data?steps="));
        assert!(matches!(answer, Answer::Data(data) if data["about"]["gallery"] == "../../"));
    }
    assert_eq!(gallery.open.lock().len(), OPEN_MAX);
    for url in [
        "/scope/none/walk",
        "/scope/wide-numbers/walk",
        "/story/none/walk",
        "/story",
        "/walk",
        "",
        "/scope/%ff%/walk/data",
    ] {
        assert!(matches!(gallery.answer(&Method::Get, url), Answer::Failure(404, _)), "{url}");
    }
}

#[test]
fn the_files_link_to_each_other_and_leave_other_files_alone() {
    let directory = tempfile::tempdir().unwrap();
    let other = directory.path().join("notes.html");
    std::fs::write(&other, "mine").unwrap();
    let index = std::fs::read_to_string(GALLERY.write(directory.path()).unwrap()).unwrap();
    for story in STORIES {
        let name = Layout::Files.story(story.name);
        let page = std::fs::read_to_string(directory.path().join(&name)).unwrap();
        assert!(index.contains(&name) && page.contains(story.moral) && page.contains("\"index.html\""), "{name}");
    }
    assert_eq!(std::fs::read_to_string(&other).unwrap(), "mine");
    let refused = GALLERY.write(&other.join("below")).unwrap_err();
    assert!(refused.starts_with("cannot write") && refused.contains("notes.html"), "{refused}");
}
