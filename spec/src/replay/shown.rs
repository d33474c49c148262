//! Keeps the latest steps of a replay, and describes them for the Explorer and for counterexamples.

use super::time::time_of_day;
use crate::properties::participants::Stored;
use crate::report::StoryStep;
use crate::rules::scopes::story::StepDescription;
use crate::scopes::display::{self, Fields};
use imbl::ordmap::DiffItem;
use paxos_consensus::kv::{Entry, Kv, StoreKey, Versioned};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::{Executor, Session};
use paxos_consensus::replica::message::{MessageOf, SessionId};
use paxos_consensus::replica::{State, Timer};
use paxos_consensus::trace::Input;
use paxos_store::Mvcc;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Limits how much of a node's state is listed before the first step shown: at most this many
/// decided slots, keys, sessions, and replies per session. A deployed node may have a million.
const LISTED: usize = 12;
/// The maximum number of additional keys, and of sessions, that are shown because they change in
/// the steps shown.
const CHANGED_MAX: usize = 60;

/// The state of a node at one point.
#[derive(Clone)]
pub(super) struct NodeState {
    pub(super) state: State<Mvcc>,
    pub(super) saved: Option<Stored<Mvcc>>,
    pub(super) timers: Vec<Timer>,
}

impl NodeState {
    /// The state in words.
    pub(super) fn fields(&self) -> Fields {
        display::replica(&self.state, &self.saved, &self.timers)
    }

    /// The same state with only the slots, keys and sessions that `cut` selects.
    pub(super) fn cut(&self, cut: &Selection) -> Self {
        let shorten = |durable: &mut Durable<Mvcc>| {
            durable.log = durable.log.range(cut.first..).map(|(slot, entry)| (*slot, entry.clone())).collect();
            durable.accepted = durable.accepted.range(cut.first..).map(|(slot, ballot)| (*slot, *ballot)).collect();
        };
        let mut short = self.clone();
        shorten(Arc::make_mut(&mut short.state.durable));
        short.saved.iter_mut().for_each(|saved| shorten(Arc::make_mut(saved)));
        let executor = &self.state.executor;
        // From feature level 2 on, the store already limits how much of itself it displays.
        let machine =
            executor.machine.unmigrated().map_or_else(|| executor.machine.clone(), |store| cut.store(store).into());
        let sessions = cut.sessions.iter().filter_map(|(id, first)| {
            let session = executor.sessions.get(id)?;
            let done = session.done.range(*first..).map(|(number, done)| (*number, done.clone()));
            Some((*id, Session { done: done.collect(), ..session.clone() }))
        });
        short.state.executor = Executor { machine, sessions: sessions.collect(), ..executor.clone() };
        short
    }
}

/// Selects which of a node's slots, keys and sessions are shown. Consecutive states use the same
/// selection, so that a visible difference between them is a real change of state.
pub(super) struct Selection {
    /// The first slot.
    first: Slot,
    keys: BTreeSet<Arc<str>>,
    /// The sessions, each with the first of its replies.
    sessions: BTreeMap<SessionId, u64>,
}

impl Selection {
    fn store(&self, whole: &Kv) -> Kv {
        let mut machine = Kv::default();
        let floor = whole.floor();
        if floor > 0 {
            machine.put(StoreKey::Floor, Versioned { val: "".into(), ver: floor });
        }
        for key in &self.keys {
            let Entry { key, val, ver } = whole.get(key);
            if !val.is_empty() || ver != floor {
                machine.put(StoreKey::Key(key), Versioned { val, ver });
            }
        }
        machine
    }

    /// The selection for consecutive states of one node.
    pub(super) fn of(moments: &[&NodeState]) -> Selection {
        let mut cut = Selection { first: 0, keys: BTreeSet::new(), sessions: BTreeMap::new() };
        let Some(begin) = moments.first() else { return cut };
        let decided = moments.iter().map(|moment| moment.state.durable.decided).min().unwrap_or(0);
        cut.first = decided.saturating_sub(LISTED as Slot);
        let Executor { machine, sessions, .. } = &begin.state.executor;
        let items = machine.unmigrated().into_iter().flat_map(|store| store.items(None));
        cut.keys.extend(items.filter_map(|(place, _)| key_of(place)).take(LISTED));
        let from = |session: &Session<Mvcc>| session.done.keys().rev().nth(LISTED - 1).copied().unwrap_or(0);
        cut.sessions.extend(sessions.iter().rev().take(LISTED).map(|(id, session)| (*id, from(session))));
        for pair in moments.windows(2) {
            let [before, after] = [pair[0], pair[1]].map(|moment| &moment.state.executor);
            let stores = after.machine.unmigrated().zip(before.machine.unmigrated());
            let changed = stores
                .into_iter()
                .flat_map(|(after, before)| after.changes(before))
                .filter_map(|(place, _)| key_of(place));
            cut.keys.extend(changed.take((LISTED + CHANGED_MAX).saturating_sub(cut.keys.len())));
            for change in before.sessions.diff(&after.sessions) {
                let (id, session) = match change {
                    DiffItem::Add(id, session)
                    | DiffItem::Remove(id, session)
                    | DiffItem::Update { old: (id, session), .. } => (id, session),
                };
                if cut.sessions.len() < LISTED + CHANGED_MAX {
                    cut.sessions.entry(*id).or_insert_with(|| from(session));
                }
            }
        }
        cut
    }
}

fn key_of(place: StoreKey) -> Option<Arc<str>> {
    match place {
        StoreKey::Key(key) => Some(key),
        StoreKey::Floor => None,
    }
}

/// The latest steps.
pub(super) type Steps = VecDeque<ReplayedStep>;

/// A step of a node.
#[derive(Clone)]
pub(super) struct ReplayedStep {
    pub(super) node: Id,
    /// The number of the node's incarnation.
    pub(super) incarnation: u64,
    /// The number of the step within that incarnation.
    pub(super) step_number: u64,
    /// The time, in microseconds since the node began its trace.
    pub(super) us: u64,
    /// The time at which the node began its trace, in microseconds since 1970 on the node's clock.
    pub(super) began: Option<u64>,
    /// The time since the first step of all traces, in microseconds.
    pub(super) elapsed_us: u64,
    /// The length of its line.
    pub(super) bytes: usize,
    pub(super) input: Input<MessageOf<Mvcc>, Timer>,
    /// The node before the step; `None` if that is unknown.
    pub(super) before: Option<NodeState>,
    pub(super) after: NodeState,
    pub(super) sends: Vec<(Id, MessageOf<Mvcc>)>,
    pub(super) saves: bool,
    /// The rules that the step broke, with the reasons.
    pub(super) broke: Vec<String>,
}

impl ReplayedStep {
    /// Formats the time of this step as a time of day (UTC) by the node's clock. If the trace has
    /// no wall-clock time, gives the seconds since the trace began.
    pub(super) fn time(&self) -> String {
        self.clock_ms().map_or_else(|| format!("{:.3} s", self.us as f64 / 1e6), time_of_day)
    }

    /// The node's clock at this step, in milliseconds since 1970; `None` if the trace lacks it.
    pub(super) fn clock_ms(&self) -> Option<u64> {
        self.began.map(|began| began.saturating_add(self.us) / 1000)
    }

    /// Whether the node starts for the first time since it began its trace.
    pub(super) fn is_first_start(&self) -> bool {
        self.incarnation == 0 && self.step_number == 0
    }

    /// Returns the label of a start. It mentions no crash, because any crash happened earlier,
    /// right after the node's previous step.
    fn start_in_words(&self) -> &'static str {
        if self.is_first_start() { "starts" } else { "starts again" }
    }

    /// Returns an identifier of the step for use in links: node, incarnation, step number and time
    /// in microseconds. The time distinguishes it from the step with the same numbers in another
    /// run.
    pub(super) fn link(&self) -> String {
        format!("{}.{}.{}.{}", usize::from(self.node), self.incarnation, self.step_number, self.us)
    }

    /// Whether `wanted` occurs in the displayed text of the step's input or of a message that the
    /// step sends. A number does not match inside a longer number or a name.
    pub(super) fn has(&self, wanted: &str) -> bool {
        let input = match &self.input {
            Input::Start => self.start_in_words().into(),
            Input::Timeout(timer) => display::timer(timer),
            Input::Deliver { msg, .. } => display::message::<Mvcc>(msg),
        };
        !wanted.is_empty()
            && (has_text(&input, wanted)
                || self.sends.iter().any(|(_, message)| has_text(&display::message::<Mvcc>(message), wanted)))
    }

    /// Describes this step, as step `number` of a counterexample or a page.
    pub(super) fn to_story_step(&self, number: usize, is_member: impl Fn(Id) -> bool) -> StoryStep {
        let who = |node: usize| if is_member(node.into()) { format!("node {node}") } else { "client".to_owned() };
        let both: Vec<&NodeState> = self.before.iter().chain([&self.after]).collect();
        let cut = Selection::of(&both);
        let description = StepDescription::<Mvcc> {
            node: self.node.into(),
            input: &self.input,
            before: self.before.as_ref().map(|before| before.cut(&cut).fields()).unwrap_or_default(),
            after: self.after.cut(&cut).fields(),
            same: self.before.as_ref().is_some_and(|before| before.state == self.after.state),
            saved: self.saves,
            sends: self.sends.iter().map(|(dst, message)| (*dst, message)).collect(),
        };
        let mut step = description.step(number, who);
        let Self { incarnation, step_number, .. } = self;
        if self.input == Input::Start {
            step.what = format!("{} {}", step.actor, self.start_in_words());
        }
        let seconds = self.us as f64 / 1e6;
        step.what = format!("{} [incarnation {incarnation}, step {step_number}, {seconds:.3} s]", step.what);
        step.broke.clone_from(&self.broke);
        step
    }
}

/// Whether `text` contains `wanted`, ignoring the case of `text`. `wanted` must be in lower case. A
/// number does not match inside a longer number, or after the letter of a name such as `s2.0`.
fn has_text(text: &str, wanted: &str) -> bool {
    let text = text.to_lowercase();
    let is_digit = |c: Option<char>| c.is_some_and(|c| c.is_ascii_digit());
    text.match_indices(wanted).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let after = text[at + wanted.len()..].chars().next();
        let is_cut_before = before.is_some_and(char::is_alphanumeric) && is_digit(wanted.chars().next());
        let is_cut_after = is_digit(after) && is_digit(wanted.chars().next_back());
        !is_cut_before && !is_cut_after
    })
}

#[cfg(test)]
mod tests {
    use super::has_text;

    #[test]
    fn a_step_is_found_by_its_slot_and_its_ballot() {
        let text = "accept(3.1, slot 7, put K=v)";
        for (wanted, is_there) in [("slot 7", true), ("3.1", true), ("put k", true), ("slot", true), ("slot 1", false)]
        {
            assert_eq!(has_text(text, wanted), is_there, "{wanted}");
        }
        assert!(!has_text("put k=v as s2.0#1", "2.0"), "that is a session");
        assert!(!has_text("accept(13.1, slot 72)", "3.1") && !has_text("accept(13.1, slot 72)", "slot 7"));
    }
}
