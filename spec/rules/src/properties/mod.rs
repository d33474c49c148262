//! The properties, called *rules*, that the model checker requires of a replica. This module also
//! defines the actors of a checked system, such as its clients.
//!
//! Most rules are checked on each step of a replica. [`rule`] lists them with their guarantees.
//! [`step`] checks the rules that need only the step itself. [`step_checker`] checks the rules that
//! also need the history of the run.
//!
//! More rules are checked on states instead of steps: [`progress`], `timers-set` ([`timers`]),
//! `inductive-invariant` ([`invariant`]), `founded-if-new` ([`bootstrap`]) and `recovery`.

pub mod again;
pub mod answers;
pub mod audit;
pub(crate) mod ballots;
pub mod bootstrap;
pub mod bounds;
pub mod checked_machine;
pub mod effect;
pub(crate) mod events;
pub mod harm;
pub(crate) mod inputs;
pub mod invariant;
pub mod logged_settings;
pub mod participants;
pub mod progress;
pub mod record;
pub(crate) mod recovery;
pub mod refines;
pub mod rule;
pub mod seen;
pub mod sent_once;
pub mod sequential;
pub mod sessions;
pub mod settings;
pub mod snapshots;
pub mod specified;
pub mod step;
pub mod step_checker;
pub mod timers;
pub mod transition;
pub mod unlisted;
