//! What the disk and the network need to know about an application's state machine.

use crate::shared::{SharedMachine, SizedCommand};
use paxos_consensus::machine::StateMachine;
use paxos_runtime::machine::{self, append_encoded, changed_items, decode_exact, default_key};
use std::borrow::Cow;

/// A state machine that nodes run.
///
/// Only `NAME` is required. A machine that tracks its own changes can also implement
/// [`Hosted::changes`], so that the node pauses for less time when it saves a snapshot.
pub trait Hosted: StateMachine {
    /// The name of the machine. A node refuses data directories and peers that belong to a machine
    /// with another name.
    const NAME: &'static str;

    /// The version of the machine. Raise it if new code derives different snapshot items from the
    /// same log. Nodes compare their states only with peers of the same version.
    const VERSION: u32 = 0;

    /// The maximum nesting depth of a message. Fields, elements and the contents of variants each
    /// count as one level. Set this if one of the machine's types is recursive; otherwise a peer
    /// can overflow the decoder's stack. The replica's own types take fewer than 16 levels.
    const NESTING_MAX: usize = usize::MAX;

    /// Has no effect, because no node calls it. A machine need not define it.
    #[deprecated = "no node calls it"]
    #[expect(clippy::unimplemented, reason = "it is never called")]
    fn probe() -> Self::Query {
        unimplemented!("the machine does not define `Hosted::probe`")
    }

    /// The snapshot items that changed since `before`, ordered by their keys (`Place`). Each key
    /// comes with the new item, or `None` if the item was removed. The store saves a snapshot by
    /// writing only these changes.
    ///
    /// An item has also changed if `==` calls it equal but its encoding differs, as with `0.0` and
    /// `-0.0`. The default compares all items in both ways.
    fn changes<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = (Self::Place, Option<Self::Item>)> + 'a {
        changed_items(before.items(None), self.items(None))
    }

    /// Whether `command` adds data, so that it is refused while the disk is nearly full. Must be
    /// false for commands that free space.
    fn brings_values(_command: &Self::Command) -> bool {
        true
    }

    /// Whether `command` is too urgent to wait in a queue behind ordinary writes. A lease renewal
    /// is an example.
    fn is_urgent(_command: &Self::Command) -> bool {
        false
    }

    /// Estimates the memory that `command` takes, in bytes. Queues use this to limit their size.
    fn memory(command: &Self::Command) -> usize {
        Self::size(command)
    }

    /// Returns the database key for the snapshot item at `place`. Different places must have
    /// different keys, of 1 to 511 bytes.
    fn key(place: &Self::Place) -> Cow<'_, [u8]> {
        default_key(place).into()
    }

    /// Encodes the snapshot item `item` at `place` as a record for the disk. Appends the record to
    /// the buffer `to`, and returns the buffer.
    fn write_item(place: &Self::Place, item: &Self::Item, to: Vec<u8>) -> Vec<u8> {
        append_encoded(&(place, item), to)
    }

    /// Decodes the record that is stored under `key`. An error describes what is wrong with the
    /// record.
    fn read_item(_key: &[u8], record: &[u8]) -> Result<(Self::Place, Self::Item), String> {
        decode_exact(record)
    }
}

/// Applies `commands` to a machine of type `M`, and checks that its methods of [`Hosted`] meet
/// their documented requirements (laws). Returns a description of the first violation, if any.
/// `paxos_spec::broken_law` checks the requirements of `StateMachine` instead.
pub fn broken_law<M: Hosted>(commands: &[M::Command]) -> Option<String> {
    machine::broken_law::<SharedMachine<M>>(&Vec::from_iter(commands.iter().cloned().map(SizedCommand::from)))
}
