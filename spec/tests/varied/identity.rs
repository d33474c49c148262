//! Checks that scopes vary the fields of `model/consensus/src/identity/`.

use super::values::Layout;
use super::{Fields, NODE, ONLY_WIDTH, variants};
use paxos_consensus::identity::{Fence, History, Holder, Known, Origin, Refusal};
use paxos_spec::rules::scopes::identity;
use paxos_spec::rules::scopes::run::RunOptions;

const LAYOUT: Layout = Layout {
    roots: &["Record", "Handshake", "Verdict", "Abandoned"],
    opaque: &[],
    tuples: &["Handshake", "Registered", "Forced"],
    optional: &[],
    maps: &["pins"],
    types: &[("Testimony", &["Handshake.3"]), ("Pin", &["pins[].1"]), ("Holder", &["holder", "lost"])],
};

const BOUNDED: &[(&str, &str)] = &[
    ("Abandoned[].0", NODE),
    ("Abandoned[].1", "has 32 bits"),
    ("Handshake.0", NODE),
    ("Record.pins[].0", NODE),
    (".witness", NODE),
];

/// Small scopes that together vary every field that any scope of identity varies.
const SEARCHED: [&str; 10] = [
    "replaced-during-demotion",
    "first-node-replaced",
    "replaced-before-an-upgrade",
    "replaced-by-a-blank-store",
    "pair-lost-after-a-vote",
    "removed-from-a-pair",
    "removed-nodes-found",
    "foreign-cluster",
    "replaced-among-five",
    "repair-interrupted",
];

#[test]
fn every_field_of_records_and_handshakes_is_varied() {
    let mut fields = Fields::new(&LAYOUT);
    for name in SEARCHED {
        let scope = identity::find(name).unwrap();
        fields.add(name, || assert!(scope.search(&RunOptions::default(), None).report.exhausted));
    }
    ["cases::identity", ONLY_WIDTH].into_iter().for_each(|name| fields.add_standalone(name));
    let enums = [
        ("Record.origin", variants::<Origin>()),
        ("Record.fence", variants::<Fence>()),
        ("Holder", variants::<Holder>()),
        ("Testimony.origin", variants::<Origin>()),
        ("Testimony.history", variants::<History>()),
        ("Testimony.of_receiver", variants::<Known>()),
        ("Verdict", variants::<Refusal>()),
    ];
    fields.assert_varied(
        "identity-fields",
        &enums,
        BOUNDED,
        &[
            ("SecondCluster.witness", "only named in a message; no rule reads it"),
            ("lone_founder", "is written only if it is set; `storage-operator-forgets` sets it"),
            ("is_repairable", "is written only if it is true; `not-repaired` has both values"),
        ],
    );
}
