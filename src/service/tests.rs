//! The service authorizes by itself, without any API in front of it.

use super::*;
use crate::service::users::set_first_token;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use metrics_exporter_prometheus::PrometheusBuilder;
use paxos_model::kv::Entry;
use paxos_model::replica::Options;
use paxos_model::replica::configuration::{Configuration, Role};
use paxos_runtime::Msg;
use paxos_runtime::machine::users::hash;
use paxos_runtime::node::{self, Peers, Settings};
use paxos_runtime::storage::memory::MemoryStore;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: Id, _: Msg) {}
}

/// The service of a cluster of one node, whose administrator has the token `secret`.
async fn service() -> (Service, watch::Sender<bool>) {
    let (configuration, options) = (Configuration::of_voters(1), Options::default());
    let settings = Settings { id: Id::from(0), configuration, options, inputs_max: 64 };
    let (node, _) = node::start(settings, MemoryStore::new("c", 0), Arc::new(NoPeers), None).expect("it starts");
    while !set_first_token(&node, "1", 0, "admin", &hash("secret")).await {}
    let started = Instant::now().into_std();
    let about = About { node: 0, cluster: "c".into(), store: "s".into(), members: vec![], data: "/".into(), started };
    let (stop, stopped) = watch::channel(false);
    let service = Service::new(node, about, PrometheusBuilder::new().build_recorder().handle(), 1000, stopped);
    (Service { auth: Some(Arc::default()), ..service }, stop)
}

fn context(caller: &Caller) -> Context<'_> {
    Context { caller, deadline: Instant::now() + Duration::from_secs(60), session: None }
}

/// The error of each operation, or `None` if it succeeds. Readiness is left out: it needs no token.
async fn errors(service: &Service, context: &Context<'_>) -> Vec<(&'static str, Option<Error>)> {
    let (key, how, local) = (Key::new("k").expect("a key"), How::default(), Consistency::Local);
    let write = Write { key: key.clone(), val: "v".into(), ver: None, condition: None, idempotency_key: None };
    let session = "1.0".parse().expect("a session");
    let entries = [Entry { key: "k".into(), val: "v".into(), ver: 1 }];
    let new = NewMember { rpc: String::new(), http: None, role: None, replaces: None };
    let settings = BTreeMap::new();
    let operations: Vec<(&str, BoxFuture<'_, Option<Error>>)> = vec![
        ("get", service.get(context, &key, local).map(Result::err).boxed()),
        ("wait_for_change", service.wait_for_change(context, &key, 0, local).map(Result::err).boxed()),
        ("list", service.list(context, ("", ""), 1, local, |_| ()).map(Result::err).boxed()),
        ("write", service.write(context, write).map(Result::err).boxed()),
        ("open_session", service.open_session(context).map(Result::err).boxed()),
        ("end_session", service.end_session(context, &session).map(Result::err).boxed()),
        ("backup", service.backup(context).map(Result::err).boxed()),
        ("restore_entries", service.restore_entries(context, &entries).map(Result::err).boxed()),
        ("restore_floor", service.restore_floor(context, 1).map(Result::err).boxed()),
        ("status", service.status(context).map(Result::err).boxed()),
        ("metrics", service.metrics(context).map(Result::err).boxed()),
        ("settings", service.settings(context).map(Result::err).boxed()),
        ("change_settings", service.change_settings(context, &settings).map(Result::err).boxed()),
        ("upgrade", service.upgrade(context).map(Result::err).boxed()),
        ("move_leader", service.move_leader(context, None).map(Result::err).boxed()),
        ("members", service.members(context, false).map(Result::err).boxed()),
        ("add_member", service.add_member(context, new, how).map(Result::err).boxed()),
        ("set_role", service.set_role(context, 0, Role::Learner, how).map(Result::err).boxed()),
        ("set_addresses", service.set_addresses(context, 0, (None, None), how).map(Result::err).boxed()),
        ("remove_member", service.remove_member(context, 0, how).map(Result::err).boxed()),
        ("users", service.users(context).map(Result::err).boxed()),
        ("set_user", service.set_user(context, "x", &[], Token::Keep).map(Result::err).boxed()),
        ("remove_user", service.remove_user(context, "admin").map(Result::err).boxed()),
        ("remove_all_users", service.remove_all_users(context).map(Result::err).boxed()),
    ];
    let mut errors = Vec::new();
    for (name, operation) in operations {
        errors.push((name, operation.await));
    }
    errors
}

#[tokio::test]
async fn every_operation_refuses_a_caller_without_credentials_or_permission() {
    let (service, _stop) = service().await;
    let refusals = async {
        let admin = Caller::new(Credentials::Token("secret".into()));
        let SetUser { token, .. } = service.set_user(&context(&admin), "guest", &[], Token::New).await.expect("a user");
        for (credentials, expected) in [
            (Credentials::None, Rejection::NoCredentials),
            (Credentials::Token("wrong".into()), Rejection::UnknownCaller),
            (Credentials::Token(token.expect("a token")), Rejection::Denied),
        ] {
            let caller = Caller::new(credentials);
            for (name, error) in errors(&service, &context(&caller)).await {
                assert!(matches!(error, Some(Error::Rejected(why, _)) if why == expected), "{name}: {error:?}");
            }
            assert_eq!(service.ready(&context(&caller)).await.is_ok(), expected != Rejection::UnknownCaller);
        }
    };
    tokio::select! {
        () = refusals => service.node.stop(),
        () = service.run() => unreachable!("it never returns"),
    }
}
