//! Decides what a caller may do, and records who has administered the cluster or was denied.

mod audit;
mod authorizer;
mod logins;
mod passwords;
mod users_cache;

pub(crate) use audit::{Audit, Audited};
pub(crate) use authorizer::Authorizer;
pub(crate) use logins::token_for;
pub(crate) use passwords::{Passwords, hash_new_password};
