//! Requests that wait for a key to change.
//!
//! After entries are applied, [`Watches::run`] diffs the old and new states and wakes the watchers
//! of changed keys. The states share structure, so the cost is proportional to the changes. Without
//! watchers the diff is skipped.

use super::node::Node;
use super::reads::Found;
use paxos_model::mvcc::{Bytes, Item, ItemKey, Mvcc, TableItem};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::executor::Executor;
use paxos_runtime::machine::PermissionsRecord;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// The pause after the node loop had too many other requests for the applied state.
const BUSY_PAUSE: Duration = Duration::from_millis(10);

/// If this many keys change at once, as when a snapshot is installed, all watchers are woken
/// instead of finishing the slow diff.
const CHANGES_MAX: usize = 10_000;

/// An entry as one applied state has it.
#[derive(Clone)]
pub(super) struct Seen {
    pub(super) found: Found,
    /// Who may see the entry in that state.
    pub(super) permissions: PermissionsRecord,
}

/// The keys that somebody waits for.
#[derive(Default)]
pub(super) struct Watches {
    table: Mutex<Table>,
    /// Notified when a key is added.
    added: Notify,
}

#[derive(Default)]
struct Table {
    /// Sends the entry of each key whenever it has changed.
    keys: BTreeMap<Bytes, watch::Sender<Option<Seen>>>,
    /// Keys that were added since the last comparison.
    new: Vec<Bytes>,
}

/// Waits for changes of one key.
pub(super) struct Watch {
    watches: Arc<Watches>,
    key: Bytes,
    changes: watch::Receiver<Option<Seen>>,
}

impl Watch {
    /// Waits for a notification about the key that is newer than slot `seen`.
    pub(super) async fn changed_since(&mut self, seen: Slot) -> Seen {
        let later = |change: &Option<Seen>| change.as_ref().is_some_and(|change| change.found.applied > seen);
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

impl Drop for Watch {
    fn drop(&mut self) {
        let mut table = self.watches.table();
        // Drop this watch's receiver, by overwriting it with a dummy, while the table is locked.
        // Otherwise two watches of one key that end concurrently could each still count the other's
        // receiver, and neither would remove the key from the table.
        self.changes = watch::channel(None).1;
        if table.keys.get(&self.key).is_some_and(|sender| sender.receiver_count() == 0) {
            table.keys.remove(&self.key);
        }
    }
}

impl Watches {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins to watch `key`. Read the entry after this call: then no change is missed.
    pub(super) fn watch(self: &Arc<Self>, key: &Bytes) -> Watch {
        let mut table = self.table();
        let changes = match table.keys.get(key) {
            Some(sender) => sender.subscribe(),
            None => {
                let (sender, changes) = watch::channel(None);
                table.keys.insert(key.clone(), sender);
                table.new.push(key.clone());
                self.added.notify_one();
                changes
            }
        };
        Watch { watches: self.clone(), key: key.clone(), changes }
    }

    /// Wakes those who wait, for as long as the node runs. Never returns.
    pub(super) async fn run(&self, node: Node) {
        let mut status = node.status();
        let mut before: Option<Mvcc> = None;
        loop {
            if self.table().keys.is_empty() {
                before = None;
                self.added.notified().await;
            }
            let applied = status.borrow_and_update().applied;
            match node.applied().await {
                Ok(executor) => {
                    self.tell(&executor, before.as_ref());
                    before = Some(executor.machine);
                }
                Err(_) if status.has_changed().is_err() => pending::<()>().await,
                Err(_) => {
                    sleep(BUSY_PAUSE).await;
                    continue;
                }
            }
            let more_applied = async { status.wait_for(|node| node.applied != applied).await.is_ok() };
            let goes_on = tokio::select! {
                goes_on = more_applied => goes_on,
                () = self.added.notified() => true,
            };
            if !goes_on {
                // The node loop has ended. The requests end by their deadlines.
                pending::<()>().await;
            }
        }
    }

    /// Sends the entries that differ from `before`, and those of keys that were added since.
    fn tell(&self, executor: &Executor<Mvcc>, before: Option<&Mvcc>) {
        let (machine, applied) = (&executor.machine, executor.applied);
        let changes = before.into_iter().flat_map(|before| machine.changes(before));
        let changes: Vec<(ItemKey, Option<Item>)> = changes.take(CHANGES_MAX).collect();
        let mut table = self.table();
        let mut changed = std::mem::take(&mut table.new);
        // If the floor rose, every absent key has another version. Writes that are compacted may
        // have left no trace.
        let floor_rose = changes.iter().any(|(place, _)| *place == ItemKey::Floor);
        let are_compacted = before.is_some_and(|before| machine.compacted() > before.revision() + 1);
        if changes.len() == CHANGES_MAX || floor_rose || are_compacted {
            changed.extend(table.keys.keys().cloned());
        }
        changed.extend(changes.into_iter().filter_map(|change| match change {
            (ItemKey::Key(key), _) => Some(key.into()),
            (ItemKey::Deleted(key), _) => Some(key),
            (_, Some(Item::Table(TableItem::Record(record)))) => Some(record.key.clone()),
            _ => None,
        }));
        for key in changed {
            if let Some(sender) = table.keys.get(&key) {
                sender.send_replace(Some(Seen {
                    found: Found::within(machine, applied, &key),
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
    use paxos_model::kv::Put;
    use paxos_model::machine::StateMachine;
    use paxos_model::mvcc::Command;

    fn write(executor: &mut Executor<Mvcc>, key: &str, val: &str) {
        let put = Put { key: key.into(), val: val.into(), ver: None };
        executor.machine.apply(&Command::Write { puts: vec![put], atomic: false });
        executor.applied += 1;
    }

    #[test]
    fn only_those_who_wait_for_a_changed_key_are_woken() {
        let watches = Arc::new(Watches::default());
        let mut executor = Executor::<Mvcc>::default();
        write(&mut executor, "a", "1");
        let [mut a, mut also_a, mut b, mut c] = ["a", "a", "b", "c"].map(|key| watches.watch(&key.into()));
        // The first comparison sends every new key: it may have changed after it was read.
        watches.tell(&executor, None);
        assert_eq!(a.changed_since(0).now_or_never().map(|seen| seen.found.record.ver), Some(1));
        assert!(a.changed_since(1).now_or_never().is_none(), "it was read after that change");
        let before = executor.machine.clone();
        write(&mut executor, "b", "1");
        watches.tell(&executor, Some(&before));
        assert!(a.changed_since(1).now_or_never().is_none());
        assert_eq!(
            b.changed_since(1).now_or_never().map(|seen| (seen.found.applied, seen.found.record.ver)),
            Some((2, 1))
        );
        let before = executor.machine.clone();
        executor.machine.apply(&Command::RaiseFloor { to: 7 });
        executor.applied += 1;
        watches.tell(&executor, Some(&before));
        assert_eq!(c.changed_since(1).now_or_never().map(|seen| seen.found.record.ver), Some(7), "an absent key");
        drop((a, b, c));
        assert_eq!(watches.table().keys.len(), 1);
        assert_eq!(also_a.changed_since(2).now_or_never().map(|seen| seen.found.record.ver), Some(1));
        drop(also_a);
        assert!(watches.table().keys.is_empty());
    }
}
