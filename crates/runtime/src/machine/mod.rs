//! What a node needs from a state machine, and the checks that a machine provides it.

mod laws;
pub mod readable;
pub(crate) mod sizes;

pub use laws::broken_law;
#[doc(inline)]
pub use paxos_consensus::encoding::{COMMAND_MAX, ITEM_MAX};
pub use paxos_machine::{
    DataSummary, PermissionsRecord, RequestConstraints, RuntimeMachine, append_encoded, changed_items, decode_exact,
    default_key,
};
pub use sizes::{BYTES_PER_DECODED_ELEMENT, COMMAND_BYTES_MAX};
