//! Estimates the memory that requests and messages take. Queues use these estimates to limit their
//! size in bytes.
//!
//! The size of a message follows from its [`Payload`]. The size of a command comes from the state
//! machine: see [`RuntimeMachine::memory`].

use crate::RequestOf;
use crate::machine::RuntimeMachine;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, MessageOf, Operation, Payload, Request};
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::Change;
use stateright::actor::Id;

/// The memory that a request, operation or message takes in addition to its keys and values.
pub(crate) const MEMORY_OVERHEAD_BYTES: usize = 128;
/// The unit, in bytes, in which the message decoder counts the elements of sequences. The decoder
/// limits their number in one message, and counts a large element once for each such unit of memory
/// that it takes.
pub const BYTES_PER_DECODED_ELEMENT: usize = 80;
/// The size of the largest command that fits into a message, beside the other votes of a promise.
pub const COMMAND_BYTES_MAX: usize = (10 << 20) + (272 << 10);

/// What a request costs while it is unanswered, and what it may cost once it is applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSize {
    /// See [`request_memory_bytes`].
    pub(crate) bytes: usize,
    /// The most free space that the request can use up. For a tiny put, this is many times `bytes`.
    pub(crate) space_bytes: usize,
}

impl RequestSize {
    pub(crate) fn of<M: RuntimeMachine>(request: &RequestOf<M>) -> RequestSize {
        let bytes = request_memory_bytes::<M>(request);
        let overhead = match request {
            Request::Write { act: Act::Apply(command), .. } => M::space_overhead_bytes(command),
            _ => 0,
        };
        RequestSize { bytes, space_bytes: bytes + overhead }
    }
}

/// Estimates the memory that `request` takes, in bytes.
pub(crate) fn request_memory_bytes<M: RuntimeMachine>(request: &RequestOf<M>) -> usize {
    match request {
        Request::Write { act, .. } => act_memory_bytes::<M>(act),
        Request::Read(_) | Request::LocalRead(_) | Request::Barrier | Request::LocalBarrier => MEMORY_OVERHEAD_BYTES,
    }
}

/// Estimates the memory that `message` takes, in bytes.
pub(crate) fn message_memory_bytes<M: RuntimeMachine>(message: &MessageOf<M>) -> usize {
    match message.properties().payload {
        Payload::Request(request) => request_memory_bytes::<M>(request),
        Payload::Operations(operations) => operations_memory_bytes::<M>(operations),
        Payload::Entries(entries) => entries.iter().map(entry_memory_bytes::<M>).sum(),
        Payload::Votes(votes) => {
            MEMORY_OVERHEAD_BYTES + votes.iter().map(|vote| entry_memory_bytes::<M>(&vote.entry)).sum::<usize>()
        }
        Payload::Chunk(_, pieces) => {
            let bytes = |(key, item): &(_, _)| Executor::<M>::piece_bytes(key, item);
            MEMORY_OVERHEAD_BYTES + pieces.iter().map(bytes).sum::<usize>()
        }
        _ => MEMORY_OVERHEAD_BYTES,
    }
}

fn entry_memory_bytes<M: RuntimeMachine>(entry: &Entry<M::Command>) -> usize {
    operations_memory_bytes::<M>(entry.operations())
}

fn operations_memory_bytes<M: RuntimeMachine>(operations: &[Operation<M::Command>]) -> usize {
    let bytes = |operation: &_| match operation {
        Operation::InSession { act, .. } => act_memory_bytes::<M>(act),
        Operation::Open { .. } => MEMORY_OVERHEAD_BYTES,
    };
    MEMORY_OVERHEAD_BYTES + operations.iter().map(bytes).sum::<usize>()
}

fn act_memory_bytes<M: RuntimeMachine>(act: &Act<M::Command>) -> usize {
    match act {
        Act::Apply(command) => MEMORY_OVERHEAD_BYTES + M::memory(command),
        Act::ChangeSettings(changes) => MEMORY_OVERHEAD_BYTES + changes.len() * size_of::<Change>(),
        Act::ChangeMembers { members, .. } => MEMORY_OVERHEAD_BYTES + members.len() * size_of::<(Id, Role)>(),
        Act::Register { registration, .. } => {
            let Registration { rpc, http, store, promotion: _ } = &**registration;
            MEMORY_OVERHEAD_BYTES + rpc.len() + http.len() + store.len()
        }
        Act::OpenSession | Act::ExpireSession(_) | Act::ExpireUnused(_) | Act::RaiseLevel(_) => MEMORY_OVERHEAD_BYTES,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::Command;
    use paxos_consensus::kv::Put;
    use paxos_consensus::replica::message::{OperationId, SessionId};

    /// An operation with a value of 1 MiB.
    pub(crate) fn operation_with_1_mib_value() -> Operation<Command> {
        let put = Put { key: "k".into(), val: "v".repeat(1 << 20).into(), ver: None };
        let act = Act::Apply(Command::Write { puts: vec![put], atomic: false });
        let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
        Operation::InSession { id, by_node: true, acknowledged_below: 1, act }
    }
}
