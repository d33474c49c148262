//! The tests of the properties and the scopes.

mod anywhere;
mod collections;
mod events;
mod explanation;
mod false_alarms;
mod history;
mod invariant;
mod laws;
mod machine;
mod options;
mod oracle;
mod prefix;
mod progress;
mod refinement;
mod refines;
mod replacement;
mod space;
mod store;
mod without_reductions;
