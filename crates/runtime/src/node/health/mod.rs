//! What a node reports about itself: log lines, metrics and health samples.

#[doc(hidden)]
pub mod cluster_settings;
#[doc(hidden)]
pub mod differing_state;
#[doc(hidden)]
pub mod gauges;
#[doc(hidden)]
pub mod health_samples;
pub(crate) mod leadership;
pub(crate) mod member_events;
pub(crate) mod peer_contact;
mod retention;
pub(crate) mod round_trips;
#[doc(hidden)]
pub mod shared_limits;
pub(crate) mod timeouts;
