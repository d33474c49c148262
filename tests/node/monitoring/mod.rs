//! Tests what operators see of a node: `kv doctor`, metrics, the log and traces.

pub(crate) mod doctor;
pub(crate) mod idle_memory;
pub(crate) mod log;
pub(crate) mod metrics;
pub(crate) mod shared_limits;
pub(crate) mod trace;
pub(crate) mod usage;
