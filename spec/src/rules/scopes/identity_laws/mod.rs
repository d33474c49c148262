//! Checks the rules of [`paxos_consensus::identity`] as laws, on seeded records, views and
//! handshakes.
//!
//! The tables of cases change one condition at a time. Here all fields are drawn together, and each
//! function that a node calls is judged by what it does to the node's record. The laws use their
//! own definitions, such as `Called::is_disputed`, and none of the model's.

mod admission;
pub mod case;
mod fencing;
mod generator;

use crate::rules::scopes::law::check_laws;
use crate::rules::scopes::probe::Tally;
use crate::rules::scopes::standalone::{Method, StandaloneScope};
use case::{Case, OWN};
use paxos_consensus::identity::{
    Fence, History, Holder, Identity, Known, Origin, PeerDiskId, Record, Refusal, Standing,
};
use stateright::actor::Id;

pub(in crate::rules::scopes) const SCOPE: StandaloneScope = StandaloneScope {
    name: "identity-laws",
    description: "Whatever a node has recorded and hears, it fences itself and admits peers exactly when it must.",
    bounds: "no replicas; not every call, but 100,000 seeded ones, with 1 to 3 members",
    method: Method::Seeded,
    default: true,
    property: "identity-as-specified",
    explore: || {
        Tally::run(|tally| {
            let clusters = generator::clusters();
            let calls = (0..100_000).map(|seed| generator::called(seed, &clusters));
            check_laws(tally, &[fencing::LAWS, admission::LAWS].concat(), calls, Called::story)
        })
    },
};

/// A call by which a node changes its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Meet,
    Overhear,
    Misdirected {
        is_address_proven: bool,
    },
    Verdict(Result<(), Refusal>),
    Recheck,
    Observe,
    /// Two listening periods end, and no peer dials.
    EndPause,
    ChangeAddress,
    Init {
        force: bool,
    },
    DeclareLost {
        at_once: bool,
    },
}

/// One call at node 0, and its result.
struct Called {
    case: Case,
    /// Whether the peer lacks the last start that node 0 has recorded for its number.
    lacks_last_run: bool,
    call: Call,
    after: Identity,
    /// Whether node 0 accepts the peer, if the call decides that.
    verdict: Option<Result<(), Refusal>>,
}

impl Called {
    fn new(case: Case, lacks_last_run: bool, call: Call) -> Called {
        let Case { view, contact, .. } = &case;
        let peer = case.handshake();
        let mut record = case.record.clone();
        match call {
            Call::Init { force } => _ = record.init(force),
            Call::DeclareLost { at_once } => _ = record.declare_lost(peer.node, at_once),
            _ => {}
        }
        let mut after = Identity::start(0.into(), record, None);
        let mut verdict = None;
        match call {
            Call::Meet => verdict = Some(after.meet(&peer, *contact, view)),
            Call::Overhear => after.overhear(&peer, view),
            Call::Misdirected { is_address_proven } => after.handle_misdirected_dial(&peer, is_address_proven, view),
            Call::Verdict(of_peer) => after.heed_verdict(&peer, of_peer, view),
            Call::Recheck => verdict = Some(after.recheck_admitted_peer(&peer, view)),
            Call::Observe => after.observe(view),
            Call::EndPause => (0..2).for_each(|_| after.end_pause_unless_renewed(view)),
            Call::ChangeAddress => after.handle_address_change(view),
            Call::Init { .. } | Call::DeclareLost { .. } => {}
        }
        Called { case, lacks_last_run, call, after, verdict }
    }

    fn story(&self) -> Vec<String> {
        let Case { record, view, contact, .. } = &self.case;
        vec![
            format!("node 0 has {record:?} and {view:?}"),
            format!("its peer sends {:?} over {contact:?}", self.case.handshake()),
            format!("{:?} gives {:?}, and leaves {:?}", self.call, self.verdict, self.after),
        ]
    }

    fn pin_before(&self) -> Option<&PeerDiskId> {
        self.case.record.peer_disk_ids.get(&self.case.peer.node)
    }

    fn pin_after(&self) -> Option<&PeerDiskId> {
        self.after.record().peer_disk_ids.get(&self.case.peer.node)
    }

    fn fence_after(&self) -> Option<Fence> {
        self.after.record().fence
    }

    fn keeps_fence(&self) -> bool {
        self.fence_after() == self.case.record.fence && self.after.paused_by_peer().is_none()
    }

    fn is_empty(&self) -> bool {
        self.case.view.history == History::Empty
    }

    fn may_have_lost_disk(&self) -> bool {
        self.is_empty() && matches!(self.case.record.origin, Origin::Implicit | Origin::Awaiting)
    }

    fn is_at_level_0(&self) -> bool {
        self.case.record.cluster.is_none() && !self.case.record.begins_at_level_1
    }

    /// Whether node 0 has bootstrapped a cluster of one by itself, which never had another member.
    fn may_be_wiped_member(&self) -> bool {
        let Case { record, view, .. } = &self.case;
        let members_ever = view.settings.as_ref().map_or(view.file, |settings| settings.next_number);
        record.origin == Origin::Implicit && members_ever == 1 && !view.is_restored && !self.is_at_level_0()
    }

    fn is_same_cluster(&self) -> bool {
        self.case.record.cluster.is_some() && self.case.record.cluster == self.case.peer.cluster
    }

    /// Whether the peer has another cluster ID than `record`, or only one of the two clusters began
    /// at feature level 0.
    fn is_other_cluster(&self, record: &Record) -> bool {
        let Case { peer, evidence, view, .. } = &self.case;
        match (record.cluster, peer.cluster) {
            (Some(own), Some(other)) => own != other,
            (Some(_), None) => record.begins_at_level_1 && evidence.history == History::AtLevel0,
            (None, Some(_)) => evidence.begins_at_level_1 && view.history == History::AtLevel0,
            (None, None) => false,
        }
    }

    fn is_peer_a_copy(&self) -> bool {
        let known = self.pin_before().and_then(|pin| pin.holder.store().or(pin.lost.and_then(Holder::store)));
        known == Some(self.case.peer.store) && self.lacks_last_run
    }

    /// Whether the peer says that number 0 was removed, or does not belong to this disk.
    fn is_refused_by_peer(&self) -> bool {
        match self.case.evidence.of_receiver {
            Known::Pinned { holder, .. } => holder.store() != Some(OWN),
            other => other == Known::Removed,
        }
    }

    fn is_peer_a_witness(&self) -> bool {
        !self.case.evidence.is_excluded && self.case.evidence.history != History::Empty
    }

    /// Whether a witness refuses this disk, on a connection that node 0 must take seriously.
    fn is_disputed(&self) -> bool {
        let Case { record, evidence, .. } = &self.case;
        let claims_address = evidence.is_at_its_address && evidence.of_receiver != Known::Removed;
        let is_heard = match self.call {
            Call::Meet => true,
            Call::Overhear => record.origin == Origin::Implicit && self.is_empty(),
            Call::Misdirected { .. } => record.origin == Origin::Implicit && claims_address && !self.is_same_cluster(),
            _ => false,
        };
        is_heard && self.is_peer_a_witness() && self.is_refused_by_peer()
    }

    /// Whether the registration of another disk for number 0 in `slot` replaces this disk.
    fn is_replaced_in(&self, slot: u64) -> bool {
        let record = &self.case.record;
        let will_register = record.registered == 0 && (record.is_replacement || record.is_admitted_by_release);
        slot > record.registered && !will_register
    }

    /// The standing of `node`. Every generated change of members is complete.
    fn standing(&self, node: Id) -> Standing {
        let Case { view, peer, .. } = &self.case;
        match &view.settings {
            Some(settings) if settings.latest().members.contains_key(&node) => Standing::Member,
            Some(settings) if usize::from(node) < settings.next_number => Standing::Removed,
            None if usize::from(node) < view.file => Standing::Member,
            None if view.file > 0 && peer.cluster.is_none() => Standing::Stranger,
            _ => Standing::MayBeNew,
        }
    }

    /// The disk that the log registers for `node`.
    fn registered_disk(&self, node: Id) -> Option<u128> {
        u128::from_str_radix(&self.case.view.settings.as_ref()?.registration(node)?.store, 16).ok()
    }
}

/// The slot in which the log has registered `holder`, or 0.
fn slot_of(holder: Holder) -> u64 {
    if let Holder::Registered(_, slot) = holder { slot } else { 0 }
}
