//! Scopes about members, settings and feature levels that need no network.
//!
//! A scope of replicas can afford only one or two membership changes, because each multiplies its
//! states. These scopes try every small input instead, and compare the outcome with a reference
//! model. They therefore also detect a replica that refuses or omits something that it should do.

mod reports;
mod roles;
mod settings;

use super::standalone::StandaloneScope;

/// The scopes of this module, each with the method by which it is checked.
pub(super) const SCOPES: [StandaloneScope; 4] = [settings::SCOPE, roles::SCOPE, reports::PROMOTIONS, reports::UPGRADES];
