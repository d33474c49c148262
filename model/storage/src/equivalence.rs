//! What storage may change in a value. The simulation and the replay of traces judge by this.

use crate::recovery::check_value;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::durable::Durable;

/// Whether a replica starts from `found` with the same promises, votes and applied state as from
/// `saved`. The two may have snapshots of different slots, and logs of different lengths.
pub fn is_equivalent_at_start<S: StateMachine>(found: &Durable<S>, saved: &Durable<S>, file: &Configurations) -> bool {
    let first = found.first().max(saved.first());
    let last = found.snapshot.applied.max(saved.snapshot.applied);
    let rest = |value: &Durable<S>| Durable { log: Default::default(), snapshot: Default::default(), ..value.clone() };
    let applied = |value: &Durable<S>| {
        let mut state = value.snapshot.clone();
        (state.applied..last).for_each(|slot| drop(state.apply(slot, &value.log[&slot], file.at(slot))));
        state
    };
    found == saved
        || rest(found) == rest(saved)
            && found.log.range(first..).eq(saved.log.range(first..))
            && check_value(found).and(check_value(saved)).is_ok()
            && applied(found) == applied(saved)
}
