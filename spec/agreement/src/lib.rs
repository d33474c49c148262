//! Checks that at most one value is chosen in a slot. The check depends only on the replica and on
//! stateright.
//!
//! `actor_model.rs` has the model and its properties, and `search.rs` runs stateright's checker on
//! it. The binaries `agreement` and `check` both call that search. `linearizable.rs` is a similar
//! model that adds clients. Nothing here is a stable API.

#![allow(missing_docs, reason = "only the check uses most items; comments stand where a name does not say it all")]
#![forbid(unsafe_code)]

pub mod actor_model;
mod display;
pub mod linearizable;
pub mod scopes;
pub mod search;
