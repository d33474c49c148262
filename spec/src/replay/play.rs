//! Replays the traces of all nodes side by side, and checks each step.

use super::files::{self, TraceFile, Traces};
use super::history::History;
use super::incarnation::Incarnation;
use super::player::Player;
use super::shown::{NodeState, ReplayedStep};
use super::timeline::Timeline;
use super::verdicts::{
    self, RELEASED_AFTER_COMMIT, Replayed, SAME_OUTPUTS, SENT_BEFORE_RECEIVED, STARTS_FROM_SAVED, Violations,
};
use super::{SHOWN, SHOWN_ON_PAGE, exercised};
use crate::display;
use crate::engine::{NO_PANIC, panic_text};
use crate::properties::participants::Stored;
use crate::properties::step::Seen;
use crate::rules::collections::collect;
use crate::rules::recorded::broken_rules;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::MessageOf;
use paxos_consensus::replica::{Replica, State, Timer};
use paxos_consensus::trace::line::{At, Begin, Digest, Line, Outputs, Taken};
use paxos_consensus::trace::{self, Input, OutputOf};
use paxos_store::Mvcc;
use rustc_hash::FxHashSet;
use stateright::actor::{Command as Output, Id};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

/// Older steps are dropped once the lines of the kept steps exceed this many bytes.
const BYTES_ON_PAGE: usize = 64 << 20;
/// The maximum number of lines that are replayed for one node before the next node has its turn.
const TURN: usize = 256;
/// How far a node may run ahead of the earliest line of the other nodes, in microseconds.
const SLICE_US: u64 = 1000;

/// The result of giving each node one turn.
struct TurnResult {
    /// Whether any node advanced.
    moved: bool,
    /// The nodes that wait for a message: each node's index among the players, and the sender.
    waits: Vec<(usize, Id)>,
}

/// The result of replaying one line.
enum LineResult {
    Advanced,
    /// The line delivers a message that this sender has not sent yet.
    Waits(Id),
    /// There are no more lines.
    Ended,
}

/// Replays the traces in the files and directories `paths`, and checks their steps against the
/// rules. Calls `progress` from time to time with the number of steps replayed. If a file cannot be
/// read or is not a trace, the error names it.
pub fn replay(paths: &[PathBuf], progress: &mut dyn FnMut(u64)) -> Result<Replayed, String> {
    replay_keeping(SHOWN, paths, progress)
}

/// Like [`replay`], but keeps as many of the latest steps as the Explorer's page can show.
pub fn replay_for_page(paths: &[PathBuf], progress: &mut dyn FnMut(u64)) -> Result<Replayed, String> {
    replay_keeping(SHOWN_ON_PAGE, paths, progress)
}

fn replay_keeping(steps_max: usize, paths: &[PathBuf], progress: &mut dyn FnMut(u64)) -> Result<Replayed, String> {
    let Traces { parts, begin, fully_traced, unseen_below } = files::find(paths)?;
    let paths = |parts: &Vec<TraceFile>| parts.iter().map(|part| part.path.clone()).collect();
    let paths: BTreeMap<Id, Vec<PathBuf>> = collect(parts.iter().map(|(node, parts)| (*node, paths(parts))));
    let mut history = History::new(begin.configuration.clone());
    history.fully_traced = fully_traced;
    history.unseen_below = unseen_below;
    history.members.extend(parts.keys().copied());
    // If traces are missing, a message that no trace contains is not waited for.
    let known = if history.is_complete() { None } else { Some(files::all_sends(&paths)?) };
    let timeline = Timeline::new(begin.configuration.clone(), begin.options.election.clone());
    let mut play = Replayer { history, known, paths, steps_max, timeline, ..Replayer::default() };
    let mut players: Vec<Player> = parts.into_iter().map(|(node, parts)| Player::new(node, parts)).collect();
    for player in &mut players {
        player.read_next()?;
    }
    while play.broken.0.is_empty() && play.turn(&mut players)? {
        progress(play.steps);
    }
    for player in &players {
        if let Some(absence) = player.absence() {
            play.timeline.end(player.node, absence);
        }
    }
    let rules = verdicts::rules(play.history.is_complete(), play.history.unseen_below > 0);
    Ok(Replayed {
        protocol: begin.protocol,
        cluster: begin.cluster,
        nodes: players.len(),
        lives: play.incarnations,
        steps: play.steps,
        nowhere: play.nowhere,
        commits: play.commits,
        chosen: play.history.chosen(),
        rules,
        broken: play.broken.0.into_iter().map(|(rule, why)| (rule.to_owned(), why)).collect(),
        shown: play.shown,
        replicas: play.replicas,
        timeline: play.timeline,
        chosen_ages: play.history.chosen_ages(),
        exercised_rules: play.history.exercised_rules,
        members: play.history.members.into_iter().collect(),
    })
}

#[derive(Default)]
struct Replayer {
    history: History,
    /// Every message that a trace contains as sent; `None` if the traces are complete.
    known: Option<FxHashSet<(Id, Id, Digest)>>,
    paths: BTreeMap<Id, Vec<PathBuf>>,
    shown: VecDeque<ReplayedStep>,
    replicas: BTreeMap<Id, Replica<Mvcc>>,
    timeline: Timeline,
    /// The maximum number of steps in `shown`.
    steps_max: usize,
    /// The total length of the trace lines of the steps in `shown`.
    bytes: usize,
    broken: Violations,
    incarnations: u64,
    steps: u64,
    commits: u64,
    /// The number of messages that a node received, but whose sending appears in no trace. This is
    /// allowed if the sender's trace is incomplete.
    nowhere: u64,
}

impl Replayer {
    /// Gives each node a turn. Returns false when all traces have ended.
    fn turn(&mut self, players: &mut [Player]) -> Result<bool, String> {
        // Replay the steps in time order, to the extent that the nodes' clocks agree. If the
        // earliest node waits for a message, only the next node in time may overtake it: a node
        // that restarts much later must stay down until then.
        let unfinished = players.iter().filter(|player| player.next.is_some());
        let times: BTreeSet<u64> = collect(unfinished.map(|player| player.time().unwrap_or(0)));
        for until in times {
            if self.turn_until(until.saturating_add(SLICE_US), players)?.moved {
                return Ok(true);
            }
            if !self.broken.0.is_empty() {
                return Ok(false);
            }
        }
        let TurnResult { moved, waits } = self.turn_until(u64::MAX, players)?;
        if !self.broken.0.is_empty() {
            return Ok(false);
        }
        if moved || waits.is_empty() {
            return Ok(moved);
        }
        // Every unfinished node waits for a message that the replay has not yet seen sent. If a
        // sender's trace is incomplete, the message may also have been sent in the missing part. So
        // let one node that waits for such a sender go on.
        let Some((waiting, _)) = waits.into_iter().find(|(_, src)| !self.history.fully_traced.contains(src)) else {
            self.report_unsent_messages(players)?;
            return Ok(false);
        };
        self.history.unseen_below = u64::MAX;
        self.nowhere += 1;
        self.follow(&mut players[waiting], true)?;
        Ok(true)
    }

    /// Replays up to `TURN` lines of each node's trace, stopping before a line written after the
    /// time `until`. Returns at once when a rule is broken.
    fn turn_until(&mut self, until: u64, players: &mut [Player]) -> Result<TurnResult, String> {
        let mut moved = false;
        let mut waits = Vec::new();
        for (index, player) in players.iter_mut().enumerate() {
            for _ in 0..TURN {
                if player.time().is_some_and(|time| time > until) {
                    break;
                }
                match self.follow(player, false)? {
                    LineResult::Advanced => moved = true,
                    LineResult::Waits(src) => {
                        waits.push((index, src));
                        break;
                    }
                    LineResult::Ended => break,
                }
                if !self.broken.0.is_empty() {
                    return Ok(TurnResult { moved: false, waits });
                }
            }
        }
        Ok(TurnResult { moved, waits })
    }

    /// Replays the next line of `player`'s trace. A line that delivers a message may have to wait
    /// until the replay has seen that message sent. If `never_wait` is true, the line never waits.
    fn follow(&mut self, player: &mut Player, never_wait: bool) -> Result<LineResult, String> {
        let Some(line) = &player.next else { return Ok(LineResult::Ended) };
        if let Line::Step(Taken { input: Input::Deliver { src, msg }, .. }) = line
            && !never_wait
            && self.history.is_member(*src)
        {
            let message = (*src, player.node, Digest::of(msg));
            if self.history.was_sent(message) {
                self.history.exercised_rules.insert(SENT_BEFORE_RECEIVED);
            } else {
                // The replay has not yet seen this message sent. Wait if the sender's trace is
                // complete, or if the message appears later in that trace. Otherwise assume that
                // the message was sent in a missing part of the trace.
                let known = self.known.as_ref().filter(|_| !self.history.fully_traced.contains(src));
                if known.is_none_or(|known| known.contains(&message)) {
                    return Ok(LineResult::Waits(*src));
                }
                self.nowhere += 1;
            }
        }
        let Some(line) = player.next.take() else { return Ok(LineResult::Ended) };
        let place = player.place.clone();
        let before = self.broken.0.len();
        let steps_before = self.history.steps;
        match line {
            Line::Begin(begin) => self.begin(player, *begin),
            Line::Step(taken) => self.step(player, taken)?,
            Line::Committed { step, .. } => {
                self.commits += 1;
                player.incarnation()?.commit(step, &mut self.history, &mut self.broken);
            }
            Line::Released { messages, .. } => {
                self.history.exercised_rules.insert(RELEASED_AFTER_COMMIT);
                player.incarnation()?.release(messages, &mut self.history, &mut self.broken);
            }
        }
        // Prefix each new violation with its place in the trace, because the last step shown may be
        // misleading. A `Committed` or `Released` line belongs to no step, so after such a line the
        // last step shown may be another node's.
        for (_, why) in self.broken.0[before..].iter_mut().filter(|(_, why)| !why.starts_with(&place)) {
            *why = format!("{place}: {why}");
        }
        if self.history.steps > steps_before
            && let Some(step) = self.shown.back_mut()
        {
            step.broke = self.broken.0.iter().map(|(rule, why)| format!("{rule}: {why}")).collect();
        }
        player.read_next()?;
        Ok(LineResult::Advanced)
    }

    /// Handles the first line of a file, which either continues the previous file's incarnation or
    /// begins a new one.
    fn begin(&mut self, player: &mut Player, begin: Begin<Mvcc>) {
        // The votes of a lost data directory stay in the history, so the votes of its replacement
        // are still checked against them for `agreement`.
        player.incarnation.take_if(|incarnation| incarnation.is_followed_by_new_store(&begin.at));
        match (&mut player.incarnation, &begin.at) {
            (Some(incarnation), At::Middle { .. }) if player.follows => {
                if let Err(why) = incarnation.ensure_continued_by(&begin) {
                    let why = format!("{}: the file does not continue the one before: {why}", player.place);
                    self.broken.add(SAME_OUTPUTS, why);
                }
                // A node begins a new file when its memory quota changes its options.
                incarnation.replica.options = begin.options;
                return;
            }
            (Some(incarnation), At::Start(stored)) if player.follows => {
                self.history.exercised_rules.insert(STARTS_FROM_SAVED);
                incarnation.check_next_start(stored, &mut self.history, &mut self.broken);
                let mut next = Incarnation::begin(&begin);
                next.state = incarnation.state.take();
                player.incarnation = Some(next);
            }
            (before, at) => {
                if let Some(before) = before {
                    let (At::Start(stored) | At::Middle { saved: stored, .. }) = at;
                    self.history.exercised_rules.insert(STARTS_FROM_SAVED);
                    before.check_after_gap(stored, &mut self.broken);
                }
                match at {
                    At::Start(None) => {}
                    At::Start(Some(stored)) => {
                        // The node read this state from its disk at the start, so it is durable,
                        // although the traces do not show when it was written.
                        self.history.stored(player.node, &Durable::default(), stored, &mut self.broken);
                        self.history.decided_before(stored, &mut self.broken);
                    }
                    At::Middle { state, .. } => self.history.decided_before(&state.durable, &mut self.broken),
                }
                player.incarnation = Some(Incarnation::begin(&begin));
            }
        }
        self.incarnations += 1;
    }

    fn step(&mut self, player: &mut Player, taken: Taken<Mvcc>) -> Result<(), String> {
        let place = player.place.clone();
        let began = player.began();
        let bytes = player.bytes();
        let follows = !std::mem::take(&mut player.has_gap);
        let measured = player.measured;
        let incarnation = player.incarnation()?;
        if self.replicas.get(&incarnation.node).is_none_or(|known| known.options != incarnation.replica.options) {
            let mut replica = incarnation.replica.clone();
            replica.set_measurements(Default::default());
            self.replicas.insert(incarnation.node, replica);
        }
        incarnation.replica.set_measurements(measured);
        self.steps += 1;
        let stored = incarnation.saved.clone();
        let restarts = taken.input == Input::Start;
        let before = incarnation.state.take();
        if restarts != (incarnation.step == 0) || taken.n != incarnation.step {
            let number = taken.n;
            let steps = incarnation.step;
            return Err(format!(
                "{place}: step {number} follows after {steps} steps; the first step of an incarnation is its start"
            ));
        }
        let run = || trace::step(&incarnation.replica, incarnation.node, before.as_ref(), &stored, &taken.input);
        let step = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(step) => step,
            Err(payload) => {
                self.broken.add(NO_PANIC, format!("{place}: {}", panic_text(&*payload)));
                return Ok(());
            }
        };
        let Some(after) = step.state.or_else(|| before.clone()) else {
            return Err(format!("{place}: the node has no state yet"));
        };
        self.history.learn_members(after.executor.settings.as_deref());
        self.compare(&place, &taken, &Outputs::of(&step.outputs, stored.as_deref()));
        let timers_before = incarnation.timers.clone();
        self.run_timers(&mut incarnation.timers, &taken.input, &step.outputs);
        let (sends, saved) = split_outputs(step.outputs);
        let saves = saved.is_some();
        let stored_after = saved.clone().or_else(|| stored.clone());
        let seen = Seen {
            node: incarnation.node,
            input: &taken.input,
            before: before.as_ref().unwrap_or(&after),
            stored_before: &stored,
            after: &after,
            stored_after: &stored_after,
            sends: &sends,
        };
        self.check_step(incarnation, &seen);
        if let Input::Deliver { msg, .. } = &taken.input {
            self.history.ask(msg);
        }
        let decided = match (&before, restarts) {
            (Some(before), false) => before.durable.decided,
            _ => stored.as_ref().map_or(0, |stored| stored.decided),
        };
        for slot in decided..after.durable.decided {
            self.history.decide(slot, after.durable.log.get(&slot), &mut self.broken);
        }
        incarnation.record_outputs(saved, sends.iter().map(|(dst, message)| (*dst, Digest::of(message))));
        let moment = |state: &State<Mvcc>, saved: &Option<Stored<Mvcc>>, timers: &Option<BTreeSet<Timer>>| NodeState {
            state: state.clone(),
            saved: saved.clone(),
            timers: timers.iter().flatten().cloned().collect(),
        };
        let mut shown = ReplayedStep {
            node: incarnation.node,
            incarnation: incarnation.number,
            step_number: taken.n,
            us: taken.us,
            began,
            elapsed_us: 0,
            bytes,
            input: taken.input,
            before: before.as_ref().map(|state| moment(state, &stored, &timers_before)),
            after: moment(&after, &stored_after, &incarnation.timers),
            sends,
            saves,
            broke: Vec::new(),
        };
        incarnation.state = Some(after);
        self.timeline.note(&shown, follows);
        shown.elapsed_us = self.timeline.now.elapsed_us;
        self.show(shown);
        Ok(())
    }

    /// Checks that the outputs recorded in the trace equal those of the replayed step.
    fn compare(&mut self, place: &str, taken: &Taken<Mvcc>, again: &Outputs) {
        let was = &taken.out;
        if was == again {
            return;
        }
        // A trace has only digests of the outputs.
        let sends = |outputs: &Outputs| {
            display::listed(&outputs.sends, |(to, kind, digest)| {
                format!("{kind} to {} (digest {digest:?})", usize::from(*to))
            })
        };
        let change = |digest: Option<Digest>, what: &str| {
            digest.map_or_else(|| format!("no {what}"), |digest| format!("{what} with digest {digest:?}"))
        };
        let differs = [
            ("sends", sends(was), sends(again)),
            ("sets", change(was.timers, "timers"), change(again.timers, "timers")),
            ("saves", change(was.saved, "changes"), change(again.saved, "changes")),
        ];
        for (what, was, is) in differs.into_iter().filter(|(_, was, is)| was != is) {
            let why = format!("{place}: the node {what} {was}, but in the replay it {what} {is}");
            self.broken.add(SAME_OUTPUTS, why);
        }
    }

    /// Updates the set of running timers, and checks that a timer that fires was set.
    fn run_timers(
        &mut self,
        timers: &mut Option<BTreeSet<Timer>>,
        input: &Input<MessageOf<Mvcc>, Timer>,
        outputs: &[OutputOf<Replica<Mvcc>>],
    ) {
        let Some(set) = timers else { return };
        if let Input::Timeout(timer) = input
            && !set.remove(timer)
        {
            self.broken.add(SAME_OUTPUTS, format!("the {} timer fires, but is not set", display::timer(timer)));
        }
        if *input == Input::Start {
            set.clear();
        }
        for output in outputs {
            match output {
                Output::SetTimer(timer, _) => {
                    set.insert(timer.clone());
                }
                Output::CancelTimer(timer) => {
                    set.remove(timer);
                }
                _ => {}
            }
        }
    }

    /// Checks a step against the rules that apply to single steps.
    fn check_step(&mut self, incarnation: &Incarnation, seen: &Seen<'_, Mvcc>) {
        self.history.exercised_rules.extend(exercised::by_step(seen).chain([SAME_OUTPUTS, NO_PANIC]));
        for (rule, why) in broken_rules(&incarnation.replica, seen) {
            self.broken.add(rule.name(), why);
        }
    }

    fn show(&mut self, shown: ReplayedStep) {
        self.history.steps += 1;
        self.bytes += shown.bytes;
        self.shown.push_back(shown);
        let is_full = |play: &Self| {
            let is_within_limit = play.shown.len() <= SHOWN || play.bytes <= BYTES_ON_PAGE;
            play.shown.len() > play.steps_max || !is_within_limit
        };
        while is_full(self)
            && let Some(oldest) = self.shown.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
    }

    /// Reports the violation when every unfinished node waits for a message from a sender whose
    /// trace is complete. Some node must then have received a message that had not been sent.
    fn report_unsent_messages(&mut self, players: &[Player]) -> Result<(), String> {
        let all = files::all_sends(&self.paths)?;
        let waiting = players.iter().filter_map(|player| match &player.next {
            Some(Line::Step(Taken { n, input: Input::Deliver { src, msg }, .. })) => Some((player, *n, *src, msg)),
            _ => None,
        });
        let waiting: Vec<_> = waiting.collect();
        let from_nowhere = |(player, _, src, msg): &&(&Player, _, Id, &MessageOf<Mvcc>)| {
            !all.contains(&(*src, player.node, Digest::of(*msg)))
        };
        let mut to_report: Vec<_> = waiting.iter().filter(from_nowhere).collect();
        if to_report.is_empty() {
            // Every message is sent, but only later.
            to_report = waiting.iter().collect();
        }
        for (player, n, src, msg) in to_report {
            let place = &player.place;
            let node = usize::from(player.node);
            let src = usize::from(*src);
            let msg = display::message::<Mvcc>(msg);
            let why =
                format!("{place}: in step {n}, node {node} receives a message that node {src} has not sent: {msg}");
            self.broken.add(SENT_BEFORE_RECEIVED, why);
        }
        Ok(())
    }
}

/// Messages with their receivers.
type Sends = Vec<(Id, MessageOf<Mvcc>)>;

/// The messages and the last saved value among the outputs of a step.
fn split_outputs(outputs: Vec<OutputOf<Replica<Mvcc>>>) -> (Sends, Option<Stored<Mvcc>>) {
    let mut sends = Vec::new();
    let mut saved = None;
    for output in outputs {
        match output {
            Output::Send(dst, message) => sends.push((dst, message)),
            Output::Save(value) => saved = Some(value),
            _ => {}
        }
    }
    (sends, saved)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replay::tests::{ballot, begins, entry, history, incarnation, voted};
    use paxos_consensus::replica::message::Message;
    use std::sync::Arc;

    /// If a trace begins with a replica that starts from a stored state, the votes in that state
    /// must be added to the history as durable votes.
    #[test]
    fn votes_in_the_starting_state_count_as_durable() {
        let voted = |val| voted(&[(0, ballot(1, 0), val)]);
        let mut play = Replayer { history: history(), ..Replayer::default() };
        let mut player = Player::new(Id::from(0), Vec::new());
        play.begin(&mut player, begins(At::Start(Some(Arc::new(voted("a"))))));
        assert_eq!((&play.broken.0[..], play.incarnations), (&[][..], 1));
        play.history.stored(1.into(), &Durable::default(), &voted("b"), &mut play.broken);
        assert_eq!(play.broken.0.first().map(|(rule, _)| *rule), Some("one-value-a-ballot"));
    }

    /// The rules for the steps of a scope hold for the steps of a deployed node, too.
    #[test]
    fn a_step_that_the_abstract_protocol_forbids_is_reported() {
        let node = Id::from(0);
        let incarnation = incarnation(&[]);
        let accept = |val: &str| {
            let msg = Message::Accept { ballot: ballot(1, 1), slot: 0, entry: entry(val) };
            Input::Deliver { src: 1.into(), msg }
        };
        let started =
            trace::step(&incarnation.replica, node, None, &None, &Input::Start).state.expect("it has a state");
        let step = trace::step(&incarnation.replica, node, Some(&started), &None, &accept("a"));
        let after = step.state.expect("it votes");
        let (sends, saved) = split_outputs(step.outputs);
        let broken = |input| {
            let mut play = Replayer { history: history(), ..Replayer::default() };
            let seen = Seen {
                node,
                input: &input,
                before: &started,
                stored_before: &None,
                after: &after,
                stored_after: &saved,
                sends: &sends,
            };
            play.check_step(&incarnation, &seen);
            play.broken.0
        };
        assert_eq!(broken(accept("a")), []);
        // The node has voted for another value than the one that arrived.
        let found = broken(accept("b"));
        let why = found.iter().find(|(rule, _)| *rule == "refines-spec").map(|(_, why)| why.as_str());
        assert!(why.is_some_and(|why| why.contains("but nobody proposed it")), "{found:?}");
    }
}
