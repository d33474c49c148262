//! The reduction: it removes messages from the network that can no longer have any effect.
//!
//! To find out whether a message is dead, the engine runs the handler of its destination. A rule
//! about the contents of messages would have to assume that the handler is right, and could hide
//! the very bugs that the check must find.
//!
//! *Terms.* A message is *quiet* in a local state if its delivery there, and its delivery after a
//! restart from there, changes neither state nor storage nor timers and breaks no rule. Otherwise
//! it is *live*. A message is *dead* in a state of the system if it belongs to a set D of quiet
//! messages whose deliveries send only messages that are in flight or in D, and add nothing to the
//! record.
//!
//! *Why removing dead messages is sound.* While D stays such a set, the delivery of a message of D
//! leads back to the same state, except for messages of D in flight. So for each run with
//! deliveries from D there is a run without them that passes through the same local states, the
//! same storage and the same record. Every property of these is judged alike with and without D in
//! flight. An output counts as being in flight only if it stays there. This holds since the network
//! duplicates messages, but not for messages that are delivered at most once: those must be in D.
//!
//! *What is checked instead of proved.* D must stay such a set in all later states. This is the
//! property `dead-stays-dead`, which every scope checks: see [`graveyard`](crate::graveyard).

use crate::cache::{self, CachedStep, Fate};
use crate::state::State;
use crate::universe::{Numbers, RESTART, Universe};
use crate::{Ghost, Subject, properties};
use smallvec::SmallVec;
use std::rc::Rc;

/// The effect of delivering a message in a local state.
pub(crate) enum Verdict {
    /// It changes something or breaks a rule, now or after a restart.
    Live,
    /// It changes nothing, and sends at most these messages, in order.
    Quiet(Numbers),
}

/// The data that all successors of a state share. It is computed once, when the state is expanded.
pub(crate) struct Expansion {
    locals: SmallVec<[u32; 8]>,
    network: SmallVec<[u32; 24]>,
    /// For each message in flight, the number of the step that delivers it.
    deliveries: SmallVec<[u32; 24]>,
    /// The live messages in flight, each after its destination.
    live: SmallVec<[(usize, u32); 24]>,
}

impl Expansion {
    #[inline]
    fn is_of(&self, state: &State) -> bool {
        self.locals[..] == state.locals[..] && self.network[..] == state.network[..]
    }

    /// The number of the step that delivers a message, if the message is in flight.
    #[inline]
    pub(crate) fn delivery(&self, message: u32) -> Option<u32> {
        let place = self.network.iter().position(|present| *present == message)?;
        Some(self.deliveries[place])
    }

    /// The live messages in flight whose destination is not `node`. They stay live as long as their
    /// destinations do not change.
    #[inline]
    pub(crate) fn live_without(&self, node: Option<usize>) -> impl Iterator<Item = u32> {
        self.live.iter().filter(move |(dst, _)| Some(*dst) != node).map(|(_, message)| *message)
    }
}

impl<A: Subject, G: Ghost<A>> Universe<A, G> {
    /// The data that all successors of a state share. The thread keeps it until it expands another
    /// state.
    #[inline]
    pub(crate) fn expand(&self, state: &State) -> Rc<Expansion> {
        let known = cache::with(self.number, |cache| {
            cache.expansion.as_ref().filter(|expansion| expansion.is_of(state)).map(Rc::clone)
        });
        known.unwrap_or_else(|| {
            let mut expansion = Expansion {
                locals: SmallVec::from_slice(&state.locals),
                network: SmallVec::from_slice(&state.network),
                deliveries: SmallVec::new(),
                live: SmallVec::new(),
            };
            for message in &state.network {
                let dst = self.destination(*message);
                let (step, outputs) = self.delivery(state.locals[dst], *message);
                expansion.deliveries.push(step);
                if outputs.is_none() {
                    expansion.live.push((dst, *message));
                }
            }
            let expansion = Rc::new(expansion);
            cache::with(self.number, |cache| cache.expansion = Some(Rc::clone(&expansion)));
            expansion
        })
    }

    /// The number of the step that delivers `message` in the local state `local`, and what the
    /// delivery sends if the message is quiet.
    #[inline]
    fn delivery(&self, local: u32, message: u32) -> (u32, Option<&Numbers>) {
        let known = cache::with(self.number, |cache| cache.step(local, message));
        if let Some(CachedStep { step, fate: Fate::Live }) = known {
            return (step, None);
        }
        let step = known.map_or_else(|| self.step_of(local, message), |known| known.step);
        match self.step(step).verdict.get_or_init(|| self.judge(local, message)) {
            Verdict::Quiet(outputs) => (step, Some(outputs)),
            Verdict::Live => {
                self.remember_fate(local, message, step, Fate::Live);
                (step, None)
            }
        }
    }

    #[cold]
    #[inline]
    fn remember_fate(&self, local: u32, message: u32, step: u32, fate: Fate) {
        cache::with(self.number, |cache| cache.remember(local, message, CachedStep { step, fate }));
    }

    /// Whether `message` is live or quiet in the local state `local`. It is found out once.
    #[inline]
    pub(crate) fn verdict(&self, local: u32, message: u32) -> &Verdict {
        let step = self.step(self.step_of(local, message));
        step.verdict.get_or_init(|| self.judge(local, message))
    }

    /// Runs the handler in this local state, and in the one after a restart from what is stored.
    ///
    /// The second run is needed because the message may arrive after a crash. A node that has
    /// forgotten what it did not save may react to a message that it ignored before.
    #[cold]
    #[inline]
    fn judge(&self, local: u32, message: u32) -> Verdict {
        let now = self.step(self.step_of(local, message));
        if !self.envelope(message).reducible || now.next != local || now.breaks != 0 || now.panicked.is_some() {
            return Verdict::Live;
        }
        let mut outputs = now.sends.clone();
        if self.settings.may_restart(now.node) {
            let restart = self.step(self.step_of(local, RESTART));
            let then = self.step(self.step_of(restart.next, message));
            if restart.panicked.is_some() || then.next != restart.next || then.breaks != 0 || then.panicked.is_some() {
                return Verdict::Live;
            }
            outputs.extend_from_slice(&then.sends);
        }
        outputs.sort_unstable();
        outputs.dedup();
        Verdict::Quiet(outputs)
    }

    /// Whether `message` is dead in `state`. If it is, `closure` holds it on return, along with the
    /// other messages that were shown to be dead.
    ///
    /// Starting from `message`, this collects in `closure` every message that the delivery of a
    /// collected message would send. It skips messages that are already in flight and can be
    /// delivered repeatedly. `message` is dead if every collected message is quiet and leaves the
    /// record unchanged: `closure` is then the set D of the module documentation.
    #[inline]
    fn is_dead(&self, state: &State, message: u32, closure: &mut Numbers) -> bool {
        closure.clear();
        closure.push(message);
        let mut done = 0;
        while done < closure.len() {
            let member = closure[done];
            done += 1;
            let (step, Some(outputs)) = self.delivery(state.locals[self.destination(member)], member) else {
                return false;
            };
            if self.observe(state.ghost, self.step(step).effect) != (state.ghost, 0) {
                return false;
            }
            for output in outputs {
                let stays = state.network.contains(output) && !self.envelope(*output).once;
                if !stays && !closure.contains(output) {
                    closure.push(*output);
                }
            }
        }
        true
    }

    /// Removes the dead messages from a state, and returns the bits of the rules that this breaks.
    /// `live` lists messages that are known to be live, in the order of the network, so they are
    /// not examined.
    ///
    /// The result does not depend on the order in which messages are examined: each is judged by
    /// the network as it was at the beginning, so a removed message still counts as being in
    /// flight.
    #[inline]
    pub(crate) fn prune(&self, state: &mut State, live: impl Iterator<Item = u32>) -> u32 {
        let mut live = live.peekable();
        let mut broken = 0;
        let mut closure = Numbers::new();
        let mut kept: SmallVec<[u32; 24]> = SmallVec::new();
        for message in &state.network {
            if live.next_if_eq(message).is_some() {
                kept.push(*message);
                continue;
            }
            let local = state.locals[self.destination(*message)];
            let known = cache::with(self.number, |cache| cache.step(local, *message));
            match known.map_or(Fate::Unknown, |known| known.fate) {
                Fate::Live => kept.push(*message),
                Fate::Buried(effect) if self.observe(state.ghost, effect) == (state.ghost, 0) => {}
                Fate::Buried(_) => kept.push(*message),
                Fate::Unknown if !self.is_dead(state, *message, &mut closure) => kept.push(*message),
                Fate::Unknown => {
                    for member in &closure {
                        if self.bury(state.locals[self.destination(*member)], *member) {
                            broken |= properties::DEAD_BIT;
                        }
                    }
                    self.note_buried(local, *message);
                }
            }
        }
        if kept.len() < state.network.len() {
            state.network = kept;
        }
        broken
    }

    /// Remembers for this thread that a message is dead, if its delivery sends nothing. Then the
    /// rest of the network does not matter.
    #[inline]
    fn note_buried(&self, local: u32, message: u32) {
        if let (number, Some(outputs)) = self.delivery(local, message)
            && outputs.is_empty()
            && !self.bury(local, message)
        {
            self.remember_fate(local, message, number, Fate::Buried(self.step(number).effect));
        }
    }
}
