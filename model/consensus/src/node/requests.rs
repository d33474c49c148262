//! Decides which requests of clients reach the replica. A request that does not is answered at
//! once, since that answer depends on nothing that is unsynced.

use super::{CLIENT, Dropped, Environment, Node, limits};
use crate::identity::Participation;
use crate::machine::StateMachine;
use crate::replica::message::{Act, Message, Outcome, OutcomeOf, Refusal, Request};
use crate::trace::Input;

/// A client's request that has left the queues. Its answer is a [`Message::Reply`] with its number.
#[derive(Clone, Debug)]
pub struct AdmittedRequest<S: StateMachine> {
    /// A number that no other request of this process has, or 0 if nobody waits for the answer.
    pub number: u64,
    /// The time until the replica gives up, in milliseconds.
    pub timeout_ms: u32,
    /// What the client asks for.
    pub request: Request<S::Command, S::Query>,
}

/// The answer that a waiting client gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAnswer<S: StateMachine = crate::kv::Kv> {
    /// The outcome that the replica reports.
    Outcome(OutcomeOf<S>),
    /// The request needs space or memory that is lacking. It was not executed.
    Full,
    /// The outcome is unknown, as if the connection had broken: the replica restarted, the node
    /// stopped, or the disk hangs.
    Interrupted,
}

impl<S: StateMachine> ClientAnswer<S> {
    /// The answer to a request whose time is up before the node has answered it, as behind a
    /// hanging disk. `was_passed` says whether [`Node::on_request`] has had it. If not, the caller
    /// must never pass it.
    pub fn at_deadline(was_passed: bool) -> Self {
        if was_passed { ClientAnswer::Interrupted } else { ClientAnswer::Outcome(Outcome::Refused(Refusal::Deadline)) }
    }
}

impl<S: StateMachine> Node<S> {
    /// Passes a request to the replica, or returns its answer. With `lacks_memory`, all values are
    /// refused.
    pub fn on_request(
        &mut self,
        AdmittedRequest { number, timeout_ms, request }: AdmittedRequest<S>,
        lacks_memory: bool,
        environment: &mut dyn Environment<S>,
    ) -> Option<ClientAnswer<S>> {
        // `Deadline` tells the caller that the request was not forwarded.
        let refused = ClientAnswer::Outcome(Outcome::Refused(Refusal::Deadline));
        if let Some(outcome) = self.answer_local_read(&request) {
            return Some(ClientAnswer::Outcome(outcome));
        }
        match &request {
            Request::Write { act, .. } if !limits::is_action_allowed::<S>(act) => return Some(refused),
            Request::Write { act: Act::ChangeMembers { members, .. }, .. }
                if !limits::allows_member_count(self.member_count(), members.len()) =>
            {
                return Some(refused);
            }
            Request::Write { act: Act::Apply(command), .. }
                if S::adds_data(command) && (lacks_memory || !self.has_space_for_value(S::size(command))) =>
            {
                return Some(ClientAnswer::Full);
            }
            _ => {}
        }
        let msg = Message::Request { number, timeout_ms, request };
        match self.step(Input::Deliver { src: CLIENT.into(), msg }, environment) {
            Ok(()) => None,
            Err(Dropped::NotParticipating) => Some(refused),
            Err(Dropped::NoSpace) => Some(ClientAnswer::Full),
        }
    }

    fn member_count(&self) -> usize {
        self.state().executor.configurations(&self.replica.configurations).latest().1.members.len()
    }

    /// An applied entry follows from the durable votes of a quorum, so a local read waits for no
    /// commit of this node.
    fn answer_local_read(&self, request: &Request<S::Command, S::Query>) -> Option<OutcomeOf<S>> {
        match request {
            _ if self.participation == Participation::Excluded => None,
            Request::LocalRead(query) => self.retained.answer(self.state(), Some(query)),
            Request::LocalBarrier => self.retained.answer(self.state(), None),
            Request::Write { .. } | Request::Read(_) | Request::Barrier => None,
        }
    }

    /// Whether this node and a quorum have space for a value of `bytes`. A write that has reached
    /// the replica can no longer be refused. If it did not fit, it would wait until its deadline.
    fn has_space_for_value(&mut self, bytes: usize) -> bool {
        let at_quorum =
            self.free_at_quorum.unwrap_or_else(|| self.reports.quorum_free_space(&self.replica, self.state()));
        self.free_at_quorum = Some(at_quorum);
        (bytes as u64) < self.free_bytes().min(at_quorum)
    }
}
