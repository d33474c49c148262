//! Exports the store's state, including its history, as an etcd snapshot.

use super::messages::{KeyValue, Lease, Permission, Role, User, UserOptions};
use super::{COMPACTION_REVISION_KEYS, EXTRA_STATE_BUCKET, EtcdModificationCounters, ExtraStoreState};
use crate::service::backup::bbolt::{FileLayout, Writer};
use paxos_consensus::machine::StateMachine;
use paxos_store::{Account, Item, ItemKey, KeyAccessKind, KeyRange, Mvcc, ROOT_NAME, Revision, TableItem};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

/// A state that is ready to be written as an etcd snapshot.
pub(crate) struct EtcdSnapshotExport {
    store: Mvcc,
    settings: BTreeMap<String, u64>,
    is_guarded: bool,
    layout: FileLayout,
}

/// Encodes a key of etcd's `key` bucket: a revision, and the `index` of a change within that
/// revision.
fn encode_revision_key(revision: Revision, index: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &index.to_be_bytes()].concat()
}

fn etcd_permission(keys: &KeyRange, access: KeyAccessKind) -> Permission {
    Permission { kind: access as i32, key: keys.key.to_vec(), end: keys.end.to_vec() }
}

/// Converts an item of the store to an etcd key-value record. Returns `None` if the item is not the
/// record of a key. A key that was written before the store had revisions gets revision 1.
fn to_etcd_record(item: (ItemKey, Item)) -> Option<KeyValue> {
    match item {
        (ItemKey::Key(key), Item::Base(entry)) if !entry.val.is_empty() => {
            let key = key.as_bytes().into();
            let value = entry.val.as_bytes().into();
            Some(KeyValue { key, create_revision: 1, mod_revision: 1, version: 1, value, lease: 0 })
        }
        (_, Item::Table(TableItem::Record(record))) => {
            let paxos_store::Record { create_revision, mod_revision, version, lease, .. } = *record;
            let key = record.key.to_vec();
            let value = record.value.to_vec();
            Some(KeyValue { key, create_revision, mod_revision, version, value, lease })
        }
        _ => None,
    }
}

impl EtcdSnapshotExport {
    /// Computes the layout of the snapshot, which scans the whole state. `is_guarded` says that the
    /// node refuses strangers even while permissions are not enforced.
    pub(crate) fn new(
        store: Mvcc,
        settings: BTreeMap<String, u64>,
        is_guarded: bool,
    ) -> io::Result<EtcdSnapshotExport> {
        let export = EtcdSnapshotExport { store, settings, is_guarded, layout: FileLayout::default() };
        Ok(EtcdSnapshotExport { layout: export.write(io::sink())?, ..export })
    }

    /// Returns the length of the file in bytes, without the trailing SHA-256.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.layout.file_bytes()
    }

    pub(crate) fn write(&self, output: impl Write) -> io::Result<FileLayout> {
        let mut file = Writer::new(output, self.layout)?;
        let store = &self.store;
        let last_write = self.write_keys(&mut file)?;
        for compaction_key in COMPACTION_REVISION_KEYS.into_iter().filter(|_| store.compacted() > 0) {
            file.put(compaction_key, encode_revision_key(store.compacted(), 0))?;
        }
        file.finish_bucket("meta")?;
        for (key, lease) in
            BTreeMap::from_iter(store.leases().map(|(id, it)| (id.to_be_bytes(), Lease { id, ttl: it.ttl })))
        {
            file.put(key, lease.encode_to_vec())?;
        }
        file.finish_bucket("lease")?;
        let users = store.users();
        let changes = EtcdModificationCounters {
            last_write,
            auth_revision: users.version().max(1),
            is_enforced: users.are_enforced(),
        };
        file.put("authEnabled", [changes.is_enforced.into()])?;
        file.put("authRevision", changes.auth_revision.to_be_bytes())?;
        file.finish_bucket("auth")?;
        self.write_users(&mut file)?;
        let accounts = users.all().iter().map(|user| user.account.clone().into());
        let roles = (&**users.roles()).into();
        let extra_state = ExtraStoreState {
            changes,
            floor: store.floor(),
            settings: self.settings.clone(),
            users: accounts.collect(),
            roles,
            protected: self.is_guarded && !users.are_enforced(),
        };
        file.put("state", serde_json::to_vec(&extra_state)?)?;
        let all = KeyRange::all();
        let with_other_ver =
            store.records_with_deleted(&all).filter(|record| record.ver != record.version.unsigned_abs());
        for (count, record) in (0_u64..).zip(with_other_ver) {
            file.put(
                [&b"v"[..], &count.to_be_bytes()].concat(),
                [&record.ver.to_be_bytes()[..], &record.key].concat(),
            )?;
        }
        file.finish_bucket(EXTRA_STATE_BUCKET)?;
        // etcdutl 3.5 requires these buckets to exist.
        ["alarm", "cluster", "members", "members_removed"].into_iter().try_for_each(|name| file.finish_bucket(name))?;
        file.finish()
    }

    /// Writes the `key` bucket, and returns the revision of its last record.
    fn write_keys(&self, file: &mut Writer<impl Write>) -> io::Result<Revision> {
        let mut last = 0;
        let mut index = 0;
        for record in self.store.items(None).filter_map(to_etcd_record) {
            index = if std::mem::replace(&mut last, record.mod_revision) == last { index + 1 } else { 0 };
            let mut key = encode_revision_key(last, index);
            if record.version == 0 {
                key.push(b't');
                file.put(key, KeyValue { key: record.key, ..KeyValue::default() }.encode_to_vec())?;
            } else {
                file.put(key, record.encode_to_vec())?;
            }
        }
        // etcdutl takes the store's revision from the last record in the bucket. If the store's
        // revision is higher than that, append an empty record with this revision, as etcdutl
        // itself does to raise the revision.
        if self.store.revision() > last.max(1) {
            file.put(encode_revision_key(self.store.revision(), 0), [])?;
        }
        file.finish_bucket("key").map(|()| last)
    }

    /// Writes the users and roles. etcd grants permissions only through roles, so a user's own
    /// permissions become a role `paxos:NAME`. A user's tokens are left out of these buckets,
    /// because they cannot be converted to etcd passwords.
    fn write_users(&self, file: &mut Writer<impl Write>) -> io::Result<()> {
        let users = self.store.users();
        let of_role = |role: &paxos_store::Role| {
            Vec::from_iter(role.grants.iter().map(|it| etcd_permission(&it.keys, it.access)))
        };
        let mut roles = BTreeMap::from_iter(users.roles().roles.iter().map(|it| (it.name.to_string(), of_role(it))));
        for Account { name, permissions, .. } in users.all().iter().map(|user| &user.account) {
            let holder = users.roles().holder(name).cloned().unwrap_or_default();
            let mut held = BTreeSet::from_iter(holder.roles.iter().map(|role| role.to_string()));
            let mut granted = BTreeMap::new();
            for user_permission in permissions {
                match user_permission {
                    paxos_store::Permission::Read(prefix) => {
                        _ = granted.entry(KeyRange::prefix(prefix.as_bytes())).or_insert(KeyAccessKind::Read)
                    }
                    paxos_store::Permission::Write(prefix) => {
                        _ = granted.insert(KeyRange::prefix(prefix.as_bytes()), KeyAccessKind::ReadWrite)
                    }
                    paxos_store::Permission::Admin => _ = held.insert(ROOT_NAME.into()),
                    _ => {}
                }
            }
            if !granted.is_empty() {
                let mut role = format!("paxos:{name}");
                while roles.contains_key(&role) {
                    role.push('+');
                }
                roles.insert(
                    role.clone(),
                    granted.iter().map(|(keys, access)| etcd_permission(keys, *access)).collect(),
                );
                held.insert(role);
            }
            let password = holder.password.map(|hash| hash.expose_secret().to_vec()).unwrap_or_default();
            let options = Some(UserOptions { no_password: holder.has_no_password });
            let user = User {
                name: name.as_bytes().into(),
                password,
                roles: held.into_iter().map(Vec::from).collect(),
                options,
            };
            file.put(name.as_bytes(), user.encode_to_vec())?;
        }
        file.finish_bucket("authUsers")?;
        for (name, permissions) in roles {
            file.put(name.clone(), Role { name: name.into(), permissions }.encode_to_vec())?;
        }
        file.finish_bucket("authRoles")
    }
}
