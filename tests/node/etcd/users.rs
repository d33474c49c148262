//! Tests that every gRPC call checks the caller's permissions.

use super::grpc::{Client, PUT, RANGE, WATCH, message};
use super::one_node;
use crate::access::security::{node, tls};
use crate::access::users;
use paxos_harness::{Cluster, text};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

#[test]
fn a_token_is_the_password_and_every_call_needs_one() {
    let cluster = one_node();
    let anonymous = Client::at(&cluster.http_addresses[0]);
    let login =
        |name, token: &str| anonymous.call("/etcdserverpb.Auth/Authenticate", message().with(1, name).with(2, token));
    assert_eq!(login("shop", "any"), Err((9, "etcdserver: authentication is not enabled".into())));
    let admin = users::Client::admin(&cluster);
    let token =
        admin.expect_ok("PUT", "/users/shop", r#"{"rights": ["write:shop/"]}"#)["token"].as_str().unwrap().to_owned();
    assert_eq!([login("shop", "wrong"), login("admin", &token)].map(|it| it.unwrap_err().0), [3, 3]);
    let shop = anonymous.with("token", &login("shop", &token).unwrap().text(2));
    shop.put("shop/a", "v");
    shop.grant(1);

    let secret = || message().with(1, "secret");
    let nothing = message;
    let leader = || message().with(1, message().with(2, "secret"));
    let with_lease = || secret().with_number(2, 1);
    let url = || message().with_number(1, 0x1000).with(2, "http://127.0.0.1:1");
    for (path, request, is_for_any_user) in [
        (RANGE, secret(), false),
        (PUT, secret(), false),
        ("/etcdserverpb.KV/DeleteRange", secret(), false),
        ("/etcdserverpb.KV/Txn", message().with(3, message().with(1, secret())), false),
        ("/etcdserverpb.KV/Compact", nothing(), false),
        ("/etcdserverpb.Lease/LeaseGrant", nothing(), true),
        ("/etcdserverpb.Lease/LeaseKeepAlive", nothing(), true),
        ("/etcdserverpb.Lease/LeaseTimeToLive", nothing(), true),
        ("/etcdserverpb.Lease/LeaseLeases", nothing(), true),
        ("/v3lockpb.Lock/Lock", with_lease(), false),
        ("/v3lockpb.Lock/Unlock", secret(), false),
        ("/v3electionpb.Election/Campaign", with_lease(), false),
        ("/v3electionpb.Election/Proclaim", leader(), false),
        ("/v3electionpb.Election/Resign", leader(), false),
        ("/v3electionpb.Election/Leader", secret(), false),
        ("/v3electionpb.Election/Observe", secret(), false),
        ("/etcdserverpb.Cluster/MemberList", nothing(), true),
        ("/etcdserverpb.Cluster/MemberAdd", message().with(1, "http://127.0.0.1:1"), false),
        ("/etcdserverpb.Cluster/MemberRemove", url(), false),
        ("/etcdserverpb.Cluster/MemberUpdate", url(), false),
        ("/etcdserverpb.Maintenance/Status", nothing(), true),
        ("/etcdserverpb.Maintenance/Alarm", nothing(), true),
        ("/etcdserverpb.Maintenance/Hash", nothing(), false),
        ("/etcdserverpb.Maintenance/HashKV", nothing(), false),
        ("/etcdserverpb.Maintenance/MoveLeader", url(), false),
        ("/etcdserverpb.Maintenance/Defragment", nothing(), false),
        ("/etcdserverpb.Maintenance/Snapshot", nothing(), false),
        ("/etcdserverpb.KV/RangeStream", secret(), false),
        ("/etcdserverpb.Lease/LeaseRevoke", message().with_number(1, 1), true),
    ] {
        let code = |client: &Client| client.call(path, request.clone()).err().map(|(code, _)| code);
        assert_eq!(anonymous.call(path, request.clone()), Err((3, "etcdserver: user name is empty".into())), "{path}");
        let expected = (Some(16), (!is_for_any_user).then_some(7));
        assert_eq!((code(&anonymous.with("token", "wrong")), code(&shop)), expected, "{path}");
    }

    // An anonymous client learns that it must log in, but not the revision.
    let auth_status = |client: &Client| {
        let answer = client.call("/etcdserverpb.Auth/AuthStatus", nothing());
        answer.map(|it| (it.number(2), it.revision() > 0)).map_err(|(code, _)| code)
    };
    let clients = [&shop, &anonymous, &anonymous.with("token", "wrong")];
    assert_eq!(clients.map(auth_status), [Ok((1, true)), Ok((1, false)), Err(16)]);

    let mut stream = shop.open(WATCH);
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    for (key, why) in [("secret", denied), ("shop/a", "")] {
        stream.send(message().with(1, message().with(1, key)));
        assert_eq!(stream.next().unwrap().text(6), why);
    }
    admin.expect_ok("PUT", "/users/shop", r#"{"rights": ["write:other/"]}"#);
    admin.expect_ok("PUT", "/kvstore/shop/a", r#"{"val": "not for shop"}"#);
    let last = stream.next().unwrap();
    assert_eq!((last.number(4), last.text(6), last.all(11).len()), (1, denied.into(), 0));
}

#[test]
fn with_tls_alpn_selects_http_2_and_plaintext_clients_are_advised_to_use_https() {
    const SCRIPT: &str = include_str!("alpn.py");
    let mut cluster = Cluster::new(1, &[("tls", tls("required", "required"))]);
    node(&cluster, &["certs", "config.json"]);
    cluster.start(0);
    let ran = Command::new("python3")
        .args(["-c", SCRIPT, &cluster.http_addresses[0]])
        .current_dir(&cluster.directory)
        .output();
    let ran = ran.unwrap();
    // Frame 4 is SETTINGS.
    assert_eq!(text(&ran.stdout), "h2 frame 4\nh2 frame 4\n", "{}", text(&ran.stderr));
    // The node closes such a connection after a second, which a slow client may miss.
    let ask = || Client::at(&cluster.http_addresses[0]).call(RANGE, message()).err().filter(|(code, _)| *code != -1);
    let refused = paxos_harness::until("an answer", || catch_unwind(AssertUnwindSafe(ask)).ok()?);
    assert!(refused.0 == 14 && refused.1.contains("https://"), "{refused:?}");
}

#[test]
fn allowed_renewals_succeed_in_a_batch_with_a_denied_one() {
    let cluster = one_node();
    let anonymous = Client::at(&cluster.http_addresses[0]);
    for (id, key) in [(1, "shop/a"), (2, "secret"), (3, "shop/b")] {
        anonymous.grant(id);
        anonymous.call(PUT, message().with(1, key).with_number(3, id)).unwrap();
    }
    let user = users::Client::admin(&cluster).expect_ok("PUT", "/users/shop", r#"{"rights": ["write:shop/"]}"#);
    let shop = anonymous.with("token", user["token"].as_str().unwrap());
    let mut renewals = shop.open("/etcdserverpb.Lease/LeaseKeepAlive");
    // The three messages are in one frame, so they arrive together.
    renewals.send_bytes([1, 2, 3].map(|id| [0, 0, 0, 0, 2, 8, id]).concat(), false);
    let answers = [(); 3].map(|()| renewals.next().map(|it| (it.number(2), it.number(3))).map_err(|status| status.0));
    assert_eq!(answers, [Ok((1, 600)), Ok((3, 600)), Err(7)]);
}

/// While such a request waited in the log, the voters would not renew the lease in memory.
#[test]
fn a_request_for_the_lease_of_another_user_is_denied_before_it_is_proposed() {
    const ROUNDS: u64 = 20;
    let cluster = one_node();
    let anonymous = Client::at(&cluster.http_addresses[0]);
    anonymous.grant(1);
    anonymous.call(PUT, message().with(1, "secret").with_number(3, 1)).unwrap();
    let admin = users::Client::admin(&cluster);
    let user = admin.expect_ok("PUT", "/users/shop", r#"{"rights": ["write:shop/"]}"#);
    let shop = anonymous.with("token", user["token"].as_str().unwrap());
    let decided = || admin.expect_ok("GET", "/status", "")["decided"].as_u64().unwrap();
    let before = decided();
    for _ in 0..ROUNDS {
        assert_eq!(shop.call("/etcdserverpb.Lease/LeaseRevoke", message().with_number(1, 1)).unwrap_err().0, 7);
        assert_eq!(shop.call(PUT, message().with(1, "shop/a").with_number(3, 1)).unwrap_err().0, 7);
    }
    assert!(decided() - before < ROUNDS, "only the node's own upkeep should reach the log");
}
