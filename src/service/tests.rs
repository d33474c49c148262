//! Tests of the service without an API in front of it: authorization, the gate, deadlines
//! and local backups.

use super::node::{Node, NodeEnvironment};
use super::request::Credentials;
use super::*;
use crate::service::request::tokens::hash;
use crate::service::upkeep::leases::Timers;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use metrics_exporter_prometheus::PrometheusBuilder;
use paxos_consensus::kv::Entry;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Act;
use paxos_runtime::MessageOf;
use paxos_runtime::cluster::Member;
use paxos_runtime::node::WaitMode;
use paxos_runtime::node::deadlines::DefaultTimeout;
use paxos_runtime::node::{self, NodeHandle, Peers, Settings};
use paxos_runtime::storage::Store as _;
use paxos_runtime::storage::memory::MemoryStore;
use paxos_store::{FirstToken, KeyRange, Mvcc, Range, Request, WithLease};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

struct NoPeers;

impl Peers<Mvcc> for NoPeers {
    fn send(&self, _: Id, _: MessageOf<Mvcc>) {}
}

/// Starts a single-node cluster.
fn start() -> NodeHandle<Mvcc> {
    start_at_level(1, paxos_store::LEVEL_MIN)
}

/// Starts node 0 of a cluster with `voters` voters. The node is not connected to any peer.
fn start_at_level(voters: usize, level: u32) -> NodeHandle<Mvcc> {
    let configuration = Configuration::of_voters(voters);
    let options = Options::default();
    let settings = Settings { id: Id::from(0), configuration, options, inputs_max: 64 };
    let mut store = MemoryStore::of_machine("c", 0);
    store.commit(&Arc::new(Durable::of_initial_member_at(1, level))).expect("it has space");
    node::fake::start_loop(settings, store, Arc::new(NoPeers), None).expect("it starts").0
}

/// Returns a service for the node behind `link`, and the sender that stops it.
fn service_of(link: NodeHandle<Mvcc>) -> (Service, watch::Sender<bool>) {
    service_with_members(0, link)
}

fn service_with_members(voters: usize, link: NodeHandle<Mvcc>) -> (Service, watch::Sender<bool>) {
    let members = vec![Member::default(); voters];
    let started = Instant::now().into_std();
    let about = About { node: 0, cluster: "c".into(), store: "s".into(), members, data: "/".into(), started };
    let (stop, stopped) = watch::channel(false);
    let node = Node::new(link, about, NodeEnvironment::default(), stopped);
    (
        Service::from_node(
            node,
            Timers::default(),
            PrometheusBuilder::new().build_recorder().handle(),
            &Default::default(),
        ),
        stop,
    )
}

fn context(caller: &Caller) -> Context<'_> {
    Context {
        caller,
        deadline: Instant::now() + Duration::from_secs(60),
        waiter: WaitMode::FixedDeadline,
        session: None,
    }
}

async fn raise_level(service: &Service, level: u32) {
    let settings = paxos_consensus::replica::settings::Settings { level, ..(*service.node.deployment.file).clone() };
    let deadline = Instant::now() + Duration::from_secs(60);
    service.node.submit_in_temporary_session(deadline, Act::RaiseLevel(settings.into())).await.expect("it is raised");
}

/// Calls every operation of the service. Returns the name of each operation with its error, or with
/// `None` if it succeeded. The readiness check is left out, because it needs no token.
async fn errors_of_all_operations(service: &Service, context: &Context<'_>) -> Vec<(&'static str, Option<Error>)> {
    let key = Key::new("k").expect("a key");
    let how = MembershipChangeOptions::default();
    let local = Consistency::Local;
    let write = WriteRequest {
        key: key.clone(),
        val: "v".into(),
        ver: None,
        lease: WithLease::None,
        condition: None,
        idempotency_key: None,
    };
    let session = "1.0".parse().expect("a session");
    let entries = [Entry { key: "k".into(), val: "v".into(), ver: 1 }];
    let new = NewMember { rpc: String::new(), http: None, role: None, replaces: None };
    let settings = BTreeMap::new();
    let operations: Vec<(&str, BoxFuture<'_, Option<Error>>)> = vec![
        ("get", service.store.get(context, &key, local).map(Result::err).boxed()),
        ("wait_for_change", service.watches.wait_for_change(context, &key, 0, local).map(Result::err).boxed()),
        ("list", service.store.list(context, b"", b"", 1, local).map(Result::err).boxed()),
        ("write", service.store.write(context, write).map(Result::err).boxed()),
        ("call", service.store.execute_request(context, Request::Revoke(1), None).map(Result::err).boxed()),
        ("range", service.store.range(context, Range::of(KeyRange::all()), local).map(Result::err).boxed()),
        ("enforce_permissions", service.users.set_permissions_enforced(context, false).map(Result::err).boxed()),
        ("open_session", service.store.open_session(context).map(Result::err).boxed()),
        ("end_session", service.store.end_session(context, &session).map(Result::err).boxed()),
        (
            "backup",
            service.backups.start_backup(context, BackupFormat::Keys, Default::default()).map(Result::err).boxed(),
        ),
        (
            "backup of format 2",
            service.backups.start_backup(context, BackupFormat::Full, Default::default()).map(Result::err).boxed(),
        ),
        ("begin_restore", service.backups.begin_restore(context, 1).map(Result::err).boxed()),
        ("restore_leases", service.backups.restore_leases(context, vec![]).map(Result::err).boxed()),
        ("restore_records", service.backups.restore_records(context, vec![]).map(Result::err).boxed()),
        (
            "end_restore",
            service.backups.finish_restore(context, Vec::new(), Default::default(), false).map(Result::err).boxed(),
        ),
        ("restore_entries", service.backups.restore_entries(context, &entries).map(Result::err).boxed()),
        ("restore_floor", service.backups.restore_version_floor(context, 1).map(Result::err).boxed()),
        ("status", service.monitor.status(context, true).map(Result::err).boxed()),
        ("diagnosis", service.monitor.diagnose(context, |_| Default::default()).map(Result::err).boxed()),
        ("metrics", service.monitor.metrics(context).map(Result::err).boxed()),
        ("settings", service.cluster.settings(context).map(Result::err).boxed()),
        ("change_settings", service.cluster.change_settings(context, &settings).map(Result::err).boxed()),
        ("upgrade", service.cluster.upgrade_feature_level(context).map(Result::err).boxed()),
        ("move_leader", service.cluster.move_leader(context, None).map(Result::err).boxed()),
        ("members", service.cluster.members(context, false).map(Result::err).boxed()),
        ("add_member", service.cluster.add_member(context, new, how).map(Result::err).boxed()),
        ("set_role", service.cluster.set_role(context, 0, Role::Learner, how).map(Result::err).boxed()),
        ("set_addresses", service.cluster.set_addresses(context, 0, None, None, how).map(Result::err).boxed()),
        ("remove_member", service.cluster.remove_member(context, 0, how).map(Result::err).boxed()),
        ("users", service.users.users(context).map(Result::err).boxed()),
        ("set_user", service.users.set_user(context, "x", Some(vec![]), TokenAction::Keep).map(Result::err).boxed()),
        ("remove_user", service.users.remove_user(context, "admin").map(Result::err).boxed()),
        ("remove_all_users", service.users.remove_all_users(context).map(Result::err).boxed()),
    ];
    let mut errors = Vec::new();
    for (name, operation) in operations {
        errors.push((name, operation.await));
    }
    errors
}

#[tokio::test]
async fn every_operation_refuses_a_caller_without_credentials_or_permission() {
    let node = start();
    let (service, _stop) = service_of(node.clone());
    let refusals = async {
        let number = "1".into();
        let name = "admin".into();
        let secret = "s".into();
        let first = FirstToken { node: 0, number, name, hash: hash("secret").into(), secret, enforce: true };
        while first_token::add_first_token(&service.node, first.clone()).await.is_err() {}
        let admin = Caller::new(Credentials::Token("secret".into()));
        let guest =
            service.users.set_user(&context(&admin), "guest", Some(vec![]), TokenAction::New).await.expect("a user");
        for (credentials, expected) in [
            (Credentials::None, RejectionReason::NoCredentials),
            (Credentials::Token("wrong".into()), RejectionReason::UnknownCaller),
            (Credentials::Token(guest.token.clone().expect("a token")), RejectionReason::Denied),
        ] {
            let caller = Caller::new(credentials);
            for (name, error) in errors_of_all_operations(&service, &context(&caller)).await {
                assert!(matches!(error, Some(Error::Rejected(why, _)) if why == expected), "{name}: {error:?}");
            }
            assert_eq!(
                service.monitor.check_readiness(&context(&caller)).await.is_ok(),
                expected != RejectionReason::UnknownCaller
            );
        }
    };
    tokio::select! {
        () = refusals => node.stop(),
        () = service.run_background_tasks() => unreachable!("it never returns"),
    }
}

#[tokio::test]
async fn a_request_waits_at_the_gate_until_the_cluster_is_raised() {
    let node = start_at_level(1, 1);
    let (service, _stop) = service_of(node.clone());
    let caller = Caller::new(Credentials::None);
    let key = Key::new("k").expect("a key");
    let write = || WriteRequest {
        key: key.clone(),
        val: "v".into(),
        ver: None,
        lease: WithLease::None,
        condition: None,
        idempotency_key: None,
    };
    let requests = async {
        service.node.run_read_barrier(context(&caller).deadline, Consistency::Linearizable).await.expect("a leader");
        for level in 2..=paxos_store::LEVEL_MIN {
            let soon = || Context { deadline: Instant::now() + Duration::from_millis(300), ..context(&caller) };
            let errors = [
                service.store.write(&soon(), write()).await.err(),
                service.store.get(&soon(), &key, Consistency::Local).await.err(),
                service.monitor.check_readiness(&soon()).await.err(),
            ];
            for error in errors {
                assert!(matches!(&error, Some(Error::Unavailable(_, why)) if why.contains("migrating")), "{error:?}");
            }
            assert_eq!(service.monitor.status(&soon(), false).await.expect("a status").replica.level, level - 1);
            if level < paxos_store::LEVEL_MIN {
                raise_level(&service, level).await;
            }
        }
        let patient = context(&caller);
        let (written, ()) =
            tokio::join!(service.store.write(&patient, write()), raise_level(&service, paxos_store::LEVEL_MIN));
        assert_eq!(written.expect("it is written").record.ver, 1, "the refused writes were never done");
    };
    tokio::select! {
        () = requests => node.stop(),
        () = service.run_background_tasks() => unreachable!("it never returns"),
    }
}

#[tokio::test]
async fn a_lease_grant_picks_another_id_if_the_first_is_in_use() {
    let node = start();
    let (service, _stop) = service_of(node.clone());
    let grants = async {
        let caller = Caller::new(Credentials::None);
        let plain = context(&caller);
        let name = service.store.open_session(&plain).await.expect("a session");
        let in_session = Context { session: Some(SessionOperationId { name, sequence: 1 }), ..plain.clone() };
        let key = IdempotencyKey { text: "once", condition: Vec::new() };
        for (context, key, id) in
            [(&plain, None, 1), (&plain, Some(&key), 2), (&plain, Some(&key), 2), (&in_session, None, 3)]
        {
            let mut ids = 1..;
            let returned = service
                .store
                .grant_lease_with_unused_id(context, 60, key, || ids.next().expect("an ID"))
                .await
                .expect("a lease");
            assert_eq!(returned.result, Ok(paxos_store::Response::Granted { id, ttl: 60 }));
        }
    };
    tokio::select! {
        () = grants => node.stop(),
        () = service.run_background_tasks() => unreachable!("it never returns"),
    }
}

#[test]
fn the_default_timeout_grows_in_a_slow_cluster_but_a_configured_one_does_not() {
    let fast = node::Timeouts::default();
    let ms = Duration::from_millis;
    let slow = node::Timeouts { election: ms(4600), round: ms(1300), ..fast };
    let [default, chosen] = [5000, 400].map(|request_timeout_ms| {
        DefaultTimeout::from_options(&paxos_runtime::options::Options { request_timeout_ms, ..Default::default() })
    });
    assert_eq!(default.for_request(fast, 0), ms(5000));
    assert_eq!(default.for_request(slow, 1 << 20), ms(9000) + slow.request(1 << 20));
    assert_eq!([chosen.for_request(slow, 1 << 20), chosen.for_admin_change(slow)], [ms(400); 2]);
}

#[tokio::test]
async fn a_node_without_a_leader_allows_a_local_backup_only_after_waiting_for_one() {
    // The node belongs to a cluster of three voters and has no peers, so it never finds a leader.
    // In the second case the service is told that the cluster has only one member. The service then
    // considers a quorum to be connected, and waits longer for a leader.
    for (voters, wait) in [(3, Duration::from_secs(4)), (1, Duration::from_secs(30))] {
        let (service, _stop) = service_with_members(voters, start_at_level(3, paxos_store::LEVEL_MIN));
        let ask = async |uptime| {
            let deadline = Instant::now() + Duration::from_millis(100);
            service
                .backups
                .local
                .wait_until_allowed_using_clock(&|| uptime, deadline)
                .await
                .map_err(|error| error.to_string())
        };
        let early = ask(wait - Duration::from_millis(1)).await;
        assert_eq!(early, Err("this node has not caught up since its start: try again".into()));
        assert_eq!(ask(wait).await, Ok(()));
    }
}

#[tokio::test]
async fn a_node_that_has_caught_up_allows_a_local_backup_at_once() {
    let (service, _stop) = service_of(start());
    let deadline = Instant::now() + Duration::from_secs(60);
    service.backups.local.wait_until_allowed_using_clock(&|| Duration::ZERO, deadline).await.unwrap();
}

#[test]
fn the_default_timeout_of_etcds_api_is_etcds() {
    let timeout = |options| DefaultTimeout::for_etcd_api(&options);
    let defaults = paxos_runtime::options::Options::default;
    assert_eq!(timeout(defaults()), DefaultTimeout::AtLeast(Duration::from_secs(7)));
    let slow = paxos_runtime::options::Options { election_timeout_ms: [3000, 6000], ..defaults() };
    assert_eq!(timeout(slow), DefaultTimeout::AtLeast(Duration::from_secs(11)));
    let chosen = paxos_runtime::options::Options { request_timeout_ms: 400, ..defaults() };
    assert_eq!(timeout(chosen), DefaultTimeout::Fixed(Duration::from_millis(400)));
}
