//! The laws of which peers a node accepts, and of which disks it records for them.

use super::case::{Case, SINCE};
use super::{Call, Called, slot_of};
use crate::rules::scopes::law::Law;
use paxos_consensus::identity::{History, Holder, PeerDiskId, Standing};
use stateright::actor::Id;

pub(super) const LAWS: &[Law<Called>] = &[
    ("a peer is accepted only if both may take part in one cluster, and it has the recorded disk", |it| {
        let is_member = it.standing(it.case.peer.node) == Standing::Member;
        let is_recorded = it.pin_after().map_or(!is_member, |pin| pin.holder.store() == Some(it.case.peer.store));
        (it.call == Call::Meet && it.verdict?.is_ok()).then(|| it.may_connect() && is_recorded)
    }),
    ("such a peer is refused exactly if it has another disk or a copy", |it| {
        let has_disk = |pin: &PeerDiskId| {
            pin.holder.store() == Some(it.case.peer.store) && !it.is_peer_a_copy() && !it.case.contact.rival_answers
        };
        (it.call == Call::Meet && it.may_connect() && !it.replaces_holder())
            .then(|| it.verdict.is_some_and(|verdict| verdict.is_ok() == it.pin_before().is_none_or(has_disk)))
    }),
    ("a first disk is recorded only for a member that is accepted", |it| {
        let is_member = it.standing(it.case.peer.node) == Standing::Member;
        (it.call == Call::Meet && it.pin_before().is_none())
            .then(|| it.pin_after().is_some() == (is_member && it.verdict == Some(Ok(()))))
    }),
    ("a handshake replaces a recorded disk only by a later registration or by the operator's declaration", |it| {
        let (old, new) =
            it.pin_before().zip(it.pin_after()).filter(|_| it.call == Call::Meet && it.replaces_holder())?;
        let Case { peer, evidence, view, .. } = &it.case;
        let is_lost_disk = old.lost.and_then(Holder::store) == Some(peer.store);
        let is_justified = match new.holder {
            Holder::Registered(_, slot) => {
                let is_later = slot == evidence.registered && slot > slot_of(old.lost.unwrap_or(old.holder));
                let is_trusted =
                    it.after.record().cluster.is_some() || evidence.is_replacement && !it.is_refused_by_peer();
                is_later && is_trusted && !evidence.is_excluded && !is_lost_disk && new.floor == slot
            }
            Holder::Forced(..) => old.holder == Holder::Any && new.floor == view.stored,
            _ => false,
        };
        Some(is_justified && new.holder.store() == Some(peer.store) && it.may_be_member())
    }),
    ("a disk with a log from elsewhere does not take the place of a lost one", |it| {
        let pin = it.pin_before().filter(|pin| it.call == Call::Meet && pin.holder.store().is_none())?;
        let evidence = Some(&it.case.evidence).filter(|evidence| evidence.history != History::Empty)?;
        let cluster = it.after.record().cluster;
        let is_vouched = match cluster {
            Some(_) => cluster == it.case.peer.cluster,
            None => evidence.is_replacement,
        };
        let is_lost_disk = pin.lost.and_then(Holder::store) == Some(it.case.peer.store);
        (!is_vouched && !evidence.is_admitted_by_release && !is_lost_disk).then(|| it.pin_after() == Some(pin))
    }),
    ("the starts of a peer are recorded exactly if it is accepted", |it| {
        let after = it.pin_after()?;
        match it.verdict? {
            Ok(()) => Some(after.runs == it.case.evidence.runs),
            _ => it.pin_before().filter(|_| !it.replaces_holder()).map(|before| after.runs == before.runs),
        }
    }),
    ("nothing changes what is recorded for a third node", |it| {
        let third = Id::from(2);
        Some(it.after.record().peer_disk_ids.get(&third) == it.case.record.peer_disk_ids.get(&third))
    }),
    ("a connection that is not admitted records no disk", |it| {
        matches!(it.call, Call::Overhear | Call::Misdirected { .. } | Call::Verdict(_))
            .then(|| it.after.record().peer_disk_ids == it.case.record.peer_disk_ids)
    }),
    ("an open connection is kept exactly if it would be accepted again, and replaces no disk", |it| {
        (it.call == Call::Recheck).then(|| {
            let again = it.case.identity().admit(&it.case.handshake(), Default::default(), &it.case.view);
            it.verdict == Some(again) && !it.replaces_holder()
        })
    }),
    ("the rival of a recorded disk is its last known start, if the peer reports another", |it| {
        let pin = it.pin_before().filter(|pin| pin.holder.store() == Some(it.case.peer.store));
        let known = pin.and_then(|pin| pin.runs.latest());
        let has_restarted = it.case.evidence.runs.latest() != known;
        (it.call == Call::Recheck)
            .then(|| it.case.identity().rival_of(&it.case.handshake()) == known.filter(|_| has_restarted))
    }),
    ("the log replaces a recorded disk exactly by a later one that was not declared lost, and sets its floor", |it| {
        let old = it.pin_before().filter(|_| it.call == Call::Observe)?;
        let disk = it.registered_disk(it.case.peer.node).filter(|disk| old.holder.store() != Some(*disk))?;
        let outranked = match old.holder {
            Holder::Met(_) | Holder::Registered(..) => Some(old.holder),
            _ => old.lost,
        };
        let new = it.pin_after()?;
        Some(match outranked.is_some_and(|holder| holder.store() != Some(disk) && SINCE > slot_of(holder)) {
            true => new.holder == Holder::Registered(disk, SINCE) && new.floor == SINCE,
            false => (new.holder, new.floor) == (old.holder, old.floor),
        })
    }),
    ("the registration of a recorded disk keeps its first slot, its floor and its starts", |it| {
        let old = it.pin_before().filter(|_| it.call == Call::Observe)?;
        let disk = it.registered_disk(it.case.peer.node).filter(|disk| old.holder.store() == Some(*disk))?;
        let slot = if slot_of(old.holder) == 0 { SINCE } else { slot_of(old.holder) };
        let new = it.pin_after()?;
        Some(new.holder == Holder::Registered(disk, slot) && new.floor == old.floor && new.runs == old.runs)
    }),
    ("a declaration of loss waits for a new disk, and remembers the one that the log may name", |it| {
        let Call::DeclareLost { at_once } = it.call else { return None };
        let lost = it.pin_before().and_then(|old| match old.holder {
            Holder::Met(_) | Holder::Registered(..) => Some(old.holder),
            _ => old.lost,
        });
        let holder = if at_once { Holder::Any } else { Holder::Expected };
        Some(it.pin_after().is_some_and(|new| new.holder == holder && new.lost == lost))
    }),
];

impl Called {
    fn replaces_holder(&self) -> bool {
        self.pin_before().is_some_and(|old| self.pin_after().is_none_or(|new| new.holder != old.holder))
    }

    /// Whether the peer may be another member of this cluster, and is not damaged.
    fn may_be_member(&self) -> bool {
        let peer = &self.case.peer;
        matches!(self.standing(peer.node), Standing::Member | Standing::MayBeNew)
            && peer.node != Id::from(0)
            && peer.successor.is_none()
            && !self.is_other_cluster(self.after.record())
    }

    /// Whether the two nodes may exchange messages, provided that the peer has the right disk.
    fn may_connect(&self) -> bool {
        let is_forced = self.pin_after().is_some_and(|pin| matches!(pin.holder, Holder::Forced(..)));
        let stored = self.case.evidence.stored;
        self.may_be_member()
            && !self.is_stopped()
            && !self.is_refused_by_peer()
            && !self.case.evidence.is_excluded
            && (stored >= self.after.record().floor || is_forced)
    }
}
