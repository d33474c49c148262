//! Converts the store to and from the key-value pairs (*items*) of which a snapshot consists.
//!
//! The keys of the legacy store, which predates revisions (see [`super::keyspace`]), come first and
//! keep their legacy format. Records of the history are keyed by their position in the history. A
//! new snapshot therefore appends to the data on disk, and the keys on disk are short.

use super::alarms::Alarm;
use super::history::SharedRecordVersion;
use super::idempotency::Remembered;
use super::keyspace::{HistoryCounters, HistoryLimitExemption};
use super::labels::{self, MemberLabel};
use super::lease::Lease;
use super::lease_ages::LeaseAgeReport;
use super::lease_owners::LeaseOwnership;
use super::quotas::Quotas;
use super::record::{LeaseId, Position, Record};
use super::roles::Roles;
use super::users::Users;
use super::{Bytes, Mvcc, StoreMetadata};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use paxos_consensus::kv::{Kv, StoreKey, Versioned};
use paxos_consensus::machine::StateMachine;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The key of a snapshot item. The first two variants are those of the legacy [`StoreKey`], so that
/// they keep their encoding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ItemKey {
    /// The version that absent keys have: see [`StoreKey::Floor`].
    Floor,
    /// A key of the legacy store: see [`StoreKey::Key`].
    Key(Arc<str>),
    /// Identifies the store's feature level, revision and other counters. In a snapshot, they come
    /// directly after the data of the legacy store.
    Head,
    /// Identifies the table of users, with their permissions and tokens.
    Users,
    /// Identifies one version of a key, by its position in the history.
    Record(Position),
    /// Identifies the tombstone of the given deleted key.
    Deleted(Bytes),
    /// Identifies the lease with the given ID.
    Lease(LeaseId),
    /// Identifies the saved result of a request with an idempotency key, by the request's serial
    /// number.
    Remembered(u64),
    /// The owner of a lease, from feature level 3 on.
    Ownership(LeaseId),
    /// The last report of how long ago each lease was renewed, from feature level 3 on.
    AgeReport,
    /// The cluster's request limits and each node's memory quota, from feature level 3 on.
    Quotas,
    /// Identifies the latest very large write, which is exempt from the size limit of the history.
    /// Exists from feature level 3 on.
    Spared,
    /// The names and URLs of the members, from feature level 3 on.
    Labels,
    /// Identifies the cluster's active alarms, such as etcd's `NOSPACE`. Exists from feature level
    /// 3 on.
    Alarms,
    /// The roles and the passwords, from feature level 3 on.
    Roles,
    /// Identifies a lease that may be renewed in memory, from feature level 5 on. It takes the
    /// place of [`ItemKey::Lease`].
    MarkedLease(LeaseId),
}

/// The value that a snapshot stores under one [`ItemKey`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Item {
    /// The version floor, or a key from before the store had revisions. It has the same binary and
    /// JSON encodings as [`Versioned`].
    Base(Versioned),
    /// A value of the store with revisions, such as a record or a lease. Exists only from feature
    /// level 2 on.
    Table(TableItem),
}

/// A value in a snapshot of the store with revisions, which exists from feature level 2 on. Each
/// variant is stored under the [`ItemKey`] variant of the same name, except for a marked lease.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TableItem {
    /// The store's feature level, revision and other counters.
    Head(Arc<HeadItem>),
    /// The table of users, with their permissions and tokens.
    Users(Arc<Users>),
    /// One version of a key in the history.
    Record(Arc<Record>),
    /// The last version ([`Record::ver`]) of a deleted key.
    Deleted(u64),
    /// The state of one lease. The lease's ID is in the [`ItemKey`].
    Lease(Lease),
    /// The remembered result of a request with an idempotency key.
    Remembered(Arc<Remembered>),
    /// The owner of a lease.
    Ownership(LeaseOwnership),
    /// The last report of how long ago each lease was renewed.
    AgeReport(Arc<LeaseAgeReport>),
    /// The cluster's request limits and each node's memory quota.
    Quotas(Arc<Quotas>),
    /// The latest very large write, which is exempt from the size limit of the history.
    Spared(HistoryLimitExemption),
    /// The names and URLs of the members.
    Labels(Arc<Vec<MemberLabel>>),
    /// The cluster's active alarms, such as etcd's `NOSPACE`.
    Alarms(Arc<Vec<Alarm>>),
    /// The roles and the passwords.
    Roles(Arc<Roles>),
}

/// The snapshot item that holds the store's feature level, revision and other counters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HeadItem(StoreMetadata, HistoryCounters);

/// The value of the field `ver` that marks an encoded [`Item`] as a [`TableItem`]. All items are
/// encoded like the legacy struct [`Versioned`], which has no enum tag that could tell them apart.
/// No real key can have this version.
const TABLE_ITEM_MARKER: u64 = u64::MAX;

impl Serialize for Item {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Item::Base(item) => item.serialize(serializer),
            Item::Table(item) => {
                let mut fields = serializer.serialize_struct("Versioned", 3)?;
                fields.serialize_field("val", "")?;
                fields.serialize_field("ver", &TABLE_ITEM_MARKER)?;
                fields.serialize_field("table", item)?;
                fields.end()
            }
        }
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Item, D::Error> {
        deserializer.deserialize_struct("Versioned", &["val", "ver", "table"], ItemDeserializeVisitor)
    }
}

struct ItemDeserializeVisitor;

impl<'de> Visitor<'de> for ItemDeserializeVisitor {
    type Value = Item;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an item of a snapshot")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Item, A::Error> {
        let val = fields.next_element()?.ok_or_else(|| Error::missing_field("val"))?;
        match fields.next_element()?.ok_or_else(|| Error::missing_field("ver"))? {
            TABLE_ITEM_MARKER => fields.next_element()?.map(Item::Table).ok_or_else(|| Error::missing_field("table")),
            ver => Ok(Item::Base(Versioned { val, ver })),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Item, A::Error> {
        #[derive(Deserialize)]
        struct Fields {
            val: Arc<str>,
            ver: u64,
            table: Option<TableItem>,
        }
        let Fields { val, ver, table } = Fields::deserialize(MapAccessDeserializer::new(fields))?;
        Ok(table.map_or(Item::Base(Versioned { val, ver }), Item::Table))
    }
}

pub(super) fn encoded_item_size(place: &ItemKey, item: &Item) -> usize {
    let item = match item {
        Item::Base(item) => return Kv::item_size(&place.to_kv().unwrap_or(StoreKey::Floor), item),
        Item::Table(TableItem::Head(_)) => 96,
        Item::Table(TableItem::Users(users)) => users.encoded_size(),
        Item::Table(TableItem::Record(record)) => record.size(),
        Item::Table(TableItem::Remembered(request)) => request.encoded_size(),
        Item::Table(TableItem::AgeReport(report)) => 24 + 24 * report.ages.len(),
        Item::Table(TableItem::Quotas(quotas)) => 24 + 32 * quotas.declared.len(),
        Item::Table(TableItem::Labels(all)) => labels::encoded_labels_size(all),
        Item::Table(TableItem::Alarms(alarms)) => 16 * alarms.len(),
        Item::Table(TableItem::Roles(roles)) => roles.encoded_size(),
        Item::Table(TableItem::Deleted(_) | TableItem::Lease(_) | TableItem::Ownership(_) | TableItem::Spared(_)) => 24,
    };
    item + 32 + if let ItemKey::Deleted(key) = place { key.len() } else { 0 }
}

/// Two functions that convert an entry of one of the store's maps to the key and the value under
/// which a snapshot stores that entry.
struct SnapshotItemConverter<K, V> {
    place: fn(K) -> ItemKey,
    item: fn(V) -> TableItem,
}

/// Returns the entries of `table` in snapshot form, skipping those up to and including the snapshot
/// key `after`. If `after` belongs to this table, pass the corresponding table key as `key`.
/// Otherwise pass `None`.
fn table_items_after_key<'a, K: Ord + Clone, V: Clone>(
    table: &'a OrdMap<K, V>,
    SnapshotItemConverter { place, item }: SnapshotItemConverter<K, V>,
    after: Option<&ItemKey>,
    key: Option<&K>,
) -> impl Iterator<Item = (ItemKey, Item)> + use<'a, K, V> {
    let is_passed = key.is_none() && table.get_min().is_some_and(|(first, _)| after > Some(&place(first.clone())));
    let rows = (!is_passed).then(|| table.range((key.cloned().map_or(Unbounded, Excluded), Unbounded)));
    rows.into_iter().flatten().map(move |(key, row)| (place(key.clone()), Item::Table(item(row.clone()))))
}

fn changed_table_items<'a, K: Ord + Clone, V: Clone + PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
    SnapshotItemConverter { place, item }: SnapshotItemConverter<K, V>,
) -> impl Iterator<Item = (ItemKey, Option<Item>)> + 'a {
    before.diff(after).map(move |change| match change {
        DiffItem::Add(key, row) | DiffItem::Update { new: (key, row), .. } => {
            (place(key.clone()), Some(Item::Table(item(row.clone()))))
        }
        DiffItem::Remove(key, _) => (place(key.clone()), None),
    })
}

fn record_to_snapshot_item(version: &SharedRecordVersion) -> Item {
    Item::Table(TableItem::Record(version.record.clone().into()))
}

const TOMBSTONE_ITEM_CONVERTER: SnapshotItemConverter<Bytes, u64> =
    SnapshotItemConverter { place: ItemKey::Deleted, item: TableItem::Deleted };
const LEASE_ITEM_CONVERTER: SnapshotItemConverter<LeaseId, Lease> =
    SnapshotItemConverter { place: ItemKey::Lease, item: TableItem::Lease };
const MARKED_LEASE_ITEM_CONVERTER: SnapshotItemConverter<LeaseId, Lease> =
    SnapshotItemConverter { place: ItemKey::MarkedLease, item: TableItem::Lease };
const IDEMPOTENCY_ITEM_CONVERTER: SnapshotItemConverter<u64, Arc<Remembered>> =
    SnapshotItemConverter { place: ItemKey::Remembered, item: TableItem::Remembered };
const OWNERSHIP_ITEM_CONVERTER: SnapshotItemConverter<LeaseId, LeaseOwnership> =
    SnapshotItemConverter { place: ItemKey::Ownership, item: TableItem::Ownership };

impl Mvcc {
    /// Returns the two items that precede the records in a snapshot: [`ItemKey::Head`] and
    /// [`ItemKey::Users`]. Below feature level 2, both are `None`.
    fn leading_snapshot_items(&self) -> [(ItemKey, Option<Item>); 2] {
        let exists = self.rules().has_revisions;
        let head = || TableItem::Head(Arc::new(HeadItem(self.head, self.keyspace.counters)));
        let users = || match *self.users.roles == Roles::default() {
            true => self.users.clone(),
            false => Arc::new(Users::clone(&self.users).with_roles(Arc::default())),
        };
        [
            (ItemKey::Head, exists.then(|| Item::Table(head()))),
            (ItemKey::Users, exists.then(|| Item::Table(TableItem::Users(users())))),
        ]
    }

    /// Returns the six single entries that follow the tables, such as the quotas and the alarms.
    /// They exist from feature level 3 on, and each is `None` if it has no data.
    fn trailing_snapshot_items(&self) -> [(ItemKey, Option<Item>); 6] {
        let quotas = (*self.quotas != Quotas::default()).then(|| self.quotas.clone());
        let roles = (*self.users.roles != Roles::default()).then(|| self.users.roles.clone());
        [
            (ItemKey::AgeReport, self.age_report.clone().map(TableItem::AgeReport).map(Item::Table)),
            (ItemKey::Quotas, quotas.map(TableItem::Quotas).map(Item::Table)),
            (ItemKey::Spared, self.keyspace.exempt_write.map(TableItem::Spared).map(Item::Table)),
            (ItemKey::Labels, (!self.labels.is_empty()).then(|| Item::Table(TableItem::Labels(self.labels.clone())))),
            (ItemKey::Alarms, (!self.alarms.is_empty()).then(|| Item::Table(TableItem::Alarms(self.alarms.clone())))),
            (ItemKey::Roles, roles.map(TableItem::Roles).map(Item::Table)),
        ]
    }

    /// Returns the snapshot items whose keys come after `after`, in order.
    pub(super) fn snapshot_items_after(&self, after: Option<&ItemKey>) -> impl Iterator<Item = (ItemKey, Item)> {
        let in_base = after.map_or(Some(None), |after| after.to_kv().map(Some));
        let base = in_base.map(|after| self.keyspace.base.items_after(after)).into_iter().flatten();
        let leading = self.leading_snapshot_items().into_iter().filter(move |(place, _)| Some(place) > after);
        let (key, lease, serial) = match after {
            Some(ItemKey::Deleted(key)) => (Some(key), None, None),
            Some(ItemKey::Lease(id)) => (None, Some(id), None),
            Some(ItemKey::Remembered(serial)) => (None, None, Some(serial)),
            _ => (None, None, None),
        };
        let first = if let Some(ItemKey::Record(position)) = after { *position } else { Position::LOWEST };
        let records = (after <= Some(&ItemKey::Record(first))).then(|| self.keyspace.history.iter_from(first));
        let records = records
            .into_iter()
            .flatten()
            .map(|version| (ItemKey::Record(version.position()), record_to_snapshot_item(version)));
        let owned_lease = if let Some(ItemKey::Ownership(id)) = after { Some(id) } else { None };
        let marked_lease = if let Some(ItemKey::MarkedLease(id)) = after { Some(id) } else { None };
        let trailing = self.trailing_snapshot_items().into_iter().filter(move |(place, _)| Some(place) > after);
        base.map(|(key, item)| (key.into(), Item::Base(item)))
            .chain(leading.filter_map(|(place, item)| Some((place, item?))))
            .chain(records.skip_while(move |(place, _)| Some(place) == after))
            .chain(table_items_after_key(&self.keyspace.deleted, TOMBSTONE_ITEM_CONVERTER, after, key))
            .chain(table_items_after_key(&self.leases, LEASE_ITEM_CONVERTER, after, lease))
            .chain(table_items_after_key(&self.remembered.requests, IDEMPOTENCY_ITEM_CONVERTER, after, serial))
            .chain(table_items_after_key(&self.owners.leases, OWNERSHIP_ITEM_CONVERTER, after, owned_lease))
            .chain(trailing.filter_map(|(place, item)| Some((place, item?))))
            .chain(table_items_after_key(&self.marked_leases, MARKED_LEASE_ITEM_CONVERTER, after, marked_lease))
    }

    /// Returns the items that differ from `before`, in order, with `None` for a removed item. The
    /// cost depends on the number of changes, not on the size of the store.
    pub fn changes<'a>(&'a self, before: &'a Mvcc) -> impl Iterator<Item = (ItemKey, Option<Item>)> + 'a {
        let base = self.keyspace.base.changes(&before.keyspace.base);
        let records = self.keyspace.history.changes_since(&before.keyspace.history);
        let leading = self.leading_snapshot_items().into_iter().zip(before.leading_snapshot_items());
        let trailing = self.trailing_snapshot_items().into_iter().zip(before.trailing_snapshot_items());
        base.map(|(key, item)| (key.into(), item.map(Item::Base)))
            .chain(leading.filter_map(|(now, before)| (now != before).then_some(now)))
            .chain(records.map(|(position, version)| (ItemKey::Record(position), version.map(record_to_snapshot_item))))
            .chain(changed_table_items(&before.keyspace.deleted, &self.keyspace.deleted, TOMBSTONE_ITEM_CONVERTER))
            .chain(changed_table_items(&before.leases, &self.leases, LEASE_ITEM_CONVERTER))
            .chain(changed_table_items(
                &before.remembered.requests,
                &self.remembered.requests,
                IDEMPOTENCY_ITEM_CONVERTER,
            ))
            .chain(changed_table_items(&before.owners.leases, &self.owners.leases, OWNERSHIP_ITEM_CONVERTER))
            .chain(trailing.filter_map(|(now, before)| (now != before).then_some(now)))
            .chain(changed_table_items(&before.marked_leases, &self.marked_leases, MARKED_LEASE_ITEM_CONVERTER))
    }

    /// Loads one snapshot item. Items may arrive in any order. An item whose type does not match
    /// its key is ignored.
    pub(super) fn load_snapshot_item(&mut self, place: ItemKey, item: Item) {
        let item = match item {
            Item::Table(item) => item,
            Item::Base(item) => return place.to_kv().map_or((), |key| self.keyspace.base.put(key, item)),
        };
        match (place, item) {
            (ItemKey::Head, TableItem::Head(head)) => (self.head, self.keyspace.counters) = (head.0, head.1),
            (ItemKey::Users, TableItem::Users(users)) => {
                self.set_users(Arc::unwrap_or_clone(users).with_roles(self.users.roles.clone()));
            }
            (ItemKey::Roles, TableItem::Roles(roles)) => self.set_users(Users::clone(&self.users).with_roles(roles)),
            (ItemKey::Record(position), TableItem::Record(record)) if record.mod_revision == position.revision => {
                drop(self.keyspace.insert(position, Arc::unwrap_or_clone(record)))
            }
            (ItemKey::Deleted(key), TableItem::Deleted(ver)) => self.keyspace.insert_tombstone(key, ver),
            (ItemKey::Lease(id), TableItem::Lease(lease)) => drop(self.leases.insert(id, lease)),
            (ItemKey::MarkedLease(id), TableItem::Lease(lease)) => drop(self.marked_leases.insert(id, lease)),
            (ItemKey::Remembered(serial), TableItem::Remembered(request)) => self.remembered.insert(serial, request),
            (ItemKey::Ownership(id), TableItem::Ownership(ownership)) => self.owners.set(id, ownership),
            (ItemKey::AgeReport, TableItem::AgeReport(report)) => self.age_report = Some(report),
            (ItemKey::Quotas, TableItem::Quotas(quotas)) => self.quotas = quotas,
            (ItemKey::Labels, TableItem::Labels(labels)) => self.labels = labels,
            (ItemKey::Alarms, TableItem::Alarms(alarms)) => self.alarms = alarms,
            (ItemKey::Spared, TableItem::Spared(exempt_write)) => self.keyspace.exempt_write = Some(exempt_write),
            _ => {}
        }
    }
}
