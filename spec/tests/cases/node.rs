//! Fixed cases for the node: its limits from both sides, and which saves a full disk still tries.

use paxos_consensus::kv::{Command, KEY_MAX, Kv, Put, StoreKey, VALUE_MAX, Versioned};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::node::limits::{allows_member_count, is_allowed_from_peer};
use paxos_consensus::node::{AdmittedRequest, ClientAnswer};
use paxos_consensus::node::{DataDirectory, DiskJobEnd, Dropped, Environment, InputOf, Node, Saved, initial_grant};
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::free_space::{FreeSpace, GrantedSpaceCredit};
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::Request;
use paxos_consensus::replica::message::{Act, Entry, Message, MessageOf, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Change;
use paxos_consensus::replica::{Options, Replica, State, Timer};
use paxos_consensus::trace::OutputOf;
use paxos_store::{Call, Caller, Mvcc, REQUEST_OVERHEAD_BYTES_MAX, RequestLimits};
use stateright::actor::Id;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn cases() {
    a_peer_may_forward_what_reaches_a_limit_and_nothing_beyond();
    a_command_of_the_store_has_space_for_the_largest_request_and_its_credentials();
    a_cluster_grows_to_64_members_and_a_larger_one_can_shrink();
    a_full_disk_is_probed_in_time_even_if_there_is_something_to_commit();
    a_full_disk_still_tries_saves_that_need_less_space();
    a_full_disk_saves_a_snapshot_of_missed_slots_only_after_a_probe();
}

fn operation(act: Act<Command>) -> Operation<Command> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
    Operation::InSession { id, by_node: true, acknowledged_below: 1, act }
}

fn put(key_bytes: usize, value_bytes: usize) -> Act<Command> {
    let put = Put { key: "k".repeat(key_bytes).into(), val: "v".repeat(value_bytes).into(), ver: None };
    Act::Apply(Command::Write { puts: vec![put], atomic: false })
}

fn a_peer_may_forward_what_reaches_a_limit_and_nothing_beyond() {
    let members =
        |count| Act::ChangeMembers { based_on: 0, members: (0..count).map(|it| (Id::from(it), Role::Voter)).collect() };
    let settings = |count| Act::ChangeSettings(vec![Change::Window(1); count]);
    type ActOfSize = fn(usize) -> Act<Command>;
    let limits: [(ActOfSize, usize); 4] =
        [(|bytes| put(bytes, 1), 511), (|bytes| put(1, bytes), 1 << 20), (members, 128), (settings, 16)];
    for (act, limit) in limits {
        let forward = |size| Message::Forward { operations: [operation(act(size))].into(), relayed: false };
        assert_eq!([limit, limit + 1].map(|size| is_allowed_from_peer::<Kv>(&forward(size))), [true, false], "{limit}");
    }
    let has_item = |key_bytes: usize, value_bytes: usize| {
        let item = Versioned { val: "v".repeat(value_bytes).into(), ver: 1 };
        Kv::is_allowed_at(&StoreKey::Key("k".repeat(key_bytes).into()), Some(&item))
    };
    assert!(has_item(KEY_MAX, VALUE_MAX) && !has_item(KEY_MAX + 1, 1) && !has_item(1, VALUE_MAX + 1));
}

fn a_command_of_the_store_has_space_for_the_largest_request_and_its_credentials() {
    let call = |token_bytes: usize| {
        let caller = Caller::Token("t".repeat(token_bytes).into());
        paxos_store::Command::from(Call::new(caller, paxos_store::Request::Revoke(1)))
    };
    let limit = RequestLimits::HARD_LIMITS.bytes + REQUEST_OVERHEAD_BYTES_MAX + (16 << 10) - Mvcc::size(&call(0));
    assert_eq!([limit, limit + 1].map(|bytes| Mvcc::is_allowed(&call(bytes))), [true, false]);
}

fn a_cluster_grows_to_64_members_and_a_larger_one_can_shrink() {
    let refuses = |present: usize, wanted: usize| {
        let replica = Replica::new(Configuration::of_voters(present), Options::default());
        let mut node =
            Node::<Kv>::start(0.into(), replica, Arc::default(), GrantedSpaceCredit::UNLIMITED, &mut NoTimers);
        let members = (0..wanted).map(|it| (Id::from(it), Role::Voter)).collect();
        let request = Request::Write { session: None, act: Act::ChangeMembers { based_on: 0, members } };
        let answer = node.on_request(AdmittedRequest { number: 1, timeout_ms: 1, request }, false, &mut NoTimers);
        answer == Some(ClientAnswer::at_deadline(false))
    };
    assert_eq!([refuses(63, 64), refuses(64, 65), refuses(66, 66), refuses(66, 67)], [false, true, false, true]);
    assert!(allows_member_count(66, 65));
}

struct NoTimers;

impl Environment<Kv> for NoTimers {
    fn before_start(&mut self, _: &Replica<Kv>, _: &Arc<Durable<Kv>>) {}
    fn before_step(&mut self, _: &InputOf<Kv>, _: &Replica<Kv>, _: &State<Kv>) -> RuntimeMeasurements {
        RuntimeMeasurements::default()
    }
    fn after_step(&mut self, _: &Replica<Kv>, _: &State<Kv>, _: &[OutputOf<Replica<Kv>>]) {}
    fn set_timer(&mut self, _: &Timer, _: &Range<Duration>) {}
    fn cancel_timer(&mut self, _: &Timer) {}
    fn should_send(&mut self, _: Id, _: &MessageOf<Kv>, _: &State<Kv>) -> bool {
        true
    }
    fn interrupt_requests(&mut self) {}
}

#[derive(Default)]
struct Directory {
    stored: Arc<Durable<Kv>>,
    has_space: bool,
    /// Whether the last probe has asked about a particular state.
    was_probed_with_state: bool,
}

impl DataDirectory<Kv> for Directory {
    type Failure = Infallible;

    fn commit(&mut self, value: &Arc<Durable<Kv>>) -> Result<Saved<Kv>, Infallible> {
        if !self.has_space {
            return Ok(Saved::NoSpace(self.stored.clone()));
        }
        self.stored = value.clone();
        Ok(Saved::Synced)
    }
    fn has_space_for(&mut self, value: Option<&Arc<Durable<Kv>>>) -> bool {
        self.was_probed_with_state = value.is_some();
        self.has_space
    }
    fn free_space(&mut self) -> Option<FreeSpace> {
        None
    }
    fn set_grant(&mut self, _: GrantedSpaceCredit) {}
}

/// Node 0, which follows node 1, and has failed to store a value.
struct FullFollower {
    node: Node<Kv>,
    directory: Directory,
}

fn ballot(round: u64) -> Ballot {
    Ballot { round, node: 1.into() }
}

fn accept(slot: u64, entry: Entry<Command>) -> MessageOf<Kv> {
    Message::Accept { ballot: ballot(1), slot, entry }
}

fn value() -> Entry<Command> {
    Entry::Batch([operation(put(1, 1))].into())
}

impl FullFollower {
    fn new() -> FullFollower {
        let mut directory = Directory::default();
        let grant = initial_grant(&mut directory, &Durable::default());
        let replica = Replica::new(Configuration::of_voters(3), Options::default());
        let mut follower =
            FullFollower { node: Node::start(0.into(), replica, Arc::default(), grant, &mut NoTimers), directory };
        assert_eq!(follower.deliver(accept(0, value())), Ok(()));
        assert!(follower.run_job(false, false) && follower.node.is_full());
        follower
    }

    fn deliver(&mut self, message: MessageOf<Kv>) -> Result<(), Dropped> {
        self.node.on_message(1.into(), message, None, &mut NoTimers)
    }

    /// Runs the next job. Returns whether it was a commit.
    fn run_job(&mut self, is_probe_due: bool, has_space: bool) -> bool {
        self.directory.has_space = has_space;
        let job = self.node.poll(is_probe_due).job.unwrap();
        let is_commit = job.saves().is_some();
        let Ok(DiskJobEnd { completion, .. }) = job.run(&mut self.directory);
        self.node.on_completion(completion, &mut NoTimers);
        is_commit
    }
}

fn a_full_disk_is_probed_in_time_even_if_there_is_something_to_commit() {
    let mut follower = FullFollower::new();
    assert!(follower.node.has_outputs(), "the replica saves its new incarnation, which needs little space");
    assert!(!follower.run_job(true, false));
    assert!(follower.run_job(false, true) && follower.node.is_full());
    assert!(!follower.run_job(true, true) && !follower.node.is_full());
}

fn a_full_disk_still_tries_saves_that_need_less_space() {
    let mut follower = FullFollower::new();
    assert_eq!(follower.node.free_bytes(), 0);
    assert_eq!(follower.deliver(accept(0, value())), Err(Dropped::NoSpace));
    assert_eq!(follower.deliver(accept(0, Entry::Noop)), Ok(()));
    follower.run_job(false, false);
    assert_eq!(follower.deliver(accept(0, Entry::Noop)), Err(Dropped::NoSpace));
    assert_eq!(follower.deliver(Message::Prepare { ballot: ballot(2) }), Ok(()));
    follower.run_job(false, false);
    assert_eq!(follower.deliver(Message::Prepare { ballot: ballot(2) }), Err(Dropped::NoSpace));
}

fn a_full_disk_saves_a_snapshot_of_missed_slots_only_after_a_probe() {
    let mut follower = FullFollower::new();
    follower.run_job(false, true);
    let snapshot = Message::Part { slot: 16, after: None, pieces: Vec::new(), last: true };
    assert_eq!(follower.deliver(snapshot), Ok(()));
    assert_eq!(follower.node.applied().applied, 16);
    assert_eq!(follower.deliver(Message::Prepare { ballot: ballot(2) }), Err(Dropped::NoSpace));
    follower.run_job(true, true);
    assert!(follower.directory.was_probed_with_state);
    assert_eq!(follower.deliver(Message::Prepare { ballot: ballot(2) }), Ok(()));
}
