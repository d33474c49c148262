//! Tests the warnings about the shared limits that clients reach over gRPC. The other limits are
//! tested in `monitoring/shared_limits.rs`.

use super::grpc::{Client, WATCH, message};
use crate::monitoring::shared_limits::{one_node, until_healthy, until_warned, used_fraction};
use paxos_harness::Cluster;

/// Asserts that the warning about leases begins with the first lease above four fifths of `max`.
fn assert_warned_of_leases(cluster: &Cluster, max: usize) {
    let client = Client::at(&cluster.http_addresses[0]);
    let four_fifths = max * 4 / 5;
    for granted in (0..four_fifths).step_by(250) {
        let grant = |_| client.begin("/etcdserverpb.Lease/LeaseGrant", message().with_number(1, 3600));
        let calls = Vec::from_iter((granted..four_fifths).take(250).map(grant));
        calls.into_iter().for_each(|mut call| drop(call.next().unwrap()));
    }
    until_healthy(cluster);
    client.grant(1);
    let finding = until_warned(cluster, "leases", "reuse its leases");
    assert!(finding["detail"].to_string().contains(&format!("{} of {max}", four_fifths + 1)), "{finding}");
    Client::at(&cluster.http_addresses[0]).grant(2);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn leases_are_reported_while_other_clients_still_get_one() {
    // A quarter of the quota, at 448 bytes each.
    assert_warned_of_leases(&one_node(&[], &["--memory-max-mib", "64"]), 37_449);
}

#[test]
fn the_memory_of_watches_is_reported_before_one_is_refused() {
    let cluster = one_node(&[], &["--memory-max-mib", "64"]);
    // One connection may not take four fifths of the share.
    let clients = Vec::from_iter((0..8).map(|_| Client::at(&cluster.http_addresses[0])));
    let mut streams = Vec::from_iter(clients.iter().map(|client| client.open(WATCH)));
    while used_fraction(&cluster, "streams") <= 0.82 {
        for stream in &mut streams {
            (0..20).for_each(|_| stream.send(message().with(1, message().with(1, "k"))));
            // Field 4 of the response is `canceled`.
            assert!((0..20).all(|_| stream.next().unwrap().number(4) == 0));
        }
    }
    until_warned(&cluster, "streams", "leaves watches open");
    drop(streams);
    drop(clients);
    until_healthy(&cluster);
}
