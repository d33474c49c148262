//! Checks that a state machine's commands, replies and snapshot items can be read back after they
//! are sent or stored. The checks call [`check_round_trip`] with the machine's limits and disk
//! format.

use super::{COMMAND_BYTES_MAX, COMMAND_MAX, ITEM_MAX, RuntimeMachine};
use paxos_consensus::encoding::{check_round_trip, encoded_bytes};
use std::fmt::Debug;

/// The maximum key length in LMDB, in bytes.
pub(super) const LMDB_KEY_BYTES_MAX: usize = 511;

/// Fails unless every node can decode and accept `command`.
pub fn check_command_is_allowed_and_decodable<M: RuntimeMachine>(command: &M::Command) -> Result<(), String> {
    if !M::is_allowed(command) {
        return Err(format!(
            "the command is larger than {COMMAND_MAX} bytes, or not allowed by `StateMachine::is_allowed`"
        ));
    }
    // A state machine may allow commands larger than `COMMAND_MAX` bytes, as long as they fit in a
    // Paxos `Promise` message.
    check_round_trip(command, COMMAND_BYTES_MAX, M::NESTING_MAX).map_err(|why| format!("the command {why}"))
}

/// Fails unless every node can decode `reply`. Replies must be decodable because sessions cache
/// them, and snapshots contain the sessions.
pub fn check_reply_is_decodable<M: RuntimeMachine>(reply: &M::Reply) -> Result<(), String> {
    check_round_trip(reply, ITEM_MAX, M::NESTING_MAX)
        .map_err(|why| format!("the reply {} {why}", truncated_debug_text(reply)))
}

/// Checks that the snapshot item `item` and its key `place` can be decoded again after they are
/// sent in a message or written to disk.
pub fn check_item_is_decodable<M: RuntimeMachine>(place: &M::Place, item: &M::Item) -> Result<(), String> {
    check_round_trip(place, ITEM_MAX, M::NESTING_MAX)
        .map_err(|why| format!("the key {} {why}", truncated_debug_text(place)))?;
    let fault = |why: &str| format!("the item at {} {why}", truncated_debug_text(place));
    check_round_trip(item, ITEM_MAX - encoded_bytes(place), M::NESTING_MAX).map_err(|why| fault(&why))?;
    if !M::is_allowed_at(place, None) || !M::is_allowed_at(place, Some(item)) {
        return Err(fault(&format!(
            "is larger than {ITEM_MAX} bytes, or not allowed by `StateMachine::is_allowed_at`"
        )));
    }
    let Some(key) = M::key(place) else { return Ok(()) };
    match M::read_item(&key, &M::write_item(place, item, Vec::new())) {
        _ if !(1..=LMDB_KEY_BYTES_MAX).contains(&key.len()) => {
            Err(fault(&format!("needs a `Hosted::key` of 1 to {LMDB_KEY_BYTES_MAX} bytes")))
        }
        Ok(read) if (&read.0, &read.1) == (place, item) => Ok(()),
        _ => Err(fault("differs after `Hosted::write_item` writes it and `Hosted::read_item` reads it back")),
    }
}

/// Returns the first 100 characters of the `Debug` output of `value`.
fn truncated_debug_text(value: &impl Debug) -> String {
    format!("{:.100}", format!("{value:?}"))
}
