//! Authenticates and authorizes callers, and writes the audit trail.

mod audit;
mod authorizer;
mod logins;
mod passwords;
mod users_cache;

pub(crate) use audit::{AuditLog, AuditRecord};
pub(crate) use authorizer::Authorizer;
pub(crate) use logins::issue_login_token;
pub(crate) use passwords::{PasswordHasher, hash_new_password};
