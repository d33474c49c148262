//! Checks that scopes vary the fields of the replica and of its small store, and the constants of
//! `model/consensus/`.

use super::values::Layout;
use super::{Fields, NODE, ONLY_WIDTH, assert_constants, variants};
use paxos_consensus::kv::{Command, Query};
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::message::{Act, Done, Entry, Operation, Outcome, Refusal, Request, Uncertainty};
use paxos_consensus::replica::registration::Promotion;
use paxos_consensus::replica::settings::Change;
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotKey};
use paxos_engine::Random;
use paxos_spec::rules::properties::effect::digest;
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::{Variation, catalogue, fields};
use stateright::Model;
use std::collections::BTreeSet;

const LAYOUT: Layout = Layout {
    roots: &["Message", "Durable", "Act", "Done", "Registrations", "Command", "Query", "Item"],
    // These belong to the state machine.
    opaque: &["Apply", "Applied", "Read", "LocalRead", "answer", "SnapshotKey.Item", "SnapshotItem.Item"],
    tuples: &["Write.session", "owner", "Snapshot", "Item"],
    optional: &["arriving", "Write.session", "owner"],
    maps: &["accepted", "log"],
    types: &[
        ("Entry", &["entry", "entries[]", "log[].1"]),
        ("Operation", &["Batch[]", "operations[]"]),
        ("Act", &["act"]),
        ("Done", &["outcome.Done", "SnapshotItem.Done"]),
        ("Settings", &["RaiseLevel", "settings", "SnapshotItem.Settings"]),
        ("Registrations", &["registered"]),
        ("Registration", &["registration", "Registrations[].1"]),
        ("Snapshot", &["snapshot", "executor"]),
        ("SnapshotKey", &["after", "pieces[].0", "Snapshot.1[].0"]),
        ("SnapshotItem", &["pieces[].1", "Snapshot.1[].1"]),
    ],
};

const SETTING: &str = "`settings-operations` has its limit from both sides";
const BOUNDED: &[(&str, &str)] = &[
    (".node", NODE),
    (".origin", NODE),
    (".members[].0", NODE),
    (".HandOver.to", NODE),
    (".Replaces", NODE),
    (".owner.0", NODE),
    (".next_number", NODE),
    ("Registrations[].0", NODE),
    (".configurations[].1[].0", NODE),
    (".configurations[].", SETTING),
    (".configurations", "a change of members keeps two"),
    (".ChangeSettings[].", SETTING),
    (".horizon", SETTING),
    (".snapshot_every", SETTING),
    (".window", SETTING),
    (".level", "counts the feature levels"),
    (".position", "counts the operations of one entry"),
    (".timeout_ms", "has 32 bits"),
];

/// Scopes that together vary every field that any scope of replicas varies.
const OF_REPLICAS: &[&str] = &[
    "commands",
    "full-of-bytes",
    "hole",
    "busy",
    "refusals",
    "superseded",
    "strangers",
    "sessions-in-a-batch",
    "session-lost",
    "node-session-lost",
    "late-and-early",
    "handed-over",
    "level-not-supported",
    "snapshot-resent",
    "snapshot-for-candidate",
    "two-answers-past-a-snapshot",
    "promise-of-a-lost-disk-in-a-snapshot",
    "removed-node-reads",
    "next-round",
    "local-reads",
    "barriers",
    "overtaken",
    "limits-short",
    "forwarding",
    "disk-replaced",
    "reads-by-turns",
    "pre-vote",
    "snapshot-under-writes",
    "two-lives",
    "session-in-snapshot",
];
const STATES_MAX: usize = 2500;
const STANDALONE: [&str; 7] = [
    "key-value-machine",
    "settings-operations",
    "cases::member_roles",
    "cases::upgrades",
    "states-that-differ",
    "cases::replica",
    ONLY_WIDTH,
];

/// Notes what is sent and stored in the script of a scope, and in up to [`STATES_MAX`] of its
/// states.
fn search(name: &str) {
    let scope = catalogue::find(name).unwrap();
    for step in scope.begin(None).unwrap().steps {
        step.sends.iter().for_each(|(_, message)| fields::note("Message", || message));
        step.after.stored.iter().for_each(|stored| fields::note("Durable", || stored));
    }
    let system = scope.system(Variation::default()).unwrap();
    let mut visited = BTreeSet::new();
    let mut locals = BTreeSet::new();
    let mut messages = BTreeSet::new();
    let mut stack = system.init_states();
    let mut random = Random::new(1, 0);
    while !stack.is_empty() && visited.len() < STATES_MAX {
        // Now and then the search goes on elsewhere, or it would see only the ends of one run.
        let index = if random.next_below(40) == 0 { random.next_below(stack.len()) } else { stack.len() - 1 };
        let state = stack.swap_remove(index);
        if !visited.insert(digest(&state)) {
            continue;
        }
        let view = system.view(&state);
        for local in view.locals().filter(|local| locals.insert(view.local_number(local.node))) {
            local.stored.iter().for_each(|stored| fields::note("Durable", || stored));
        }
        let new = view.messages().filter(|envelope| messages.insert(std::ptr::from_ref(*envelope)));
        new.for_each(|envelope| fields::note("Message", || &envelope.msg));
        let mut next = system.next_states(&state);
        while !next.is_empty() {
            stack.push(next.swap_remove(random.next_below(next.len())));
        }
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn every_field_of_messages_and_of_the_durable_state_is_varied() {
    let mut fields = Fields::new(&LAYOUT);
    OF_REPLICAS.iter().for_each(|name| fields.add(name, || search(name)));
    STANDALONE.into_iter().for_each(|name| fields.add_standalone(name));
    let enums = [
        ("Message", variants::<Msg>()),
        ("Message.Request.request", variants::<Request<(), ()>>()),
        ("Message.Reply.outcome", variants::<Outcome<(), ()>>()),
        ("Message.Reply.outcome.Refused", variants::<Refusal>()),
        ("Message.Reply.outcome.Unknown", variants::<Uncertainty>()),
        ("Entry", variants::<Entry<()>>()),
        ("Operation", variants::<Operation<()>>()),
        ("Act", variants::<Act<()>>()),
        ("Act.ChangeSettings[]", variants::<Change>()),
        ("Act.ChangeMembers.members[].1", variants::<Role>()),
        ("Done", variants::<Done<()>>()),
        ("Registration.promotion", variants::<Promotion>()),
        ("SnapshotKey", variants::<SnapshotKey<()>>()),
        ("SnapshotItem", variants::<SnapshotItem<(), ()>>()),
        ("Command", variants::<Command>()),
        ("Query", variants::<Query>()),
    ];
    fields.assert_varied("consensus-fields", &enums, BOUNDED, &[]);
}

#[test]
fn every_constant_has_a_mutant() {
    let exempt = [
        ("FORMAT", "labels traces; no replica reads it"),
        ("CLUSTER_NAME_BYTES_MAX", "only the lengths of the prefixes are computed from it"),
        ("UNLIMITED", "is no number, but the report of no limit"),
        ("CLIENT", "a marker"),
        ("ENCODING_FORMAT", "is no number, but an encoding"),
        ("COMMAND_MAX", "limits only the values of embedded machines"),
        ("ITEM_MAX", "limits only the values of embedded machines"),
        ("MESSAGE_NESTING_LEVELS", "limits the values of embedded machines; no replica reads it"),
        ("EMPTY_ELEMENTS_MAX", "limits the values of embedded machines; no replica reads it"),
    ];
    assert_constants("consensus-constants", "model/consensus/src", &exempt);
}
