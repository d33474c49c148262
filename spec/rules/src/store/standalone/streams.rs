//! Checks one stream with three watches, which the dispatcher serves while the node's state changes
//! in any order. The checker knows the log, and sees only what the client receives and which
//! watches wait.

use super::reference::has;
use super::requests::{call_by, first_token, keys, put, set_user};
use super::{Check, Commands, Found, Step, raised};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_store::dispatcher::{Dispatcher, Poll, State, common_progress_revision, skipped_states};
use paxos_store::{Batch, Caller, Cursor, Error, KeyRange, Mvcc, Request, Revision, TokenChange, Txn, WatchStart};
use std::ops::RangeInclusive;

/// The key that each revision writes.
const WRITTEN: [(Revision, &str); 3] = [(2, "b"), (3, "a"), (4, "b")];
/// The revision of the state at each slot.
const REVISIONS: [Revision; 6] = [1, 2, 3, 3, 4, 4];
/// From this slot on, the user may read nothing.
const DENIED: Slot = 3;
/// From this slot on, all but the last revision is compacted.
const COMPACTED: Slot = 5;
const USER: &str = "t";

/// The decided entries, and the state at each slot.
struct Log {
    durable: Durable<Mvcc>,
    states: Vec<State>,
}

fn log() -> Log {
    let permit = |permission| set_user("u", &[permission], TokenChange::KeepOr(USER.into()));
    let [one, two, three] = WRITTEN.map(|(_, key)| Request::Txn(Txn::of(vec![put(key, "x")])));
    let configuration = Configuration::of_voters(1);
    let settings = Some(Settings::of_file(&configuration, &Options::default()).into());
    let mut state = Executor { machine: raised(), settings, ..Executor::default() };
    state.machine.apply(&first_token("one", true));
    state.machine.apply(&call_by("r", permit("read:")));
    let mut log = Log { durable: Durable::default(), states: vec![state.clone().into()] };
    for (slot, request) in (0..).zip([one, two, permit("health"), three, Request::Compact(4)]) {
        let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: slot + 1 };
        let act = Act::Apply(call_by("r", request));
        let write = Operation::InSession { id, by_node: true, acknowledged_below: id.sequence, act };
        let entry = Entry::Batch([Operation::Open { node: 0.into(), incarnation: 0 }, write].into());
        state.apply(slot, &entry, &configuration);
        log.states.push(state.clone().into());
        log.durable.log.insert(slot, entry);
        log.durable.decided = state.applied;
    }
    log
}

enum StreamAction {
    Advance(Slot),
    /// The node gets the compacted state in a snapshot, and lacks the entries before it.
    InstallSnapshot,
    /// The time for reading compacted events ends.
    Forget,
    /// After the compaction, the client replaces the last watch by one from the compacted revision.
    WatchAgain,
    Resume(usize),
    Run,
    /// The client asks for progress, and the stream polls this many watches before its budget ends.
    Report(usize),
}

impl Step for StreamAction {
    fn describe(&self) -> String {
        match self {
            StreamAction::Advance(slot) => {
                format!("the node has slot {slot}, at revision {}", REVISIONS[*slot as usize])
            }
            StreamAction::InstallSnapshot => "the node installs a snapshot of the compacted state".into(),
            StreamAction::Forget => "the node stops keeping compacted events".into(),
            StreamAction::WatchAgain => "watch 2 is created again, at the compacted revision".into(),
            StreamAction::Resume(number) => format!("watch {number} resumes"),
            StreamAction::Run => "the resumed watch polls one revision, and offers it to the others".into(),
            StreamAction::Report(count) => format!("the client asks for progress, and up to {count} watches poll"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Watch {
    caller: Caller,
    cursor: Cursor,
    waits: bool,
    /// The client has, or did not ask for, all events below this revision.
    next: Revision,
    /// Whether it was created after the compaction.
    is_late: bool,
}

impl Watch {
    fn events(&self, revisions: RangeInclusive<Revision>) -> Vec<Revision> {
        let wanted =
            WRITTEN.iter().filter(|(at, key)| revisions.contains(at) && has(&self.cursor.keys, &(*key).into()));
        wanted.map(|(at, _)| *at).collect()
    }

    fn is_denied(&self, slot: Slot) -> bool {
        slot >= DENIED && self.caller == Caller::Token(USER.into())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stream {
    dispatcher: Dispatcher,
    /// `None` for a watch that has ended.
    watches: [Option<Watch>; 3],
    /// The watch that has resumed but not polled yet. There is at most one, because a stream has
    /// one task.
    resumed: Option<(usize, Poll)>,
    /// The highest slot that the node has had.
    newest: Slot,
    /// For each watch, the highest revision that the node had while that watch went on waiting.
    waited: [Revision; 3],
    /// The node must serve the compacted events up to this revision, and no later one.
    kept: Revision,
}

impl Stream {
    fn resume(&mut self, number: usize) -> Result<Option<Poll>, String> {
        let Some(watch) = &mut self.watches[number] else { return Ok(None) };
        let poll = self.dispatcher.resume(number as u64, watch.caller.clone(), &mut watch.cursor);
        same!(poll.as_ref().map(|poll| poll.state.applied), Some(self.newest), "the slot that watch {number} polls");
        // Otherwise a compaction of other keys' events would end the watch.
        let waited = std::mem::take(&mut self.waited[number]);
        ensure!(
            watch.cursor.next > waited,
            "watch {number} goes back over revision {waited}, which had nothing for it"
        );
        let reads_earlier = poll.as_ref().is_some_and(|poll| poll.source().applied < self.newest);
        let is_kept = self.newest == COMPACTED && !watch.is_late && watch.cursor.next <= self.kept;
        same!(reads_earlier, is_kept, "whether watch {number} reads a state from before the compaction");
        watch.waits = false;
        Ok(poll)
    }

    /// Hands the result of `poll` to the client.
    fn deliver(&mut self, number: usize, poll: &Poll, result: &Result<Batch, Error>) -> Check {
        let watch = self.watches[number].as_mut().expect("it has resumed");
        let slot = poll.state.applied;
        ensure!(watch.cursor.next >= watch.next, "watch {number} begins before the revision that it was told");
        let is_compacted = poll.source().applied >= COMPACTED;
        let must_end = watch.is_denied(slot) || is_compacted && watch.cursor.next < 4;
        same!(result.is_err(), must_end, "whether watch {number} ends at slot {slot}");
        let Ok(batch) = result else {
            self.watches[number] = None;
            self.dispatcher.remove(number as u64);
            return Ok(());
        };
        let shown = batch.events.iter().map(|event| (event.record.mod_revision, event.previous.is_some()));
        let wanted = watch.events(watch.next..=batch.cursor.next - 1).into_iter();
        let wanted = wanted.map(|at| (at, at == 4 && watch.cursor.wants_previous && !is_compacted));
        same!(
            Vec::from_iter(shown),
            Vec::from_iter(wanted),
            "the events of watch {number}, with a previous record or not"
        );
        watch.next = watch.next.max(batch.cursor.next);
        watch.cursor.next = batch.cursor.next;
        watch.waits = self.dispatcher.wait(number as u64, poll, &watch.cursor);
        let is_idle = slot == self.newest && watch.next > REVISIONS[slot as usize];
        ensure!(watch.waits || !is_idle, "watch {number} is up to date, and must poll again");
        Ok(())
    }

    fn run(&mut self, number: usize, poll: &Poll) -> Check {
        let result = poll.run(0);
        self.deliver(number, poll, &result)?;
        for other in number + 1..self.watches.len() {
            if self.watches[other].as_ref().is_some_and(|watch| !watch.waits)
                && let Some(own) = self.resume(other)?
            {
                if own.may_reuse_result_of(poll) {
                    self.deliver(other, &own, &result)?;
                } else {
                    ensure!(own != *poll, "watches {number} and {other} do not share equal polls");
                }
            }
        }
        Ok(())
    }

    fn report(&mut self, count: usize) -> Check {
        let mut of_each = Vec::new();
        for number in 0..self.watches.len() {
            let Some(poll) = self.resume(number)? else { continue };
            let result = (of_each.len() < count).then(|| poll.run(0));
            result.iter().try_for_each(|result| self.deliver(number, &poll, result))?;
            of_each.push(result.and_then(|result| result.ok()?.progress));
        }
        let reached = Vec::from_iter(self.watches.iter().flatten().map(|watch| watch.next - 1));
        let polled = of_each.len();
        let newest = REVISIONS[self.newest as usize];
        let is_due = (1..=count).contains(&polled) && reached == vec![newest; polled];
        same!(
            common_progress_revision(of_each),
            is_due.then_some(newest),
            "the progress of watches at revisions {reached:?}"
        );
        Ok(())
    }

    fn advance(&mut self, slot: Slot, durable: &Durable<Mvcc>, log: &Log) {
        let state = &log.states[slot as usize];
        let before_gap = self.dispatcher.last_state_before_gap(state);
        let skipped = before_gap.map_or_default(|from| skipped_states(from, state, durable));
        let woken = Vec::from_iter(skipped.iter().chain([state]).flat_map(|state| self.dispatcher.advance(state)));
        self.dispatcher.forget_unneeded_states();
        self.newest = self.newest.max(slot);
        for (number, watch) in self.watches.iter_mut().enumerate() {
            let Some(watch) = watch else { continue };
            watch.waits &= !woken.contains(&(number as u64));
            if watch.waits && REVISIONS[self.newest as usize] >= watch.next {
                self.waited[number] = REVISIONS[self.newest as usize];
            }
        }
    }

    fn watch_again(&mut self, log: &Log) {
        let start = WatchStart { requested: 4, at_request: Some(4), of_leader: None, at_barrier: 4 };
        let cursor = log.states[COMPACTED as usize].machine.watch_from(KeyRange::all(), start);
        self.dispatcher.remove(2);
        self.dispatcher.add(2, cursor.next);
        self.watches[2] =
            Some(Watch { caller: Caller::Token("r".into()), cursor, waits: false, next: 4, is_late: true });
        self.waited[2] = 0;
    }

    fn apply(&mut self, action: &StreamAction, log: &Log) -> Check {
        let is_compacted = self.newest == COMPACTED;
        match (action, self.resumed.take_if(|_| matches!(action, StreamAction::Run))) {
            (StreamAction::Advance(slot), _) => self.advance(*slot, &log.durable, log),
            (StreamAction::InstallSnapshot, _) if !is_compacted => {
                self.kept = REVISIONS[self.newest as usize];
                self.advance(COMPACTED, &Durable::default(), log);
            }
            (StreamAction::Forget, _) if is_compacted => {
                self.kept = 0;
                self.dispatcher.forget_earlier_states(self.dispatcher.last_earlier_slot().unwrap_or(0));
            }
            (_, Some((number, poll))) => self.run(number, &poll)?,
            _ if self.resumed.is_some() => {}
            (StreamAction::Resume(number), _) => self.resumed = self.resume(*number)?.map(|poll| (*number, poll)),
            (StreamAction::Report(count), _) => self.report(*count)?,
            (StreamAction::WatchAgain, _) if is_compacted => self.watch_again(log),
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self) -> Check {
        same!(self.dispatcher.newest().map(|state| state.applied), Some(self.newest), "the newest slot");
        for watch in self.watches.iter().flatten().filter(|watch| watch.waits) {
            let keys = &watch.cursor.keys;
            let missed = watch.events(watch.next..=REVISIONS[self.newest as usize]);
            ensure!(missed.is_empty(), "a watch of {keys} waits, and has events at revisions {missed:?}");
            ensure!(!watch.is_denied(self.newest), "a watch of {keys} waits, and has lost its permission");
        }
        Ok(())
    }
}

pub fn explore() -> Found {
    let log = log();
    let start = |watches: [(&str, KeyRange, Revision, bool); 3]| {
        let story = vec![
            format!("the log writes {WRITTEN:?}; slot {DENIED} denies the token {USER}, and slot {COMPACTED} compacts"),
            format!("the watches have these tokens, keys, starts and wishes for previous records: {watches:?}"),
        ];
        let mut creations = Ok(());
        let watches = watches.map(|(token, keys, next, wants_previous)| {
            // The compaction comes during the barriers. All but one of the watches are "from now".
            let at_request = (next == 2).then_some(1);
            let (requested, created) = if wants_previous { (next, 3) } else { (0, next - 1) };
            let start = WatchStart { requested, at_request, of_leader: Some(3), at_barrier: 4 };
            if start.created() != created {
                creations = Err(format!("{start:?} is created at revision {}", start.created()));
            }
            let mut cursor = log.states[COMPACTED as usize].machine.watch_from(keys, start);
            cursor.wants_previous = wants_previous;
            Some(Watch { caller: Caller::Token(token.into()), cursor, waits: false, next, is_late: false })
        });
        let mut dispatcher = Dispatcher::default();
        (0..).zip(watches.iter().flatten()).for_each(|(number, watch)| dispatcher.add(number, watch.cursor.next));
        let mut stream = Stream { dispatcher, watches, resumed: None, newest: 0, waited: [0; 3], kept: 4 };
        (story, creations.and(stream.apply(&StreamAction::Advance(0), &log)).map(|()| stream))
    };
    let all = |token, wants_previous| (token, KeyRange::all(), 2, wants_previous);
    let starts = [
        [all("r", true), all("r", false), all(USER, false)],
        [all(USER, false), ("r", keys("a", ""), 2, false), all(USER, false)],
        [(USER, keys("a", ""), 2, false), ("r", keys("b", ""), 4, false), ("r", keys("b", ""), 2, false)],
    ];
    let mut steps = Vec::from_iter((1..=COMPACTED).map(StreamAction::Advance).chain((0..3).map(StreamAction::Resume)));
    steps.extend([StreamAction::Run, StreamAction::Report(1), StreamAction::Report(3)]);
    steps.extend([StreamAction::InstallSnapshot, StreamAction::Forget, StreamAction::WatchAgain]);
    let commands = Commands { steps, depth: usize::MAX, last: Vec::new() };
    commands.search(
        starts.map(start).into(),
        move |stream, action| stream.apply(action, &log),
        |_, stream| stream.inspect(),
    )
}
