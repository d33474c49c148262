use super::{PathFile, follow, text};
use crate::catalogues::kv::Scopes;
use crate::cli::Catalogue;

const ELECTION: &str = "\
scope = one-slot-two-ballots

node 0: election timer
node 2: prepare(1.0) from node 0
node 0: promise(1.0, no votes) from node 2
";

fn followed(text: &str) -> super::Followed {
    follow(&*Scopes.source("one-slot-two-ballots").unwrap(), &PathFile::parse(text).unwrap().steps)
}

#[test]
fn a_file_is_written_as_it_was_read() {
    let data = Scopes.source("one-slot-two-ballots").unwrap().along(&followed(ELECTION).links());
    assert_eq!(data["moments"][3]["nodes"][0]["role"], "leads");
    assert_eq!(text(&data), ELECTION);
}

#[test]
fn a_path_through_a_scope_of_any_kind_survives_its_file() {
    for scope in ["original-tie", "disk-copied", "leases-renewed", "members-replaced", "varied-disks"] {
        let Ok(source) = Scopes.source(scope) else { panic!("{scope}") };
        let mut links = Vec::new();
        for turn in 0..6 {
            let actions = source.choices(&links.join("/"));
            let live = Vec::from_iter(actions.as_array().unwrap().iter().filter(|action| action["does"] == true));
            links.extend(live.get(turn * 5 % live.len().max(1)).map(|it| it["link"].as_str().unwrap().to_owned()));
        }
        let file = PathFile::parse(&text(&source.along(&links.join("/")))).unwrap();
        assert!(links.len() > 1 && file.header == [(1, format!("scope = {scope}"))], "{scope}");
        assert_eq!(follow(&*source, &file.steps).links(), links.join("/"), "{scope}");
    }
}

#[test]
fn a_file_as_people_type_it_names_the_same_steps() {
    let typed =
        "# mine\rNode 0 :  Election\r\n\tnode 2: prepare \r\n> it promises\n> at once\nnode 0: promise from Node 2";
    let path = followed(typed);
    assert_eq!((path.links(), &path.notes[..], &path.stuck), (followed(ELECTION).links(), &[][..], &None));
    assert_eq!(path.taken[1].1.as_deref(), Some("it promises at once"));
}

#[test]
fn a_step_that_has_changed_is_followed_and_one_without_effect_is_skipped() {
    let path = followed(&(ELECTION.replace("no votes", "slot 0: A in 0.0") + "node 0: promise from node 2"));
    assert_eq!(path.links(), followed(ELECTION).links());
    let notes = [
        "line 5: `node 0: promise(1.0, slot 0: A in 0.0) from node 2` is now `promise(1.0, no votes)`",
        "line 6: `node 0: promise from node 2` has no effect: it leads already",
    ];
    assert_eq!(path.notes, notes);
}

#[test]
fn a_step_that_cannot_be_taken_is_named_with_the_reason() {
    let stuck = |step: &str| followed(&format!("{ELECTION}{step}")).stuck.unwrap();
    let unsent = stuck("node 1: prepare(1.2) from node 2");
    assert!(unsent.starts_with("line 6: `node 1: prepare(1.2) from node 2` is not possible"), "{unsent}");
    assert!(unsent.contains("\n  node 1: prepare(1.0) from node 0"), "{unsent}");
    let beyond = "line 6: `node 0: resend timer` is beyond the bounds: nothing is sent again (--timers resend)";
    assert_eq!(stuck("node 0: resend timer"), beyond);
    assert!(PathFile::parse("\nelect").unwrap_err().starts_with("line 2: it must be NAME = VALUE, or a step"));
    assert_eq!(PathFile::parse("> a caption").unwrap_err(), "line 1: a caption must follow a step");
}
