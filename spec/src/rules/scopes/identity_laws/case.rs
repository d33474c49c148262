//! The inputs of one call of [`paxos_consensus::identity`]. The laws draw them, and the tests in
//! `spec/tests/cases/identity/` list them.

use crate::rules::scopes::probe::{applied, change_members, configuration};
use paxos_consensus::identity::{
    Contact, Evidence, HandshakeMessage, History, Holder, Identity, JoinAnswer, Known, Origin, PeerDiskId, Record,
    Refusal, Runs, StoreNumber, View,
};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::Settings;
use std::sync::Arc;

/// The disk ID of node 0, whose identity rules are checked.
pub const OWN: StoreNumber = 10;
/// The disk ID of its peer, node 1.
pub const PEER: StoreNumber = 11;
pub const OTHER: StoreNumber = 12;
/// The first slot of the settings.
pub const SINCE: u64 = 20;
/// The slot at which a change of [`Case::members`] is complete.
pub const COMPLETE: u64 = 6;

/// The inputs of one case: the state of node 0, and the handshake that it receives from node 1.
#[derive(Clone)]
pub struct Case {
    pub record: Record,
    pub view: View,
    pub contact: Contact,
    /// The peer's handshake. [`Case::handshake`] puts `evidence` into it.
    pub peer: HandshakeMessage,
    pub evidence: Evidence,
    /// The addresses with which node 0 has started.
    pub files: &'static [&'static str],
    /// The members' answers to node 0's request to join.
    pub join_answers: Vec<JoinAnswer>,
}

impl Case {
    /// Returns the base case. Both nodes are healthy members of a cluster of three that began at
    /// level 1, and have stored 30 slots. Node 0 has recorded the disk ID of node 1. Node 1 has the
    /// older disk, and knows nothing about node 0.
    pub fn healthy() -> Case {
        let file = Settings::of_file(&configuration(&[0, 1, 2], &[]), &Options::default());
        let mut view = View::default();
        view.settings = Some(Arc::new(Settings { cluster_id: 7, since: SINCE, window: 1, horizon: 2, ..file }));
        view.file = 3;
        view.history = History::InCluster;
        view.applied = 30;
        view.stored = 30;
        // `bootstrap.rs` has the cases of a disk that waits for all initial members.
        view.bootstraps_with_majority = true;
        let [mut record, other] = [(OWN, 50), (PEER, 40)].map(|(store, created)| {
            let mut record = Record::new(store, Origin::Implicit, true, created);
            record.cluster = Some(7);
            record.runs = runs([1]);
            record
        });
        record.peer_disk_ids.insert(1.into(), PeerDiskId::new(Holder::Met(PEER)));
        let peer = Identity::start(1.into(), other, None).handshake_message(0.into(), Contact::default(), &view);
        let evidence = peer.disk_evidence.clone();
        Case { record, view, contact: Contact::default(), peer, evidence, files: &[], join_answers: Vec::new() }
    }

    /// Node 0 has applied slots at level 0 only.
    pub fn at_level_0(&mut self) -> &mut Case {
        self.record.cluster = None;
        self.record.begins_at_level_1 = false;
        self.view.settings = None;
        self.view.history = History::AtLevel0;
        self
    }

    pub fn peer_at_level_0(&mut self) -> &mut Case {
        self.peer.cluster = None;
        self.evidence.begins_at_level_1 = false;
        self.evidence.history = History::AtLevel0;
        self
    }

    /// Gives node 0 an empty store: it has neither voted nor decided.
    pub fn with_empty_store(&mut self) -> &mut Case {
        self.record.cluster = None;
        self.view.settings = None;
        self.view.history = History::Empty;
        self.view.applied = 0;
        self.view.stored = 0;
        self
    }

    /// Makes the peer report that it has recorded `holder` as the disk of node 0.
    pub fn peer_reports(&mut self, holder: Holder) {
        self.evidence.of_receiver = Known::Pinned { holder, floor: 15 };
    }

    pub fn peer_disk(&mut self) -> &mut PeerDiskId {
        self.record.peer_disk_ids.get_mut(&self.peer.node).expect("the peer's disk is recorded")
    }

    pub fn settings(&mut self) -> &mut Settings {
        Arc::make_mut(self.view.settings.as_mut().expect("the node has settings"))
    }

    /// The log has changed the members to these.
    pub fn members(&mut self, voters: &[usize], learners: &[usize]) -> &mut Case {
        let first = Settings { level: 1, ..self.settings().clone() };
        let changed = applied(&first, Some(change_members(1, &configuration(voters, learners))), 2).settings;
        self.settings().configurations = changed.expect("the level is raised").configurations.clone();
        self
    }

    /// Registers `store` in the log as the disk of `node`.
    pub fn register_disk(&mut self, node: usize, store: StoreNumber) -> &mut Case {
        self.settings().registered.push((node.into(), registration(store)));
        self
    }

    pub fn identity(&self) -> Identity {
        Identity::start(0.into(), self.record.clone(), None)
    }

    pub fn handshake(&self) -> HandshakeMessage {
        let mut handshake = self.peer.clone();
        handshake.disk_evidence = self.evidence.clone();
        handshake
    }

    /// Returns node 0's record after the peer has dialed it.
    pub fn record_after_handshake(&self) -> Record {
        let mut identity = self.identity();
        let _ = identity.meet(&self.handshake(), self.contact, &self.view);
        identity.record().clone()
    }

    /// Returns node 0's record after it has dialed the peer and received `verdict`.
    pub fn record_after_reply(&self, verdict: Result<(), Refusal>) -> Record {
        let mut identity = self.identity();
        let _ = identity.answered((&self.handshake(), verdict), self.contact, &self.view);
        identity.record().clone()
    }

    /// Returns node 0's record after it has read its own log.
    pub fn record_after_log(&self) -> Record {
        let mut identity = self.identity();
        identity.observe(&self.view);
        identity.record().clone()
    }
}

pub fn registration(store: StoreNumber) -> Registration {
    Registration { rpc: "a:1".into(), store: format!("{store:032x}").into(), ..Registration::default() }
}

/// The runs of a store that has started with these numbers.
pub fn runs(numbers: impl IntoIterator<Item = u64>) -> Runs {
    let start = |record, run| Identity::start(0.into(), record, Some(run)).record().clone();
    numbers.into_iter().fold(Record::new(OWN, Origin::Explicit, true, 0), start).runs
}
