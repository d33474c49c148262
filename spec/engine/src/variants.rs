//! Lets any one of several actors take each step of a node: see [`Ghost::variants`]. That is how a
//! search varies an input which is neither a message nor a timer, without adding it to the state.

use crate::state::{Action, State};
use crate::step::Step;
use crate::universe::{InputNumber, RESTART, Universe};
use crate::{Ghost, Subject, System};

/// The number of a message or a timer has its variant in these bits; 0 is the node's own actor.
pub(crate) const VARIANT: InputNumber = 0xf << SHIFT;
const SHIFT: u32 = 27;

pub(crate) fn variant_of(input: InputNumber) -> Option<usize> {
    if input == RESTART { None } else { (((input & VARIANT) >> SHIFT) as usize).checked_sub(1) }
}

impl Action {
    /// The index in [`Ghost::variants`] of the actor that takes this step, if one of them does.
    #[doc(hidden)]
    pub fn variant(self) -> Option<usize> {
        match self {
            Action::Deliver(number) | Action::Timeout(_, number) => variant_of(number),
            Action::Restart(_) => None,
        }
    }

    /// The same step, taken by the node's own actor.
    #[doc(hidden)]
    #[inline]
    pub fn plain(self) -> Action {
        self.with(0)
    }

    #[inline]
    fn with(self, bits: InputNumber) -> Action {
        match self {
            Action::Deliver(message) => Action::Deliver(message & !VARIANT | bits),
            Action::Timeout(node, timer) => Action::Timeout(node, timer & !VARIANT | bits),
            Action::Restart(_) => self,
        }
    }
}

impl Step {
    fn is_like(&self, other: &Step) -> bool {
        (self.next, self.effect, self.breaks) == (other.next, other.effect, other.breaks)
            && self.sends_all == other.sends_all
            && self.panicked == other.panicked
    }
}

impl<A: Subject, G: Ghost<A>> Universe<A, G> {
    /// The bits of the variants that take `step` in a way of their own.
    pub(crate) fn other_ways<'a>(&'a self, step: &'a Step) -> &'a [InputNumber] {
        let count = if step.input == RESTART { 0 } else { self.ghost.variants(step.node).len() as u32 };
        assert!(count <= VARIANT >> SHIFT, "a node has at most 15 variants");
        step.other_ways.get_or_init(|| {
            let by = |variant: u32| self.step(self.step_of(step.local, step.input | variant << SHIFT));
            let is_new = |variant: &u32| (0..*variant).all(|earlier| !by(earlier).is_like(by(*variant)));
            (1..=count).filter(is_new).map(|variant| variant << SHIFT).collect()
        })
    }
}

impl<A: Subject, G: Ghost<A>> System<A, G> {
    /// Adds the other ways to take the `actions` from index `first` on.
    pub(crate) fn list_variants(&self, state: &State, actions: &mut Vec<Action>, first: usize) {
        for index in first..actions.len() {
            let action = actions[index];
            for bits in self.universe.other_ways(self.universe.step(self.step_number(state, action))) {
                actions.push(action.with(*bits));
            }
        }
    }
}
