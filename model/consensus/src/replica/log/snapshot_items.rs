//! The applied state as a sequence of small items with ordered keys. Snapshots are stored and sent
//! in this form.
//!
//! The items of the state machine come first, then the sessions, then the results that the sessions
//! keep, and last the replicated settings. Some public names call an item a *piece*.

use super::executor::{Executor, Session};
use super::operation::{Done, OperationId, SessionId};
use crate::machine::{StateMachine, Value};
use crate::replica::ballot::Slot;
use crate::replica::settings::Settings;
use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use stateright::actor::Id;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

/// The key of a [`SnapshotItem`]. A snapshot is stored and sent in the order of these keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "P: Value")]
pub enum SnapshotKey<P: Value> {
    /// The key of one piece of the state machine's data, such as a key-value pair.
    Item(P),
    /// The key of a client session.
    Session(SessionId),
    /// The key of an operation's result, which the operation's session caches.
    Done(OperationId),
    /// The key of the cluster-wide settings, which a snapshot contains from feature level 1 on.
    Settings,
}

/// One piece of a snapshot: a part of the state machine's data, a session, a cached result of an
/// operation, or the cluster-wide settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "I: Value, R: Value")]
pub enum SnapshotItem<I: Value, R: Value> {
    /// One piece of the state machine's data, such as a key-value pair.
    Item(I),
    /// A client session. The results that it caches are separate snapshot items.
    Session {
        /// For a session that a node opened for itself, the node's ID and incarnation number. The
        /// incarnation number distinguishes this session from the node's earlier ones. `None` for a
        /// client's session.
        owner: Option<(Id, u64)>,
        /// The slot of the latest operation in the session.
        used: Slot,
        /// The client has received the results of all operations whose sequence numbers are below
        /// this one.
        acknowledged_below: u64,
    },
    /// The result of an operation.
    Done(Done<R>),
    /// The cluster-wide settings.
    Settings(Arc<Settings>),
}

/// The type of snapshot keys for the state machine `S`.
pub type SnapshotKeyOf<S> = SnapshotKey<<S as StateMachine>::Place>;
/// The type of snapshot items for the state machine `S`.
pub type SnapshotItemOf<S> = SnapshotItem<<S as StateMachine>::Item, <S as StateMachine>::Reply>;

/// Serializes the applied state as the number of applied slots, and the snapshot items.
impl<S: StateMachine> Serialize for Executor<S> {
    fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
        let pieces: Vec<_> = self.pieces(None).collect();
        (self.applied, pieces).serialize(serializer)
    }
}

impl<'de, S: StateMachine> Deserialize<'de> for Executor<S> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (applied, pieces) = <(Slot, Vec<(SnapshotKeyOf<S>, SnapshotItemOf<S>)>)>::deserialize(deserializer)?;
        let mut executor = Executor { applied, ..Executor::default() };
        for (key, item) in pieces {
            executor.put(key, item);
        }
        Ok(executor)
    }
}

/// The approximate fixed size of a snapshot item that holds a session, a result or the settings, in
/// bytes. The size of a reply or of the settings is added to it.
const SNAPSHOT_ITEM_OVERHEAD_BYTES: usize = 64;

impl<S: StateMachine> Executor<S> {
    /// The approximate size of an item and its key in a message, in bytes.
    pub fn piece_bytes(key: &SnapshotKeyOf<S>, item: &SnapshotItemOf<S>) -> usize {
        match item {
            SnapshotItem::Item(part) => match key {
                SnapshotKey::Item(place) => S::item_size(place, part),
                SnapshotKey::Session(_) | SnapshotKey::Done(_) => SNAPSHOT_ITEM_OVERHEAD_BYTES,
                SnapshotKey::Settings => SNAPSHOT_ITEM_OVERHEAD_BYTES,
            },
            SnapshotItem::Done(Done::Applied(reply)) => {
                SNAPSHOT_ITEM_OVERHEAD_BYTES.saturating_add(S::reply_size(reply))
            }
            SnapshotItem::Settings(settings) | SnapshotItem::Done(Done::Set { settings: Some(settings), .. }) => {
                SNAPSHOT_ITEM_OVERHEAD_BYTES + settings.encoded_bytes_max()
            }
            SnapshotItem::Session { .. } | SnapshotItem::Done(Done::Opened(_) | Done::Expired) => {
                SNAPSHOT_ITEM_OVERHEAD_BYTES
            }
            SnapshotItem::Done(Done::Set { settings: None, .. }) => SNAPSHOT_ITEM_OVERHEAD_BYTES,
        }
    }

    /// The items of the applied state, in the order of their keys, beginning with the first key
    /// above `after`. No item holds `applied`, the number of applied slots, so the caller must
    /// store or send that number separately.
    pub fn pieces(
        &self,
        after: Option<&SnapshotKeyOf<S>>,
    ) -> impl Iterator<Item = (SnapshotKeyOf<S>, SnapshotItemOf<S>)> {
        let (items, sessions, done) = match after {
            None => (Some(None), Some(Unbounded), None),
            Some(SnapshotKey::Item(place)) => (Some(Some(place)), Some(Unbounded), None),
            Some(SnapshotKey::Session(id)) => (None, Some(Excluded(*id)), None),
            Some(SnapshotKey::Done(id)) => (None, None, Some(*id)),
            Some(SnapshotKey::Settings) => (None, None, None),
        };
        let is_at_end = after == Some(&SnapshotKey::Settings);
        let items = items.into_iter().flat_map(|after| self.machine.items(after));
        let items = items.map(|(place, item)| (SnapshotKey::Item(place), SnapshotItem::Item(item)));
        let sessions = sessions.into_iter().flat_map(|from| self.sessions.range((from, Unbounded)));
        let sessions = sessions.map(|(id, session)| {
            let Session { owner, used, acknowledged_below, done: _ } = session;
            let owner = *owner;
            let used = *used;
            let acknowledged_below = *acknowledged_below;
            (SnapshotKey::Session(*id), SnapshotItem::Session { owner, used, acknowledged_below })
        });
        let from = done.map_or(Unbounded, |id| Included(id.session));
        let done = self.sessions.range((from, Unbounded)).flat_map(move |(session, state)| {
            let from = match done {
                Some(id) if id.session == *session => Excluded(id.sequence),
                _ => Unbounded,
            };
            let id = |sequence: &u64| OperationId { session: *session, sequence: *sequence };
            state
                .done
                .range((from, Unbounded))
                .map(move |(sequence, done)| (SnapshotKey::Done(id(sequence)), SnapshotItem::Done(done.clone())))
        });
        let settings = self.settings.iter().filter(move |_| !is_at_end);
        let settings = settings.map(|settings| (SnapshotKey::Settings, SnapshotItem::Settings(settings.clone())));
        let done = done.filter(move |_| !is_at_end).chain(settings);
        items.chain(sessions).chain(done)
    }

    /// Inserts an item, as returned by [`Executor::pieces`], into the applied state. The item is
    /// ignored if its variant does not match that of `key`, or if it is an operation's result whose
    /// session has not been inserted.
    pub fn put(&mut self, key: SnapshotKeyOf<S>, item: SnapshotItemOf<S>) {
        match (key, item) {
            (SnapshotKey::Item(place), SnapshotItem::Item(part)) => self.machine.put(place, part),
            (SnapshotKey::Session(id), SnapshotItem::Session { owner, used, acknowledged_below }) => {
                self.sessions.insert(id, Session { owner, used, acknowledged_below, done: OrdMap::new() });
            }
            (SnapshotKey::Done(id), SnapshotItem::Done(done)) => {
                if let Some(session) = self.sessions.get_mut(&id.session) {
                    session.done.insert(id.sequence, done);
                }
            }
            (SnapshotKey::Settings, SnapshotItem::Settings(settings)) => self.settings = Some(settings),
            (SnapshotKey::Item(_), SnapshotItem::Session { .. } | SnapshotItem::Done(_))
            | (SnapshotKey::Session(_), SnapshotItem::Item(_) | SnapshotItem::Done(_))
            | (SnapshotKey::Done(_), SnapshotItem::Item(_) | SnapshotItem::Session { .. }) => {}
            (SnapshotKey::Settings, _) | (_, SnapshotItem::Settings(_)) => {}
        }
    }
}
