//! Implements `RuntimeMachine` for [`Mvcc`], the multi-version key-value store that feature level 2
//! enables.
//!
//! Commands and snapshot items that already existed below feature level 2 are handled by the
//! implementation for [`Kv`]. A node therefore keeps its old on-disk format until the feature level
//! is raised.

mod counts;
mod memory;

pub use counts::{OperationCounts, OperationTotals};
pub use memory::{MEMORY_BYTES_PER_DELETED_KEY, deletion_record_memory_bytes};

use crate::{
    DataSummary, PermissionsRecord, RequestConstraints, RuntimeMachine, append_encoded, decode_exact, shorten_key,
};
use crossbeam_utils::atomic::AtomicCell;
use memory::{added_footprint, value_bytes_in_memory};
use paxos_consensus::kv::{Kv, Versioned};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_store::limits::{COMMAND_OVERHEAD_BYTES, DEPTH_MAX};
use paxos_store::{AlarmKind, Command, Item, ItemKey, Mvcc, Position, RequestLimits, TableItem};
use stateright::actor::Id;
use std::borrow::Cow;

/// The approximate memory use, in bytes, of a tombstone: a deleted key whose version is remembered.
const TOMBSTONE_BYTES: u64 = 128;
/// The first byte of the disk keys that feature level 2 adds. No legacy key contains it, because it
/// never occurs in UTF-8.
const TABLE_ITEM_KEY_PREFIX: u8 = 0xfe;

/// What a node's loop tells the service about the applied store.
#[derive(Default)]
pub struct StoreGauges {
    /// The operations on keys since the node started.
    pub operations: OperationCounts,
    constraints: AtomicCell<StoreConstraints>,
}

/// The conditions in the applied store by which the service refuses requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreConstraints {
    /// Whether the node may lack the extra memory that deleting keys needs. That is the case if the
    /// data has grown without a memory quota, or well beyond the quota.
    pub lacks_headroom: bool,
    /// For each [`AlarmKind`], whether such an alarm is raised.
    pub alarms: [bool; 2],
    /// The cluster's limits on a request, if they are configurable.
    pub limits: Option<RequestLimits>,
    /// The number of leases, if the node must limit it by its memory quota.
    pub leases: Option<usize>,
}

impl StoreGauges {
    /// The conditions in the store that the node has last applied.
    pub fn constraints(&self) -> StoreConstraints {
        self.constraints.load()
    }
}

/// Returns the memory quota that a backup is checked against, in a cluster that has `quota`. Writes
/// in flight let the data pass its limit a little, and such a store must restore too.
pub fn restore_memory_limit(quota: u64) -> u64 {
    quota.saturating_add(quota / 8)
}

/// Returns the memory quota at which a restore is stopped. It is above the limit of the check, so
/// that a restore that has passed the check can finish.
fn restore_memory_ceiling(quota: u64) -> u64 {
    quota.saturating_add(quota / 4)
}

/// See [`StoreConstraints::lacks_headroom`].
pub fn lacks_headroom(state: &Executor<Mvcc>) -> bool {
    let store = &state.machine;
    let is_beyond = |quota: u64| store.memory_footprint().is_at_data_memory_limit(quota.saturating_add(quota / 16));
    store.has_pre_quota_data() && Mvcc::cluster_memory_quota(state).is_none_or(is_beyond)
}

impl RuntimeMachine for Mvcc {
    type Gauges = StoreGauges;
    const NAME: &'static str = Kv::NAME;
    const IS_KEY_VALUE_STORE: bool = true;
    /// Each nested transaction adds three levels of nesting to the encoded message.
    const NESTING_MAX: usize = 32 + 3 * DEPTH_MAX;

    fn changes<'a>(&'a self, before: &'a Mvcc) -> impl Iterator<Item = (ItemKey, Option<Item>)> + 'a {
        Mvcc::changes(self, before)
    }

    fn applied_revision(&self) -> i64 {
        self.revision()
    }

    fn data_summary(&self) -> Option<DataSummary> {
        let keys = self.count(&paxos_store::KeyRange::all()) as u64;
        self.unmigrated().is_none().then(|| DataSummary { revision: self.revision(), keys })
    }

    fn member_name(&self, node: u64) -> Option<&str> {
        self.label(node, paxos_store::MemberLabelKind::Name).map(|name| &**name)
    }

    fn is_urgent(command: &Command) -> bool {
        match command {
            Command::Call(call) => call.request.is_renewal(),
            command => matches!(command, Command::Maintain(_)),
        }
    }

    const HAS_QUICK_QUERIES: bool = true;

    fn is_quick_to_apply(command: &Command) -> bool {
        use paxos_store::{
            Operation::{Delete, Put, Range},
            Request,
        };
        let Command::Call(call) = command else { return false };
        let has_one_key = |operation: &_| {
            matches!(operation, Put(_))
                || matches!(operation, Range(range) if range.keys.is_one())
                || matches!(operation, Delete(delete) if delete.keys.is_one())
        };
        let has_few_keys = match &call.request {
            Request::Txn(txn) => {
                txn.compares.iter().all(|compare| compare.keys.is_one())
                    && txn.success.iter().chain(&txn.failure).all(has_one_key)
            }
            other => matches!(other, Request::Write(_)) || other.is_renewal(),
        };
        has_few_keys && Mvcc::size(command) <= 16 << 10
    }

    fn count_operations(command: &Command, reply: Option<&Self::Reply>, gauges: &StoreGauges) {
        gauges.operations.count_command(command, reply);
    }

    fn update_gauges(state: &Executor<Mvcc>, gauges: &StoreGauges) {
        let store = &state.machine;
        gauges.constraints.store(StoreConstraints {
            lacks_headroom: lacks_headroom(state),
            alarms: [AlarmKind::NoSpace, AlarmKind::Corrupt]
                .map(|kind| store.alarms().iter().any(|it| it.kind == kind)),
            limits: store.request_limits(),
            leases: (!store.has_fixed_lease_limit()).then(|| store.leases_in_use()),
        });
    }

    fn request_constraints(state: &Executor<Mvcc>) -> RequestConstraints {
        let awaits_restore = state.machine.check_no_unfinished_restore().is_err();
        let lacks_memory = if awaits_restore {
            let footprint = state.machine.memory_footprint();
            let exceeds = |quota| footprint.is_at_data_memory_limit(restore_memory_ceiling(quota));
            Mvcc::cluster_memory_quota(state).is_some_and(exceeds)
        } else {
            Mvcc::is_memory_quota_exhausted(state)
        };
        RequestConstraints {
            awaits_restore,
            lacks_memory,
            command_bytes: state.machine.request_bytes_max() + COMMAND_OVERHEAD_BYTES,
        }
    }

    fn is_fit_to_vote(state: &Executor<Mvcc>, learner: Id) -> bool {
        Mvcc::has_memory_to_become_voter(state, usize::from(learner) as u64)
    }

    fn deduplicate_snapshot_item(&self, item: &mut Item) {
        if let Item::Table(TableItem::Record(record)) = item
            && let own = self.get(&record.key)
            && own == **record
        {
            *record = own.into();
        }
    }

    fn memory(command: &Command) -> usize {
        command.to_kv().map_or_else(|| Mvcc::size(command), |command| Kv::memory(&command))
    }

    /// A key costs more in memory than on disk or in etcd's units, so this covers all three limits.
    fn space_overhead_bytes(command: &Command) -> usize {
        let added = added_footprint(command);
        (value_bytes_in_memory(added.data + added.deletion) as usize).saturating_sub(Mvcc::size(command))
    }

    fn permissions(&self) -> PermissionsRecord {
        Mvcc::permissions(self)
    }

    fn history_bytes(&self) -> u64 {
        Mvcc::history_bytes(self)
    }

    /// Returns `None` below feature level 2, because the store does not track the size of its keys
    /// there.
    fn state_bytes(&self) -> Option<u64> {
        let tombstone_bytes = TOMBSTONE_BYTES * Mvcc::tombstones(self) as u64;
        self.unmigrated()
            .is_none()
            .then(|| self.current_keys_disk_bytes() + Mvcc::history_bytes(self) + tombstone_bytes)
    }

    fn data_etcd_bytes(&self) -> u64 {
        self.current_keys_etcd_bytes()
    }

    fn free_memory_bytes(state: &Executor<Mvcc>) -> u64 {
        let footprint = state.machine.memory_footprint();
        let free = |quota| footprint.data_memory_max(restore_memory_limit(quota)).saturating_sub(footprint.data);
        Mvcc::cluster_memory_quota(state).map_or(u64::MAX, |quota| value_bytes_in_memory(free(quota)))
    }

    fn tombstones(&self) -> usize {
        Mvcc::tombstones(self)
    }

    fn floor(&self) -> u64 {
        Mvcc::floor(self)
    }

    fn set_floor(&mut self, floor: u64) {
        self.put(ItemKey::Floor, Item::Base(Versioned { val: "".into(), ver: floor }));
    }

    /// Returns the key under which a part of the snapshot is stored on disk. For key revisions and
    /// for idempotency records, these disk keys sort by age. New records of each kind are then
    /// adjacent, so saving a snapshot writes adjacent pages.
    fn key(place: &ItemKey) -> Option<Cow<'_, [u8]>> {
        let key = match place {
            ItemKey::Floor => return None,
            ItemKey::Key(key) => return Some(crate::kv::key_on_disk(key).into()),
            &ItemKey::Record(Position { revision, index }) => {
                [&[TABLE_ITEM_KEY_PREFIX, b'r'][..], &revision.to_be_bytes(), &index.to_be_bytes()].concat()
            }
            ItemKey::Remembered(serial) => [&[TABLE_ITEM_KEY_PREFIX, b'i'][..], &serial.to_be_bytes()].concat(),
            _ => shorten_key(append_encoded(place, vec![TABLE_ITEM_KEY_PREFIX, b'a'])),
        };
        Some(key.into())
    }

    fn write_item(place: &ItemKey, item: &Item, to: Vec<u8>) -> Vec<u8> {
        match place {
            ItemKey::Floor | ItemKey::Key(_) => append_encoded(item, to),
            _ => append_encoded(&(place, item), to),
        }
    }

    fn read_item(key: &[u8], record: &[u8]) -> Result<(ItemKey, Item), String> {
        if key.first() == Some(&TABLE_ITEM_KEY_PREFIX) {
            return decode_exact(record);
        }
        Kv::read_item(key, record).map(|(key, item)| (key.into(), Item::Base(item)))
    }
}
