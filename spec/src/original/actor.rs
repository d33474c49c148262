//! Models one node of the original Go implementation as a stateright actor, for one log slot.
//!
//! The model covers the RPC handler in `paxos/acceptor.go` and the function `Write` in
//! `paxos/proposer.go`, which proposes a value. In these comments, "Go `Write`" means the item
//! `Write` in the Go sources. The parent module defines the bounds, the network and the properties.

use std::borrow::Cow;

use stateright::actor::{Actor, Id, Out, model_timeout};

use super::acceptor::{COMMITTED, Promise, Repair, Value, compose, decompose, quorum};

/// The order in which Go `broadcast` calls the nodes. The original leaves it to the program that
/// uses the library, which supplies the calls as `paxos.RPC`.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Calls {
    /// All nodes are called at once, each by a goroutine, as in `cmd/test`. Answers are counted in
    /// the order in which they arrive, and a node's call to itself may fail too.
    Together,
    /// The nodes are called one after the other, in the order of their numbers, as in
    /// `dist_kvstore.NewDistStore`: each call ends, with an answer or an error, before the next one
    /// begins. A node's call to itself is a function call, which never fails.
    InTurn,
}

/// The variables of the loop in Go `Write` that goes over the answers to one broadcast.
///
/// The original starts that loop when all answers have arrived. Here each answer is counted when it
/// arrives. The result is the same, since the loop takes the answers in the order of their arrival.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Tally {
    /// Calls that have ended, with an answer or an error.
    pub returned: usize,
    /// Go `okCount`: promises in phase 1, votes in phase 2.
    pub ok_count: usize,
    /// Go `maxProposal`: the highest ballot in any answer.
    pub max_proposal: u64,
    /// Go `maxValuePtr`: the value that came with `max_proposal`. Used in phase 1 only.
    pub max_value: Option<Value>,
    /// The ballot at which `max_value` was accepted. Used in phase 1 of the repaired version only.
    pub max_accepted: u64,
}

impl Tally {
    /// Counts an answer to `prepare`, like the function `Write` of the Go program. That program
    /// compares ballots with `<=`, so of two answers with the same ballot, the later one decides
    /// the value.
    pub fn count_prepare(&mut self, promise: Promise, ok: bool, repair: Repair) {
        self.returned += 1;
        self.ok_count += usize::from(ok);
        match repair {
            Repair::None if self.max_proposal <= promise.proposal => {
                self.max_proposal = promise.proposal;
                self.max_value = promise.value;
            }
            Repair::None => {}
            Repair::AcceptedBallotKeptApart => {
                self.max_proposal = self.max_proposal.max(promise.proposal);
                if promise.value.is_some() && self.max_accepted <= promise.accepted {
                    self.max_accepted = promise.accepted;
                    self.max_value = promise.value;
                }
            }
        }
    }

    /// Counts an answer to `accept`, as the body of the loop in Go `Write` does.
    pub fn count_accept(&mut self, promise: Promise, ok: bool) {
        self.returned += 1;
        self.ok_count += usize::from(ok);
        self.max_proposal = self.max_proposal.max(promise.proposal);
    }
}

/// How far a node has come in Go `Write`.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Write {
    /// No client writes at this node.
    None,
    /// A client will write at this node.
    Expected,
    /// The node broadcasts `prepare`, and counts the answers.
    Preparing {
        /// The iteration of the loop in Go `Write`, from 1. Each one tries another ballot.
        attempt: u8,
        /// Go `proposal`: the ballot.
        proposal: u64,
        /// The answers so far.
        tally: Tally,
    },
    /// The node broadcasts `accept`, and counts the answers.
    Accepting {
        /// The iteration of the loop, as in [`Write::Preparing`].
        attempt: u8,
        /// The ballot.
        proposal: u64,
        /// Go `highestValue`: the value that the node proposes.
        value: Value,
        /// The answers so far.
        tally: Tally,
    },
    /// The node sleeps in Go `backoff`, because no quorum agreed.
    BackingOff {
        /// The iteration of the loop that failed.
        attempt: u8,
        /// The ballot of the next iteration.
        proposal: u64,
    },
    /// Go `Write` has returned: the committed value and `true`, or no value and `false`.
    Returned(Option<Value>),
}

/// Ghost state: a record of the past that only properties and traces read. The node itself never
/// reads it.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Ghost {
    /// Every vote that this acceptor has cast: ballot and value.
    pub votes: Vec<(u64, Value)>,
    /// Every value that was committed at this node, in order, each once.
    pub commits: Vec<Value>,
    /// Whether this proposer has met a tie: two answers to a prepare with the same ballot and
    /// different values. The proposer then takes the value of the later answer.
    pub tied: bool,
}

/// The state of a node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct NodeState {
    /// The record of the slot in the node's store.
    pub log: Promise,
    /// How far the write of the node's client has come.
    pub write: Write,
    /// The record for properties and traces.
    pub ghost: Ghost,
}

/// Requests and answers.
///
/// In the original each call has a TCP connection of its own, which pairs the answer with the call.
/// This model pairs them by the field `attempt`, which the Go messages do not have.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Msg {
    /// Go `PrepareRequest`.
    Prepare {
        /// The proposer's attempt, which pairs the answer with its call.
        attempt: u8,
        /// Its ballot.
        proposal: u64,
    },
    /// Go `PrepareResponse`.
    Prepared {
        /// The proposer's attempt, which pairs the answer with its call.
        attempt: u8,
        /// The acceptor's record before the call.
        promise: Promise,
        /// Whether it promised.
        ok: bool,
    },
    /// Go `AcceptRequest`.
    Accept {
        /// The proposer's attempt, which pairs the answer with its call.
        attempt: u8,
        /// Its ballot.
        proposal: u64,
        /// Its value.
        value: Value,
    },
    /// Go `AcceptResponse`.
    Accepted {
        /// The proposer's attempt, which pairs the answer with its call.
        attempt: u8,
        /// The acceptor's record before the call.
        promise: Promise,
        /// Whether it accepted.
        ok: bool,
    },
    /// Go `CommitRequest`. It names no ballot.
    Commit {
        /// The value.
        value: Value,
    },
}

/// Events at a node other than the arrival of a message. Which events are possible depends on how
/// far the node's call of Go `Write` has got ([`NodeState::write`]).
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Timer {
    /// A client writes at this node.
    ClientWrites,
    /// The proposer's calls to the acceptors fail or time out. With [`Calls::Together`], all
    /// unanswered calls fail. With [`Calls::InTurn`], the one call under way fails.
    CallsFail,
    /// The sleep in Go `backoff` ends.
    Wake,
}

/// One node's configuration.
#[derive(Clone, Copy, Debug)]
pub struct Node {
    /// How many nodes there are.
    pub nodes: usize,
    /// The value that a client writes at this node, if any.
    pub writes: Option<Value>,
    /// The order of the calls in a broadcast.
    pub calls: Calls,
    /// The original or its repaired version.
    pub repair: Repair,
}

impl Node {
    /// Go `acceptor.HandleRPC` for `prepare` and `accept`, which are answered.
    fn answer(&self, state: &mut Cow<'_, NodeState>, request: Msg) -> Option<Msg> {
        let promise = state.log;
        let (log, vote, answer) = match request {
            Msg::Prepare { attempt, proposal } => {
                let (log, ok) = promise.prepare(proposal);
                (log, None, Msg::Prepared { attempt, promise, ok })
            }
            Msg::Accept { attempt, proposal, value } => {
                let (log, ok) = promise.accept(proposal, value, self.repair);
                (log, ok.then_some((proposal, value)), Msg::Accepted { attempt, promise, ok })
            }
            _ => return None,
        };
        if log != promise {
            state.to_mut().log = log;
        }
        if let Some(vote) = vote.filter(|vote| !state.ghost.votes.contains(vote)) {
            state.to_mut().ghost.votes.push(vote);
        }
        Some(answer)
    }

    /// Go `acceptor.HandleRPC` for `CommitRequest`, which is not answered.
    fn commit(&self, state: &mut Cow<'_, NodeState>, value: Value) {
        let log = state.log.commit(value, self.repair);
        if log != state.log {
            state.to_mut().log = log;
        }
        if !state.ghost.commits.contains(&value) {
            state.to_mut().ghost.commits.push(value);
        }
    }

    /// Models the start of the loop in the Go function `Write`. If the slot is already committed at
    /// this node, `Write` returns. Otherwise it broadcasts `prepare`.
    fn begin(&self, id: Id, state: &mut Cow<'_, NodeState>, attempt: u8, proposal: u64, o: &mut Out<Self>) {
        if state.log.proposal == COMMITTED {
            state.to_mut().write = Write::Returned(None);
            return;
        }
        state.to_mut().write = Write::Preparing { attempt, proposal, tally: Tally::default() };
        self.call(id, state, o);
    }

    /// Go `broadcast`: makes the first call, or the call that follows the one that just ended.
    fn call(&self, id: Id, state: &mut Cow<'_, NodeState>, o: &mut Out<Self>) {
        let (request, returned) = match state.write {
            Write::Preparing { attempt, proposal, tally } => (Msg::Prepare { attempt, proposal }, tally.returned),
            Write::Accepting { attempt, proposal, value, tally } => {
                (Msg::Accept { attempt, proposal, value }, tally.returned)
            }
            _ => return,
        };
        if returned == self.nodes {
            self.end_broadcast(id, state, o);
            return;
        }
        o.set_timer(Timer::CallsFail, model_timeout());
        match self.calls {
            Calls::Together if returned == 0 => (0..self.nodes).for_each(|node| o.send(Id::from(node), request)),
            Calls::Together => {}
            Calls::InTurn if returned == usize::from(id) => {
                if let Some(answer) = self.answer(state, request) {
                    self.count(id, state, id, answer, o);
                }
            }
            Calls::InTurn => o.send(Id::from(returned), request),
        }
    }

    /// Counts an answer to the present broadcast. An answer to an earlier one is ignored: its
    /// connection is closed.
    fn count(&self, id: Id, state: &mut Cow<'_, NodeState>, src: Id, answer: Msg, o: &mut Out<Self>) {
        let awaits = |tally: Tally| self.calls == Calls::Together || tally.returned == usize::from(src);
        let mut tied = false;
        let write = match (state.write, answer) {
            (Write::Preparing { attempt, proposal, mut tally }, Msg::Prepared { attempt: call, promise, ok })
                if attempt == call && awaits(tally) =>
            {
                tied = self.repair == Repair::None
                    && tally.max_proposal == promise.proposal
                    && tally.max_value != promise.value;
                tally.count_prepare(promise, ok, self.repair);
                Write::Preparing { attempt, proposal, tally }
            }
            (
                Write::Accepting { attempt, proposal, value, mut tally },
                Msg::Accepted { attempt: call, promise, ok },
            ) if attempt == call && awaits(tally) => {
                tally.count_accept(promise, ok);
                Write::Accepting { attempt, proposal, value, tally }
            }
            _ => return,
        };
        let state_mut = state.to_mut();
        state_mut.write = write;
        state_mut.ghost.tied |= tied;
        self.call(id, state, o);
    }

    /// Models what the Go function `Write` does after a broadcast. With a quorum, it goes on to
    /// `accept` or commits. Without a quorum, it backs off and tries a higher ballot.
    fn end_broadcast(&self, id: Id, state: &mut Cow<'_, NodeState>, o: &mut Out<Self>) {
        o.cancel_timer(Timer::CallsFail);
        match state.write {
            Write::Preparing { attempt, proposal, tally } if tally.ok_count >= quorum(self.nodes) => {
                let Some(value) = tally.max_value.or(self.writes) else {
                    return;
                };
                state.to_mut().write = Write::Accepting { attempt, proposal, value, tally: Tally::default() };
                self.call(id, state, o);
            }
            Write::Accepting { value, tally, .. } if tally.ok_count >= quorum(self.nodes) => {
                // The original also sends the commit to itself, which only repeats the local one.
                let peers = (0..self.nodes).map(Id::from).filter(|peer| *peer != id);
                peers.for_each(|peer| o.send(peer, Msg::Commit { value }));
                self.commit(state, value);
                state.to_mut().write = Write::Returned(Some(value));
            }
            Write::Preparing { attempt, tally, .. } | Write::Accepting { attempt, tally, .. } => {
                let (max_round, _) = decompose(tally.max_proposal);
                let proposal = compose(max_round.wrapping_add(1), usize::from(id) as u64);
                state.to_mut().write = Write::BackingOff { attempt, proposal };
                o.set_timer(Timer::Wake, model_timeout());
            }
            _ => {}
        }
    }
}

impl Actor for Node {
    type Msg = Msg;
    type State = NodeState;
    type Timer = Timer;
    type Random = ();
    /// Nothing is stored, since no scope restarts a node. Leaving out restarts is lenient towards
    /// the Go original, which does not sync its store and so could lose data in a crash. A
    /// permanent crash needs no modelling, because it looks like a run in which no more messages
    /// reach the node.
    type Storage = ();

    fn on_start(&self, _id: Id, _storage: &Option<()>, o: &mut Out<Self>) -> NodeState {
        let write = if self.writes.is_some() { Write::Expected } else { Write::None };
        if write == Write::Expected {
            o.set_timer(Timer::ClientWrites, model_timeout());
        }
        NodeState { log: Promise::default(), write, ghost: Ghost::default() }
    }

    fn on_msg(&self, id: Id, state: &mut Cow<'_, NodeState>, src: Id, msg: Msg, o: &mut Out<Self>) {
        match msg {
            Msg::Prepare { .. } | Msg::Accept { .. } => {
                if let Some(answer) = self.answer(state, msg) {
                    o.send(src, answer);
                }
            }
            Msg::Prepared { .. } | Msg::Accepted { .. } => self.count(id, state, src, msg, o),
            Msg::Commit { value } => self.commit(state, value),
        }
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<'_, NodeState>, _timer: &Timer, o: &mut Out<Self>) {
        match state.write {
            Write::Expected => self.begin(id, state, 1, compose(0, usize::from(id) as u64), o),
            Write::BackingOff { attempt, proposal } => self.begin(id, state, attempt + 1, proposal, o),
            Write::Preparing { .. } | Write::Accepting { .. } if self.calls == Calls::Together => {
                self.end_broadcast(id, state, o);
            }
            Write::Preparing { .. } | Write::Accepting { .. } => {
                if let Write::Preparing { tally, .. } | Write::Accepting { tally, .. } = &mut state.to_mut().write {
                    tally.returned += 1;
                }
                self.call(id, state, o);
            }
            Write::None | Write::Returned(_) => {}
        }
    }
}
