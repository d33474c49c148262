//! Checks each rule of [`paxos_consensus::identity`] in single calls, with one case on each side of
//! each of its conditions.
//!
//! The scopes of [`super::identity`] show that the rules together keep the guarantees. But most
//! rules back each other up, or matter only in rare situations, so those scopes miss many changes
//! to a single rule. The cases state what each rule is meant to do. They do not show that the rule
//! is right.
//!
//! The submodules consist of tables (`t`). A [`Table`] asks one question about node 0. Each of its
//! rows changes a base [`Case`] (`c`), and gives the expected answer.

mod admission;
mod bootstrap;
mod counting;
mod facts;
mod fencing;
pub(super) mod laws;
mod lineage;
mod positions;
mod repair;
mod replacement;
mod starting;
mod succession;

use super::fields;
use super::identity::restart::lost_in_restart;
use super::probe::{Broken, Tally, applied, change_members, configuration};
use super::standalone::{Method, StandaloneScope};
use paxos_consensus::identity::{
    Contact, Evidence, HandshakeMessage, History, Holder, Identity, JoinAnswer, Known, Origin, PeerDiskId, Record,
    Refusal, Runs, StoreNumber, View,
};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::Settings;
use stateright::actor::Id;
use std::cell::OnceCell;
use std::fmt::Debug;
use std::panic::Location;
use std::sync::Arc;

pub(super) const SCOPE: StandaloneScope = StandaloneScope {
    name: "identity-cases",
    description: "Each rule of bootstrap, admission and fencing gives the expected result in its cases.",
    bounds: "no replicas; fixed cases of single calls, on both sides of each condition, with 1 to 5 members",
    method: Method::Cases,
    default: true,
    property: "identity-as-specified",
    explore: || Tally::run(explore),
};

/// The disk ID of node 0, whose identity rules are checked.
const OWN: StoreNumber = 10;
/// The disk ID of its peer, node 1.
const PEER: StoreNumber = 11;
const OTHER: StoreNumber = 12;
/// The first slot of the settings.
const SINCE: u64 = 20;
/// The slot at which a change of [`Case::members`] is complete.
const COMPLETE: u64 = 6;

/// The inputs of one case: the state of node 0, and the handshake that it receives from node 1.
#[derive(Clone)]
struct Case {
    record: Record,
    view: View,
    contact: Contact,
    /// The peer's handshake. [`Case::handshake`] puts `evidence` into it.
    peer: HandshakeMessage,
    evidence: Evidence,
    /// The addresses with which node 0 has started.
    files: &'static [&'static str],
    /// The members' answers to node 0's request to join.
    join_answers: Vec<JoinAnswer>,
}

impl Case {
    /// Returns the base case. Both nodes are healthy members of a cluster of three that began at
    /// level 1, and have stored 30 slots. Node 0 has recorded the disk ID of node 1. Node 1 has the
    /// older disk, and knows nothing about node 0.
    fn healthy() -> Case {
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
    fn at_level_0(&mut self) -> &mut Case {
        self.record.cluster = None;
        self.record.begins_at_level_1 = false;
        self.view.settings = None;
        self.view.history = History::AtLevel0;
        self
    }

    fn peer_at_level_0(&mut self) -> &mut Case {
        self.peer.cluster = None;
        self.evidence.begins_at_level_1 = false;
        self.evidence.history = History::AtLevel0;
        self
    }

    /// Gives node 0 an empty store: it has neither voted nor decided.
    fn with_empty_store(&mut self) -> &mut Case {
        self.record.cluster = None;
        self.view.settings = None;
        self.view.history = History::Empty;
        self.view.applied = 0;
        self.view.stored = 0;
        self
    }

    /// Makes the peer report that it has recorded `holder` as the disk of node 0.
    fn peer_reports(&mut self, holder: Holder) {
        self.evidence.of_receiver = Known::Pinned { holder, floor: 15 };
    }

    fn peer_disk(&mut self) -> &mut PeerDiskId {
        self.record.peer_disk_ids.get_mut(&self.peer.node).expect("the peer's disk is recorded")
    }

    fn settings(&mut self) -> &mut Settings {
        Arc::make_mut(self.view.settings.as_mut().expect("the node has settings"))
    }

    /// The log has changed the members to these.
    fn members(&mut self, voters: &[usize], learners: &[usize]) -> &mut Case {
        let first = Settings { level: 1, ..self.settings().clone() };
        let changed = applied(&first, Some(change_members(1, &configuration(voters, learners))), 2).settings;
        self.settings().configurations = changed.expect("the level is raised").configurations.clone();
        self
    }

    /// Registers `store` in the log as the disk of `node`.
    fn register_disk(&mut self, node: usize, store: StoreNumber) -> &mut Case {
        self.settings().registered.push((node.into(), registration(store)));
        self
    }

    fn identity(&self) -> Identity {
        Identity::start(0.into(), self.record.clone(), None)
    }

    fn handshake(&self) -> HandshakeMessage {
        let mut handshake = self.peer.clone();
        handshake.disk_evidence = self.evidence.clone();
        handshake
    }

    /// Returns node 0's record after the peer has dialed it.
    fn record_after_handshake(&self) -> Record {
        let mut identity = self.identity();
        let _ = identity.meet(&self.handshake(), self.contact, &self.view);
        identity.record().clone()
    }

    /// Returns node 0's record after it has dialed the peer and received `verdict`.
    fn record_after_reply(&self, verdict: Result<(), Refusal>) -> Record {
        let mut identity = self.identity();
        let _ = identity.answered((&self.handshake(), verdict), self.contact, &self.view);
        identity.record().clone()
    }

    /// Returns node 0's record after it has read its own log.
    fn record_after_log(&self) -> Record {
        let mut identity = self.identity();
        identity.observe(&self.view);
        identity.record().clone()
    }
}

fn registration(store: StoreNumber) -> Registration {
    Registration { rpc: "a:1".into(), store: format!("{store:032x}").into(), ..Registration::default() }
}

/// The runs of a store that has started with these numbers.
fn runs(numbers: impl IntoIterator<Item = u64>) -> Runs {
    let start = |record, run| Identity::start(0.into(), record, Some(run)).record().clone();
    numbers.into_iter().fold(Record::new(OWN, Origin::Explicit, true, 0), start).runs
}

/// Returns what `record` holds about the peer's disk.
fn peer_disk(record: &Record) -> Option<&PeerDiskId> {
    record.peer_disk_ids.get(&Id::from(1))
}

/// All tables, and the first case that has failed.
struct Tables<'a> {
    tally: &'a Tally,
    broken: OnceCell<Broken>,
}

/// A table of cases that answer one question. Each case is a modification of the same base case.
struct Table<'a, T> {
    tables: &'a Tables<'a>,
    question: &'static str,
    answer: fn(&Case) -> T,
    base: Case,
}

impl Tables<'_> {
    fn table<T>(&self, question: &'static str, answer: fn(&Case) -> T) -> Table<'_, T> {
        Table { tables: self, question, answer, base: Case::healthy() }
    }

    #[track_caller]
    fn expect<T: PartialEq + Debug>(&self, situation: &dyn Debug, question: &str, actual: T, expected: T) {
        self.tally.situation();
        self.tally.step(1);
        if actual != expected {
            let why = format!("{question}: {actual:?}, but it should be {expected:?}");
            let line = Location::caller();
            self.broken.get_or_init(|| (vec![format!("{situation:?} ({line})")], why));
        }
    }
}

impl<T: PartialEq + Debug> Table<'_, T> {
    /// Returns a table with the same question and a modified base case.
    fn given(&self, change: impl FnOnce(&mut Case)) -> Self {
        let mut base = self.base.clone();
        change(&mut base);
        Table { base, ..*self }
    }

    #[track_caller]
    fn is(&self, situation: &str, expected: T) {
        let Case { record, view, peer, evidence, .. } = &self.base;
        fields::note("Record", || record);
        fields::note("Handshake", || (peer.node, peer.store, peer.cluster, evidence));
        self.tables.expect(&situation, self.question, (self.answer)(&self.base), expected);
        for saved in [record.clone(), self.base.record_after_handshake(), self.base.record_after_log()] {
            self.tables.expect(&situation, "what a restart loses", lost_in_restart(0.into(), &saved, view), None);
            let loaded = serde_json::to_string(&saved).and_then(|json| serde_json::from_str(&json));
            self.tables.expect(&situation, "the record from its file", loaded.ok(), Some(saved));
        }
    }

    #[track_caller]
    fn case(&self, situation: &str, change: impl FnOnce(&mut Case), expected: T) {
        self.given(change).is(situation, expected);
    }
}

fn explore(tally: &Tally) -> Result<(), Broken> {
    let tables = Tables { tally, broken: OnceCell::new() };
    admission::cases(&tables);
    bootstrap::cases(&tables);
    positions::cases(&tables);
    fencing::cases(&tables);
    replacement::cases(&tables);
    repair::cases(&tables);
    succession::cases(&tables);
    facts::cases(&tables);
    starting::cases(&tables);
    counting::cases(&tables);
    tables.broken.into_inner().map_or(Ok(()), Err)
}
