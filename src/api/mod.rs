//! How clients reach the store. An API parses a request, calls [`crate::service`], and writes the
//! response. It decides nothing that another API would have to decide again.

mod body;
pub(crate) mod etcd;
pub mod http;
mod listener;
pub mod metrics;
mod shares;
