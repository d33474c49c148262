//! Reports on a node: its readiness, status and metrics, and a diagnosis of its cluster.

mod alarms;
pub mod checked_build;
mod data_limit;
mod database_size;
pub mod diagnosis;
mod leader;
mod sampler;
mod shared_limits;
mod status;
mod summary;
mod survey;

pub(crate) use leader::LeaderTracker;
pub(crate) use shared_limits::ApiLimits;
pub(crate) use status::{EtcdMetrics, Monitor, NodeStatus};
