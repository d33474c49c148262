//! The trait for state machines whose replicas can be checked.

use super::audit::{AuditKeyOf, AuditOf, ItemOf, Tagged};
use super::specified::Specified;
use crate::display::Words;
use paxos_consensus::encoding::EncodingFormat;
use paxos_consensus::kv::{self, Kv, Written};
use paxos_consensus::machine::StateMachine;

/// A state machine whose replicas can be checked against the rules. This trait has its own
/// functions for the sizes of keys and values, so that the rule `bounded` need not trust the sizes
/// that the replica computes.
pub trait CheckedMachine: StateMachine + Words {
    /// The form in which nodes compare the states of this machine.
    const COMPARED_AS: EncodingFormat = Self::ENCODING_FORMAT;

    /// The bytes of the keys and values in a command.
    fn text(command: &Self::Command) -> usize;

    /// The bytes of the key and value of an item in a snapshot.
    fn item_text(place: &Self::Place, item: &Self::Item) -> usize;

    /// The bytes of the keys and values in a reply.
    fn reply_text(reply: &Self::Reply) -> usize;
}

impl CheckedMachine for Kv {
    fn text(command: &kv::Command) -> usize {
        match command {
            kv::Command::Write { puts, .. } => puts.iter().map(|put| put.key.len() + put.val.len()).sum(),
            kv::Command::Collect { .. } | kv::Command::RaiseFloor { .. } => 0,
        }
    }

    fn item_text(place: &kv::StoreKey, item: &kv::Versioned) -> usize {
        match place {
            kv::StoreKey::Key(key) => key.len() + item.val.len(),
            kv::StoreKey::Floor => 1,
        }
    }

    fn reply_text(reply: &kv::Reply) -> usize {
        let written =
            |(Written::Applied(entry) | Written::Conflict(entry)): &Written| entry.key.len() + entry.val.len();
        match reply {
            kv::Reply::Written(all) => all.iter().map(written).sum(),
            kv::Reply::Collected(_) => 1,
        }
    }
}

impl<M: Specified> CheckedMachine for AuditOf<M> {
    fn text(command: &Tagged<M::Command>) -> usize {
        M::text(&command.command)
    }

    fn item_text(place: &AuditKeyOf<M::Place>, item: &ItemOf<M::Item>) -> usize {
        match (place, item) {
            (AuditKeyOf::Kv(place), ItemOf::Kv(item)) => M::item_text(place, item),
            (AuditKeyOf::Kv(_) | AuditKeyOf::Count(_), _) => 1,
        }
    }

    fn reply_text(reply: &M::Reply) -> usize {
        M::reply_text(reply)
    }
}
