//! Keeps local reads available after a commit has failed for lack of disk space.
//!
//! After such a failure the replica restarts from its stored state, which may be older than what
//! local reads have already returned. A restarted replica therefore serves no local read until a
//! quorum has confirmed a linearizable read, and full disks may prevent that confirmation. But the
//! process has not crashed, and still has the applied state in memory. Local reads can safely use
//! that state: it holds only decided entries, and a decision is never undone.

use super::executor::Executor;
use crate::machine::StateMachine;
use crate::replica::State;
use crate::replica::client_requests::outcome_of_read;
use crate::replica::message::OutcomeOf;

/// Holds the applied state in memory while the replica restarts after a failed commit, so that the
/// node can keep serving local reads.
#[derive(Clone, Debug, Default, Hash)]
pub struct RetainedState<S: StateMachine> {
    /// Whether the replica has served local reads in this process.
    has_served_local_reads: bool,
    /// The applied state from before the restart; `None` once the replica has caught up with it.
    state_before_restart: Option<Executor<S>>,
}

impl<S: StateMachine> RetainedState<S> {
    /// Retains the newest applied state, if the replica has served local reads. Call this just
    /// before the replica restarts from its stored state.
    pub fn keep(&mut self, state: &State<S>) {
        self.has_served_local_reads |= state.gateway.current;
        self.state_before_restart = self.has_served_local_reads.then(|| self.latest_state(state).clone());
    }

    /// Frees the state that was kept from before the restart, once the replica has applied at least
    /// as many slots again.
    pub fn release(&mut self, state: &State<S>) {
        self.state_before_restart
            .take_if(|state_before_restart| state_before_restart.applied <= state.executor.applied);
    }

    /// Returns the retained state or the replica's current applied state, whichever is newer.
    pub fn latest_state<'a>(&'a self, state: &'a State<S>) -> &'a Executor<S> {
        self.state_before_restart
            .as_ref()
            .filter(|state_before_restart| state_before_restart.applied > state.executor.applied)
            .unwrap_or(&state.executor)
    }

    /// Answers a local read from the newest state, or a local barrier if there is no `query`.
    /// Returns `None` if the process has yet to confirm that its state is not too old.
    pub fn answer(&self, state: &State<S>, query: Option<&S::Query>) -> Option<OutcomeOf<S>> {
        let is_confirmed = self.has_served_local_reads || state.gateway.current;
        is_confirmed.then(|| outcome_of_read(self.latest_state(state), query))
    }
}
