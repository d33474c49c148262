//! Admits a new disk under the node number of a lost one, after the operator has declared the loss.
//!
//! The lost disk may have voted and promised. The replacement disk therefore gets a *floor*: the
//! first slot in which those votes and promises do not count. Until the replacement has voted at or
//! above its floor, it accepts only peers that have stored every slot below the floor. So every
//! quorum that includes the replacement also includes such a peer.
//!
//! - **With a quorum** the node is demoted to a learner. Once that change is complete,
//!   the new disk is registered, and promoted when it has caught up. The floor is the slot of the
//!   registration. A candidate that learns of these changes begins a new ballot, and so drops the
//!   lost disk's promise.
//! - **Without a quorum** the operator's declaration overrides the log. That is allowed only in a
//!   cluster of two, whose other node is part of every quorum.

use super::{Fence, HandshakeMessage, History, Holder, Identity, Origin, PeerDiskId, Record, StoreNumber, View};
use crate::machine::{StateMachine, Value};
use crate::replica::ballot::Slot;
use crate::replica::configuration::{Configuration, Role};
use crate::replica::operation::{Act, Operation};
use crate::replica::registration::{Promotion, Registration};
use crate::replica::settings::Settings;
use crate::replica::{Replica, State};
use stateright::actor::Id;

/// The next step that a node takes to admit a peer's replacement disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step<C: Value> {
    /// The node waits until the replica has applied more entries.
    Wait,
    /// The node submits this operation.
    Submit(Act<C>),
    /// Nothing is left to do.
    Done,
}

/// Whether `id` and `peer` are the only voters, so that no value can have been chosen without the
/// vote of `id`. `state` is the state of node `id`, loaded from its disk while the node is stopped.
pub fn is_pair<S: StateMachine>(replica: &Replica<S>, state: &State<S>, id: Id, peer: Id) -> bool {
    let has_just_both = |configuration: &Configuration| configuration.voters().eq([id.min(peer), id.max(peer)]);
    // Undecided membership changes count, too. If such a change was chosen, other nodes may have
    // chosen a value together with the lost disk, and without this node.
    let changes_members = |operation: &Operation<S::Command>| {
        matches!(operation, Operation::InSession { act: Act::ChangeMembers { .. }, .. })
    };
    let undecided = state.durable.decided..Slot::MAX;
    let mut votes = state.durable.log.range(undecided.clone()).flat_map(|(_, entry)| entry.operations());
    state.executor.configurations(&replica.configurations).over(undecided).all(has_just_both)
        && !votes.any(changes_members)
}

impl Record {
    /// Whether this disk holds everything that was ever stored under its node number. Only such a
    /// disk can restore a two-node cluster by itself: see [`is_pair`].
    ///
    /// This is false if the node is fenced, or if the disk replaced a lost one and has not caught
    /// up. `stored`, the first undecided slot on the disk, shows how far it has caught up.
    pub fn is_whole(&self, stored: Slot) -> bool {
        self.fence.is_none() && self.origin != Origin::Awaiting && self.floor <= stored
    }

    /// Records the operator's declaration that `peer` has lost its disk. With `at_once`, the peer's
    /// next disk is admitted without a quorum. Returns whether a disk ID was recorded for the peer.
    ///
    /// The declaration also applies to a peer without a recorded disk ID, because that peer may
    /// have voted in quorums with other nodes.
    pub fn declare_lost(&mut self, peer: Id, at_once: bool) -> bool {
        let holder = if at_once { Holder::Any } else { Holder::Expected };
        let Some(pin) = self.peer_disk_ids.get_mut(&peer) else {
            self.peer_disk_ids.insert(peer, PeerDiskId::new(holder));
            return false;
        };
        // If the recorded disk is itself a replacement that never registered in the log, `lost`
        // stays unchanged, because the log still names the disk that was lost earlier.
        if matches!(pin.holder, Holder::Met(_) | Holder::Registered(..)) {
            pin.lost = Some(pin.holder);
        }
        pin.holder = holder;
        true
    }
}

impl Identity {
    /// Records the disk ID of `peer`, if that disk is known to replace the one recorded so far.
    pub(super) fn accept_replacement_disk(&mut self, peer: &HandshakeMessage, view: &View) {
        let evidence = &peer.disk_evidence;
        // The peer may have applied the log entry that registers its new disk before this node has.
        // Trusting the peer's report is safe: the peer refuses every node that has not stored all
        // slots in which the lost disk may have voted.
        if evidence.registered > 0
            && !evidence.is_excluded
            && (self.record.cluster.is_some() || self.trusts_reported_registration(evidence))
            && self.record.peer_disk_ids.get(&peer.node).is_some_and(|pin| pin.holder.store() != Some(peer.store))
        {
            self.apply_disk_id_registration(peer.node, peer.store, evidence.registered);
        }
        if let Some(pin) = self.record.peer_disk_ids.get_mut(&peer.node).filter(|pin| pin.holder == Holder::Any) {
            let runs = evidence.runs.clone();
            let holder = Holder::Forced(peer.store, runs.latest());
            *pin = PeerDiskId { holder, floor: view.stored, lost: pin.lost, runs, created: 0 };
            // The operator may have forced in a disk that has gone back.
            self.seen_positions.remove(&peer.node);
        }
    }

    /// Handles a handshake in which the peer confirms this node's current disk ID. `holder` is the
    /// peer's record of that disk. If the peer has accepted the disk as the replacement of a lost
    /// one, this node may vote again. It then records `floor`, the first slot in which the lost
    /// disk's votes cannot matter.
    pub(super) fn on_own_disk_id_confirmed(
        &mut self,
        peer: &HandshakeMessage,
        holder: Holder,
        floor: Slot,
        view: &View,
    ) {
        let evidence = &peer.disk_evidence;
        let is_empty = view.history == History::Empty;
        let may_have_other_log = !is_empty && !self.is_peer_in_same_cluster(peer);
        let record = &mut self.record;
        let is_admitted = match (record.fence, holder) {
            (_, Holder::Met(_) | Holder::Expected | Holder::Any) => false,
            (Some(Fence::OtherStore { .. }), _) if may_have_other_log => false,
            // The peer reports that this disk was registered in the log or accepted as a
            // replacement. An empty disk cannot have registered itself, so another node must have
            // accepted it as a replacement.
            (None, _) => is_empty && !record.is_replacement,
            (Some(Fence::OtherStore { .. } | Fence::Copy { .. }), Holder::Forced(_, run))
                if run == record.runs.latest() =>
            {
                true
            }
            (Some(Fence::OtherStore { holder: other, .. }), Holder::Registered(_, slot)) => {
                // A disk that has voted may have registered itself in a second cluster, and a peer
                // at feature level 0 cannot tell the two clusters apart. So a reported registration
                // alone does not prove that this disk was accepted as a replacement.
                let fenced_at = other.map_or(0, Holder::registration_slot);
                slot > fenced_at.max(record.registered) && (is_empty || fenced_at > 0)
            }
            (Some(Fence::OtherStore { .. }), Holder::Admitted(_) | Holder::Forced(..)) => !record.is_replacement,
            (Some(_), _) => false,
        };
        if is_admitted {
            record.fence = None;
            record.origin = Origin::Existing;
            record.is_replacement = true;
            record.floor = floor.max(holder.registration_slot());
            record.registered = holder.registration_slot();
        } else if matches!(holder, Holder::Forced(..)) && view.stored < floor {
            // The operator has forced this disk in, but no fence is lifted here: it may be an old
            // copy that no node had fenced. It must not pass for whole until it has caught up.
            record.floor = record.floor.max(floor);
        }
        let follows = is_empty && evidence.history != History::Empty;
        if is_admitted || follows && record.fence.is_none() && record.origin != Origin::Awaiting {
            // This disk joins the peer's cluster, so it does not bootstrap a cluster of its own.
            record.cluster = record.cluster.or(peer.cluster);
            record.begins_at_level_1 &= evidence.begins_at_level_1;
        }
    }

    /// Returns the next step towards admitting the replacement disk with the ID `store`, which has
    /// connected as node `peer`.
    pub fn replace<C: Value>(&mut self, peer: Id, store: StoreNumber, view: &View) -> Step<C> {
        let Some(pin) = self.record.peer_disk_ids.get_mut(&peer).filter(|pin| pin.holder == Holder::Expected) else {
            return Step::Done;
        };
        // A log without settings cannot register a disk. A quorum is about to raise it.
        let Some(settings) = &view.settings else { return Step::Wait };
        if view.registered_disk_id(peer) == Some(store) {
            // The log already registers this disk. Either the operator was wrong about the loss, or
            // another node has completed the replacement. In that case the disk refuses this node
            // until it has stored the slots below the floor, so the floor stays.
            //
            // If the disk that was declared lost has returned, keep the list of its recent starts
            // (`runs`). That list is needed to detect copies of the disk.
            if pin.lost.take().and_then(Holder::store) != Some(store) {
                (pin.runs, pin.created) = Default::default();
            }
            pin.holder = Holder::Registered(store, settings.since);
            return Step::Done;
        }
        next_disk_replacement_step(settings, peer, store, view.is_member_change_complete())
    }

    /// Whether this node runs on a replacement disk that has caught up with all slots in which the
    /// lost disk may have voted, and needs to vote once more to complete the replacement. An idle
    /// cluster has nothing to vote on, so the caller should then propose a write.
    pub fn owes_vote(&self, view: &View) -> bool {
        let is_voter = view.settings.as_ref().is_none_or(|settings| settings.latest().is_voter(self.node));
        is_voter && !self.is_excluded() && (1..=view.applied).contains(&self.record.floor)
    }

    /// Whether this node should write its decided slots to disk so that `peer` accepts it. A peer
    /// on a replacement disk refuses this node until this node has stored every slot in which the
    /// lost disk may have voted: those below [`PeerDiskId::floor`].
    pub fn owes_save(&self, peer: Id, view: &View) -> bool {
        let is_voter = view.settings.as_ref().is_none_or(|settings| settings.latest().is_voter(self.node));
        is_voter && self.record.peer_disk_ids.get(&peer).is_some_and(|pin| view.stored < pin.floor)
    }
}

/// Returns the next log operation that is needed to replace the disk of `node` with the disk
/// `store`. Each operation takes effect only if `settings` are still current, so several nodes may
/// take these steps concurrently.
pub(super) fn next_disk_replacement_step<C: Value>(
    settings: &Settings,
    node: Id,
    store: StoreNumber,
    is_member_change_complete: bool,
) -> Step<C> {
    let based_on = settings.since;
    let members = &settings.latest().members;
    let registered = settings.registration(node).cloned().unwrap_or_default();
    let register = |registration: Registration| Act::Register { based_on, node, registration: registration.into() };
    Step::Submit(match members.get(&node) {
        None => return Step::Done,
        Some(_) if !is_member_change_complete => return Step::Wait,
        // Before demoting the voter, record in the log that it is to be promoted again afterwards.
        Some(Role::Voter) if registered.promotion == Promotion::Never => {
            register(Registration { promotion: Promotion::Votes, ..registered })
        }
        Some(Role::Voter) => {
            Act::ChangeMembers { based_on, members: members.update(node, Role::Learner).into_iter().collect() }
        }
        Some(Role::Learner) => register(Registration { store: format!("{store:032x}").into(), ..registered }),
    })
}
