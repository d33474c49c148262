//! Generates requests for all APIs, and has the reference store judge every outcome.
//!
//! `generator.rs` draws calls and watches on the few keys and leases of `keyspace.rs`. `callers.rs`
//! and `watchers.rs` send them through `wire/`. `judge.rs` and `watch.rs` compare what comes back
//! with what `reference.rs` predicts from the states in `timeline.rs`.

mod call;
mod callers;
mod elections;
mod generator;
mod judge;
mod keyspace;
mod reference;
mod timeline;
mod users;
mod watch;
mod watchers;
mod wire;

pub(super) use keyspace::is_lasting_lease;
pub(super) use timeline::Timeline;

use super::clients::Client;
use super::cluster::{Cluster, Member};
use super::plan::Requests;
use super::{journal, rules, run};
use crate::random::Random;
use call::{Api, Call, Outcome};
use generator::Generator;
use judge::{Judge, Sent};
use parking_lot::Mutex;
use paxos_runtime::host;
use std::collections::BTreeSet;
use std::fmt::Display;
use tokio::task::JoinHandle;
use users::User;

/// What the clients of generated requests have in common.
pub(super) struct Shared {
    cluster: &'static Cluster,
    plan: Requests,
    /// The administrator comes first.
    users: Vec<User>,
    judge: Mutex<Judge>,
    /// The processes that have answered a read, by machine and by how many had ended before them.
    caught_up: Mutex<BTreeSet<(usize, u32)>>,
}

/// Adds the users of the requests, and begins their timeline. There must be no faults yet.
pub(super) async fn prepare(mut client: Client, plan: Requests) -> &'static Shared {
    let cluster = client.cluster;
    let users = users::add(&mut client).await;
    // Until a node has applied the users, it would refuse their local reads.
    run::write_at_each_member(&mut client).await;
    cluster.invariants.lock().begin_timeline();
    Box::leak(Box::new(Shared { cluster, plan, users, judge: Mutex::default(), caught_up: Mutex::default() }))
}

/// Records a violation. Large values are runs of one letter, which are cut short.
fn violate(rule: &str, why: impl Display) {
    let mut letters = Vec::from_iter(why.to_string().chars());
    letters.dedup_by(|a, b| a == b && *a == 'x');
    journal::violate(rule, String::from_iter(letters));
}

impl Shared {
    /// Starts the clients, each from a call of `new_client`.
    pub(super) fn start(&'static self, mut new_client: impl FnMut() -> Client) -> Vec<JoinHandle<()>> {
        let mut tasks = vec![host::spawn(callers::send_batches(new_client(), self))];
        tasks.extend((0..self.plan.watchers).map(|_| host::spawn(watchers::run(new_client(), self))));
        tasks.extend((0..self.plan.renewers).map(|_| host::spawn(callers::renew_on_streams(new_client(), self))));
        tasks
    }

    /// Checks what can be judged only after the last call.
    pub(super) fn check(&self) {
        let results = self.with_timeline(|timeline, judge| {
            [(rules::CHANGES, judge.check_changes(timeline)), (rules::LEASE_PROMISES, judge.check_leases(timeline))]
        });
        results.into_iter().for_each(|(rule, result)| result.unwrap_or_else(|why| violate(rule, why)));
    }

    fn with_timeline<T>(&self, work: impl FnOnce(&Timeline, &mut Judge) -> T) -> T {
        work(&self.cluster.invariants.lock().timeline, &mut self.judge.lock())
    }

    fn sent_now(&self, member: &Member) -> Sent {
        self.with_timeline(|timeline, _| Sent::now(timeline, member.index))
    }

    fn judge(&self, call: &Call, sent: Sent, outcome: &Outcome) {
        journal::count(match outcome {
            Outcome::Answered(..) => "generated calls: answered",
            Outcome::Refused(_) => "generated calls: refused",
            _ => "generated calls: failed",
        });
        let judged = self.with_timeline(|timeline, judge| judge.judge(timeline, call, sent, outcome));
        judged.unwrap_or_else(|why| violate(rules::REFERENCE_STORE, why));
    }

    fn any_user(&'static self, random: &mut Random) -> &'static User {
        self.users.get(*random.pick(&[0, 0, 0, 0, 1, 1, 1, 2, 2, 2, 3])).unwrap_or(&self.users[0])
    }

    fn generator<'a>(&self, random: &'a mut Random, api: Api, user: &'static User) -> Generator<'a> {
        Generator::new(random, self.plan, self.with_timeline(|timeline, _| timeline.latest().clone()), api, user)
    }

    fn note_caught_up(&self, member: &Member, ended_processes: u32) {
        self.caught_up.lock().insert((member.index, ended_processes));
    }

    /// Whether the process of `member` is known to have caught up, and reads requests now.
    fn has_caught_up(&self, member: &Member) -> bool {
        let state = member.state();
        state.pauses == 0 && self.caught_up.lock().contains(&(member.index, state.ended_processes))
    }
}
