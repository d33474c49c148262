//! Generates every kind of command and read from small domains, for searches and for seeded runs.
//!
//! Revisions, versions, leases and credentials are taken from the store's present state, so that
//! most commands have an effect.

mod choices;

pub use choices::Choices;

use super::requests::{credentials, legacy_write, password};
use crate::properties::effect::digest;
use choices::variants;
use paxos_consensus::kv::{Entry, FLOOR_MAX, VERSION_MAX};
use paxos_consensus::machine::StateMachine;
use paxos_store::limits::{JUMP_MAX, TTL_MAX};
#[allow(clippy::wildcard_imports, reason = "it makes a value of nearly every type")]
use paxos_store::*;
use std::sync::Arc;

/// The variants of requests, of maintenance, and of the other commands.
pub fn kinds() -> Vec<&'static str> {
    let others = variants::<Command>().iter().filter(|kind| !["Call", "Maintain", "Write"].contains(kind));
    variants::<Request>().iter().chain(variants::<Maintenance>()).chain(others).copied().collect()
}

/// Every command within `distance` that `callers` may send to `store`.
pub fn all_commands(store: &Mvcc, callers: &[&str], distance: usize) -> Vec<Command> {
    let of_kind = |kind| Choices::all(distance, |choices| Generator::new(choices, store, callers).command(kind));
    kinds().into_iter().flat_map(of_kind).map(|(command, _)| command).collect()
}

/// Every read of `store` within `distance`.
pub fn all_reads(store: &Mvcc, distance: usize) -> Vec<Read> {
    let reads = Choices::all(distance, |choices| Generator::new(choices, store, &[]).read());
    reads.into_iter().map(|(read, _)| read).collect()
}

/// A command of any kind and distance. `choose` must have a seed.
pub fn random_command(choose: &mut Choices, store: &Mvcc, callers: &[&str]) -> Command {
    let drawn = Vec::from_iter(kinds().into_iter().filter(|kind| *kind != "RenewAndMark"));
    let kind = match if choose.sometimes() { "Txn" } else { choose.any(&drawn) } {
        // The two kinds of renewal share one draw, so that a seed keeps its run at every level.
        "Renew" if store.level() >= FEATURE_LEVEL_5 && store.last_serial() % 2 == 1 => "RenewAndMark",
        kind => kind,
    };
    Generator::new(choose, store, callers).command(kind)
}

fn missing(variant: &str) -> ! {
    panic!("the generator lacks the variant {variant}")
}

pub(super) struct Generator<'a> {
    choose: &'a mut Choices,
    store: &'a Mvcc,
    /// The users who usually send the requests. Other callers are rare.
    callers: &'a [&'a str],
    /// The index of the list element being generated. It shifts the usual values, so that the
    /// elements differ.
    position: usize,
    /// Whether calls usually have an idempotency key.
    pub(super) is_keyed: bool,
    /// The number of numbered keys, such as `a17`, in addition to the fixed keys.
    pub(super) more_keys: usize,
    /// Whether to generate longer lists, and numbers and names that differ from others only in
    /// part.
    pub(super) is_wide: bool,
}

impl<'a> Generator<'a> {
    pub(super) fn new(choose: &'a mut Choices, store: &'a Mvcc, callers: &'a [&'a str]) -> Self {
        Generator { choose, store, callers, position: 0, is_keyed: false, more_keys: 0, is_wide: false }
    }

    /// Chooses one of `all`. The first is the usual value, and the others are near values.
    fn near<T: Clone>(&mut self, all: &[T]) -> T {
        all[(self.choose.below(all.len(), 1) + self.position) % all.len()].clone()
    }

    fn pick<T: Clone>(&mut self, near: &[T], rare: &[T]) -> T {
        if self.choose.rarely() { self.choose.any(rare) } else { self.near(near) }
    }

    fn repeat<T>(&mut self, length: usize, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let first = self.position;
        let more = if self.is_wide && self.choose.rarely() { 3 } else { 0 };
        let all = Vec::from_iter((first..first + length + more).map(|position| {
            self.position = position;
            make(self)
        }));
        self.position = first;
        all
    }

    /// Generates a list. It usually has two elements, because many bugs do not affect the first.
    fn list<T>(&mut self, make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let length = [2, 1, 3, 0][self.choose.below(4, 1)];
        self.repeat(length, make)
    }

    /// Usually 0. In a wide run, sometimes 2^32, which a 32-bit integer would truncate to 0.
    fn high_bit(&mut self) -> u64 {
        u64::from(self.is_wide && self.choose.below(6, 0) == 0) << 32
    }

    /// `text`, or in a wide run a similar one.
    fn similar(&mut self, text: &str) -> Arc<str> {
        match self.is_wide && self.choose.sometimes() {
            true => self.choose.any(&[text.to_uppercase(), text.repeat(2), format!("{text} ")]).into(),
            false => text.into(),
        }
    }

    fn number(&mut self, near: &[i64]) -> i64 {
        self.pick(near, &[i64::MIN, -1, 0, JUMP_MAX, i64::MAX]).saturating_add_unsigned(self.high_bit())
    }

    fn unsigned(&mut self, near: &[u64]) -> u64 {
        self.pick(near, &[0, u64::MAX]).saturating_add(self.high_bit())
    }

    fn revision(&mut self) -> Revision {
        let now = self.store.revision();
        let oldest = self.store.compacted().max(1);
        self.number(&[now - 1, now, now + 1, oldest, oldest - 1, oldest.midpoint(now)])
    }

    fn text_key(&mut self) -> Arc<str> {
        if self.more_keys > 0 && !self.choose.sometimes() {
            return format!("a{}", self.choose.below(self.more_keys, 0)).into();
        }
        self.pick(&["a", "b", "c", "ab"], &["a\0", "é"]).into()
    }

    fn key(&mut self) -> Bytes {
        if self.is_wide && self.choose.rarely() {
            return ("a".repeat(600) + &self.similar("b")).as_str().into();
        }
        match self.choose.rarely() {
            true => self.choose.any(&[&b""[..], b"\0", b"a\xff", b"\xff", b"\xc3"]).into(),
            false => self.text_key().into(),
        }
    }

    pub(super) fn keys(&mut self) -> KeyRange {
        let key = self.key();
        match self.choose.sometimes().then(|| self.choose.below(3, 0)) {
            None if self.choose.rarely() => KeyRange { key, end: self.key() },
            None => KeyRange::one(key),
            Some(0) => KeyRange::prefix(&key),
            Some(1) => KeyRange { key, end: "d".into() },
            Some(_) => KeyRange { key, end: "\0".into() },
        }
    }

    fn value(&mut self) -> Bytes {
        self.pick(&[&b"y"[..], b"x", b""], &[b"\xfe\0", &[b'z'; 300]]).into()
    }

    fn ver(&mut self, key: &Bytes) -> u64 {
        let now = self.store.get(key).ver + self.high_bit();
        self.pick(&[now + 1, now + 2, now], &[0, 1, FLOOR_MAX + 1, VERSION_MAX, VERSION_MAX + 1, u64::MAX])
    }

    fn lease(&mut self) -> LeaseId {
        self.number(&Vec::from_iter(self.store.leases().map(|(id, _)| id).chain([7])))
    }

    fn ttl(&mut self) -> i64 {
        self.pick(&[9, 3], &[i64::MIN, 0, 1, TTL_MAX, TTL_MAX + 1])
    }

    fn range(&mut self) -> Range {
        use SortTarget::{Create, Key, Mod, Value, Version};
        let mut range = Range::of(self.keys());
        range.revision = if self.choose.sometimes() { self.revision() } else { 0 };
        if self.choose.sometimes() {
            range.keys = self.near(&[KeyRange::all(), range.keys]);
            range.limit = self.number(&[1, 2, 0]);
            range.sort_order = self.near(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]);
            range.sort_target = self.near(&[Key, Version, Create, Mod, Value]);
            range.keys_only = self.choose.sometimes();
            range.count_only = self.choose.rarely();
            [range.min_mod_revision, range.max_mod_revision, range.min_create_revision, range.max_create_revision] =
                [(); 4].map(|()| if self.choose.sometimes() { self.revision() } else { 0 });
        }
        range
    }

    fn compare(&mut self) -> Compare {
        let target = match self.near(variants::<Target>()) {
            "Version" => Target::Version(self.number(&[0, 1, 2])),
            "Create" => Target::Create(self.revision()),
            "Mod" => Target::Mod(self.revision()),
            "Lease" => Target::Lease(self.lease()),
            "Value" => Target::Value(self.value()),
            other => missing(other),
        };
        let relation = self.near(&[Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]);
        Compare { keys: self.keys(), relation, target }
    }

    fn operation(&mut self, depth: u32) -> Operation {
        match self.choose.any(variants::<Operation>()) {
            "Range" => Operation::Range(Box::new(self.range())),
            "Delete" => Operation::Delete(Delete { keys: self.keys(), previous: !self.choose.sometimes() }),
            "Txn" if depth < 3 && self.choose.sometimes() => Operation::Txn(Box::new(self.txn(depth + 1))),
            // Nesting must add to the distance, or it would never end. A put with a lease need not.
            kind @ ("Put" | "Txn") => {
                let ignore_value = self.choose.sometimes();
                let ignore_lease = kind == "Put" && self.choose.sometimes();
                let value = if ignore_value && !self.choose.rarely() { Bytes::default() } else { self.value() };
                let lease = if kind == "Txn" || ignore_lease && self.choose.rarely() { self.lease() } else { 0 };
                let key = self.key();
                let previous = !self.choose.sometimes();
                Operation::Put(Put { key, value, lease, previous, ignore_value, ignore_lease })
            }
            other => missing(other),
        }
    }

    fn txn(&mut self, depth: u32) -> Txn {
        let [compare_count, success_count, failure_count] = match self.choose.rarely() {
            true => self.choose.any(&[[0, 0, 0], [2, 0, 0], [1, 1, 1], [1, 0, 2]]),
            false => [[0, 1, 0], [0, 2, 0], [1, 0, 1]][self.choose.below(3, 1)],
        };
        let success = self.repeat(success_count, |this| this.operation(depth));
        let failure = self.repeat(failure_count, |this| this.operation(depth));
        Txn { compares: self.repeat(compare_count, Self::compare), success, failure }
    }

    fn write(&mut self) -> Write {
        let key = self.key();
        let [one_of, none_of] = [(); 2].map(|()| {
            self.choose.sometimes().then(|| match self.choose.any(variants::<Versions>()) {
                "Any" => Versions::Any,
                "Listed" => Versions::Listed(self.list(|this| this.ver(&key))),
                other => missing(other),
            })
        });
        let lease = match self.choose.any(variants::<WithLease>()) {
            "None" => WithLease::None,
            "Existing" => WithLease::Existing(self.lease()),
            "New" => WithLease::New(self.ttl()),
            other => missing(other),
        };
        Write { value: self.value(), ver: self.choose.sometimes().then(|| self.ver(&key)), key, lease, one_of, none_of }
    }

    fn user(&mut self) -> Arc<str> {
        let name = self.pick(&["u", "new", "root", "v", "alice"], &["", "u/1", "a node"]);
        self.similar(name)
    }

    fn role(&mut self) -> Arc<str> {
        self.pick(&["r", "new", "s", "root"], &["", "u"]).into()
    }

    fn token(&mut self) -> Arc<str> {
        let hash = self.near(&["t3", "t2", "t"]);
        self.similar(hash)
    }

    fn password(&mut self) -> Option<PasswordHash> {
        self.near(&[Some("new"), Some("u"), None]).and_then(password)
    }

    fn secret(&mut self) -> Arc<str> {
        self.pick(&["s"], &[""]).into()
    }

    fn permissions(&mut self) -> Vec<Permission> {
        self.list(|this| {
            let text =
                this.pick(&["write:b", "read:a", "admin", "write:a"], &["health", "read:", "write:", "write:a1"]);
            text.parse().expect("a permission")
        })
    }

    fn grant(&mut self) -> Grant {
        Grant { keys: self.keys(), access: self.near(&KeyAccessKind::ALL) }
    }

    fn user_change(&mut self) -> UserChange {
        match self.choose.any(variants::<UserChange>()) {
            "Set" => {
                let token = match self.choose.any(variants::<TokenChange>()) {
                    "KeepOr" => TokenChange::KeepOr(self.token()),
                    "Replace" => TokenChange::Replace(self.token()),
                    "Add" => TokenChange::Add(self.token()),
                    "DropOld" => TokenChange::DropOld,
                    "None" => TokenChange::None,
                    other => missing(other),
                };
                let permissions = self.choose.sometimes().then(|| self.permissions());
                UserChange::Set { name: self.user(), permissions, token }
            }
            "Remove" => UserChange::Remove(self.user()),
            "RemoveAll" => UserChange::RemoveAll,
            "Enforce" => UserChange::Enforce(self.near(&[false, true])),
            other => missing(other),
        }
    }

    fn role_change(&mut self) -> RoleChange {
        match self.choose.any(variants::<RoleChange>()) {
            "AddUser" => RoleChange::AddUser(self.user(), self.password()),
            "RemoveUser" => RoleChange::RemoveUser(self.user()),
            "SetPassword" => RoleChange::SetPassword(self.user(), self.password()),
            "GiveRole" => RoleChange::GiveRole(self.user(), self.role()),
            "TakeRole" => RoleChange::TakeRole(self.user(), self.role()),
            "AddRole" => RoleChange::AddRole(self.role()),
            "RemoveRole" => RoleChange::RemoveRole(self.role()),
            "Grant" => RoleChange::Grant(self.role(), self.grant()),
            "Revoke" => RoleChange::Revoke(self.role(), self.keys()),
            "Enforce" => RoleChange::Enforce(self.near(&[false, true])),
            other => missing(other),
        }
    }

    fn record(&mut self) -> Record {
        let key = self.key();
        let deleted = Record { ver: self.ver(&key), key, ..Record::default() };
        if self.choose.sometimes() {
            return deleted;
        }
        let oldest = self.store.compacted();
        let mod_revision = self.pick(&[oldest - 1], &[oldest, 0, i64::MAX]);
        let lease = if self.choose.sometimes() { 0 } else { self.lease() };
        let create_revision = 1 + self.high_bit() as i64;
        let version = 2 + self.high_bit() as i64;
        Record { value: self.value(), create_revision, mod_revision, version, lease, ..deleted }
    }

    fn restore(&mut self) -> Restore {
        match self.choose.any(variants::<Restore>()) {
            "Begin" => Restore::Begin { revision: self.number(&[5]), clock: self.number(&[0]) },
            "Leases" => Restore::Leases(self.list(|this| (this.lease(), this.ttl()))),
            "Floor" => Restore::Floor(self.unsigned(&[3, 1])),
            "Records" => Restore::Records(self.list(Self::record)),
            "Entries" => Restore::Entries(self.list(|this| {
                let key = this.text_key();
                Entry { ver: this.ver(&key.clone().into()), key, val: this.near(&["y", "x", ""]).into() }
            })),
            kind @ ("Users" | "Roles") => {
                let accounts = self.list(|this| {
                    let permissions =
                        if this.choose.sometimes() { this.permissions() } else { vec![Permission::Admin] };
                    let tokens = if this.choose.sometimes() { this.list(Self::token) } else { Vec::new() };
                    Account { name: this.user(), permissions, tokens }
                });
                let enforced = self.choose.sometimes();
                let secret = self.secret();
                match kind {
                    "Users" => Restore::Users { accounts, enforced, secret },
                    _ => Restore::Roles { roles: self.roles(&accounts).into(), accounts, enforced, secret },
                }
            }
            other => missing(other),
        }
    }

    /// Generates the roles of a backup. Usually each of its `accounts` holds them all.
    fn roles(&mut self, accounts: &[Account]) -> Roles {
        let grants = self.list(Self::grant);
        let roles = self.list(|this| Role { name: this.role(), grants: grants.clone() });
        let mut holders = Vec::from_iter(accounts.iter().skip(self.choose.sometimes().into()).map(|account| {
            let all = roles.iter().map(|role| role.name.clone()).collect();
            let roles = if self.choose.sometimes() { self.list(Self::role) } else { all };
            let has_no_password = self.choose.sometimes();
            let serial = self.high_bit();
            UserRolesAndPassword {
                name: account.name.clone(),
                roles,
                has_no_password,
                password: self.password(),
                serial,
            }
        }));
        if !self.choose.rarely() {
            holders.sort();
        }
        Roles { roles, holders }
    }

    pub(super) fn caller(&mut self) -> Caller {
        if !self.choose.rarely() {
            return credentials(self.store, self.near(self.callers));
        }
        match self.choose.any(variants::<Caller>()) {
            "Anonymous" => Caller::Anonymous,
            "Token" => Caller::Token(self.token()),
            "Certificate" => Caller::Certificate(self.user()),
            "Node" => Caller::Node,
            "Login" => Caller::Login(self.user(), self.unsigned(&[2])),
            "Founder" => Caller::InitialMember,
            other => missing(other),
        }
    }

    fn maintenance(&mut self, kind: &str) -> Maintenance {
        let newest = self.store.last_serial();
        let oldest = self.store.oldest_remembered().unwrap_or(1);
        match kind {
            "Expire" => Maintenance::Expire(self.list(|this| {
                let lease = this.lease();
                let serial = this.store.lease(lease).map_or(1, |lease| lease.serial) + this.high_bit();
                Expiry { lease, serial: [serial, serial - 1, serial + 1][this.choose.below(3, 1)] }
            })),
            "Sweep" => Maintenance::Sweep,
            "Trim" => Maintenance::Trim(self.revision()),
            "Forget" => Maintenance::Forget(self.unsigned(&[oldest, oldest - 1, newest])),
            "FirstToken" => {
                let node = self.near(&[1, 2, 3]) + self.high_bit();
                let number = self.near(&["two", "one"]).into();
                let name = if self.choose.sometimes() { self.user() } else { "root".into() };
                let hash = self.near(&["r2", "r"]).into();
                let secret = self.secret();
                let enforce = self.choose.sometimes();
                Maintenance::FirstToken(FirstToken { node, number, name, hash, secret, enforce })
            }
            "Ages" => Maintenance::Ages(
                self.list(|this| LeaseAge { serial: this.unsigned(&[newest, 1]), ms: this.high_bit() }),
            ),
            "Declare" => {
                let memory_bytes = self.near(&[Some(9), Some(5), None]);
                let request_bytes = self.near(&[Some(9), None]);
                Maintenance::Declare(self.unsigned(&[1, 2]), DeclaredNodeLimits { memory_bytes, request_bytes })
            }
            "Label" => Maintenance::Label(self.list(|this| {
                let kind = this.near(&[MemberLabelKind::Name, MemberLabelKind::PeerUrls, MemberLabelKind::ClientUrls]);
                MemberLabel { node: this.unsigned(&[1, 2]), kind, text: this.near(&["a", "b", ""]).into() }
            })),
            other => missing(other),
        }
    }

    /// A command of one of the [`kinds`].
    pub(super) fn command(&mut self, kind: &str) -> Command {
        let request = match kind {
            "Collect" => return Command::Collect { keep: self.unsigned(&[0, 1, 2]) },
            "RaiseFloor" => return Command::RaiseFloor { to: 9 },
            "Write" if self.choose.rarely() => return legacy_write(&[("a", "x", None)], false),
            "Write" => Request::Write(self.write()),
            "Txn" => Request::Txn(self.txn(1)),
            "Compact" => Request::Compact(self.revision()),
            "Grant" => Request::Grant { id: self.number(&[0, 1, 2, 7]), ttl: self.ttl() },
            "Renew" => Request::Renew(self.list(Self::lease)),
            "RenewAndMark" => Request::RenewAndMark(self.list(Self::lease)),
            "Revoke" => Request::Revoke(self.lease()),
            "Users" => Request::Users { change: self.user_change(), takes_certificates: self.choose.sometimes() },
            "SetHistory" => Request::SetHistory(self.unsigned(&[500, 3000])),
            "Restore" => Request::Restore(self.restore()),
            "LimitRequests" => {
                let operations = self.pick(&[9, 1], &[0]);
                let bytes = self.pick(&[9, 1], &[0]);
                Request::LimitRequests(RequestLimits { operations, bytes })
            }
            "Alarm" => {
                let kind = self.choose.any(&[AlarmKind::NoSpace, AlarmKind::Corrupt]);
                let alarm = Alarm { member: self.unsigned(&[1, 2]), kind };
                Request::Alarm { alarm, is_raised: self.near(&[true, false]) }
            }
            "Roles" => {
                let takes_certificates = self.choose.sometimes();
                let is_open = self.choose.sometimes();
                Request::Roles { change: self.role_change(), takes_certificates, is_open, secret: self.secret() }
            }
            _ => return self.maintenance(kind).into(),
        };
        let idempotency_key = (self.is_keyed != self.choose.rarely()).then(|| {
            // Equal checksums must imply equal requests.
            IdempotencyKey { name: (self.near(&[3, 1, 4]), self.high_bit()), checksum: digest(&request) as u32 }
        });
        // With a nonzero attempt, the reply lists all permissions that the request requires,
        // whatever its caller may do.
        Call { caller: self.caller(), attempt: self.pick(&[u64::MAX], &[0]), idempotency_key, request }.into()
    }

    pub(super) fn read(&mut self) -> Read {
        match self.choose.any(variants::<Read>()) {
            "Get" => Read::Get(self.key()),
            "Range" => Read::Range(self.range()),
            "Txn" => Read::Txn(self.txn(1)),
            "Lease" => Read::Lease { id: self.lease(), keys: !self.choose.sometimes() },
            "Leases" => Read::Leases,
            other => missing(other),
        }
    }
}
