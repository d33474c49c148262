//! Scopes about members, settings and feature levels that need no network.
//!
//! A scope of replicas can afford one or two changes of members, because each multiplies its
//! states. These scopes try every small input instead, and compare the outcome with a reference. So
//! they also find a replica that refuses or omits what it should do.

mod reports;
mod roles;
mod settings;

use super::standalone::{ListedScope, Method};

/// The scopes.
pub(super) const SCOPES: [ListedScope; 4] = [
    ListedScope { method: Method::SingleSteps, scope: settings::SCOPE },
    ListedScope { method: Method::Cases, scope: roles::SCOPE },
    ListedScope { method: Method::Cases, scope: reports::PROMOTIONS },
    ListedScope { method: Method::Cases, scope: reports::UPGRADES },
];
