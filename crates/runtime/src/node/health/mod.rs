//! What a node reports about itself: log lines, metrics and health samples.

pub mod cluster_settings;
pub mod differing_state;
pub mod gauges;
pub mod health_samples;
pub(crate) mod leadership;
pub(crate) mod member_events;
pub(crate) mod peer_contact;
mod retention;
pub(crate) mod round_trips;
pub mod shared_limits;
pub(crate) mod timeouts;
