//! Holds a user's state machine so that the replica can clone it cheaply.
//!
//! A clone shares the machine, and the next write copies it if another clone still exists. That is
//! once after each snapshot. But a node that receives a snapshot saves a clone after each chunk. So
//! the items of a snapshot are collected beside the machine, and put into it when it is first used.

use crate::Hosted;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use parking_lot::Mutex;
use paxos_runtime::machine::changed_items;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

/// Changed items, each with `None` if it was removed.
type Changes<'a, M> = Box<dyn Iterator<Item = (Place<M>, Option<Item<M>>)> + 'a>;
type Place<M> = <M as crate::StateMachine>::Place;
type Item<M> = <M as crate::StateMachine>::Item;

#[derive(Clone)]
pub(crate) enum CopyOnWrite<M: Hosted> {
    Whole(Arc<M>),
    Collecting(Arc<Collected<M>>),
}

pub(crate) struct Collected<M: Hosted> {
    /// Is taken when the machine is built, to free the memory.
    parts: Mutex<Option<Parts<M>>>,
    built: OnceLock<Arc<M>>,
}

/// A machine, and the items that are still to be put into it.
#[derive(Clone)]
struct Parts<M: Hosted> {
    base: Arc<M>,
    items: OrdMap<Place<M>, Arc<Item<M>>>,
}

impl<M: Hosted> Parts<M> {
    /// Returns the items of `base` and the collected ones, in order.
    fn all_items(&self) -> impl Iterator<Item = (Place<M>, Item<M>)> {
        let mut older = self.base.items(None).filter(|(place, _)| !self.items.contains_key(place)).peekable();
        let mut newer = self.items.iter().map(|(place, item)| (place.clone(), Item::<M>::clone(item))).peekable();
        std::iter::from_fn(move || {
            older.next_if(|(old, _)| newer.peek().is_none_or(|(new, _)| old < new)).or_else(|| newer.next())
        })
    }
}

impl<M: Hosted> Collected<M> {
    fn parts(&self) -> Option<Parts<M>> {
        self.parts.lock().clone()
    }

    fn machine(&self) -> &Arc<M> {
        let machine = self.built.get_or_init(|| {
            let Parts { mut base, items } = self.parts().expect("the parts are kept until the machine is built");
            let machine = Arc::make_mut(&mut base);
            items.iter().for_each(|(place, item)| machine.put(place.clone(), Item::<M>::clone(item)));
            base
        });
        self.parts.lock().take();
        machine
    }
}

impl<M: Hosted> CopyOnWrite<M> {
    pub(crate) fn get(&self) -> &Arc<M> {
        match self {
            CopyOnWrite::Whole(machine) => machine,
            CopyOnWrite::Collecting(collected) => collected.machine(),
        }
    }

    pub(crate) fn get_mut(&mut self) -> &mut M {
        if let CopyOnWrite::Collecting(collected) = self {
            *self = CopyOnWrite::Whole(collected.machine().clone());
        }
        let CopyOnWrite::Whole(machine) = self else { unreachable!("the machine was just built") };
        Arc::make_mut(machine)
    }

    /// Returns the collected items with their base, unless the machine is built.
    fn unbuilt(&self) -> Option<Parts<M>> {
        if let CopyOnWrite::Collecting(collected) = self { collected.parts() } else { None }
    }

    fn parts(&self) -> Parts<M> {
        self.unbuilt().unwrap_or_else(|| Parts { base: self.get().clone(), items: OrdMap::new() })
    }

    /// Reads a figure that the store asks for at each commit. It may leave out collected items.
    pub(crate) fn peek<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        match self.unbuilt() {
            Some(parts) => read(&parts.base),
            None => read(self.get()),
        }
    }

    pub(crate) fn put(&mut self, place: Place<M>, item: Item<M>) {
        let is_unshared = matches!(self, CopyOnWrite::Whole(machine) if Arc::strong_count(machine) == 1);
        if is_unshared {
            return self.get_mut().put(place, item);
        }
        let mut parts = self.parts();
        // Release this clone's share first, so that the map is changed in place.
        *self = CopyOnWrite::Whole(parts.base.clone());
        parts.items.insert(place, item.into());
        *self = CopyOnWrite::Collecting(Arc::new(Collected { parts: Mutex::new(Some(parts)), built: OnceLock::new() }));
    }

    /// Like [`Hosted::changes`]. Between two clones of an arriving snapshot, it costs only what has
    /// arrived in between.
    pub(crate) fn changes<'a>(&'a self, before: &'a Self) -> Changes<'a, M> {
        let (old, new) = (before.parts(), self.parts());
        if Arc::ptr_eq(&old.base, &new.base) && old.items.len() <= new.items.len() {
            let added = old.items.diff(&new.items).map(|change| match change {
                DiffItem::Add(place, item) | DiffItem::Update { new: (place, item), .. } => {
                    Some((place.clone(), Some(Item::<M>::clone(item))))
                }
                DiffItem::Remove(..) => None,
            });
            if let Some(added) = added.collect::<Option<Vec<_>>>() {
                return Box::new(added.into_iter());
            }
        }
        if old.items.is_empty() {
            return Box::new(self.get().changes(before.get()));
        }
        Box::new(Vec::from_iter(changed_items(old.all_items(), self.get().items(None))).into_iter())
    }
}

impl<M: Hosted> From<Arc<M>> for CopyOnWrite<M> {
    fn from(machine: Arc<M>) -> Self {
        CopyOnWrite::Whole(machine)
    }
}

impl<M: Hosted> Default for CopyOnWrite<M> {
    fn default() -> Self {
        CopyOnWrite::Whole(Arc::default())
    }
}

impl<M: Hosted> PartialEq for CopyOnWrite<M> {
    fn eq(&self, other: &Self) -> bool {
        let is_clone = matches!((self, other), (Self::Collecting(one), Self::Collecting(two)) if Arc::ptr_eq(one, two));
        is_clone || self.get() == other.get()
    }
}

impl<M: Hosted> Eq for CopyOnWrite<M> {}

impl<M: Hosted> Hash for CopyOnWrite<M> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.get().hash(state);
    }
}

impl<M: Hosted> fmt::Debug for CopyOnWrite<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}
