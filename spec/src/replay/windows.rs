//! Serves a long trace to the Explorer's page, one range of steps at a time.

use super::shown::{NodeState, ReplayedStep, Selection};
use super::time::Period;
use super::timeline::{Absence, Point, TimelineEvent};
use super::verdicts::Replayed;
use crate::explorer::{self, server::decode};
use paxos_consensus::trace::line::Digest;
use serde_json::{Value, json};
use stateright::actor::Id;

/// The maximum number of steps in one answer.
const SIZE_MAX: usize = 4_000;
/// The number of steps in an answer if the request gives no size.
const SIZE: usize = 400;
/// The page's log grid shows this many of the latest slots.
const GRID_SLOTS: usize = 12;

/// Answers the page's requests for ranges of the steps that a replay has kept.
pub(super) struct TracePager<'a> {
    replayed: &'a Replayed,
    nodes: Vec<Id>,
}

impl<'a> TracePager<'a> {
    pub(super) fn new(replayed: &'a Replayed) -> Self {
        TracePager { replayed, nodes: replayed.timeline.nodes().collect() }
    }

    /// Returns the range of consecutive steps that the page asks for in the URL query string
    /// `query`. By default these are the last steps. The parameters are:
    ///
    /// - `around=N`: centre the range on step N.
    /// - `find=TEXT`: centre it on the next step after `around` whose time, slot or ballot matches
    ///   TEXT.
    /// - `step=LINK`: centre it on the step whose `ReplayedStep::link` is LINK.
    /// - `size=N`: the number of steps in the range.
    pub(super) fn answer(&self, query: &str) -> Value {
        let total = self.replayed.shown.len();
        let asked = |name: &str| {
            query.split('&').find_map(|part| part.split_once('=').filter(|(other, _)| *other == name)).map(|(_, it)| it)
        };
        let number = |name: &str| asked(name).and_then(|text| text.parse::<usize>().ok());
        let size = number("size").unwrap_or(SIZE).clamp(1, SIZE_MAX);
        let near = number("around").unwrap_or(total).min(total);
        let found = if let Some(wanted) = asked("find").map(decode) {
            self.find(&wanted, near).ok_or_else(|| format!("no step has “{wanted}”"))
        } else if let Some(link) = asked("step") {
            let index = self.replayed.shown.iter().position(|shown| shown.link() == link);
            index.map(|index| index + 1).ok_or_else(|| "the step of this link is not among these steps".to_owned())
        } else {
            Ok(near)
        };
        let mut data = self.steps_around(*found.as_ref().unwrap_or(&near), size);
        data["lost"] = found.err().into();
        data
    }

    /// Returns the number, counted from 1, of the next step that matches the time or text `wanted`.
    /// The search wraps around.
    fn find(&self, wanted: &str, after: usize) -> Option<usize> {
        let wanted = wanted.trim().to_lowercase();
        let wanted = wanted.trim_start_matches("ballot ");
        let shown = &self.replayed.shown;
        let by_time = Period::parse(wanted).map(|period| period.matches(shown.iter().map(ReplayedStep::clock_ms)));
        let is_match = |index: &usize| by_time.as_ref().map_or_else(|| shown[*index].has(wanted), |all| all[*index]);
        (after..shown.len()).chain(0..after).find(is_match).map(|index| index + 1)
    }

    /// Returns the data of `size` steps, centred on step `near`.
    fn steps_around(&self, near: usize, size: usize) -> Value {
        let total = self.replayed.shown.len();
        let from = near.saturating_sub(size / 2).min(total.saturating_sub(size));
        self.steps(from, (from + size).min(total), near - from)
    }

    /// Builds the Explorer page's data for the steps `from..end`, counted from 0. The data has the
    /// nodes' states before these steps and, for each step, the new state of the node that took it
    /// and of any that is absent from then on.
    /// The page opens at the state after the first `at` of these steps.
    pub(super) fn steps(&self, from: usize, end: usize, at: usize) -> Value {
        let shown = &self.replayed.shown;
        let state = |moment: &NodeState, cut: &Selection| {
            let moment = moment.cut(cut);
            let mut node = explorer::replica(&moment.state);
            node["fields"] = json!(moment.fields());
            let log = &moment.state.durable.log;
            for (index, (slot, entry)) in log.iter().enumerate().skip(log.len().saturating_sub(GRID_SLOTS)) {
                if let Some(age) = self.replayed.chosen_ages.get(&(*slot, Digest::of(entry))) {
                    node["log"][index]["chosenSince"] = (shown.len() as u64).saturating_sub(*age).into();
                }
            }
            node
        };
        // A node that has taken no step yet is in the state in which it takes its first one.
        let begins = |node: &Id| {
            let earlier = shown.range(..from).rev().find(|shown| shown.node == *node).map(|shown| &shown.after);
            earlier.or_else(|| shown.range(from..).find(|shown| shown.node == *node)?.before.as_ref())
        };
        let cut = |node: &Id| {
            let after = shown.range(from..end).filter(|shown| shown.node == *node).map(|shown| &shown.after);
            Selection::of(&begins(node).into_iter().chain(after).collect::<Vec<_>>())
        };
        let cuts: Vec<Selection> = self.nodes.iter().map(cut).collect();
        let timeline = &self.replayed.timeline;
        let dropped = self.replayed.dropped();
        let absence = |node: Id, number: usize| timeline.absence(node, dropped + number as u64);
        let view = |index: usize, moment: Option<&NodeState>, number: usize| {
            let node = self.nodes[index];
            let mut view = moment.map(|moment| {
                let mut view = state(moment, &cuts[index]);
                view["member"] = explorer::membership(timeline.member(node, &moment.state)).into();
                view
            });
            if let Some(absence) = absence(node, number) {
                show_absent(view.get_or_insert_with(|| json!({"log": [], "fields": []})), absence);
            }
            view
        };
        let mut latest: Vec<Option<&NodeState>> = self.nodes.iter().map(begins).collect();
        let first: Vec<_> = latest.iter().enumerate().map(|(index, moment)| view(index, *moment, from)).collect();
        let elapsed_us = shown.get(from.saturating_sub(1)).map_or(0, |shown| shown.elapsed_us);
        let mut moments = vec![json!({"nodes": first, "elapsed": elapsed_us})];
        let is_member = |node| self.replayed.members.contains(&node);
        for (number, shown) in (from + 1..).zip(shown.range(from..end)) {
            let mut after = Vec::new();
            for (index, node) in self.nodes.iter().enumerate() {
                let steps = *node == shown.node;
                if steps {
                    latest[index] = Some(&shown.after);
                }
                let changes = steps || absence(*node, number) != absence(*node, number - 1);
                after.push(changes.then(|| view(index, latest[index], number)).flatten());
            }
            moments.push(json!({
                "step": shown.to_story_step(number, is_member),
                "time": shown.time(),
                "elapsed": shown.elapsed_us,
                "nodes": after,
                "link": shown.link(),
            }));
        }
        let mut names: Vec<String> = self.nodes.iter().map(|node| format!("node {}", usize::from(*node))).collect();
        names.push("client".into());
        let rules = self.replayed.rules.iter().map(|rule| {
            let reasons = self.replayed.broken.iter().filter(|(name, _)| name == rule.name);
            json!({
                "name": rule.name,
                "asked": self.replayed.was_asked(rule.name),
                "limited": rule.limited,
                "brokenAtEnd": reasons.map(|(_, why)| why.as_str()).collect::<Vec<_>>().join("\n"),
            })
        });
        let about = json!({
            "scope": "trace",
            "description": "What deployed nodes did.",
            "bounds": format!("{} steps of {} nodes", total_in_words(self.replayed), self.nodes.len()),
            "nodes": names,
            "properties": explorer::properties::meanings(self.replayed.rules.iter().map(|rule| rule.name)),
            "rules": rules.collect::<Vec<_>>(),
            "questions": explorer::about_questions(),
        });
        json!({
            "about": about,
            "moments": moments,
            "trace": true,
            "first": from,
            "total": shown.len(),
            "at": at,
            "timeline": timeline.events().map(|event| self.event(event)).collect::<Vec<_>>(),
            "duration": timeline.now.elapsed_us,
        })
    }

    /// An event for the page's timeline. A step that is not kept has no number. Times are
    /// microseconds since the first step of all.
    fn event(&self, event: &TimelineEvent) -> Value {
        let number = |point: Point| point.step.checked_sub(self.replayed.dropped()).filter(|number| *number > 0);
        json!({
            "kind": event.kind,
            "node": format!("node {}", usize::from(event.node)),
            "from": number(event.from),
            "to": number(event.to),
            "begins": event.from.elapsed_us,
            "ends": event.to.elapsed_us,
            "leadsUntil": event.leads_until.map(|point| point.elapsed_us),
            "time": event.time,
            "text": event.text,
        })
    }
}

/// Marks a node as not running, by replacing its role and fields. Its log stays as its last step
/// left it.
fn show_absent(node: &mut Value, absence: Absence) {
    node["role"] = absence.role().into();
    node["ballot"] = Value::Null;
    let why = match absence {
        Absence::Down => "its process does not run",
        Absence::Stalled => "its process takes no steps",
        Absence::Untraced => "its trace is missing here",
    };
    node["fields"] = json!([[absence.role(), why]]);
}

/// Describes how many of the replayed steps the page can show.
fn total_in_words(replayed: &Replayed) -> String {
    let kept = replayed.shown.len();
    let all = replayed.steps;
    if kept as u64 == all { format!("all {all}") } else { format!("the last {kept} of {all}") }
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn a_search_text_is_percent_decoded() {
        assert_eq!(decode("12%3A03%3a07"), "12:03:07");
        assert_eq!(decode("k%C3%B6%"), "kö%");
        assert_eq!(decode("%zz%4"), "%zz%4");
    }
}
