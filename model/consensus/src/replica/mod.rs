//! The replica: one actor that votes, leads, learns what is decided, applies it, and serves
//! clients. This file defines its state and passes each input on to the file that handles it.
//!
//! | folder | what it has |
//! |---|---|
//! | `paxos/` | the algorithm: start with `paxos/mod.rs`, which names its five functions |
//! | `log/` | what is stored and applied, snapshots, and catching up |
//! | `membership/` | who the members are, and how that changes |
//! | `clients/` | requests, from their arrival to the leader's batches |
//! | `inputs.rs` | what the node has measured |
//!
//! Only [`State::durable`] survives a crash, as it was last saved. Everything else in [`State`] is
//! lost and is rebuilt in `on_start`. A handler saves at most once, and the
//! [node](crate::node) lets none of its messages leave before that save is synced.
//!
//! # A write, from request to answer
//!
//! 1. A client sends its request to any node: the *origin*. The origin gives the operation an id if
//!    it has none ([`client_requests`]) and forwards it to the leader ([`forwarding`]).
//! 2. The leader puts the waiting operations into one entry, proposes it in the next slot, and asks
//!    every voter to accept it (`propose` in [`leader`]).
//! 3. An acceptor that has promised no higher ballot saves its vote and then answers (`on_accept`
//!    in [`acceptor`]).
//! 4. When a quorum has voted, the leader decides the slot (`decide_chosen` in [`leader`]). Its
//!    next heartbeat tells the others (`on_heartbeat` in [`learner`]).
//! 5. Every replica applies the decided slots in order (`learn` in [`learner`]). The session shows
//!    whether an operation was applied before, so that none is applied twice ([`executor`]).
//! 6. The origin answers the client as soon as it has applied the operation itself (`complete` in
//!    [`client_requests`]). By then a quorum has stored the entry, so no crash can undo the write.
//!
//! # A linearizable read
//!
//! 1. The origin asks the leader for the slot up to which it must apply the log before it serves
//!    the read (`read_rounds` in [`forwarding`]).
//! 2. The leader notes its next free slot and sends heartbeats that carry the number of a new round
//!    (`begin_read_index_round` in `paxos/reads.rs`).
//! 3. Members that have promised no higher ballot acknowledge the heartbeat. When a quorum has done
//!    so, no other leader can have decided anything before the read began, and the leader sends the
//!    slot to the origin (`answer_confirmed_reads` in `paxos/reads.rs`).
//! 4. The origin answers once it has applied every slot below that one (`serve_reads` in
//!    [`client_requests`]).
//!
//! Among three voters, an origin that is a follower needs one round trip less for both writes and
//! reads: see `shortcuts.rs`.

mod clients;
pub mod inputs;
mod log;
mod membership;
pub mod message;
pub mod options;
mod pairs;
mod paxos;

// These re-exports hide the folders: the public path is `replica::acceptor`, for example, and not
// `replica::paxos::acceptor`.
pub use clients::{client_requests, forwarding};
pub use log::{catching_up, free_space, retained, unsaved};
pub use log::{comparison, durable, executor, operation, snapshot, snapshot_items};
pub use membership::{bootstrap, configuration, level, members, recovery, registration, settings};
pub use paxos::{acceptor, ballot, election, handover, leader, learner, proposer};
pub use paxos::{backoff, preference};

#[doc(inline)]
pub use options::Options;

use crate::coverage::CoveragePoint;
use crate::machine::{StateMachine, Value};
use ballot::{Ballot, Slot};
use client_requests::{Client, ClientRequests};
use comparison::Comparison;
use configuration::{Configuration, Configurations};
use durable::Durable;
use executor::Executor;
use leader::Leader;
use message::{Message, MessageOf};
use proposer::Proposer;
use serde::{Deserialize, Serialize};
use snapshot::OutgoingTransfer;
use stateright::actor::{Actor, Id, Out};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The exclusive upper limit on ballot rounds and snapshot slots in incoming messages. A correct
/// node never counts this high, and adding to such a number could overflow. So a replica ignores a
/// leader's or candidate's message, or a snapshot chunk, that reaches the limit.
pub const NUMBER_MAX: u64 = 1 << 62;

/// The delay of a timer that fires as soon as the inputs that have already arrived are handled.
const IMMEDIATELY: Range<Duration> = Duration::ZERO..Duration::ZERO;

/// A replica's configuration, which handling a message or timer never changes. The mutable data is
/// in [`State`].
#[derive(Clone, Debug)]
pub struct Replica<S: StateMachine> {
    /// The members and the session limits that apply while the cluster is at feature level 0, the
    /// behaviour of the first release. At higher levels, both come from the log instead. On a node
    /// that joins an existing cluster, this field lists no members.
    pub configurations: Configurations,
    /// Timeouts and limits.
    pub options: Options,
    /// The horizon of a cluster that this replica bootstraps, in place of the one that its options
    /// give. The check shortens it, so that a membership change takes only a few slots.
    pub bootstrap_horizon: Option<u64>,
    /// The highest feature level (protocol version) that this replica supports; see [`settings`].
    pub level: u32,
    /// The feature level that every admitted peer supports: see [`StateMachine::lowest_level`].
    pub lowest_level: u32,
    measured: inputs::RuntimeMeasurements,
    machine: PhantomData<S>,
}

/// A replica's role in elections. Every voter is an acceptor too, whatever its role.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value")]
pub enum Role<C: Value> {
    /// The replica does not try to lead.
    Following,
    /// The replica asks a quorum for pre-votes before it begins a ballot.
    Polling {
        /// The ballot that the replica will begin if a quorum grants its pre-vote.
        ballot: Ballot,
        /// The voters that have granted the pre-vote, including this replica.
        granted: BTreeSet<Id>,
    },
    /// The replica is a candidate, in phase 1: it collects promises.
    Preparing(Proposer<C>),
    /// The replica leads, in phase 2: it proposes entries and collects votes.
    Leading(Leader<C>),
}

/// The state of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct State<S: StateMachine> {
    /// The part that survives a crash, once it is saved.
    pub durable: Arc<Durable<S>>,
    /// The replica's role in elections.
    pub role: Role<S::Command>,
    /// The ballot of the leader that the replica follows. The replica has heard from that leader
    /// since its own election timer last fired. A leader follows its own ballot.
    pub following: Option<Ballot>,
    /// The highest ballot that another replica has reported as its promise, counting only ballots
    /// above this replica's own promise. This replica's next ballot will be higher still.
    pub outbid: Ballot,
    /// Whether the replica has sent a `Fetch` since the resend timer last fired. While this is
    /// true, a heartbeat that shows missing entries does not trigger another `Fetch`.
    pub fetching: bool,
    /// How often the resend timer has fired since the last chunk of the incoming snapshot arrived.
    /// The count stops at the timeout, [`Options::source_patience`].
    pub stalled: u32,
    /// The node that sent the last chunk of the incoming snapshot; unknown after a restart.
    pub source: Option<Id>,
    /// The snapshot transfers that this replica is sending, by receiving member. A transfer also
    /// covers the log entries that follow the snapshot.
    pub serving: BTreeMap<Id, OutgoingTransfer<S>>,
    /// The applied state: the state machine and the sessions.
    pub executor: Executor<S>,
    /// The requests of this node's clients. The field is not renamed to match its type, because
    /// recorded traces contain the name `gateway`.
    pub gateway: ClientRequests<S>,
    /// The latest consistency check that this replica started as the leader. The check compares
    /// digests of the members' snapshots.
    #[serde(default)]
    pub comparison: Option<Comparison<S>>,
    /// The slot of the snapshot in which this replica's state was found to differ from a quorum's.
    /// Once this is set, the replica has stopped: it ignores messages and timers.
    #[serde(default)]
    pub differs: Option<Slot>,
}

/// The timers of a replica. They are set by handlers and fire as inputs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Fires when the replica has heard no leader for the election timeout. At a leader, it starts
    /// a check that the leader still hears a quorum.
    Election,
    /// Fires when it is time to resend messages that may have been lost. One firing of this timer
    /// is a *resend tick*.
    Resend,
    /// Fires once the inputs that have already arrived are handled, so that the requests,
    /// operations and reads collected meanwhile go out together. Set only while some are waiting.
    Flush,
    /// The deadline of the client request with this number has passed.
    Deadline(u64),
}

impl<S: StateMachine> Replica<S> {
    /// Creates a replica for a cluster whose initial members are in `configuration`.
    pub fn new(configuration: Configuration, options: Options) -> Self {
        let configurations = Configurations::new(configuration);
        Replica {
            configurations,
            options,
            bootstrap_horizon: None,
            level: S::highest_level(),
            lowest_level: S::lowest_level(),
            measured: inputs::RuntimeMeasurements::default(),
            machine: PhantomData,
        }
    }

    /// Runs one handler, and saves the durable state afterwards if the handler asked for it.
    fn run_handler<'s>(
        &self,
        id: Id,
        state: &mut Cow<'s, State<S>>,
        out: &mut Out<Self>,
        run: impl FnOnce(&mut Handler<'_, 's, S>),
    ) {
        if state.differs.is_some() {
            return;
        }
        let mut handler = Handler { replica: self, id, state, out, save: false, is_all_forwarded: false };
        run(&mut handler);
        if handler.save {
            out.save(state.durable.clone());
        }
    }
}

impl<S: StateMachine> Actor for Replica<S> {
    type Msg = MessageOf<S>;
    type Timer = Timer;
    type State = State<S>;
    type Storage = Arc<Durable<S>>;
    type Random = ();

    /// Starts from the saved state, or from an empty one if nothing was saved. Rebuilds the applied
    /// state: copies the saved snapshot, and applies the decided entries that follow it.
    fn on_start(&self, id: Id, storage: &Option<Self::Storage>, out: &mut Out<Self>) -> State<S> {
        let durable = storage.clone().unwrap_or_default();
        let mut executor = durable.snapshot.clone();
        for slot in executor.applied..durable.decided {
            let entry = durable.log.get(&slot).expect("the log should hold every decided slot after the snapshot");
            executor.apply(slot, entry, self.configurations.at(slot));
        }
        let state = State {
            durable,
            role: Role::Following,
            following: None,
            outbid: Ballot::default(),
            fetching: false,
            stalled: 0,
            source: None,
            serving: BTreeMap::new(),
            executor,
            gateway: ClientRequests::default(),
            comparison: None,
            differs: None,
        };
        let mut state = Cow::Owned(state);
        self.run_handler(id, &mut state, out, |handler| {
            handler.reset_election_timer();
            handler.arm_resend_timer();
        });
        state.into_owned()
    }

    fn on_msg(&self, id: Id, state: &mut Cow<'_, State<S>>, src: Id, message: Self::Msg, out: &mut Out<Self>) {
        self.run_handler(id, state, out, |handler| handler.on_message(src, message));
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<'_, State<S>>, timer: &Timer, out: &mut Out<Self>) {
        self.run_handler(id, state, out, |handler| handler.on_timer(timer));
    }

    fn name(&self) -> String {
        "Replica".into()
    }
}

/// The context in which one message or timer is handled: the replica's configuration, its state,
/// and the outputs produced so far. The handler methods are spread over several files, one for each
/// part of the protocol.
pub(crate) struct Handler<'a, 's, S: StateMachine> {
    replica: &'a Replica<S>,
    id: Id,
    state: &'a mut Cow<'s, State<S>>,
    out: &'a mut Out<Replica<S>>,
    save: bool,
    /// True once this step has found that all client requests have been forwarded to the leader.
    /// This caches the result of a scan: one entry can complete hundreds of writes, and each
    /// completion would otherwise scan all pending requests again. The flag need not be reset when
    /// a request is added, because `register_request` schedules a flush itself.
    is_all_forwarded: bool,
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Returns the durable state for modification, without saving it. A handler that changes a
    /// promise, a vote or the incarnation must also call `save`. Other changes may wait for the
    /// save of a later step.
    fn durable_mut(&mut self) -> &mut Durable<S> {
        Arc::make_mut(&mut self.state.to_mut().durable)
    }

    /// Asks for the durable state to be saved at the end of this step.
    fn request_save(&mut self) {
        self.save = true;
    }

    /// Returns the membership configuration of every log slot, as far as this replica knows it.
    fn all_configurations(&self) -> &Configurations {
        self.state.executor.configurations(&self.replica.configurations)
    }

    /// The slots that a new leader may propose in: all that are undecided. Phase 1 needs a quorum
    /// in every configuration that applies to any of them.
    fn undecided_slots(&self) -> Range<Slot> {
        self.state.durable.decided..Slot::MAX
    }

    /// Returns the nodes that are members in the configuration of at least one undecided slot.
    fn members(&self) -> BTreeSet<Id> {
        let slots = self.undecided_slots();
        self.all_configurations().over(slots).flat_map(|configuration| configuration.members.keys().copied()).collect()
    }

    fn send_to_other_voters(&mut self, message: MessageOf<S>) {
        let slots = self.undecided_slots();
        let voters: BTreeSet<Id> = self.all_configurations().over(slots).flat_map(Configuration::voters).collect();
        for voter in voters.into_iter().filter(|voter| *voter != self.id) {
            self.out.send(voter, message.clone());
        }
    }

    fn arm_resend_timer(&mut self) {
        let resend = self.replica.options.resend;
        self.out.set_timer(Timer::Resend, resend..resend);
    }

    /// Handles the resend timer. Resends the messages that may have been lost, within the limits of
    /// flow control ([`inputs::SendLimits`]), and does the replica's other periodic work.
    fn on_resend_timer(&mut self) {
        self.arm_resend_timer();
        self.tick_transfer_timeouts();
        match &self.state.role {
            Role::Following => {}
            Role::Polling { .. } => self.send_pre_votes(),
            Role::Preparing(_) => {
                self.send_prepares();
                self.lead_if_quorum_promised();
            }
            Role::Leading(_) => self.resend_heartbeats_and_proposals(),
        }
        self.hand_over_leadership_if_due();
        self.fetch_log_if_leaderless_learner();
        self.start_snapshot_comparison();
        self.resend_requests();
        self.snapshot_early_if_requested();
        self.save_decisions_if_due();
    }

    /// Returns whether a message passes the following checks. A message that fails one is dropped.
    ///
    /// - This replica supports the feature level (protocol version) that the message needs.
    /// - The log lists the sender: see `membership/unlisted.rs`. For pre-votes and messages of
    ///   phases 1 and 2, the sender must also be a possible voter.
    /// - The ballot in a leader's or candidate's message belongs to the sender.
    /// - The round of that ballot, and the slot of a snapshot, are below [`NUMBER_MAX`].
    ///
    /// `Request` and `HandOver` come from this node's own clients, and never from another node.
    fn is_message_acceptable(&self, src: Id, message: &MessageOf<S>) -> bool {
        if self.needs_unsupported_level(message) {
            CoveragePoint::LevelUnknown.hit();
            return false;
        }
        let is_in_range = |ballot: &Ballot| ballot.round < NUMBER_MAX;
        let is_owned_by_sender = |ballot: &Ballot| is_in_range(ballot) && ballot.node == src;
        match message {
            Message::Request { .. } | Message::HandOver { .. } => true,
            Message::Part { slot, .. } if *slot >= NUMBER_MAX => false,
            _ if !self.is_listed(src) => {
                CoveragePoint::NotAMember.hit();
                self.may_list_sender(message)
            }
            Message::PreVote { ballot, promised } => {
                self.may_be_voter(src) && is_owned_by_sender(ballot) && is_in_range(promised)
            }
            Message::Prepare { ballot } => self.may_be_voter(src) && is_owned_by_sender(ballot),
            Message::Accept { ballot, .. } => self.may_be_voter(src) && is_owned_by_sender(ballot),
            Message::Promise { .. } | Message::Accepted { .. } | Message::PreVoted { .. } => self.may_be_voter(src),
            Message::Heartbeat { ballot, .. } => is_owned_by_sender(ballot),
            Message::AskLevel { ballot } | Message::TakeOver { ballot, .. } => is_owned_by_sender(ballot),
            Message::Compare { .. } | Message::Compared { .. } => true,
            Message::ReadSlot { read, .. } => self.is_listed(read.origin),
            Message::Reply { .. }
            | Message::Forward { .. }
            | Message::ReadIndex { .. }
            | Message::HeartbeatAck { .. }
            | Message::KnownLevel { .. }
            | Message::Fetch { .. }
            | Message::Decided { .. }
            | Message::Part { .. } => true,
        }
    }

    fn on_message(&mut self, src: Id, message: MessageOf<S>) {
        if !self.is_message_acceptable(src, &message) {
            self.fetch_log_from_unlisted_voter(src, &message);
            return;
        }
        match message {
            Message::Request { number, timeout_ms, request } => {
                let timeout = Duration::from_millis(timeout_ms.into());
                self.on_request(Client { id: src, number }, timeout, request);
            }
            Message::Reply { .. } => {}
            Message::Forward { operations, relayed } => self.on_forward(src, operations, relayed),
            Message::ReadIndex { read, relayed } => self.on_read_index(src, read, relayed),
            Message::ReadSlot { read, slot } => self.on_read_slot(read, slot),
            Message::PreVote { ballot, promised } => self.on_pre_vote(src, ballot, promised),
            Message::PreVoted { ballot } => self.on_pre_voted(src, ballot),
            Message::Prepare { ballot } => self.on_prepare(src, ballot),
            Message::Promise { ballot, first, votes } => self.on_promise(src, ballot, first, votes),
            Message::Accept { ballot, slot, entry } => self.on_accept(src, ballot, slot, entry),
            Message::Accepted { ballot, slot } => self.on_accepted(src, ballot, slot),
            Message::Heartbeat { ballot, decided, round } => self.on_heartbeat(src, ballot, decided, round),
            Message::HeartbeatAck { ballot, round } => self.on_heartbeat_ack(src, ballot, round),
            Message::Fetch { from, arriving } => self.on_fetch(src, from, arriving),
            Message::Decided { from, entries } => self.on_decided(src, from, entries),
            Message::Part { slot, after, pieces, last } => self.on_snapshot_chunk(src, slot, after, pieces, last),
            Message::AskLevel { ballot } => self.on_feature_level_request(src, ballot),
            Message::KnownLevel { ballot, level, decided } => self.on_feature_level_report(src, ballot, level, decided),
            Message::HandOver { to } => self.on_hand_over(to),
            Message::TakeOver { ballot, decided } => self.on_take_over(ballot, decided),
            Message::Compare { slot, after, agreed } => self.on_compare(src, slot, after, agreed),
            Message::Compared { slot, after, digest } => self.on_compared(src, slot, after, digest),
        }
        self.stop_following_unlisted_leader();
    }

    fn on_timer(&mut self, timer: &Timer) {
        match timer {
            Timer::Election => self.on_election_timeout(),
            Timer::Resend => self.on_resend_timer(),
            Timer::Flush => {
                self.flush_requests();
                self.flush_leader_queues();
            }
            Timer::Deadline(number) => self.on_request_deadline(*number),
        }
    }
}
