//! Offers the scopes to the command line, by implementing [`Catalogue`](crate::cli::Catalogue).
//!
//! A catalogue finds a scope by its name and joins its search with the Explorer and the files of
//! counterexamples. It judges nothing.

pub(crate) mod any_machine;
mod coarse;
mod collection;
pub(crate) mod kv;
mod original;
pub(crate) mod own;
mod single;
