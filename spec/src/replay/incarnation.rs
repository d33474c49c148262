//! Follows one *incarnation* of a node: the time from one start of its replica to the next. Checks
//! that the node's messages leave only after the state that they depend on is durable, and that the
//! next incarnation starts from a state that the node saved.

use super::history::History;
use super::verdicts::{RELEASED_AFTER_COMMIT, STARTS_FROM_SAVED, Violations};
use crate::properties::participants::Stored;
use crate::properties::transition::{storage_goes_back, stored_or_empty};
use paxos_consensus::identity;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::{Replica, State, Timer};
use paxos_consensus::trace::line::{At, Begin, Digest};
use paxos_storage::equivalence::starts_alike;
use paxos_store::Mvcc;
use stateright::actor::Id;
use std::collections::{BTreeSet, VecDeque};

/// A message that the replica has emitted, but that has not left the node yet.
struct UnreleasedMessage {
    dst: Id,
    digest: Digest,
    /// The last step that saved state before the actor emitted this message. That save must be
    /// durable before the message leaves the node.
    saved_by: Option<u64>,
}

/// An incarnation of a node, up to the step that the replay has reached.
pub(super) struct Incarnation {
    pub(super) node: Id,
    pub(super) number: u64,
    pub(super) replica: Replica<Mvcc>,
    /// The state in memory; `None` before the first step.
    pub(super) state: Option<State<Mvcc>>,
    /// The value that was saved last.
    pub(super) saved: Option<Stored<Mvcc>>,
    /// The number of the next step.
    pub(super) step: u64,
    /// The timers that are set, or `None` if that is unknown because the traces begin in the middle
    /// of the incarnation.
    pub(super) timers: Option<BTreeSet<Timer>>,
    /// The number of messages that the replica has emitted.
    sent: u64,
    /// The number of those messages that have left the node.
    released: u64,
    waiting: VecDeque<UnreleasedMessage>,
    /// The last step that saved a value.
    saved_by: Option<u64>,
    /// The last step whose save is known to be durable.
    committed: Option<u64>,
    /// The latest saved state that is known to be durable; `Some(None)` if the disk is empty.
    /// `None` if it is unknown, as when the trace begins in the middle of an incarnation.
    durable: Option<Option<Stored<Mvcc>>>,
    /// If the first file begins in the middle of the incarnation, the last value saved before it.
    before: Option<Stored<Mvcc>>,
    /// Saved values that may have become durable, each with the step that saved it.
    saves: VecDeque<(u64, Stored<Mvcc>)>,
}

impl Incarnation {
    /// Returns the incarnation as it is at the beginning of a file.
    pub(super) fn begin(begin: &Begin<Mvcc>) -> Self {
        let replica = Replica::new(begin.configuration.clone(), begin.options.clone());
        let mut incarnation = Incarnation {
            node: begin.node,
            number: begin.life,
            replica,
            state: None,
            saved: None,
            step: 0,
            timers: Some(BTreeSet::new()),
            sent: 0,
            released: 0,
            waiting: VecDeque::new(),
            saved_by: None,
            committed: None,
            durable: None,
            before: None,
            saves: VecDeque::new(),
        };
        match &begin.at {
            At::Start(stored) => {
                incarnation.saved.clone_from(stored);
                incarnation.durable = Some(stored.clone());
            }
            At::Middle { step, sent, saved, state } => {
                incarnation.state = Some((**state).clone());
                incarnation.saved.clone_from(saved);
                incarnation.before.clone_from(saved);
                incarnation.step = *step;
                incarnation.sent = *sent;
                incarnation.timers = None;
            }
        }
        incarnation
    }

    /// Checks that the file with the header `begin` continues this incarnation exactly where the
    /// replay is.
    pub(super) fn ensure_continued_by(&self, begin: &Begin<Mvcc>) -> Result<(), String> {
        let At::Middle { step, sent, saved, state } = &begin.at else {
            return Err("it begins with a start of the node".into());
        };
        if (*step, *sent) != (self.step, self.sent) {
            let steps = self.step;
            let messages = self.sent;
            return Err(format!(
                "it begins after {step} steps and {sent} messages, but {steps} steps and {messages} messages came before"
            ));
        }
        if self.state.as_ref() != Some(&**state) {
            return Err("its state differs from the result of the preceding steps".into());
        }
        if self.saved != *saved {
            return Err("its saved value differs from what the preceding steps saved".into());
        }
        Ok(())
    }

    /// Returns whether the next start, `at`, is on a different, empty data directory, because the
    /// node was repaired or replaced. Each data directory counts its incarnations from its own
    /// random number. So one that has merely lost its contents is not mistaken for a new one.
    pub(super) fn is_followed_by_new_store(&self, at: &At<Mvcc>) -> bool {
        let At::Start(Some(next)) = at else { return false };
        let is_apart = |from: u64| next.incarnation.abs_diff(from) > u32::MAX.into();
        identity::History::of_stored(next) == identity::History::Empty
            && is_apart(0)
            && is_apart(stored_or_empty(&self.saved).incarnation)
    }

    /// Checks the state `stored` that the node reads from disk at its next start. It must be the
    /// last save known to be durable, or a later save: the node may have stopped after a write
    /// reached the disk but before its completion was reported. The votes in that later save are
    /// then added to `history`. Storage may have moved the snapshot, and dropped entries below it.
    pub(super) fn check_next_start(
        &mut self,
        stored: &Option<Stored<Mvcc>>,
        history: &mut History,
        broken: &mut Violations,
    ) {
        let is_it = |saved: Option<&Stored<Mvcc>>| match (stored, saved) {
            (Some(stored), Some(saved)) => starts_alike(stored, saved, &self.replica.configurations),
            (stored, saved) => stored.is_none() && saved.is_none(),
        };
        if self.durable.as_ref().is_some_and(|durable| is_it(durable.as_ref())) {
            return;
        }
        match (self.saves.iter().position(|(_, value)| is_it(Some(value))), &self.durable) {
            (Some(place), _) => {
                let (step, _) = self.saves[place];
                self.commit(step, history, broken);
            }
            (None, None) => {
                // The traces don't say that the value became durable, but the next start shows it.
                if let Some(stored) = stored {
                    history.stored(self.node, &Durable::default(), stored, broken);
                }
            }
            (None, Some(durable)) => {
                let [is, was] = crate::display::contrast([stored, durable], describe_stored);
                let later = self.saves.len();
                broken.add(
                    STARTS_FROM_SAVED,
                    format!(
                        "the node starts with {is}, but {was} was durable, and none of {later} later saves is the same"
                    ),
                );
            }
        }
    }

    /// Checks a gap in the traces. The node was restarted after this incarnation, and the next
    /// trace begins some restarts later, with the state `stored`. That state must not be older than
    /// the state that this incarnation made durable.
    pub(super) fn check_after_gap(&self, stored: &Option<Stored<Mvcc>>, broken: &mut Violations) {
        let Some(durable) = &self.durable else { return };
        if let Some(why) = storage_goes_back(&stored_or_empty(durable), &stored_or_empty(stored)) {
            broken.add(STARTS_FROM_SAVED, format!("after a gap in the traces, the node {why}"));
        }
    }

    /// Records the outputs of a step: the saved value and the messages.
    pub(super) fn record_outputs(&mut self, saved: Option<Stored<Mvcc>>, sends: impl Iterator<Item = (Id, Digest)>) {
        if let Some(value) = saved {
            self.saves.push_back((self.step, value.clone()));
            self.saved = Some(value);
            self.saved_by = Some(self.step);
        }
        for (dst, digest) in sends {
            self.waiting.push_back(UnreleasedMessage { dst, digest, saved_by: self.saved_by });
            self.sent += 1;
        }
        self.step += 1;
    }

    /// Records that everything saved up to and including `step` is durable.
    pub(super) fn commit(&mut self, step: u64, history: &mut History, broken: &mut Violations) {
        if step >= self.step {
            broken.add(RELEASED_AFTER_COMMIT, format!("step {step} is reported as durable, but was not taken"));
        }
        while let Some((_, value)) = self.saves.pop_front_if(|(by, _)| *by <= step) {
            let before = self.durable.take().flatten().unwrap_or_default();
            history.stored(self.node, &before, &value, broken);
            self.durable = Some(Some(value));
        }
        self.committed = Some(step);
    }

    /// Records that the first `messages` messages of this incarnation have left the node.
    pub(super) fn release(&mut self, messages: u64, history: &mut History, broken: &mut Violations) {
        if messages > self.sent || messages < self.released {
            let sent = self.sent;
            let before = self.released;
            broken.add(
                RELEASED_AFTER_COMMIT,
                format!(
                    "the trace reports {messages} released messages (previously {before}), but {sent} were emitted"
                ),
            );
        }
        self.released = messages;
        let stay = usize::try_from(self.sent.saturating_sub(messages)).unwrap_or(usize::MAX);
        while self.waiting.len() > stay
            && let Some(UnreleasedMessage { dst, digest, saved_by }) = self.waiting.pop_front()
        {
            if saved_by > self.committed {
                let step = saved_by.unwrap_or_default();
                broken.add(
                    RELEASED_AFTER_COMMIT,
                    format!(
                        "a message for node {} left before what was saved in step {step} was durable",
                        usize::from(dst)
                    ),
                );
            }
            if self.durable.is_none() {
                // Nothing has been saved since the trace file began, so the message depends on the
                // last save before the file. The message has left, so that save counts as durable.
                if let Some(stored) = &self.before {
                    history.stored(self.node, &Durable::default(), stored, broken);
                }
                self.durable = Some(self.before.take());
            }
            history.send(self.node, dst, digest);
        }
    }
}

/// Describes a stored state in a few words.
fn describe_stored(stored: &Option<Stored<Mvcc>>) -> String {
    stored.as_ref().map_or_else(
        || "nothing".into(),
        |stored| {
            let votes = stored.accepted.len();
            format!("promised {}, decided below {}, {votes} votes", stored.promised, stored.decided)
        },
    )
}
