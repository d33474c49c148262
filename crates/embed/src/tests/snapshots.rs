//! Tests when a replica takes snapshots of a user's state machine.

use super::machine::number;
use super::machine::{COPIED_ENTRIES, Command, Shape, Shapes, put};
use crate::shared::{SharedMachine, SizedCommand};
use crate::{Backup, Hosted, StateMachine};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Act, Arrived, Entry, Message, MessageOf, Operation, OperationId, SessionId};
use paxos_consensus::replica::{Options, Replica, State};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::disk::{DiskStore, peek_of};
use stateright::actor::{Actor, Command as Output, Out};
use std::borrow::Cow;
use std::sync::Arc;

pub(super) type Machine = SharedMachine<Shapes>;

/// Builds the entry for `slot`: one command in the session that slot 0 opens.
pub(super) fn entry(slot: u64, command: Command) -> Entry<SizedCommand<Command>> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: slot };
    Entry::Batch(
        [Operation::InSession { id, by_node: true, acknowledged_below: slot, act: Act::Apply(command.into()) }].into(),
    )
}

/// A replica that only learns decided entries.
#[derive(Clone)]
pub(super) struct Follower {
    pub(super) replica: Replica<Machine>,
    pub(super) state: State<Machine>,
}

impl Follower {
    pub(super) fn empty(snapshot_every: u64) -> Follower {
        let options = Options { snapshot_every, tail: 0, ..Options::default() };
        let replica = Replica::new(Configuration::of_voters(3), options);
        let state = replica.on_start(1.into(), &None, &mut Out::new());
        Follower { replica, state }
    }

    pub(super) fn new(snapshot_every: u64) -> Follower {
        let mut new = Follower::empty(snapshot_every);
        let open = Entry::Batch([Operation::Open { node: 0.into(), incarnation: 1 }].into());
        new.receive(Message::Decided { from: 0, entries: vec![open] });
        new
    }

    pub(super) fn receive(&mut self, message: MessageOf<Machine>) -> Vec<MessageOf<Machine>> {
        let mut state = Cow::Borrowed(&self.state);
        let mut out = Out::new();
        self.replica.on_msg(1.into(), &mut state, 0.into(), message, &mut out);
        self.state = state.into_owned();
        out.into_iter().filter_map(|it| if let Output::Send(_, message) = it { Some(message) } else { None }).collect()
    }

    pub(super) fn decide(&mut self, command: Command) {
        let from = self.state.durable.decided;
        self.receive(Message::Decided { from, entries: vec![entry(from, command)] });
    }
}

#[test]
fn after_any_five_commands_a_restart_restores_the_applied_state() {
    fn visit(before: &Follower, depth: u32) {
        for command in [put(1), Command::PutUnreadable, Command::ReplyUnreadable, Command::Remove(Shape::Empty)] {
            let mut node = before.clone();
            node.decide(command.clone());
            let State { durable, executor, .. } = &node.state;
            let read: Durable<Machine> = postcard::from_bytes(&postcard::to_vec(durable).unwrap()).unwrap();
            assert_eq!(node.replica.on_start(1.into(), &Some(Arc::new(read)), &mut Out::new()).executor, *executor);
            let is_readable =
                command != Command::ReplyUnreadable && !executor.machine.0.get().0.contains_key(&Shape::Empty);
            assert_eq!(durable.log.is_empty(), is_readable, "{executor:?}");
            if depth > 1 {
                visit(&node, depth - 1);
            }
        }
    }
    visit(&Follower::new(1), 5);
}

#[test]
fn a_larger_state_is_snapshotted_less_often() {
    for (items, bytes, interval) in [(96, 1, 3), (97, 1, 6), (300, 1, 12), (2, 150_000, 24)] {
        let mut node = Follower::new(3);
        node.decide(Command::Fill { items, bytes });
        for applied in 3..50 {
            node.decide(Command::Remove(Shape::Empty));
            assert_eq!(node.state.durable.snapshot.applied, applied / interval * interval, "{items} items");
        }
    }
}

#[test]
fn a_full_store_does_not_put_an_unreadable_item_into_a_snapshot() {
    for (first, compacts) in [(put(0), true), (Command::PutUnreadable, false)] {
        let mut node = Follower::new(1000);
        let data = tempfile::tempdir().unwrap();
        let mut store = DiskStore::<Machine>::open(data.path(), "c", 1, 4 << 20).unwrap();
        store.allow_compaction(node.replica.configurations.clone());
        node.decide(first);
        let all_fit = (0..100).all(|_| {
            node.decide(Command::Put(number(1), Shape::Text("x".repeat(100_000))));
            store.commit(&node.state.durable).is_ok()
        });
        drop(store);
        let stored = peek_of::<Machine>(data.path()).unwrap().1.unwrap();
        assert_eq!((all_fit, stored.snapshot.applied > 1), (compacts, compacts));
    }
}

#[test]
fn a_state_that_deleted_a_default_item_cannot_be_backed_up() {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    struct Admin {
        is_deleted: bool,
    }
    impl StateMachine for Admin {
        type Command = ();
        type Reply = ();
        type Query = ();
        type Answer = ();
        type Place = ();
        type Item = ();
        fn apply(&mut self, (): &()) {
            self.is_deleted = true;
        }
        fn query(&self, (): &()) {}
        fn items(&self, after: Option<&()>) -> impl Iterator<Item = ((), ())> {
            (after.is_none() && !self.is_deleted).then_some(((), ())).into_iter()
        }
        fn put(&mut self, (): (), (): ()) {
            self.is_deleted = false;
        }
    }
    impl Hosted for Admin {
        const NAME: &'static str = "admin";
    }

    let data = tempfile::tempdir().unwrap();
    let save = |is_deleted| Backup::<Admin>::of(Admin { is_deleted }).save(data.path().join("backup"));
    save(false).unwrap();
    assert!(save(true).unwrap_err().to_string().contains("would come back"));
}

#[test]
fn a_snapshot_in_many_chunks_is_not_copied_for_each_and_survives_a_restart_after_any() {
    const ITEMS: u64 = 300;
    let mut sender = Follower::new(2);
    sender.decide(Command::Fill { items: ITEMS, bytes: 100 });
    while sender.state.durable.snapshot.applied == 0 {
        sender.decide(Command::Remove(Shape::Empty));
    }
    sender.replica.options.bytes_max = 1000;
    for restart_after in [None, Some(1), Some(20)] {
        let (mut sender, mut receiver) = (sender.clone(), Follower::empty(2));
        let data = tempfile::tempdir().unwrap();
        let open = || DiskStore::<Machine>::open(data.path(), "c", 1, 8 << 20).unwrap();
        let mut store = open();
        store.load().unwrap();
        COPIED_ENTRIES.set(0);
        let mut chunks = 0;
        while receiver.state.executor.applied == 0 {
            let arriving = receiver.state.durable.arriving.clone();
            let arriving = arriving.map(|it| Arrived { slot: it.executor.applied, after: it.after });
            receiver.receive(sender.receive(Message::Fetch { from: 0, arriving }).remove(0));
            store.commit(&receiver.state.durable).unwrap();
            chunks += 1;
            if restart_after == Some(chunks) {
                drop(store);
                store = open();
                receiver.state = receiver.replica.on_start(1.into(), &store.load().unwrap(), &mut Out::new());
            }
        }
        assert_eq!(receiver.state.executor, sender.state.executor);
        assert!(chunks > 30 && COPIED_ENTRIES.get() <= ITEMS as usize, "{chunks} chunks, {}", COPIED_ENTRIES.get());
        drop(store);
        assert_eq!(peek_of::<Machine>(data.path()).unwrap().1.unwrap().snapshot, sender.state.executor);
    }
}
