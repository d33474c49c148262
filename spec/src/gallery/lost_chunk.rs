//! Reproduces a bug of release 0.2.0 without changing the replica: a leader that had lost a chunk
//! of a snapshot never asked for it again. The mutant `leader-waits-for-lost-chunk` is the same bug
//! in the sources.
//!
//! The fixed leader asks for the missing chunk when it gets a chunk out of order. This module
//! undoes the fix by filtering out such chunks. The fix acts only after the leader's resend timer
//! has fired, which never happens on the story's path. So the story's steps are the same in both
//! releases, and the filter is needed only in the schedules of the property `progress`. A reader
//! who fires that timer sees the fixed replica.

use super::story_walk::linked_moments;
use crate::engine;
use crate::explorer::properties::meaning;
use crate::explorer::source::{Questions, Source};
use crate::properties::audit::AuditOf;
use crate::properties::participants::{Msg, Participant};
use crate::properties::progress::{self, Frozen, Links, Memo};
use crate::rules::collections::collect;
use crate::scopes::oracle::Oracle;
use crate::scopes::{Scope, SystemOf};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Role, State, Timer};
use paxos_consensus::trace::Input;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The property that the bug violates.
pub(super) const PROGRESS: &str = "progress";

/// Whether a leader gets a chunk of the snapshot that it is receiving, but not the next one.
fn is_out_of_turn(state: &State<AuditOf<Kv>>, input: &Input<Msg, Timer>) -> bool {
    let (Input::Deliver { msg: Message::Part { slot, after, .. }, .. }, Some(arriving)) =
        (input, &state.durable.arriving)
    else {
        return false;
    };
    matches!(state.role, Role::Leading(_)) && arriving.executor.applied == *slot && arriving.after != *after
}

/// The property `progress` of a scope, for the replicas with the bug.
pub(super) struct Progress {
    memo: Memo,
    links: Vec<Links>,
}

impl Progress {
    /// Moves the progress check out of `scope`, which would otherwise run it on the fixed replicas.
    pub(super) fn take(scope: &mut Scope) -> Progress {
        let memo = Memo::ignoring(scope.nodes(), is_out_of_turn);
        Progress { memo, links: std::mem::take(&mut scope.progress) }
    }

    /// Why the cluster would never recover from this state; `None` if it would.
    pub(super) fn violation(&self, seen: &engine::View<'_, Participant, Oracle>) -> Option<String> {
        let frozen = seen.locals().filter_map(|local| {
            Some((local.node.into(), Frozen::new(&self.memo, local.state.replica()?.clone(), local.timers.clone())))
        });
        let frozen: BTreeMap<_, _> = collect(frozen);
        let mut schedules = self.links.iter().flat_map(|links| links.nodes().map(move |first| (links, first.into())));
        // Only `check` remembers the schedules that succeed.
        let (links, first) =
            schedules.find(|(links, first)| progress::check(&self.memo, &frozen, links, *first).is_err())?;
        progress::tell(&self.memo, &frozen, links, first)
    }
}

/// A scope in which [`Progress`] also checks each state.
pub(super) struct UnfixedScope {
    pub(super) model: Box<dyn Source>,
    pub(super) system: SystemOf<Kv>,
    pub(super) progress: Progress,
}

fn add_rule(moment: &mut Value, rule: Value) {
    if let Some(rules) = moment["rules"].as_array_mut() {
        rules.push(rule);
    }
}

impl Source for UnfixedScope {
    fn along(&self, steps: &str) -> Value {
        let mut data = self.model.along(steps);
        data["about"]["properties"][PROGRESS] = json!(meaning(PROGRESS));
        // As in every scope, the property is not checked in the states of the script.
        for moment in data["moments"].as_array_mut().into_iter().flatten().filter(|moment| moment["link"].is_null()) {
            add_rule(moment, json!({"name": PROGRESS, "broken": null, "asked": false}));
        }
        let links = Vec::from_iter(linked_moments(&mut data).filter_map(|moment| moment["link"].as_str())).join("/");
        let states = engine::walk(&self.system, &engine::decode(&self.system, &links).unwrap_or_default());
        let mut was_broken = false;
        for (moment, state) in linked_moments(&mut data).zip(&states[1..]) {
            let why = self.progress.violation(&self.system.view(state));
            if let (Some(broke), Some(_), false) = (moment["step"]["broke"].as_array_mut(), &why, was_broken) {
                broke.push(PROGRESS.into());
            }
            was_broken = why.is_some();
            add_rule(moment, json!({"name": PROGRESS, "broken": why, "asked": true}));
        }
        data
    }

    fn witness(&self, name: &str) -> Result<String, String> {
        self.model.witness(name)
    }

    fn choices(&self, steps: &str) -> Value {
        self.model.choices(steps)
    }

    fn questions(&self) -> Option<&dyn Questions> {
        self.model.questions()
    }
}
