//! The client APIs. An API parses a request, calls [`crate::service`], and writes the response. Any
//! logic that both APIs need belongs in the service.

mod body;
pub(crate) mod etcd;
pub mod http;
mod listener;
pub mod metrics;
mod shares;
