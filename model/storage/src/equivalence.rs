//! Defines how a stored state may differ from the one that the replica saved. The simulation and
//! the replay of traces check storage against this rule.

use crate::recovery::check_durable_state;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::durable::Durable;

/// Whether a replica starts from `found` with the same promises, votes and applied state as from
/// `saved`. `found` is the state read from the disk, and `saved` is the state that the replica last
/// saved. The two may have snapshots of different slots, and logs of different lengths.
pub fn starts_alike<S: StateMachine>(found: &Durable<S>, saved: &Durable<S>, configurations: &Configurations) -> bool {
    let first = found.first().max(saved.first());
    let latest_snapshot_slot = found.snapshot.applied.max(saved.snapshot.applied);
    let without_log_and_snapshot =
        |value: &Durable<S>| Durable { log: Default::default(), snapshot: Default::default(), ..value.clone() };
    let applied_state = |value: &Durable<S>| {
        let mut state = value.snapshot.clone();
        (state.applied..latest_snapshot_slot)
            .for_each(|slot| drop(state.apply(slot, &value.log[&slot], configurations.at(slot))));
        state
    };
    found == saved
        || without_log_and_snapshot(found) == without_log_and_snapshot(saved)
            && found.log.range(first..).eq(saved.log.range(first..))
            && check_durable_state(found).and(check_durable_state(saved)).is_ok()
            && applied_state(found) == applied_state(saved)
}
