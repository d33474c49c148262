//! Checks that at most one value is chosen in a slot. The check depends only on the replica and on
//! stateright.
//!
//! `actor_model.rs` has the model and its properties, and `search.rs` runs stateright's checker on
//! it. The binaries `agreement` and `check` both call that search. `linearizable.rs` is a similar
//! model that adds clients. Nothing here is a stable API.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod actor_model;
mod display;
#[doc(hidden)]
pub mod linearizable;
#[doc(hidden)]
pub mod scopes;
#[doc(hidden)]
pub mod search;
