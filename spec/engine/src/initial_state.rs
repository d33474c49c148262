//! Lets the caller supply the initial state of a system, for example a state that was reached
//! outside the engine.

use crate::state::State;
use crate::system::{System, insert_message};
use crate::{Ghost, Subject};
use smallvec::SmallVec;
use stateright::actor::{Actor, Id};
use std::sync::Arc;

/// A node in an [`InitialState`]: its actor's state, its storage, and the timers that are set.
pub type InitialNode<A> = (<A as Actor>::State, Option<<A as Actor>::Storage>, Vec<<A as Actor>::Timer>);

/// An initial state that the caller supplies: see [`System::beginning`].
pub struct InitialState<A: Subject, R> {
    /// The nodes, indexed by node ID.
    pub locals: Vec<InitialNode<A>>,
    /// The checker's record of the events that led to this state, from which properties are
    /// checked.
    pub record: R,
    /// The messages in flight, each with its source and its destination.
    pub network: Vec<(Id, Id, A::Msg)>,
}

impl<A: Subject, G: Ghost<A>> System<A, G> {
    /// Returns this system with `beginning` as its initial state. The counters that bound a run
    /// (`Settings::caps` and `Settings::restarts_max`) do not count the steps that led to that
    /// state.
    pub fn beginning(mut self, beginning: InitialState<A, G::Record>) -> Self {
        let interner = Arc::clone(&self.interner);
        let mut state = State {
            locals: SmallVec::new(),
            network: SmallVec::new(),
            ghost: interner.intern_history_record(beginning.record),
            ..(*self.start).clone()
        };
        for (node, (actor, stored, mut timers)) in beginning.locals.into_iter().enumerate() {
            timers.sort();
            let timers: Vec<u32> = timers.into_iter().map(|timer| interner.timers.intern(timer)).collect();
            state.locals.push(interner.intern_local_state(node, actor, stored, &timers));
        }
        for (src, dst, msg) in beginning.network {
            insert_message(&interner, &mut state.network, interner.intern_envelope(src, dst, msg));
        }
        if interner.settings.reduce {
            state.broken |= interner.remove_dead_messages(&mut state, std::iter::empty());
        }
        self.start = Arc::new(state);
        self.initial = Arc::clone(&self.start);
        self
    }
}
