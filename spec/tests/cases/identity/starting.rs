//! Cases of what a node concludes at its start from its store, and from changes to the addresses in
//! its configuration file.

use super::{Case, OTHER, OWN, Tables};
use paxos_consensus::identity::Origin::{Existing, Implicit};
use paxos_consensus::identity::{ABANDONED_MAX, Abandoned, Addresses, Dialer, Opened};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::registration::Registration;
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::scopes::fields;
use paxos_spec::rules::scopes::sequences::lists;

pub(super) fn cases(tables: &Tables<'_>) {
    records(tables);
    moves(tables);
    peers(tables);
}

fn records(tables: &Tables<'_>) {
    let t = tables.table("the origin, time, mark, admission by an early release, and number of recorded disks", |c| {
        let marked =
            if c.evidence.begins_at_level_1 { Durable::<Audit>::of_initial_member(1) } else { Durable::default() };
        let stored = Durable { decided: c.view.stored, ..marked };
        let mut record = c.record.clone();
        record.adopt(OWN, Opened::of(&stored, c.view.file == 0), 70);
        (
            record.origin,
            record.created,
            record.begins_at_level_1,
            record.is_admitted_by_release,
            record.peer_disk_ids.len(),
        )
    });
    t.is("the store has a record", (Implicit, 50, true, false, 1));
    let t = t.given(|c| c.record.store = OTHER);
    t.is("it has data, and no record", (Existing, 0, false, true, 1));
    let t = t.given(|c| _ = c.with_empty_store());
    t.is("it has the bootstrap mark", (Implicit, 70, true, false, 1));
    let t = t.given(|c| c.evidence.begins_at_level_1 = false);
    t.is("it is empty", (Implicit, 70, false, false, 1));
    t.case("its node joins", |c| c.view.file = 0, (Existing, 70, false, false, 1));
}

/// Starts node 0 with each of `files` in turn. In a file, each letter is the address of the node at
/// that position. Returns the dialing state after the last start, and whether all nodes had moved.
fn started(case: &Case, files: &[&str]) -> (Dialer, bool) {
    let (mut last, mut abandoned) = Default::default();
    let start = |file: &&str| {
        let file: Addresses = (0..).zip(file.chars().map(String::from)).collect();
        Dialer::start((0, file), (&mut last, &mut abandoned), (case.view.history, case.view.settings.as_deref()))
    };
    let mut starts: Vec<_> = files.iter().map(start).collect();
    fields::note("Abandoned", || &abandoned);
    starts.pop().unwrap_or_default()
}

/// Returns those of the addresses `a`, `b` and `c` that the node dials.
fn dialed_addresses(dialing: &Dialer) -> String {
    (0..).zip("abc".chars()).filter(|(node, at)| dialing.calls(*node, &at.to_string())).map(|(_, at)| at).collect()
}

fn register(case: &mut Case, addresses: [&str; 3]) {
    let known = |(node, rpc): (usize, &str)| (node.into(), Registration { rpc: rpc.into(), ..Registration::default() });
    case.settings().registered = (0..).zip(addresses).map(known).collect();
}

fn moves(tables: &Tables<'_>) {
    let t = tables.table("the old addresses that are dialed, and whether all nodes have moved", |c| {
        let (dialing, have_all_moved) = started(c, c.files);
        (dialed_addresses(&dialing), have_all_moved)
    });
    let stays = || ("abc".to_string(), false);
    let files: [&[&str]; 5] = [&["xyz"], &["abc", "abc"], &["abc", "xbc"], &["abc", "ayz"], &["abc", "xyc"]];
    for files in files {
        t.case("not all nodes have moved", |c| c.files = files, stays());
    }
    for moved in (2..=5).flat_map(|nodes| lists(&[false, true], nodes)) {
        let new =
            String::from_iter(moved.iter().zip('a'..).map(|(has, at)| if *has { at.to_ascii_uppercase() } else { at }));
        let old = new.to_lowercase();
        let have_all = !moved.contains(&false);
        for files in [&[&*old, &new][..], &[&old, &new, &new]] {
            let abandoned = started(Case::healthy().at_level_0(), files).0.abandoned().len();
            tables.expect(&files, "how many addresses are abandoned", abandoned, usize::from(have_all) * moved.len());
        }
    }
    t.case("all nodes have moved", |c| c.files = &["abc", "xyz"], (String::new(), true));
    t.case("the node restarts", |c| c.files = &["abc", "xyz", "xyz"], (String::new(), false));
    t.case("a peer moves back", |c| c.files = &["abc", "xyz", "xbz"], ("b".into(), false));
    t.case("the file names no peer", |c| c.files = &["a", "a"], stays());
    t.case("the file names no peer, and the node has moved", |c| c.files = &["a", "x"], (String::new(), false));
    t.case(
        "the file names no peer, and the node moves and restarts",
        |c| c.files = &["a", "x", "x"],
        (String::new(), false),
    );
    t.case("only a removed node stays", |c| c.members(&[0, 1], &[]).files = &["abc", "xyc"], ("c".into(), true));
    t.case("at level 0", |c| c.at_level_0().files = &["abc", "xyz"], (String::new(), true));
    let first = t.given(|c| c.files = &["xy"]);
    first.case("only the log has the old addresses", |c| register(c, ["a", "b", "c"]), (String::new(), true));
    first.case("the log has empty addresses", |c| register(c, [""; 3]), stays());
    let moved = t.given(|c| c.files = &["abc", "xyz"]);
    moved.case("the log has the new address of a peer", |c| register(c, ["a", "y", "c"]), stays());
}

fn peers(tables: &Tables<'_>) {
    let t = tables.table("whether a peer's addresses are news, twice; whether a wait ends; what is then dialed", |c| {
        let mut dialing = started(c, c.files).0;
        let advertised = started(c, &["ab", "xy"]).0.abandoned_to_advertise();
        ([dialing.follow(&advertised), dialing.follow(&advertised)], dialing.listened(), dialed_addresses(&dialing))
    });
    t.case("the node has not moved", |c| c.files = &["a"], ([false; 2], false, "abc".into()));
    t.case("it is new", |c| c.with_empty_store().files = &["x"], ([true, false], false, "c".into()));
    t.case("it has moved, and knows no peer", |c| c.files = &["a", "x"], ([true, false], true, "c".into()));

    let t = tables.table("whether a call ends the wait", |c| started(c, c.files).0.end_wait_for_incoming_dial());
    t.case("the node has moved, and registers its address itself", |c| c.files = &["a", "x"], false);

    let t = tables.table("under etcd's flags: whether time ends the wait, it lasts, a call ends it, it lasts", |c| {
        let mut dialing = started(c, c.files).0;
        dialing.require_dial_after_move(0.into(), c.clone().settings());
        [
            dialing.listened(),
            dialing.awaits_incoming_dial(),
            dialing.end_wait_for_incoming_dial(),
            dialing.awaits_incoming_dial(),
        ]
    });
    let t = t.given(|c| c.files = &["a", "x"]);
    let by_time = [true, false, false, false];
    let by_call = [false, true, true, false];
    let has_store = |c: &mut Case, node: usize, store: &str| {
        c.settings().registered.push((node.into(), Registration { store: store.into(), ..Registration::default() }));
    };
    t.case("only the node itself has run", |c| has_store(c, 0, "a"), by_time);
    t.case("a peer was added, and has not run", |c| has_store(c, 1, ""), by_time);
    t.case("a removed peer has run", |c| has_store(c, 3, "d"), by_time);
    let t = t.given(|c| has_store(c, 2, "c"));
    t.is("a peer has run", by_call);
    t.case("the node has not moved", |c| c.files = &["a", "a"], [false; 4]);
    let t = tables.table("under etcd's flags: whether time ends the wait at node 0, 1 and 2", |c| {
        [0, 1, 2].map(|own: usize| {
            let mut dialing = started(c, &["a", "x"]).0;
            dialing.require_dial_after_move(own.into(), c.clone().settings());
            dialing.listened()
        })
    });
    for node in 0..3 {
        t.case(&format!("only node {node} has run"), |c| has_store(c, node, "s"), [0, 1, 2].map(|own| own == node));
    }

    let t = tables.table("whether node 1 is verified at an abandoned address; what is then dialed, and saved", |c| {
        let mut dialing = started(c, &["abc", "xyz"]).0;
        (dialing.met_at(1, c.files[0]), dialed_addresses(&dialing), dialing.abandoned().len())
    });
    t.case("it has moved back", |c| c.files = &["b"], (true, "b".into(), 2));
    t.case("it is where another node was", |c| c.files = &["c"], (false, String::new(), 3));

    let t = tables.table("whether a new node accepts two more addresses, and how many it advertises", |c| {
        let addresses = |node, count| (0..count).map(|digest| (node, digest)).collect::<Abandoned>();
        let mut dialing = started(c.clone().with_empty_store(), &["a"]).0;
        dialing.follow(&addresses(1, c.view.applied as u32));
        (dialing.follow(&addresses(2, 2)), dialing.abandoned_to_advertise().len())
    });
    t.case("it has capacity for one", |c| c.view.applied = ABANDONED_MAX as u64 - 1, (true, ABANDONED_MAX));
    t.case("it has no capacity left", |c| c.view.applied = ABANDONED_MAX as u64, (false, ABANDONED_MAX));
}
