//! Checks that scopes vary the fields and constants of `model/store/`.

use super::values::Layout;
use super::{Fields, assert_constants, variants};
use paxos_spec::rules::scopes::standalone;
use paxos_store::{
    Caller, Command, ItemKey, Maintenance, Operation, Read, Relation, Request, Restore, RoleChange, SortOrder,
    SortTarget, TableItem, Target, TokenChange, UserChange, Versions, WithLease,
};

const LAYOUT: Layout = Layout {
    roots: &["Command", "Read", "Watch", "ItemKey", "Item"],
    // A remembered response is a copy of a reply, and bytes that are not text have parts.
    opaque: &["response", "key", "end", "value", "Value", "Get", "ItemKey.Deleted"],
    tuples: &[
        "name",
        "Head",
        "Declare",
        "declared[]",
        "Login",
        "AddUser",
        "SetPassword",
        "GiveRole",
        "TakeRole",
        "Grant",
        "Revoke",
    ],
    optional: &["idempotency_key"],
    maps: &[],
    types: &[
        ("Txn", &["Txn"]),
        ("Range", &["Range"]),
        ("Request", &["request"]),
        ("TableItem", &["table"]),
        ("Operation", &["success[]", "failure[]"]),
    ],
};

const EXCUSED: &[(&str, &str)] = &[
    (".checksum", "has 32 bits"),
    ("Command.RaiseFloor", "refused at level 2; see `store-below-level-2`"),
    ("Command.Write", "refused at level 2; see `store-below-level-2`"),
    (".index", "has 32 bits; `cases::store::capacity` reaches the largest revision, with 17"),
    (".level", "is 2 to 5, and stays so in a scope"),
    (".history_bytes", "**not covered**: more bits take 4 GiB of history"),
    ("Spared.bytes", "**not covered**: more bits take a write of 4 GiB"),
    ("LimitRequests.", "is below a ceiling, which `cases::store::quotas` has from both sides"),
    ("Quotas.requests.", "is below a ceiling, which `cases::store::quotas` has from both sides"),
    ("holders[].serial", "counts the changes of users, as `Users.last_serial` does"),
    ("accounts[].tokens", "a user has two at most"),
    (".account.tokens", "a user has two at most"),
];

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn every_field_of_requests_and_of_stored_items_is_varied() {
    let mut fields = Fields::new(&LAYOUT);
    let scopes = standalone::all().into_iter().filter(|it| it.default && it.property == "store-as-specified");
    let tests = crate::cases::store::TESTS.iter().map(|(name, _)| *name);
    scopes.map(|scope| scope.name).chain(tests).for_each(|name| fields.add_standalone(name));
    let enums = [
        ("Command", variants::<Command>()),
        ("Command.Call.caller", variants::<Caller>()),
        ("Command.Maintain", variants::<Maintenance>()),
        ("Request", variants::<Request>()),
        ("Request.Restore", variants::<Restore>()),
        ("Request.Roles.change", variants::<RoleChange>()),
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
    ];
    fields.assert_varied("fields", &enums, &[], EXCUSED);
}

#[test]
fn every_constant_has_a_mutant() {
    let exempt = [
        ("RETAIN_BY_AGE", "a marker"),
        ("LEVEL_MIN", "a name"),
        ("LINKED_RECORDS_MAX", "only decides how a watch of few keys finds its events"),
        ("NEWEST_LEVEL", "a name"),
        ("FEATURE_LEVEL_5", "a name; `memory-renewals-raise` tells the levels apart"),
        ("FEATURE_LEVEL_4", "a name; `store-owners` and `cluster-rebuilt` tell the levels apart"),
        ("FEATURE_LEVEL_3", "a name; `store-at-level-2` and `store-owners` tell the levels apart"),
        ("FEATURE_LEVEL_2", "a name; each scope begins with the raise to it"),
        ("LOWEST", "a bound below all positions"),
        ("ANONYMOUS_OWNER", "a marker"),
        ("RECORDS_PER_PAGE_MAX", "only decides how much memory the history takes"),
        ("TABLE_ITEM_MARKER", "a marker; the stores of the releases fix it"),
        ("POLL_COST_BYTES_PER_RECORD", "only decides where a batch of events ends"),
    ];
    assert_constants("constants", "model/store/src", &exempt);
}
