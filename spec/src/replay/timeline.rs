//! Extracts a timeline from the traces: elections, membership changes, and the periods in which a
//! node does not run.
//!
//! A trace does not record that its node is killed. So an outage begins after the last step before
//! a start, or after the last step of a trace that the others outlast.

#[cfg(test)]
mod tests;

use super::shown::ReplayedStep;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::{Configuration, Role as Member};
use paxos_consensus::replica::{Role, State};
use paxos_consensus::trace::Input;
use paxos_store::Mvcc;
use stateright::actor::Id;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

/// The number of latest events that are kept.
const EVENTS_MAX: usize = 500;
/// The number of latest events in the text.
const LINES_MAX: usize = 20;

/// A step, with its place in time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    /// Its number among the steps of all nodes, from 1.
    pub(super) step: u64,
    /// Microseconds since the first step. They never go back, whatever the clocks do.
    pub(super) elapsed_us: u64,
}

/// Why a node takes no steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence {
    Down,
    /// Its process exists, but takes no steps.
    Stalled,
    /// It may run, but its trace is missing.
    Untraced,
}

impl Absence {
    /// What the page shows in place of the node's role.
    pub(super) fn role(self) -> &'static str {
        match self {
            Absence::Down => "down",
            Absence::Stalled => "stalled",
            Absence::Untraced => "not known",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum EventKind {
    Election,
    Outage,
    Members,
}

#[derive(Clone, Debug)]
pub(super) struct TimelineEvent {
    pub(super) kind: EventKind,
    pub(super) node: Id,
    pub(super) from: Point,
    pub(super) to: Point,
    /// For an election that was won, the last step of the node as that ballot's leader.
    pub(super) leads_until: Option<Point>,
    /// The time on the node's clock: of `to` for an election, and of `from` otherwise.
    pub(super) time: String,
    pub(super) text: String,
}

/// What is known of a node after its latest step.
struct NodeStatus {
    point: Point,
    us: u64,
    /// The time of the first step of this incarnation.
    origin: ClockOrigin,
    time: String,
    votes: bool,
    leads: bool,
    election: Option<Election>,
}

/// One instant on two clocks, which relates a node's clock to the common timeline.
#[derive(Clone, Copy)]
struct ClockOrigin {
    /// Microseconds since the first step of all traces.
    elapsed_us: u64,
    /// Microseconds since the node began its trace.
    node_us: u64,
}

/// The ballot in which a node campaigns or leads.
#[derive(Clone, Copy)]
struct Election {
    ballot: Ballot,
    /// Its first step.
    step: u64,
    /// Whether the node led when it began the ballot, as it does at a change of members.
    was_leading: bool,
}

#[derive(Default)]
pub(super) struct Timeline {
    /// The initial members, which apply until the log defines a membership.
    members: BTreeMap<Id, Member>,
    election_timeout: Range<Duration>,
    /// The events, in the order of their first steps.
    events: BTreeMap<(u64, u64), TimelineEvent>,
    dropped: usize,
    /// For each node, the ranges of steps after which it is absent. Ranges too old for the page are
    /// dropped.
    absences: BTreeMap<Id, VecDeque<(Range<u64>, Absence)>>,
    latest: BTreeMap<Id, NodeStatus>,
    /// The first slot of the latest members that any node knows.
    members_from: Slot,
    /// The clock of the first step, in microseconds since 1970.
    first_clock_us: Option<u64>,
    pub(super) now: Point,
}

impl Timeline {
    pub(super) fn new(configuration: Configuration, election_timeout: Range<Duration>) -> Self {
        Timeline { members: configuration.members.into_iter().collect(), election_timeout, ..Timeline::default() }
    }

    /// Records the next step. `follows` is false if steps of its node are missing before it.
    pub(super) fn note(&mut self, shown: &ReplayedStep, follows: bool) {
        let node = shown.node;
        let state = &shown.after.state;
        let starts = shown.input == Input::Start;
        let mut before = self.latest.remove(&node);
        let origin = self.advance(shown, before.as_ref().filter(|_| follows && !starts));
        let now = self.now;
        let time = shown.time();
        match &mut before {
            Some(before) => self.note_return(shown, before, follows),
            None if shown.is_first_start() => self.absent(node, 0..now.step, Absence::Down),
            None => self.absent(node, 0..now.step, if follows { Absence::Down } else { Absence::Untraced }),
        }
        let election = self.note_role(shown, before.as_ref());
        self.note_members(shown);
        let votes = self.member(node, state) == Some(Member::Voter);
        let leads = matches!(state.role, Role::Leading(_));
        self.latest.insert(node, NodeStatus { point: now, us: shown.us, origin, time, votes, leads, election });
    }

    /// Advances the timeline to the step `shown`. If the trace has no wall-clock time, an
    /// incarnation's clock counts from the time at which the replay first saw it.
    fn advance(&mut self, shown: &ReplayedStep, before: Option<&NodeStatus>) -> ClockOrigin {
        let clock = shown.began.map(|began| began.saturating_add(shown.us));
        self.first_clock_us = self.first_clock_us.or(clock);
        let by_clock = clock.zip(self.first_clock_us).map(|(clock, first)| clock.saturating_sub(first));
        let this_step = ClockOrigin { elapsed_us: by_clock.unwrap_or(self.now.elapsed_us), node_us: shown.us };
        let origin = before.map_or(this_step, |before| before.origin);
        let since_origin_us = shown.us.saturating_sub(origin.node_us);
        let elapsed_us = origin.elapsed_us.saturating_add(since_origin_us).max(self.now.elapsed_us);
        self.now = Point { step: self.now.step + 1, elapsed_us };
        origin
    }

    /// Notes the outage that `shown` ends, if there is one.
    fn note_return(&mut self, shown: &ReplayedStep, before: &mut NodeStatus, follows: bool) {
        let pause = Duration::from_micros(shown.us.saturating_sub(before.us));
        let lasted = seconds(self.now.elapsed_us - before.point.elapsed_us);
        let (absence, what) = if !follows {
            (Absence::Untraced, format!("has no trace for {lasted}"))
        } else if shown.input == Input::Start {
            (Absence::Down, format!("is down for {lasted}, and starts again"))
        } else if before.votes && pause > self.election_timeout.end.saturating_mul(2) {
            // A running voter would have taken a step by now, because one of its timers fires
            // sooner.
            (Absence::Stalled, format!("takes no step for {:.3} s", pause.as_secs_f64()))
        } else {
            return;
        };
        self.outage(shown.node, before, self.now.step, absence, &what);
        if absence != Absence::Stalled {
            before.election = None;
            before.leads = false;
        }
    }

    fn outage(&mut self, node: Id, last: &NodeStatus, end: u64, absence: Absence, what: &str) {
        let text = format!("node {}{} {what}", usize::from(node), if last.leads { ", the leader," } else { "" });
        let from = last.point;
        let to = self.now;
        let time = last.time.clone();
        self.add(TimelineEvent { kind: EventKind::Outage, node, from, to, leads_until: None, time, text });
        self.absent(node, last.point.step + 1..end, absence);
    }

    fn absent(&mut self, node: Id, steps: Range<u64>, absence: Absence) {
        let all = self.absences.entry(node).or_default();
        let oldest = self.now.step.saturating_sub(super::SHOWN_ON_PAGE as u64);
        while all.pop_front_if(|(steps, _)| steps.end < oldest).is_some() {}
        all.push_back((steps, absence));
    }

    /// Notes a campaign or its success. Returns the election that the node is in after the step.
    fn note_role(&mut self, shown: &ReplayedStep, before: Option<&NodeStatus>) -> Option<Election> {
        let (ballot, leads) = match &shown.after.state.role {
            Role::Preparing(proposer) => (proposer.ballot, false),
            Role::Leading(leader) => (leader.ballot, true),
            Role::Following | Role::Polling { .. } => return None,
        };
        let node = shown.node;
        let number = usize::from(shown.node);
        let now = self.now;
        let known = before.and_then(|before| before.election).filter(|known| known.ballot == ballot);
        let was_leading = before.is_some_and(|before| before.leads);
        let election = known.unwrap_or(Election { ballot, step: now.step, was_leading });
        let role_before = shown.before.as_ref().map(|before| &before.state.role);
        let has_led = matches!(role_before, Some(Role::Leading(leader)) if leader.ballot == ballot);
        if known.is_none() {
            let text = if has_led {
                format!("node {number} leads in ballot {ballot} where its trace begins")
            } else {
                format!("node {number} campaigns in ballot {ballot}, and is not elected")
            };
            let time = shown.time();
            self.add(TimelineEvent {
                kind: EventKind::Election,
                node,
                from: now,
                to: now,
                leads_until: None,
                time,
                text,
            });
        }
        if leads && let Some(event) = self.events.get_mut(&(election.step, election.step)) {
            if !has_led {
                let wins = if election.was_leading { "goes on leading" } else { "is elected" };
                event.to = now;
                event.text = format!("node {number} {wins} in ballot {ballot}");
                event.time = shown.time();
            }
            event.leads_until = Some(now);
        }
        Some(election)
    }

    /// Notes a change of members at the first node that applies it.
    fn note_members(&mut self, shown: &ReplayedStep) {
        let Some(settings) = &shown.after.state.executor.settings else { return };
        let known = shown.before.as_ref().map(|before| before.state.executor.settings.as_ref());
        let (from, after) = settings.configurations.latest();
        let is_news = from > self.members_from
            && known.is_some_and(|known| known.is_none_or(|known| known.configurations.latest().0 < from));
        self.members_from = self.members_from.max(from);
        if !is_news {
            return;
        }
        let before = settings.configurations.at(0);
        let removed = before.members.keys().filter(|node| !after.members.contains_key(*node));
        let mut changes: Vec<(Id, &str)> = removed.map(|node| (*node, "is removed")).collect();
        changes.extend(after.members.iter().filter_map(|(node, role)| match (before.members.get(node), role) {
            (None, _) => Some((*node, "is added as a learner")),
            (Some(Member::Learner), Member::Voter) => Some((*node, "becomes a voter")),
            (Some(Member::Voter), Member::Learner) => Some((*node, "becomes a learner")),
            _ => None,
        }));
        let Some(&(node, _)) = changes.first() else { return };
        let words: Vec<String> =
            changes.iter().map(|(node, what)| format!("node {} {what}", usize::from(*node))).collect();
        let text = format!("{}, from slot {from} on", words.join(" and "));
        let time = shown.time();
        self.add(TimelineEvent {
            kind: EventKind::Members,
            node,
            from: self.now,
            to: self.now,
            leads_until: None,
            time,
            text,
        });
    }

    fn add(&mut self, event: TimelineEvent) {
        // One step may begin an election, change the members, and be the last before an outage.
        let second = match event.kind {
            EventKind::Election => event.from.step,
            EventKind::Members => 0,
            EventKind::Outage => u64::MAX,
        };
        self.events.insert((event.from.step, second), event);
        if self.events.len() > EVENTS_MAX {
            self.events.pop_first();
            self.dropped += 1;
        }
    }

    /// Notes that `node` takes no further step. Traces never end at the same instant, so that is
    /// an outage only if the others go on for an election timeout, or elect a leader.
    pub(super) fn end(&mut self, node: Id, absence: Absence) {
        let Some(last) = self.latest.remove(&node) else { return };
        let silence = Duration::from_micros(self.now.elapsed_us - last.point.elapsed_us);
        let is_succeeded = |event: &TimelineEvent| event.leads_until.is_some() && event.to.step > last.point.step;
        if silence >= self.election_timeout.start || self.events.values().any(is_succeeded) {
            let what = match absence {
                Absence::Untraced => "could not write the rest of its trace",
                _ => "is down from here on: its trace ends",
            };
            self.outage(node, &last, u64::MAX, absence, what);
        }
        self.latest.insert(node, last);
    }

    /// Why `node` is absent after the step with this number, if it is.
    pub(super) fn absence(&self, node: Id, step: u64) -> Option<Absence> {
        let all = self.absences.get(&node)?;
        let (steps, absence) = all.get(all.partition_point(|(steps, _)| steps.end <= step))?;
        steps.contains(&step).then_some(*absence)
    }

    /// The role of `node` in its first undecided slot, as far as it knows.
    pub(super) fn member(&self, node: Id, state: &State<Mvcc>) -> Option<Member> {
        let named = state.executor.settings.as_ref().map(|settings| settings.configurations.at(state.durable.decided));
        named.map_or(self.members.get(&node), |named| named.members.get(&node)).copied()
    }

    /// The nodes that have taken a step.
    pub(super) fn nodes(&self) -> impl Iterator<Item = Id> {
        self.latest.keys().copied()
    }

    /// Returns the latest events in order: elections by their last step, other events by their
    /// first.
    pub(super) fn events(&self) -> impl Iterator<Item = &TimelineEvent> {
        let mut all: Vec<&TimelineEvent> = self.events.values().collect();
        all.sort_by_key(|event| if event.kind == EventKind::Election { event.to.step } else { event.from.step });
        all.into_iter()
    }

    /// The latest events as lines of text.
    pub(super) fn lines(&self) -> Vec<String> {
        let skipped = self.events.len().saturating_sub(LINES_MAX);
        let mut lines = vec![match (self.events.len(), self.dropped + skipped) {
            (0, _) => "No election, outage or membership change.".to_owned(),
            (_, 0) => "Elections, outages and membership changes:".to_owned(),
            (_, earlier) => format!("Elections, outages and membership changes, after {earlier} earlier ones:"),
        }];
        lines.extend(self.events().skip(skipped).map(|event| format!("  {:>12}  {}", event.time, event.text)));
        lines
    }
}

fn seconds(us: u64) -> String {
    format!("{:.3} s", us as f64 / 1e6)
}
