//! Offers the scopes to the command line, by implementing [`Catalogue`](crate::cli::Catalogue).
//!
//! A catalogue finds a scope by its name, and connects the scope's search to the Explorer and to
//! the counterexample files. It checks no property itself.

pub(crate) mod any_machine;
mod coarse;
mod collection;
pub(crate) mod kv;
mod original;
pub(crate) mod own;
mod single;
