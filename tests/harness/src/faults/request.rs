//! Sends HTTP requests to nodes from threads that block, as those that inject faults do.

pub use crate::workload::http::{Attempt, HttpRequest};
use crate::workload::{Load, block_on, http};
use serde_json::Value;
use std::net::SocketAddr;

/// A blocking [`http::Sender`].
#[derive(Default)]
pub struct Sender(pub(crate) http::Sender);

impl Sender {
    /// Returns a sender with the administrator's permissions.
    pub(crate) fn of(load: &Load) -> Sender {
        Sender(load.sender())
    }

    pub fn send(&self, to: SocketAddr, what: HttpRequest<'_>, headers: &[(&str, String)], ms: u64) -> Attempt {
        block_on(self.0.send(to, what, headers, ms))
    }

    pub fn get(&self, to: SocketAddr, path: &str, ms: u64) -> Option<Value> {
        block_on(self.0.get(to, path, ms))
    }
}
