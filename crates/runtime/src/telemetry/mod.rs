//! A node's observability: its log, its metrics and its traces.

pub mod group;
pub mod line_queue;
pub mod log_throttle;
pub mod metrics;
pub mod trace;
