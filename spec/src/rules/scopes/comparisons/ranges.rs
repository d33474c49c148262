//! Checks successive comparisons of the replicas' states while a client writes. One digest covers
//! only one range of a large state, so a fault anywhere in the state must be found once every range
//! has been compared.
//!
//! No message is lost here. The messages of earlier comparisons arrive again after each later one.

use crate::rules::properties::audit::{Audit, AuditKey, Item, Tagged};
use crate::rules::properties::participants::Msg;
use crate::rules::scopes::cluster;
use crate::rules::scopes::probe::{Broken, Probe, Tally, applied, configuration, operation};
use crate::rules::scopes::standalone::Found;
use paxos_consensus::kv::{Command, Put, StoreKey};
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Message};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotKey};
use paxos_consensus::replica::{Options, Timer};
use paxos_consensus::trace::Input;
use std::sync::Arc;

/// A value of this many bytes ends a range.
const LONG: usize = 64 << 10;
/// The keys. In a large state `b` and `d` have long values, so that it has three ranges.
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// What goes wrong in the memory of a replica.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// This key gets another version.
    Version(&'static str),
    /// Key `c` gets another name.
    Name,
    /// The sessions get another incarnation.
    Sessions,
    /// The settings get another cluster ID.
    Settings,
}

impl Fault {
    fn inject(self, executor: &Executor<Audit>) -> Executor<Audit> {
        let key_of = |name: &str| SnapshotKey::Item(AuditKey::Kv(StoreKey::Key(name.into())));
        let mut corrupted = Executor { applied: executor.applied, ..Executor::default() };
        for (mut key, mut item) in executor.pieces(None) {
            match (self, &mut item) {
                (Fault::Version(name), SnapshotItem::Item(Item::Kv(value))) if key == key_of(name) => value.ver += 1,
                (Fault::Name, _) if key == key_of("c") => key = key_of("cc"),
                (Fault::Sessions, SnapshotItem::Session { owner: Some((_, incarnation)), .. }) => *incarnation += 1,
                (Fault::Settings, SnapshotItem::Settings(settings)) => Arc::make_mut(settings).cluster_id += 1,
                _ => {}
            }
            corrupted.put(key, item);
        }
        corrupted
    }
}

fn write(tag: Slot, puts: impl IntoIterator<Item = (&'static str, usize)>) -> Act<Tagged> {
    let put = |(key, length): (&str, usize)| Put { key: key.into(), val: "v".repeat(length).into(), ver: None };
    let command = Command::Write { puts: puts.into_iter().map(put).collect(), atomic: false };
    Act::Apply(Tagged { tag: tag as u8, command })
}

/// Replicas of which node 0 leads.
struct Cluster<'a> {
    nodes: Vec<Probe<'a>>,
    /// The messages of all comparisons so far: sender, receiver, contents.
    compared: Vec<(usize, usize, Msg)>,
}

impl Cluster<'_> {
    /// Gives a node an input, and delivers all that follows.
    fn settle(&mut self, node: usize, input: Input<Msg, Timer>) {
        cluster::exchange(node, input, |network, src, input| {
            let sent = self.nodes[src].take(input).into_iter().map(|(dst, message)| (src, dst, message));
            for envelope in sent {
                if super::compares(&envelope.2) && !self.compared.contains(&envelope) {
                    self.compared.push(envelope.clone());
                }
                network.messages.push_back(envelope);
            }
        });
    }

    fn fire(&mut self, timer: Timer) {
        self.settle(0, Input::Timeout(timer));
    }

    /// Performs a write, takes a snapshot and compares it. Then delivers the messages of earlier
    /// comparisons again.
    fn round(&mut self) {
        let slot = self.nodes[0].state.durable.decided;
        let late = self.compared.clone();
        let msg = Message::Forward { operations: [operation(slot, write(slot, [("w", 1)]))].into(), relayed: true };
        self.settle(0, Input::Deliver { src: 1.into(), msg });
        self.fire(Timer::Flush);
        self.fire(Timer::Resend);
        for (src, dst, message) in late {
            self.settle(dst, Input::Deliver { src: src.into(), msg: message });
        }
    }

    /// Checks that exactly the `faulty` replicas have stopped, and that they send no more messages.
    fn expect_stopped(&mut self, faulty: &[usize]) -> Result<(), Broken> {
        for (number, node) in self.nodes.iter_mut().enumerate() {
            node.expect("whether it has stopped", node.state.differs.is_some(), faulty.contains(&number))?;
            if faulty.contains(&number) {
                let ballot = node.ballot().next(2.into());
                let sends = [node.deliver(2, Message::Prepare { ballot }), node.fire(Timer::Election)];
                node.expect("the number of messages that it sends after it has stopped", sends.concat().len(), 0)?;
            }
        }
        Ok(())
    }
}

/// Runs three voters and the `learners` on a state of `ranges` ranges. After `healthy` comparisons,
/// injects `fault` into the `faulty` nodes.
fn run(
    tally: &Tally,
    ranges: usize,
    learners: &[usize],
    healthy: usize,
    fault: Fault,
    faulty: &[usize],
) -> Result<(), Broken> {
    tally.situation();
    let file = configuration(&[0, 1, 2], learners);
    let options = Options { pre_vote: false, ..Options::default() };
    let settings = Settings { snapshot_every: 1, ..Settings::of_file(&file, &options) };
    let replica = Replica::new(file, options);
    let length = |key| if ranges > 1 && matches!(key, "b" | "d") { LONG } else { 1 };
    let snapshot = applied(&settings, Some(write(1, KEYS.map(|key| (key, length(key))))), 2);
    let situation_text = format!(
        "voters 0 to 2 and learners {learners:?} have a state of {ranges} ranges; after {healthy} comparisons, \
         nodes {faulty:?} get the fault {fault:?}"
    );
    let nodes =
        (0..3 + learners.len()).map(|node| Probe::start(tally, &replica, node, snapshot.clone(), &situation_text));
    let mut cluster = Cluster { nodes: nodes.collect(), compared: Vec::new() };
    cluster.fire(Timer::Election);
    (0..healthy).for_each(|_| cluster.round());
    cluster.expect_stopped(&[])?;
    for node in faulty {
        let state = &mut cluster.nodes[*node].state;
        state.executor = fault.inject(&state.executor);
    }
    (0..ranges).for_each(|_| cluster.round());
    cluster.expect_stopped(faulty)?;
    if healthy == 0 {
        return Ok(());
    }
    let is_later = |(.., message): &(usize, usize, Msg)| matches!(message, Message::Compare { after: Some(_), .. });
    let has_later = cluster.compared.iter().any(is_later);
    cluster.nodes[0].expect("whether it has compared a second range", has_later, ranges > 1)
}

/// Tries each fault at the leader, at a follower, and at learners, which count in no quorum.
pub(super) fn explore() -> Found {
    Tally::run(|tally| {
        for fault in KEYS.map(Fault::Version).into_iter().chain([Fault::Name, Fault::Sessions, Fault::Settings]) {
            for healthy in [0, 2] {
                [0, 1].into_iter().try_for_each(|node| run(tally, 3, &[], healthy, fault, &[node]))?;
                let faulty: [&[usize]; 4] = [&[0], &[2], &[4], &[1, 3, 4]];
                faulty.into_iter().try_for_each(|faulty| run(tally, 1, &[3, 4], healthy, fault, faulty))?;
            }
        }
        Ok(())
    })
}
