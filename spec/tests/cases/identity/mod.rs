//! Checks each rule of [`paxos_consensus::identity`] in single calls, with one case on each side of
//! each of its conditions.
//!
//! The scopes of identity show that the rules together keep the guarantees. But most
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
mod lineage;
mod positions;
mod repair;
mod replacement;
mod starting;
mod succession;

use paxos_consensus::identity::{PeerDiskId, Record};
use paxos_spec::rules::scopes::fields;
use paxos_spec::rules::scopes::identity::restart::lost_in_restart;
use paxos_spec::rules::scopes::identity_laws::case::{COMPLETE, Case, OTHER, OWN, PEER, SINCE, registration, runs};
use paxos_spec::rules::scopes::probe::{Broken, Tally};
use stateright::actor::Id;
use std::cell::OnceCell;
use std::fmt::Debug;
use std::panic::Location;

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

pub(super) fn cases(tally: &Tally) -> Result<(), Broken> {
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
