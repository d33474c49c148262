//! Formats the states of replicas and clients, and the checker's record of history, as named fields
//! for display.
//!
//! For each step, a counterexample prints only the fields that changed. Fields are kept small so
//! that this output is short. Messages and operations are formatted by [`crate::display`], whose
//! functions are also available through this module.

pub use crate::display::*;

use crate::engine;
use crate::properties::audit::AuditOf;
use crate::properties::participants::{ClientState, ParticipantStateOf, Stored, WantOf};
use crate::properties::record::RecordOf;
use crate::properties::specified::Specified;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::client_requests::{ClientRequests, NodeSession, PendingWrite, ReadStage};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::ReadId;
use paxos_consensus::replica::snapshot::Sent;
use paxos_consensus::replica::{Role, State, Timer};
use stateright::actor::Id;
use std::fmt::Display;

/// Describes a replica as labelled rows: its durable and volatile state, and the timers that are
/// set. The row "not saved yet" lists what has changed since the last save, and would be lost in a
/// crash.
#[inline(never)]
pub fn local<'a, M: Specified>(
    state: &ParticipantStateOf<M>,
    stored: &Option<Stored<AuditOf<M>>>,
    timers: impl IntoIterator<Item = &'a Timer>,
) -> Fields {
    match state {
        ParticipantStateOf::Client(state) => {
            let mut fields = client(state);
            fields.push(("timers".into(), listed(timers, timer)));
            fields
        }
        ParticipantStateOf::Replica(state) => replica(state, stored, timers),
    }
}

/// The fields of a replica: its durable and volatile state, and the timers that are set. The field
/// `not saved yet` names the durable fields whose new values a crash would lose.
pub fn replica<'a, S: Words>(
    state: &State<S>,
    stored: &Option<Stored<S>>,
    timers: impl IntoIterator<Item = &'a Timer>,
) -> Fields {
    let mut fields = durable(&state.durable);
    let unsaved = engine::changes(&durable(stored.as_deref().unwrap_or(&Durable::default())), &fields);
    fields.push(("not saved yet".into(), listed(unsaved, |(name, ..)| name)));
    fields.extend(volatile(state));
    fields.push(("timers".into(), listed(timers, timer)));
    fields
}

/// A replica's state in one line: `in memory (promised: 1.0; …) and on disk (…)`.
pub(super) fn memory_and_disk<S: Words>(state: &State<S>, stored: &Durable<S>) -> String {
    let line =
        |fields: Fields| fields.iter().map(|(name, value)| format!("{name}: {value}")).collect::<Vec<_>>().join("; ");
    let memory = [durable(&state.durable), volatile(state)].concat();
    format!("in memory ({}) and on disk ({})", line(memory), line(durable(stored)))
}

/// The fields that differ, each as `name: before → after`.
pub fn changes(before: &[(String, String)], after: &[(String, String)]) -> Vec<String> {
    engine::changes(before, after).iter().map(|(name, before, after)| format!("{name}: {before} → {after}")).collect()
}

/// Describes an item of a client's script, in the same way as the request that carries it.
pub fn want<M: Specified>(want: &WantOf<M>) -> String {
    want.in_words()
}

fn client(state: &ClientState) -> Fields {
    let mut fields = vec![("asks for".into(), format!("item {}, attempt {}", state.item, state.attempt))];
    if let Some((session, sequence)) = state.session {
        fields.push(("session".into(), format!("{session:?}, done {sequence}")));
    }
    if state.stopped {
        fields.push(("stopped".into(), "it does not know how its operation ended".into()));
    }
    fields
}

pub(crate) fn durable<S: Words>(durable: &Durable<S>) -> Fields {
    let mut fields = vec![("promised".into(), ballot(durable.promised))];
    if durable.promised_at > 0 {
        fields.push(("decided below, when it promised".into(), durable.promised_at.to_string()));
    }
    fields.push(("decided below".into(), durable.decided.to_string()));
    for (slot, logged) in &durable.log {
        let text = match durable.accepted.get(slot) {
            Some(ballot) => format!("{} voted in {ballot}", entry::<S>(logged)),
            None => entry::<S>(logged),
        };
        fields.push((format!("slot {slot}"), text));
    }
    for (slot, ballot) in durable.accepted.iter().filter(|(slot, _)| !durable.log.contains_key(*slot)) {
        fields.push((format!("slot {slot}"), format!("voted in {ballot}, but the entry is missing")));
    }
    if durable.snapshot.applied > 0 {
        fields.push(("snapshot".into(), format!("of slot {}", durable.snapshot.applied)));
    }
    if let Some(arriving) = &durable.arriving {
        let text = format!("of slot {}, up to {}", arriving.executor.applied, place::<S>(arriving.after.as_ref()));
        fields.push(("incoming snapshot".into(), text));
    }
    if durable.incarnation > 0 {
        fields.push(("session numbers taken".into(), durable.incarnation.to_string()));
    }
    fields
}

fn ballot(ballot: Ballot) -> String {
    if ballot.round == 0 { NOTHING.into() } else { ballot.to_string() }
}

/// The fields that a crash loses.
fn volatile<S: Words>(state: &State<S>) -> Fields {
    let mut fields = role::<S>(&state.role);
    fields.push(("follows".into(), state.following.map_or_else(|| "nobody".into(), ballot)));
    if state.outbid.round > 0 {
        fields.push(("outbid by".into(), state.outbid.to_string()));
    }
    if state.fetching {
        fields.push(("fetching".into(), "decisions that it lacks".into()));
    }
    if state.stalled > 0 {
        fields.push(("resend ticks without a snapshot chunk".into(), state.stalled.to_string()));
    }
    if let Some(source) = state.source {
        fields.push(("fetches the snapshot from".into(), format!("node {}", usize::from(source))));
    }
    for (node, served) in &state.serving {
        let what = match &served.sent {
            Sent::Parts(snapshot, after) => {
                format!("the snapshot of slot {} after {}", snapshot.applied, place::<S>(after.as_ref()))
            }
            Sent::Entries(from) => format!("the log from slot {from}"),
        };
        fields.push((
            format!("sends to node {}", usize::from(*node)),
            format!("{what}, no answer for {} resend ticks, sent again after {}", served.silent, served.again),
        ));
    }
    let executor = &state.executor;
    fields.push(("applied below".into(), executor.applied.to_string()));
    fields.extend(executor.machine.fields());
    if let Some(now) = &executor.settings {
        fields.push(("settings".into(), settings(now)));
    }
    for (id, session) in &executor.sessions {
        let owner = session.owner.map_or_else(
            || "a client's".into(),
            |(node, incarnation)| format!("node {}'s in incarnation {incarnation}", usize::from(node)),
        );
        let below = session.acknowledged_below;
        let below = if below > 1 { format!(", acknowledged below {below}") } else { String::new() };
        fields.push((format!("session {id:?}"), format!("{owner}, used in slot {}{below}", session.used)));
        for (sequence, what) in &session.done {
            fields.push((format!("reply to {id:?}#{sequence}"), done_of::<S>(what)));
        }
    }
    fields.extend(gateway(&state.gateway));
    fields
}

fn role<S: Words>(role: &Role<S::Command>) -> Fields {
    let field = |name: &str, text: &dyn Display| (name.to_string(), text.to_string());
    match role {
        Role::Following => vec![field("role", &"follower")],
        Role::Polling { ballot, granted } => {
            vec![field("role", &format!("asks for pre-votes for {ballot}")), field("granted by", &nodes(granted))]
        }
        Role::Preparing(proposer) => {
            let votes =
                listed(&proposer.votes, |(slot, (ballot, e))| format!("slot {slot} in {ballot}: {}", entry::<S>(e)));
            let mut fields = vec![
                field("role", &format!("candidate in {}", proposer.ballot)),
                field("promised by", &nodes(&proposer.promised)),
                field("reported votes", &votes),
            ];
            if proposer.first > 0 {
                fields.push(field(
                    "the votes reported begin",
                    &format!("at slot {} by node {}", proposer.first, usize::from(proposer.source)),
                ));
            }
            fields
        }
        Role::Leading(leader) => {
            let mut fields = vec![
                field("role", &format!("leader in {}", leader.ballot)),
                field("next slot", &leader.next),
                field("heard from", &nodes(&leader.contacts)),
            ];
            for (slot, proposal) in &leader.proposals {
                let text = format!("{}, votes of {}", entry::<S>(&proposal.entry), nodes(&proposal.votes));
                fields.push((format!("proposal for slot {slot}"), text));
            }
            if !leader.levels.is_empty() {
                let levels = listed(&leader.levels, |(member, level)| format!("up to {level} by {}", node(*member)));
                fields.push(field("feature levels supported", &levels));
            }
            if !leader.queue.is_empty() {
                fields.push(field("queue", &listed(&leader.queue, operation::<S>)));
            }
            if !leader.known.is_empty() {
                fields.push(field("operations queued or proposed", &leader.known.len()));
            }
            if leader.round > 0 {
                let acknowledged =
                    listed(&leader.acknowledged, |(node, round)| format!("{round} by node {}", usize::from(*node)));
                fields.push(field("read round", &format!("{}, acknowledged: {acknowledged}", leader.round)));
            }
            let reader = |(node, read): &(Id, ReadId)| format!("{} through node {}", read_id(read), usize::from(*node));
            if !leader.reads.is_empty() {
                fields.push(field("reads for the next round", &listed(&leader.reads, reader)));
            }
            for (round, (slot, reads)) in &leader.rounds {
                fields.push((format!("round {round}"), format!("from slot {slot}: {}", listed(reads, reader))));
            }
            fields
        }
    }
}

fn gateway<S: Words>(gateway: &ClientRequests<S>) -> Fields {
    let mut fields = Fields::new();
    let mut field = |name: String, text: String| fields.push((name, text));
    if let Some(incarnation) = gateway.incarnation {
        field("incarnation".into(), incarnation.to_string());
    }
    match gateway.session {
        NodeSession::None => {}
        NodeSession::Opening => field("own session".into(), "being opened".into()),
        NodeSession::Open(id, next) => field("own session".into(), format!("{id:?}, next {next}")),
    }
    let whom = |client: &paxos_consensus::replica::client_requests::Client| {
        format!("#{} of client {}", client.number, usize::from(client.id))
    };
    for (number, PendingWrite { client, act: what, id, handed_on, .. }) in &gateway.writes {
        let name = id.map(|(id, _)| format!(" as {id:?}")).unwrap_or_default();
        let stage = if *handed_on { "handed on" } else { "waits" };
        field(format!("request {number}"), format!("{}, {}{name}, {stage}", whom(client), act::<S>(what)));
    }
    for (number, read) in &gateway.reads {
        let stage = match read.stage {
            ReadStage::Waiting => "waits".into(),
            ReadStage::Asked(read) => format!("asked as read {read}"),
            ReadStage::From(read, slot) => format!("read {read}, to be served from slot {slot}"),
        };
        let want =
            read.query.as_ref().map_or_else(|| "barrier".into(), |query| format!("read {}", S::describe_query(query)));
        field(format!("request {number}"), format!("{}, {want}, {stage}", whom(&read.client)));
    }
    if gateway.requests > 0 {
        field("requests so far".into(), gateway.requests.to_string());
    }
    if gateway.read_rounds > 0 {
        field("reads asked for".into(), gateway.read_rounds.to_string());
    }
    if gateway.current {
        field("serves local reads".into(), "yes".into());
    }
    fields
}

/// The fields of the ghost record: what all nodes together have done, which no single node knows.
pub fn record<M: Specified>(record: &RecordOf<M>) -> Fields {
    let mut fields = Fields::new();
    for (slot, values) in &record.chosen {
        fields.push((format!("chosen in slot {slot}"), listed(values, entry::<AuditOf<M>>)));
    }
    for ((slot, ballot), values) in &record.votes {
        let text = listed(values, |(e, voters)| format!("{} by {}", entry::<AuditOf<M>>(e), nodes(voters)));
        fields.push((format!("votes in slot {slot}, ballot {ballot}"), text));
    }
    for (slot, ballot, proposed) in &record.proposals {
        fields.push((format!("proposed in slot {slot}, ballot {ballot}"), entry::<AuditOf<M>>(proposed)));
    }
    for ((client, item), progress) in &record.operations {
        let status = match &progress.done {
            Some(ret) => ret.in_words(),
            None if progress.invoked => "open".into(),
            None => "not begun".into(),
        };
        fields.push((format!("item {item} of client {}", usize::from(*client)), status));
    }
    let numbers = |tags: &std::collections::BTreeSet<u8>| listed(tags, |tag| tag.to_string());
    if !record.performed.is_empty() {
        fields.push(("commands applied anywhere".into(), numbers(&record.performed)));
    }
    if !record.refused.is_empty() {
        fields.push(("commands refused".into(), numbers(&record.refused)));
    }
    for (node, slot) in &record.shown {
        fields.push((format!("shown by node {}", usize::from(*node)), format!("below slot {slot}")));
    }
    fields
}
