//! Decides what a caller may do, and records who has administered the cluster or was denied.

mod audit;
mod authorizer;
mod users_cache;

pub(crate) use audit::{Audit, Audited};
pub(crate) use authorizer::Authorizer;
