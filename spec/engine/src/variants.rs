//! Lets the search try each step of a node with several alternative actors, its *variants*: see
//! [`Ghost::variants`]. In this way a search can vary an input that is neither a message nor a
//! timer, without adding that input to the state.

use crate::interner::{InputNumber, Interner, RESTART_INPUT};
use crate::state::{Action, State};
use crate::step::NodeLocalStep;
use crate::{Ghost, Subject, System};

/// The bits of an input number (which identifies a message or a timer) that select the actor that
/// takes the step. The value 0 selects the node's own actor, and other values select one of its
/// alternative actors ([`Ghost::variants`]).
pub(crate) const VARIANT_MASK: InputNumber = 0xf << VARIANT_SHIFT;
const VARIANT_SHIFT: u32 = 27;

/// Returns the index in [`Ghost::variants`] that `input` selects, or `None` for the node's own
/// actor.
pub(crate) fn variant_of(input: InputNumber) -> Option<usize> {
    if input == RESTART_INPUT { None } else { (((input & VARIANT_MASK) >> VARIANT_SHIFT) as usize).checked_sub(1) }
}

impl Action {
    /// Returns the index in [`Ghost::variants`] of the actor that takes this step, or `None` for
    /// the node's own actor.
    pub fn variant(self) -> Option<usize> {
        match self {
            Action::Deliver(number) | Action::Timeout(_, number) => variant_of(number),
            Action::Restart(_) => None,
        }
    }

    /// Returns the same action, taken by the node's own actor instead of an alternative actor from
    /// [`Ghost::variants`].
    #[inline]
    pub fn plain(self) -> Action {
        self.with_variant_bits(0)
    }

    #[inline]
    fn with_variant_bits(self, bits: InputNumber) -> Action {
        match self {
            Action::Deliver(message) => Action::Deliver(message & !VARIANT_MASK | bits),
            Action::Timeout(node, timer) => Action::Timeout(node, timer & !VARIANT_MASK | bits),
            Action::Restart(_) => self,
        }
    }
}

impl NodeLocalStep {
    fn has_same_result(&self, other: &NodeLocalStep) -> bool {
        (self.next, self.effect, self.breaks) == (other.next, other.effect, other.breaks)
            && self.sends_all == other.sends_all
            && self.panicked == other.panicked
    }
}

impl<A: Subject, G: Ghost<A>> Interner<A, G> {
    /// Tries `step` with each alternative actor (variant) of its node. Returns the variants whose
    /// result differs from that of the node's own actor and from those of all earlier variants.
    /// Each variant is returned as the bits of `VARIANT_MASK` that select it.
    pub(crate) fn distinct_variants<'a>(&'a self, step: &'a NodeLocalStep) -> &'a [InputNumber] {
        let count = if step.input == RESTART_INPUT { 0 } else { self.ghost.variants(step.node).len() as u32 };
        assert!(
            count <= VARIANT_MASK >> VARIANT_SHIFT,
            "a node should have at most 15 variants, because four bits select the variant"
        );
        step.distinct_variants.get_or_init(|| {
            let step_by =
                |variant: u32| self.step(self.find_or_run_step(step.local, step.input | variant << VARIANT_SHIFT));
            let is_new =
                |variant: &u32| (0..*variant).all(|earlier| !step_by(earlier).has_same_result(step_by(*variant)));
            (1..=count).filter(is_new).map(|variant| variant << VARIANT_SHIFT).collect()
        })
    }
}

impl<A: Subject, G: Ghost<A>> System<A, G> {
    /// For each of `actions[first..]`, appends one more action for every alternative actor
    /// ([`Ghost::variants`]) that would give the step a different result.
    pub(crate) fn append_variant_actions(&self, state: &State, actions: &mut Vec<Action>, first: usize) {
        for index in first..actions.len() {
            let action = actions[index];
            for bits in self.interner.distinct_variants(self.interner.step(self.cached_step_index(state, action))) {
                actions.push(action.with_variant_bits(*bits));
            }
        }
    }
}
