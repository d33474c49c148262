//! Administrative operations on the settings, the feature level, the leader, members and users.

mod cluster;
pub mod first_token;
pub mod join_command;
mod member_changes;
mod members;
mod roles;
pub(crate) mod root_password;
pub(crate) mod seed;
mod unfinished;
mod users;

pub(crate) use cluster::{ClusterAdmin, ClusterSettings};
pub(crate) use member_changes::{MemberChangeReport, MembershipChangeOptions, NewMember, PreparedMembershipChange};
pub(crate) use members::{ListedMember, MemberLabels, MemberState};
pub(crate) use roles::LoginOutcome;
pub(crate) use users::{TokenAction, UserAdmin, UserUpdateResult};
