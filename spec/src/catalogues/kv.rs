//! Lists the scopes of the key-value store, and builds its user-defined scopes.

use super::collection::{Collection, boxed};
use super::own::{self, CustomScope};
use super::single::Single;
use crate::cli::{Bounds, Catalogue, Events};
use crate::explorer::original::ORIGINALS;
use crate::gallery::story_scopes;
use crate::rules::scopes::run::compiled;
use crate::rules::scopes::{catalogue, identity, level_2, standalone};
use crate::rules::store::messages;

/// The catalogue of all scopes of the key-value store, and of those of the Go original.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scopes;

impl Collection for Scopes {
    const IS_KEY_VALUE_STORE: bool = true;

    fn all() -> impl Iterator<Item = Box<dyn Catalogue>> {
        // The scopes that show the core result are listed first.
        let mut core = standalone::all();
        let others = core.split_off(standalone::PLAIN_COUNT);
        boxed(core)
            .chain(boxed(catalogue::scopes().into_iter().map(|scope| Single { scope, search: compiled })))
            .chain(boxed(identity::scopes()))
            .chain(boxed(identity::replacement::scopes()))
            .chain(boxed(level_2::scopes()))
            .chain(boxed(messages::scopes().into_iter().map(|scope| Single { scope, search: messages::compiled })))
            .chain(boxed(others))
    }

    fn unlisted() -> impl Iterator<Item = Box<dyn Catalogue>> {
        boxed(ORIGINALS)
            .chain(boxed(story_scopes().map(|scope| Single { scope, search: compiled })))
            .chain(boxed([paxos_rules::store::nodes::of_single_steps()]))
    }

    fn user_defined(bounds: &Bounds, events: &Events) -> Result<Box<dyn Catalogue>, String> {
        Ok(match own::scope(bounds, events)? {
            CustomScope::Replicas(scope) => Box::new(Single { scope: *scope, search: compiled }),
            CustomScope::Identity(scope) => Box::new(scope),
        })
    }
}
