//! Scopes about members, settings and feature levels that need no network.
//!
//! A scope of replicas can afford one or two changes of members, because each multiplies its
//! states. These scopes try every small input instead, and compare the outcome with a reference. So
//! they also find a replica that refuses or omits what it should do.

mod reports;
mod roles;
mod settings;

use super::standalone::Alone;

/// The scopes.
pub(super) const SCOPES: [Alone; 4] = [settings::SCOPE, roles::SCOPE, reports::PROMOTIONS, reports::UPGRADES];
