//! An idealised flow and window for the fair schedule: the node knows which links work, and all its
//! retransmissions are due. How a real node finds that out is up to the runtime, and is tested in
//! the simulation.

use super::schedule::Schedule;
use crate::properties::participants::MsgOf;
use crate::properties::specified::Specified;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::inputs::{ProposalsToResend, RuntimeMeasurements, SendLimits, Window};
use paxos_consensus::replica::{Role, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;

/// The node to which a step sends requests, and the voter to which it resends proposals.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct FairFlow {
    route: Option<Id>,
    voter: Option<Id>,
}

impl FairFlow {
    pub(super) fn measured(self, chunk_bytes: usize) -> RuntimeMeasurements {
        let proposals = self.voter.map(|voter| ProposalsToResend { voter, from: 0, below: Slot::MAX });
        let flow = SendLimits { route: self.route, requests_below: u64::MAX, proposals, ..SendLimits::default() };
        let window = Window { chunks: 2, chunk_bytes, ..Window::default() };
        RuntimeMeasurements { flow: Some(flow), window: Some(window), ..RuntimeMeasurements::default() }
    }
}

impl<M: Specified> Schedule<'_, M> {
    /// The flow for a step of node `id`, or `None` if it has no flow control. Only timers
    /// send requests and retransmissions, so all other steps share one flow and its cached results.
    pub(super) fn fair_flow(&self, id: Id, input: &Input<MsgOf<M>, Timer>) -> Option<FairFlow> {
        let controls_flow = self.memo.replicas()[usize::from(id)].options.flow_control;
        controls_flow
            .then(|| if matches!(input, Input::Timeout(_)) { self.flow_of_timer(id) } else { FairFlow::default() })
    }

    fn flow_of_timer(&self, id: Id) -> FairFlow {
        let mut peers = self.nodes.keys().copied().filter(|peer| *peer != id && self.links.both(id, *peer));
        let state = self.node(id);
        let members = state.executor.configurations(&self.memo.replicas()[usize::from(id)].configurations);
        if let Role::Leading(leader) = &state.role {
            let voter = leader.proposals.first_key_value().and_then(|(slot, oldest)| {
                peers.find(|peer| members.at(*slot).is_voter(*peer) && !oldest.votes.contains(peer))
            });
            return FairFlow { route: None, voter };
        }
        let leader_of =
            |id| self.node(id).following.map(|ballot| ballot.node).filter(|leader| self.links.both(id, *leader));
        let relays = |peer: &Id| {
            members.latest().1.members.contains_key(peer) && leader_of(*peer).is_some_and(|leader| leader != id)
        };
        // Like a real node, pick the first of the peers that follow the latest leader.
        let relay = || peers.filter(relays).min_by_key(|peer| std::cmp::Reverse(self.node(*peer).following));
        FairFlow { route: leader_of(id).or_else(relay), voter: None }
    }
}
