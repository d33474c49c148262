//! Sends generated calls in batches, without waiting for earlier ones, and renews leases on
//! streams.

use super::Shared;
use super::call::{Api, Call, Outcome, Request};
use super::wire::{self, Received, etcd};
use crate::simulator::clients::Client;
use crate::simulator::cluster::Member;
use crate::simulator::health::{self, Speed, Waited};
use crate::simulator::{journal, rules, system};
use crate::workload::grpc::{CallStream, LEASE_KEEP_ALIVE};
use crate::workload::protobuf::message;
use futures_util::future::join_all;
use paxos_runtime::host;
use paxos_store::LeaseId;
use std::time::Duration;
use tokio::task::JoinSet;

const APIS: [Api; 5] = [Api::Grpc, Api::Grpc, Api::Gateway, Api::Native, Api::Native];
const BATCHES_MAX: usize = 24;

pub(super) async fn send_batches(mut client: Client, shared: &'static Shared) {
    let mut batches = JoinSet::new();
    while !client.load.has_ended() {
        while batches.try_join_next().is_some() {}
        if batches.len() < BATCHES_MAX {
            host::spawn_in(&mut batches, send_batch(client.fork(), shared));
        }
        // After a long pause, no later write can wake a watch that has missed the last one.
        let pause_ms_max = if client.random.percent(1) { 15_000 } else { shared.plan.pause_ms_max };
        client.pause(0..pause_ms_max).await;
    }
    batches.join_all().await;
}

/// Sends a few calls at once, most of them on one connection.
async fn send_batch(mut client: Client, shared: &'static Shared) {
    let usual = client.any_member();
    client.connect(usual).await;
    let calls = Vec::from_iter((0..*client.random.pick(&[1, 1, 2, 3, 6])).map(|_| {
        let member = if client.random.percent(70) { usual } else { client.any_member() };
        send_call(client.fork(), shared, member)
    }));
    join_all(calls).await;
}

async fn send_call(mut client: Client, shared: &'static Shared, member: &Member) {
    let cluster = client.cluster;
    let (api, user) = (*client.random.pick(&APIS), shared.any_user(&mut client.random));
    let mut call = shared.generator(&mut client.random, api, user).call();
    let long = cluster.recovery_time(Speed::Normal);
    let timeout = *client.random.pick(&[Duration::from_millis(20), Duration::from_secs(1), long, long, long]);
    let (sent, line) = (shared.sent_now(member), journal::line_count());
    let process = member.state().ended_processes;
    let outcome = wire::send(&mut client, member, &call, timeout).await;

    let was_due = timeout == long && cluster.has_had_to_answer_since(member, sent.at);
    // Without a quorum, a member answers these calls of etcd's API from its own state.
    call.is_local |= match call.request {
        Request::Leases => api != Api::Native && !was_due,
        Request::Backup => !was_due && journal::has_logged_since(line, member.index, "no quorum answers"),
        _ => false,
    };
    match &outcome {
        Outcome::Answered(..) if matches!(call.request, Request::Get { .. }) => shared.note_caught_up(member, process),
        Outcome::Unavailable(why) | Outcome::Unknown(why) if was_due && !is_at_limit(shared, &call, why) => {
            let why = format!("{sent:?}: {why}: {call:?}: {}", health::describe(cluster));
            super::violate(rules::ANSWERED, why);
        }
        _ => {}
    }
    shared.judge(&call, sent, &outcome);
}

/// Whether a healthy member may refuse `call` with the message `why`.
fn is_at_limit(shared: &Shared, call: &Call, why: &str) -> bool {
    let says = |all: [&str; 2]| all.iter().any(|words| why.contains(words));
    says(["space exceeded", "store_full"]) && call.may_write() && shared.cluster.plan.may_lack_space()
        || says(["too many requests", "busy"]) && matches!(call.request, Request::Backup)
}

/// When a stream was opened, and how many of its member's processes had ended by then.
#[derive(Clone, Copy, Debug)]
struct Opening {
    at: Duration,
    process: u32,
}

impl Opening {
    fn is_same_process(self, member: &Member) -> bool {
        member.is_current() && member.state().ended_processes == self.process
    }
}

/// Renews several leases at a time on a stream, which stays open while its member runs.
pub(super) async fn renew_on_streams(mut client: Client, shared: &'static Shared) {
    while !client.load.has_ended() {
        client.pause(10..500).await;
        client.disconnect();
        let member = client.any_member();
        let opened = Opening { at: system::elapsed(), process: member.state().ended_processes };
        let user = shared.any_user(&mut client.random);
        client.sender = user.sender();
        let Ok(mut stream) = client.open_silently(member, LEASE_KEEP_ALIVE).await else { continue };
        for _ in 0..*client.random.pick(&[1, 5, 50]) {
            let count = client.random.within(1..7);
            let mut generator = shared.generator(&mut client.random, Api::Grpc, user);
            let ids = Vec::from_iter((0..count).map(|_| generator.lease()));
            let call = |id| Call { request: Request::Renew(id), api: Api::Grpc, user, is_local: false };
            let may_go_on = opened.is_same_process(member) && !client.load.has_ended();
            if !may_go_on || !renew(shared, member, opened, &mut stream, ids, call).await {
                break;
            }
            client.pause(0..1500).await;
        }
    }
}

/// Sends the renewals of `ids` together. Returns whether all were answered.
async fn renew(
    shared: &Shared,
    member: &Member,
    opened: Opening,
    stream: &mut CallStream,
    mut ids: Vec<LeaseId>,
    call: impl Fn(LeaseId) -> Call,
) -> bool {
    let sent = shared.sent_now(member);
    ids.iter().for_each(|id| stream.send(message().with_number(1, *id)));
    while let Some(&first) = ids.first() {
        let response = match shared.cluster.wait_without_deadline(member, stream.next()).await {
            Waited::Answered(response) => response,
            Waited::MemberIsGone => return false,
            Waited::Overdue => {
                let why = format!("{sent:?}: the renewals of {ids:?} have no response at {:?}", system::elapsed());
                super::violate(rules::ANSWERED, why);
                return false;
            }
        };
        match response {
            Ok(response) => {
                // A response may overtake that for another lease.
                let id = ids.remove(ids.iter().position(|id| *id == response.number(2)).unwrap_or(0));
                shared.judge(&call(id), sent, &etcd::decode(&Request::Renew(id), &Received::Protobuf(response)));
            }
            // A denial ends the stream only after the permitted renewals are answered.
            Err(failure) => {
                let outcome = etcd::outcome_of_failure(failure);
                // A stream waits for a quorum. Only a full member sends its client to another.
                if let Outcome::Unavailable(why) | Outcome::Unknown(why) = &outcome
                    && !(why.contains("too full to save") && shared.cluster.plan.may_lack_space())
                    && opened.is_same_process(member)
                    && shared.cluster.has_served_since(member, opened.at)
                {
                    let why = format!("{sent:?}: the stream of renewals from {opened:?} ends with {outcome:?}");
                    super::violate(rules::ANSWERED, why);
                }
                shared.judge(&call(first), sent, &outcome);
                return false;
            }
        }
    }
    true
}
