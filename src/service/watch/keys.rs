//! Requests that wait for a key to change.
//!
//! After entries are applied, [`KeyWatches::run`] diffs the old and new states and wakes the
//! watchers of changed keys. The states share structure, so the cost is proportional to the
//! changes. Without watchers the diff is skipped.

use crate::service::node::{AppliedState, Node};
use crate::service::store::KeyReadResult;
use futures_util::StreamExt;
use parking_lot::{Mutex, MutexGuard};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_runtime::machine::PermissionsRecord;
use paxos_store::{Bytes, Item, ItemKey, Mvcc, TableItem};
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// If this many keys change at once, as when a snapshot is installed, comparing the two states is
/// too slow. The comparison then stops, and all waiting requests are woken.
const DIFFED_KEYS_MAX: usize = 10_000;

/// A notification that a key may have changed. It holds the key's record in the new applied state.
#[derive(Clone)]
pub(super) struct KeyChange {
    pub(super) found: KeyReadResult,
    /// The users and permissions in the new applied state. Each waiting caller is authorized
    /// against them before it sees the record.
    pub(super) permissions: PermissionsRecord,
}

/// The keys that requests are waiting for.
#[derive(Default)]
pub(super) struct KeyWatches {
    registry: Mutex<WatchedKeys>,
    /// Wakes the task [`KeyWatches::run`] when a request starts to watch a key.
    added: Notify,
}

#[derive(Default)]
struct WatchedKeys {
    /// For each watched key, the channel that announces its changes.
    keys: BTreeMap<Bytes, watch::Sender<Option<KeyChange>>>,
    /// The keys whose watches began after the last comparison of two states.
    new: Vec<Bytes>,
}

/// Waits for changes of one key.
pub(super) struct KeyWatch {
    watches: Arc<KeyWatches>,
    key: Bytes,
    changes: watch::Receiver<Option<KeyChange>>,
}

impl KeyWatch {
    /// Waits until the key is reported as possibly changed, and returns the report. Ignores reports
    /// from states that have applied no more than `seen` log slots.
    pub(super) async fn wait_for_change_after_slot(&mut self, seen: Slot) -> KeyChange {
        let later = |change: &Option<KeyChange>| change.as_ref().is_some_and(|change| change.found.applied > seen);
        let change = match self.changes.wait_for(later).await {
            Ok(change) => change.clone(),
            Err(_) => None,
        };
        match change {
            Some(change) => change,
            // This does not happen: the sender lives as long as there is a receiver.
            None => pending().await,
        }
    }
}

impl Drop for KeyWatch {
    fn drop(&mut self) {
        let mut registry = self.watches.lock_watched_keys();
        // Drop this watch's receiver, by overwriting it with a dummy, while the registry is locked.
        // Otherwise two watches of one key that end concurrently could each still count the other's
        // receiver, and neither would remove the key from the registry.
        self.changes = watch::channel(None).1;
        if registry.keys.get(&self.key).is_some_and(|sender| sender.receiver_count() == 0) {
            registry.keys.remove(&self.key);
        }
    }
}

impl KeyWatches {
    fn lock_watched_keys(&self) -> MutexGuard<'_, WatchedKeys> {
        self.registry.lock()
    }

    /// Starts watching `key`. Read the key after this call, so that no change is missed.
    pub(super) fn watch(self: &Arc<Self>, key: &Bytes) -> KeyWatch {
        let mut registry = self.lock_watched_keys();
        let changes = match registry.keys.get(key) {
            Some(sender) => sender.subscribe(),
            None => {
                let (sender, changes) = watch::channel(None);
                registry.keys.insert(key.clone(), sender);
                registry.new.push(key.clone());
                self.added.notify_one();
                changes
            }
        };
        KeyWatch { watches: self.clone(), key: key.clone(), changes }
    }

    /// Wakes waiting requests when their keys change. Never returns.
    pub(super) async fn run(self: Arc<Self>, node: Arc<Node>) {
        loop {
            self.added.notified().await;
            // Subscribe to applied states only while some request is waiting.
            let mut states = node.applied_state_stream();
            let mut latest: Option<AppliedState> = None;
            while !self.lock_watched_keys().keys.is_empty() {
                let state = tokio::select! {
                    state = states.next() => state,
                    () = self.added.notified(), if latest.is_some() => latest.clone(),
                };
                // If the node loop has ended, the waiting requests time out.
                let Some(state) = state else { return pending().await };
                self.notify_changed_keys(&state, latest.as_ref().map(|before| &before.machine));
                latest = Some(state);
            }
        }
    }

    /// Notifies the watchers of keys that differ from the state `before`, and of keys that were
    /// added since the last call.
    fn notify_changed_keys(&self, executor: &Executor<Mvcc>, before: Option<&Mvcc>) {
        let machine = &executor.machine;
        let applied = executor.applied;
        let changes = before.into_iter().flat_map(|before| machine.changes(before));
        let changes: Vec<(ItemKey, Option<Item>)> = changes.take(DIFFED_KEYS_MAX).collect();
        let mut registry = self.lock_watched_keys();
        let mut changed = std::mem::take(&mut registry.new);
        // Wake all watchers in two cases in which the diff may miss a changed key. First, the
        // version that absent keys report (the floor) has risen, which changes every absent key.
        // Second, some of the new writes are already compacted, and so may not appear in the diff.
        let floor_rose = changes.iter().any(|(item_key, _)| *item_key == ItemKey::Floor);
        let are_compacted = before.is_some_and(|before| machine.compacted() > before.revision() + 1);
        if changes.len() == DIFFED_KEYS_MAX || floor_rose || are_compacted {
            changed.extend(registry.keys.keys().cloned());
        }
        changed.extend(changes.into_iter().filter_map(|change| match change {
            (ItemKey::Key(key), _) => Some(key.into()),
            (ItemKey::Deleted(key), _) => Some(key),
            (_, Some(Item::Table(TableItem::Record(record)))) => Some(record.key.clone()),
            _ => None,
        }));
        for key in changed {
            if let Some(sender) = registry.keys.get(&key) {
                sender.send_replace(Some(KeyChange {
                    found: KeyReadResult::from_store(machine, applied, &key),
                    permissions: machine.permissions(),
                }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use paxos_consensus::kv::Put;
    use paxos_consensus::machine::StateMachine;
    use paxos_store::Command;

    fn write(executor: &mut Executor<Mvcc>, key: &str, val: &str) {
        let put = Put { key: key.into(), val: val.into(), ver: None };
        executor.machine.apply(&Command::Write { puts: vec![put], atomic: false });
        executor.applied += 1;
    }

    #[test]
    fn only_the_watchers_of_a_changed_key_are_woken() {
        let watches = Arc::new(KeyWatches::default());
        let mut executor = Executor::<Mvcc>::default();
        write(&mut executor, "a", "1");
        let [mut a, mut also_a, mut b, mut c] = ["a", "a", "b", "c"].map(|key| watches.watch(&key.into()));
        // The first diff reports every newly watched key, since the key may have changed after it
        // was read.
        watches.notify_changed_keys(&executor, None);
        assert_eq!(a.wait_for_change_after_slot(0).now_or_never().map(|seen| seen.found.record.ver), Some(1));
        assert!(
            a.wait_for_change_after_slot(1).now_or_never().is_none(),
            "a change that was already seen must not wake the watcher"
        );
        let before = executor.machine.clone();
        write(&mut executor, "b", "1");
        watches.notify_changed_keys(&executor, Some(&before));
        assert!(a.wait_for_change_after_slot(1).now_or_never().is_none());
        assert_eq!(
            b.wait_for_change_after_slot(1).now_or_never().map(|seen| (seen.found.applied, seen.found.record.ver)),
            Some((2, 1))
        );
        let before = executor.machine.clone();
        executor.machine.apply(&Command::RaiseFloor { to: 7 });
        executor.applied += 1;
        watches.notify_changed_keys(&executor, Some(&before));
        assert_eq!(
            c.wait_for_change_after_slot(1).now_or_never().map(|seen| seen.found.record.ver),
            Some(7),
            "an absent key must get the raised version"
        );
        drop((a, b, c));
        assert_eq!(watches.lock_watched_keys().keys.len(), 1);
        assert_eq!(also_a.wait_for_change_after_slot(2).now_or_never().map(|seen| seen.found.record.ver), Some(1));
        drop(also_a);
        assert!(watches.lock_watched_keys().keys.is_empty());
    }
}
