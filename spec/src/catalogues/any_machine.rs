//! Scopes that work with any state machine. They check all rules of the protocol, using the sample
//! commands and queries from the machine's `Checkable` implementation.

use super::collection::{Collection, boxed};
use super::own::{self, CustomScope};
use super::single::Single;
use crate::cli::{Bounds, Catalogue, Events};
use crate::properties::specified::Checkable;
use crate::rules::scopes::{for_machine, laws};
use std::collections::BTreeSet;
use std::marker::PhantomData;

/// The scopes of the machine `M`, for the command line.
#[derive(Clone, Copy, Debug)]
pub struct ScopesOf<M>(PhantomData<M>);

impl<M> Default for ScopesOf<M> {
    fn default() -> Self {
        ScopesOf(PhantomData)
    }
}

impl<M: Checkable> ScopesOf<M> {
    /// Returns a name that two scopes share, if there is one. Only the first scope with that name
    /// would ever run.
    pub fn name_of_two() -> Option<String> {
        let mut names = BTreeSet::new();
        Self::default().scopes().into_iter().map(|scope| scope.name).find(|name| !names.insert(name.clone()))
    }
}

impl<M: Checkable> Collection for ScopesOf<M> {
    const IS_KEY_VALUE_STORE: bool = false;

    fn all() -> impl Iterator<Item = Box<dyn Catalogue>> {
        let of_replicas = for_machine().into_iter().chain(M::scopes());
        boxed([laws::scope::<M>()]).chain(boxed(of_replicas.map(|scope| Single { scope, search: |scope| scope })))
    }

    fn user_defined(bounds: &Bounds, events: &Events) -> Result<Box<dyn Catalogue>, String> {
        match own::scope::<M>(bounds, events)? {
            CustomScope::Replicas(scope) => Ok(Box::new(Single { scope: *scope, search: |scope| scope })),
            CustomScope::Identity(_) => {
                Err("--wipe of a voter can only be checked with the key-value store, not with this state machine"
                    .into())
            }
        }
    }
}
