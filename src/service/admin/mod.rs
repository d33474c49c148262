//! What an administrator changes: settings, the feature level, the leader, members and users.

mod cluster;
pub mod first_token;
pub mod join_command;
mod members;
mod roles;
pub(crate) mod seed;
mod users;

pub(crate) use cluster::{Cluster, ClusterSettings};
pub(crate) use members::{Changed, How, ListedMember, NewMember, Standing};
pub(crate) use roles::Login;
pub(crate) use users::{SetUser, Token, UserAdmin};
