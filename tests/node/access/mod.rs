//! Tests access control: TLS, users, permissions and the audit trail.

pub(crate) mod audit;
pub(crate) mod authorization;
pub(crate) mod certificates;
pub(crate) mod security;
mod strangers;
pub(crate) mod users;
