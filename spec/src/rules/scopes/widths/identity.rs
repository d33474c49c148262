//! Runs the identity rules that read numbers on seeded random records, views and handshakes.

use super::{InputGenerator, compare};
use crate::rules::properties::audit::Tagged;
use crate::rules::scopes::fields;
use crate::rules::scopes::probe::{Broken, Tally, configuration};
use paxos_consensus::identity::{
    Contact, Fence, HandshakeMessage, History, Holder, Identity, Origin, PeerDiskId, Record, Refusal, Runs, Step,
    StoreNumber, View,
};
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Timer};
use serde_json::json;
use std::fmt::Debug;
use std::hash::Hash;

const HANDSHAKES: u64 = 4000;
/// Two disks for each of the nodes 0 and 1.
const DISKS: [[StoreNumber; 2]; 2] = [[1 << 100, 2 << 100], [3 << 100, 4 << 100]];

pub(super) fn handshakes(tally: &Tally) -> Result<(), Broken> {
    for run in 0..HANDSHAKES {
        tally.situation();
        tally.step(1);
        let results = InputGenerator::both(run).map(|mut draw| draw.handshake());
        compare(&results).map_err(|why| (vec![format!("node 1 answers node 0 in handshake {run}")], why))?;
    }
    Ok(())
}

impl InputGenerator {
    /// Makes node 0 receive a handshake reply from node 1, read its log, and take one step of a
    /// replacement. Returns node 0's initial record and all its decisions.
    fn handshake(&mut self) -> impl Hash + Debug + use<> {
        let [(mut own, view), (peer, view_of_peer)] = [0, 1].map(|node| (self.identity(node), self.view()));
        let contact = Contact::new(self.one_in(2), false);
        let before = own.record().clone();
        let HandshakeMessage { node, store, cluster, disk_evidence, .. } =
            peer.handshake_message(0.into(), contact, &view_of_peer);
        fields::note("Record", || &before);
        fields::note("Handshake", || (node, store, cluster, &disk_evidence));
        let peer_handshake = HandshakeMessage::new(node, store, cluster, disk_evidence);
        let verdict = own.answered((&peer_handshake, self.pick(&[Ok(()), Ok(()), Err(Refusal::Copy)])), contact, &view);
        let answered = own.record().clone();
        own.observe(&view);
        let step = own.replace::<Tagged>(node, store, &view);
        let act = if let Step::Submit(act) = &step { Some(act.clone()) } else { None };
        let may_lead = own.participation(&view).takes_timer(&Timer::Election, view.applied);
        let duties = [own.owes_vote(&view), own.owes_save(node, &view), own.may_register(&view)];
        let is_whole = own.record().is_whole(view.stored);
        (before, peer_handshake, verdict, answered, std::mem::discriminant(&step), act, may_lead, duties, is_whole, own)
    }

    fn near(&mut self) -> u64 {
        self.middle - 2 + self.below(4)
    }

    /// Returns 0, which stands for "none", or a number near the middle.
    fn near_or_none(&mut self) -> u64 {
        if self.one_in(2) { 0 } else { self.near() }
    }

    fn holder(&mut self, node: usize) -> Holder {
        let disk = self.pick(&DISKS[node]);
        let slot = self.near();
        let registered = Holder::Registered(disk, slot);
        let forced = Holder::Forced(disk, Some(1));
        self.pick(&[
            Holder::Met(disk),
            registered,
            registered,
            Holder::Admitted(disk),
            forced,
            Holder::Expected,
            Holder::Any,
        ])
    }

    /// Returns random runs. Their counts are either close together, or about as far apart as the
    /// number of runs that a disk remembers.
    fn runs(&mut self) -> Runs {
        let count = self.near() - self.pick(&[0, 16]);
        let runs = json!({"count": count, "recent": [self.pick(&[1, 1, 1, 2])]});
        serde_json::from_value(runs).expect("these are the stored fields")
    }

    fn identity(&mut self, node: usize) -> Identity {
        let peer = 1 - node;
        let origin = self.pick(&[Origin::Implicit, Origin::Implicit, Origin::Existing]);
        let mut record = Record::new(DISKS[node][0], origin, self.one_in(2), self.near());
        record.cluster = self.pick(&[None, Some(self.middle), Some(self.middle), Some(self.middle - 1)]);
        record.registered = self.near_or_none();
        record.floor = self.near_or_none();
        record.runs = self.runs();
        record.is_replacement = self.one_in(3);
        let fence = Fence::OtherStore { witness: peer.into(), holder: Some(self.holder(node)) };
        record.fence = self.one_in(6).then_some(fence);
        let mut peer_disk = PeerDiskId::new(self.holder(peer));
        peer_disk.floor = self.near_or_none();
        peer_disk.created = self.near();
        peer_disk.runs = self.runs();
        peer_disk.lost = self.one_in(3).then(|| self.holder(peer));
        record.peer_disk_ids.insert(peer.into(), peer_disk);
        Identity::start(node.into(), record, self.one_in(2).then_some(1))
    }

    fn view(&mut self) -> View {
        let mut view = View::default();
        view.file = 3;
        view.applied = self.near();
        view.stored = self.near();
        view.has_stored_vote = self.one_in(2);
        view.history = self.pick(&[History::Empty, History::AtLevel0, History::InCluster, History::InCluster]);
        let file = Settings::of_file(&configuration(&[0, 1, 2], &[]), &Options::default());
        let registered = Vec::from_iter([0, 1].map(|node: usize| {
            let store = format!("{:032x}", self.pick(&DISKS[node])).into();
            (node.into(), Registration { store, ..Registration::default() })
        }));
        let settings = Settings { cluster_id: self.middle, since: self.near(), registered, ..file };
        view.settings = (view.history == History::InCluster).then(|| settings.into());
        view
    }
}
