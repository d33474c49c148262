//! The laws of when a node stops voting and serving, and of when it goes on again.

use super::case::{Case, OWN, SINCE};
use super::{Call, Called, slot_of};
use crate::rules::scopes::law::Law;
use paxos_consensus::identity::{Fence, History, Holder, Identity, Known, Origin, Participation, Refusal, Standing};

pub(super) const LAWS: &[Law<Called>] = &[
    ("a handshake stops a node only if a witness disputes its disk", |it| {
        let is_handshake = matches!(it.call, Call::Meet | Call::Overhear | Call::Misdirected { .. } | Call::Recheck);
        let is_lifted = it.fence_after().is_none() && it.after.paused_by_peer().is_none();
        (is_handshake && !it.is_disputed()).then(|| it.keeps_fence() || it.call == Call::Meet && is_lifted)
    }),
    ("any witness fences a disk that may be a lost one, but only pauses a restored one", |it| {
        (it.is_disputed() && it.may_have_lost_disk()).then(|| match it.case.view.is_restored {
            true => it.after.paused_by_peer() == Some(it.case.peer.node) && it.fence_after() == it.case.record.fence,
            false => it.fence_after().is_some(),
        })
    }),
    ("a copy stops no other disk", |it| {
        (it.is_disputed() && !it.may_have_lost_disk() && it.is_peer_a_copy()).then(|| it.keeps_fence())
    }),
    ("its own cluster fences a disk exactly if it was removed, or replaced later", |it| {
        (it.is_established_disk_disputed() && it.is_same_cluster()).then(|| match it.case.evidence.of_receiver {
            Known::Pinned { holder, .. } if it.is_replaced_in(slot_of(holder)) => it.fence_after().is_some(),
            Known::Pinned { .. } => it.keeps_fence(),
            _ => it.fence_after() == Some(Fence::Removed),
        })
    }),
    ("another cluster only pauses a wiped member, and only with a quorum at a proven address", |it| {
        let evidence = &it.case.evidence;
        let pauses = it.may_be_wiped_member()
            && evidence.is_at_its_address
            && evidence.of_receiver != Known::Removed
            && it.call != Call::Misdirected { is_address_proven: false }
            && !it.case.peer.lacks_quorum;
        let pause = pauses.then_some(Fence::SecondCluster { witness: it.case.peer.node });
        (it.is_established_disk_disputed() && !it.is_same_cluster())
            .then(|| it.fence_after() == it.case.record.fence.or(pause))
    }),
    ("the verdict `Copy` fences a node exactly if it would accept the peer, and no other verdict does", |it| {
        let Call::Verdict(verdict) = it.call else { return None };
        let own = it.case.identity().admit(&it.case.handshake(), Default::default(), &it.case.view);
        Some(match verdict == Err(Refusal::Copy) && matches!(own, Ok(()) | Err(Refusal::BelowFloor)) {
            true => it.fence_after() == Some(Fence::Copy { witness: it.case.peer.node }),
            false => *it.after.record() == it.case.record,
        })
    }),
    ("a fence gives way to no other, except to that of a removal or a copy", |it| {
        let before = it.case.record.fence?;
        let after = it.fence_after()?;
        Some(after == before || after == Fence::Removed || matches!(it.call, Call::Verdict(Err(Refusal::Copy))))
    }),
    ("a handshake lifts a fence exactly if a witness has admitted this disk since", |it| {
        let fence = it.case.record.fence.filter(|_| it.call == Call::Meet)?;
        Some(it.fence_after().is_none() == it.is_admitted_despite(fence))
    }),
    (
        "a disk that is admitted, or forced in below the floor, takes over the floor; no other handshake changes it",
        |it| {
            let before = &it.case.record;
            let after = it.after.record();
            let is_admitted =
                before.fence.is_some() && after.fence.is_none() || before.is_replacement != after.is_replacement;
            (it.call == Call::Meet).then(|| match it.case.evidence.of_receiver {
                Known::Pinned { holder, floor } if is_admitted => {
                    let is_confirmed = holder.store() == Some(OWN) && !matches!(holder, Holder::Met(_));
                    let has_floor = after.floor == floor.max(slot_of(holder)) && after.registered == slot_of(holder);
                    is_confirmed && has_floor && after.is_replacement && (it.is_empty() || before.fence.is_some())
                }
                _ => {
                    let floor = before.floor.max(it.missing_floor_of_forced_disk().unwrap_or(0));
                    !is_admitted
                        && (after.floor, after.registered, after.origin) == (floor, before.registered, before.origin)
                }
            })
        },
    ),
    ("the log fences a disk exactly if it was removed, or replaced later", |it| {
        let is_replaced = it.registered_disk(0.into()).is_some_and(|disk| disk != OWN) && it.is_replaced_in(SINCE);
        (it.call == Call::Observe).then(|| match it.standing(0.into()) {
            Standing::Removed => it.fence_after() == Some(Fence::Removed),
            _ if is_replaced => it.fence_after().is_some(),
            _ => it.keeps_fence(),
        })
    }),
    ("the floor ends exactly with a stored vote at or above it", |it| {
        let Case { record, view, .. } = &it.case;
        let has_voted = view.has_stored_vote && view.stored >= record.floor;
        (it.call == Call::Observe).then(|| it.after.record().floor == if has_voted { 0 } else { record.floor })
    }),
    ("silence or a new address ends the pause of a wiped member, and no fence", |it| {
        let is_paused = matches!(it.case.record.fence, Some(Fence::SecondCluster { .. })) && it.may_be_wiped_member();
        let ends = match it.call {
            Call::EndPause => is_paused,
            Call::ChangeAddress => is_paused && !it.is_empty(),
            _ => return None,
        };
        let keeps_origin = !it.is_empty() || it.after.record().origin == it.case.record.origin;
        Some(keeps_origin && if ends { it.fence_after().is_none() } else { it.keeps_fence() })
    }),
    ("a pause outlasts the listening period exactly if the call would have begun one", |it| {
        let view = &it.case.view;
        let is_paused = |identity: &Identity| identity.is_paused(view) || identity.paused_by_peer().is_some();
        (is_paused(&it.after) && !it.may_have_lost_disk()).then(|| {
            let mut unfenced = it.case.clone();
            unfenced.record.fence = None;
            let mut later = it.after.clone();
            later.end_pause_unless_renewed(view);
            is_paused(&later) == is_paused(&Called::new(unfenced, it.lacks_last_run, it.call).after)
        })
    }),
    ("a restored disk that a witness has paused stays paused for one more listening period", |it| {
        it.after.paused_by_peer()?;
        let mut later = it.after.clone();
        let mut is_paused_after_period = || {
            later.end_pause_unless_renewed(&it.case.view);
            later.paused_by_peer().is_some()
        };
        Some(is_paused_after_period() && !is_paused_after_period())
    }),
    ("`node init` lifts a fence only by force, and only if another cluster may have caused it", |it| {
        let Call::Init { force } = it.call else { return None };
        let may_be_foreign = match it.case.record.fence? {
            Fence::SecondCluster { .. } | Fence::Succeeded { .. } => true,
            Fence::OtherStore { .. } | Fence::Removed => it.case.record.cluster.is_none(),
            _ => false,
        };
        Some(if force && may_be_foreign { it.fence_after().is_none() } else { *it.after.record() == it.case.record })
    }),
    ("a node keeps its disk ID and its cluster ID", |it| {
        let after = it.after.record();
        it.case.record.cluster.map(|cluster| after.cluster == Some(cluster) && after.store == OWN)
    }),
    ("a node that is stopped takes no part, says so, and registers nothing", |it| {
        let view = &it.case.view;
        let says_so = it.after.handshake_message(1.into(), it.case.contact, view).disk_evidence.is_excluded;
        let is_out = it.after.participation(view) == Participation::Excluded;
        let is_idle = !it.after.may_register(view) && !it.after.owes_vote(view);
        Some(if it.is_stopped() { says_so && is_out && is_idle } else { !says_so && !is_out })
    }),
    ("any other node listens if it may be a lost disk, and else respects its floor", |it| {
        let record = it.after.record();
        let wanted = match record.floor {
            _ if record.origin == Origin::Implicit && it.case.view.history == History::Empty => {
                Participation::Listening
            }
            0 => Participation::Full,
            floor => Participation::From(floor),
        };
        (!it.is_stopped()).then(|| it.after.participation(&it.case.view) == wanted)
    }),
    ("a refusal is ignored exactly if it comes from a stranger or a copy, and the disk is not a lost one", |it| {
        let is_stranger = it.case.record.cluster.is_some() && !it.is_same_cluster();
        (it.call == Call::Overhear).then(|| {
            it.case.identity().should_ignore_peer_refusal(&it.case.handshake(), &it.case.view)
                == ((is_stranger || it.is_peer_a_copy()) && !it.may_have_lost_disk())
        })
    }),
];

impl Called {
    /// Whether node 0 must neither vote nor serve after the call.
    pub(super) fn is_stopped(&self) -> bool {
        let record = self.after.record();
        record.fence.is_some() || record.origin == Origin::Awaiting || self.after.paused_by_peer().is_some()
    }

    /// Whether a witness that is no copy disputes a disk that has voted, or was initialized.
    fn is_established_disk_disputed(&self) -> bool {
        self.is_disputed() && !self.may_have_lost_disk() && !self.is_peer_a_copy()
    }

    /// Whether the peer reports an admission of this disk that outranks `fence`.
    fn is_admitted_despite(&self, fence: Fence) -> bool {
        let record = &self.case.record;
        let Known::Pinned { holder, .. } = self.case.evidence.of_receiver else { return false };
        if !self.is_peer_a_witness() || holder.store() != Some(OWN) || self.is_other_cluster(record) {
            return false;
        }
        let is_forced_now = holder == Holder::Forced(OWN, record.runs.latest());
        let Fence::OtherStore { holder: other, .. } = fence else {
            return matches!(fence, Fence::Copy { .. }) && is_forced_now;
        };
        let fenced_in = other.map_or(0, slot_of);
        let is_newer = match holder {
            Holder::Registered(_, slot) => {
                slot > fenced_in.max(record.registered) && (self.is_empty() || fenced_in > 0)
            }
            Holder::Admitted(_) | Holder::Forced(..) => is_forced_now || !record.is_replacement,
            _ => false,
        };
        is_newer && (self.is_empty() || self.is_same_cluster())
    }

    /// The floor with which a credible peer has forced this disk in, if the disk has not stored it.
    fn missing_floor_of_forced_disk(&self) -> Option<u64> {
        let record = &self.case.record;
        let evidence = &self.case.evidence;
        let Known::Pinned { holder: Holder::Forced(OWN, _), floor } = evidence.of_receiver else { return None };
        let is_credible = self.is_peer_a_witness() || !evidence.is_excluded && record.fence.is_none();
        (is_credible && !self.is_other_cluster(record) && self.case.view.stored < floor).then_some(floor)
    }
}
