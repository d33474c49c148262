//! Long seeded runs against the reference store. They mix all commands, on more keys than a search
//! of every sequence can have.

use super::requests::{call, change, first_token, put, set_user, txn};
use super::{Check, Found, Pair, Questions, Step, snapshot, time_is_up};
use paxos_model::kv::{self, Entry, FLOOR_MAX, Kv, VERSION_MAX};
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::limits::{JUMP_MAX, TTL_MAX};
use paxos_model::mvcc::{
    Account, Bytes, Call, Caller, Command, Compare, Delete, Expiry, IdempotencyKey, KeyRange, Maintenance, Mvcc,
    Operation, Permission, Put, Range, Read, Record, Relation, Reply, Request, Restore, SortOrder, SortTarget, Target,
    TokenChange, Txn, UserChange, Versions, WithLease, Write,
};
use std::collections::BTreeSet;

const STEPS: usize = 300;
/// In a wide run, the machine is loaded from its snapshot after so many commands.
const RESTART_EVERY: usize = 16;

/// Makes commands that mostly fit the state of `machine`.
struct Random {
    seed: u64,
    /// How many numbered keys there are beside the few odd ones.
    keys: u64,
    /// Whether lists are longer, and numbers and names have doubles that differ only in a part.
    is_wide: bool,
    machine: Mvcc,
}

impl Random {
    /// SplitMix64.
    fn below(&mut self, end: u64) -> u64 {
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.seed ^ (self.seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize].clone()
    }

    fn some<T>(&mut self, most: u64, mut make: impl FnMut(&mut Random) -> T) -> Vec<T> {
        let most = if self.is_wide && self.one_in(4) { most + 3 } else { most };
        (0..self.below(most + 1)).map(|_| make(self)).collect()
    }

    /// Mostly 0. In a wide run, also a number that a narrow integer takes for 0.
    fn high_bit(&mut self) -> u64 {
        if self.is_wide && self.one_in(6) { 1 << 32 } else { 0 }
    }

    /// `name`, or in a wide run a similar one.
    fn similar(&mut self, name: &str) -> String {
        let all = [name.into(), name.to_uppercase(), name.repeat(2), format!("{name} ")];
        if self.is_wide && self.one_in(2) { self.pick(&all) } else { name.into() }
    }

    /// Mostly `usual`, and otherwise an extreme number.
    fn or_extreme(&mut self, usual: i64) -> i64 {
        let usual = usual + self.high_bit() as i64;
        if self.one_in(12) { self.pick(&[i64::MIN, -2, -1, 0, TTL_MAX, JUMP_MAX, i64::MAX]) } else { usual }
    }

    fn small(&mut self) -> i64 {
        let usual = self.below(3) as i64;
        self.or_extreme(usual)
    }

    fn revision(&mut self) -> i64 {
        let usual = self.machine.revision() + 1 - self.below(8) as i64;
        self.or_extreme(usual)
    }

    fn rarely_revision(&mut self) -> i64 {
        if self.one_in(6) { self.revision() } else { 0 }
    }

    fn text_key(&mut self) -> String {
        if self.one_in(3) { self.pick(&["a", "a\0", "b", "é"]).into() } else { format!("a{}", self.below(self.keys)) }
    }

    fn key(&mut self) -> Bytes {
        match self.below(200) {
            180.. if self.is_wide => ("a".repeat(600) + &self.similar("b")).as_str().into(),
            0 => Bytes::default(),
            1..20 => self.pick(&[&b"\0"[..], b"a\xff", b"\xff", b"\xc3"]).into(),
            _ => self.text_key().as_str().into(),
        }
    }

    fn value(&mut self) -> Bytes {
        self.pick(&[&b""[..], b"x", b"y", b"\xfe\0", &[b'z'; 300]]).into()
    }

    fn ver(&mut self, key: &Bytes) -> u64 {
        let usual = self.machine.get(key).ver + self.below(3) + self.high_bit();
        if self.one_in(30) { self.pick(&[0, FLOOR_MAX + 1, VERSION_MAX, u64::MAX]) } else { usual }
    }

    fn lease(&mut self) -> i64 {
        let ids: Vec<i64> = self.machine.leases().map(|(id, _)| id).collect();
        if ids.is_empty() || self.one_in(8) { self.small() } else { self.pick(&ids) }
    }

    fn keys(&mut self) -> KeyRange {
        let key = self.key();
        match self.below(8) {
            0 => KeyRange { key, end: "\0".into() },
            1 => KeyRange { key, end: self.key() },
            2 | 3 => KeyRange::prefix(&key),
            _ => KeyRange::one(key),
        }
    }

    fn range(&mut self) -> Range {
        use SortTarget::{Create, Key, Mod, Value, Version};
        Range {
            keys: if self.one_in(2) { KeyRange::all() } else { self.keys() },
            limit: self.small(),
            revision: self.rarely_revision(),
            sort_order: self.pick(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]),
            sort_target: self.pick(&[Key, Version, Create, Mod, Value]),
            keys_only: self.one_in(4),
            count_only: self.one_in(8),
            min_mod_revision: self.rarely_revision(),
            max_mod_revision: self.rarely_revision(),
            min_create_revision: self.rarely_revision(),
            max_create_revision: self.rarely_revision(),
        }
    }

    fn compare(&mut self) -> Compare {
        let target = match self.below(5) {
            0 => Target::Version(self.small()),
            1 => Target::Create(self.revision()),
            2 => Target::Mod(self.revision()),
            3 => Target::Lease(self.lease()),
            _ => Target::Value(self.value()),
        };
        let relation = self.pick(&[Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]);
        Compare { keys: self.keys(), relation, target }
    }

    fn operation(&mut self, depth: u32) -> Operation {
        match self.below(10) {
            0 | 1 => Operation::Range(Box::new(self.range())),
            2 => Operation::Delete(Delete { keys: self.keys(), previous: self.one_in(2) }),
            3 if depth < 3 => Operation::Txn(Box::new(self.txn(depth + 1))),
            _ => {
                let (ignore_value, ignore_lease) = (self.one_in(16), self.one_in(16));
                let value = if ignore_value && !self.one_in(8) { Bytes::default() } else { self.value() };
                let lease = if self.one_in(4) { self.lease() } else { 0 };
                Operation::Put(Put {
                    key: self.key(),
                    value,
                    lease,
                    previous: self.one_in(2),
                    ignore_value,
                    ignore_lease,
                })
            }
        }
    }

    fn txn(&mut self, depth: u32) -> Txn {
        let [success, failure] = [3, 2].map(|most| self.some(most, |random| random.operation(depth)));
        Txn { compares: self.some(2, Random::compare), success, failure }
    }

    fn write(&mut self) -> Write {
        let key = self.key();
        let [one_of, none_of] = [8, 8].map(|rarity| {
            let all = [Versions::Any, Versions::Listed(self.some(2, |random| random.ver(&key)))];
            self.one_in(rarity).then(|| self.pick(&all))
        });
        let lease = match self.below(8) {
            0 => WithLease::New(self.small()),
            1 | 2 => WithLease::Existing(self.lease()),
            _ => WithLease::None,
        };
        Write { value: self.value(), ver: self.one_in(3).then(|| self.ver(&key)), key, lease, one_of, none_of }
    }

    fn record(&mut self) -> Record {
        let key = self.key();
        let deleted = Record { ver: self.ver(&key), key, ..Record::default() };
        if self.one_in(4) {
            return deleted;
        }
        let usual = self.machine.compacted() - self.below(6) as i64;
        let (mod_revision, lease) = (self.or_extreme(usual), if self.one_in(3) { self.lease() } else { 0 });
        let (create_revision, version) = (1 + self.high_bit() as i64, 2 + self.high_bit() as i64);
        Record { value: self.value(), create_revision, mod_revision, version, lease, ..deleted }
    }

    fn restore(&mut self) -> Restore {
        match self.below(12) {
            0 => Restore::Begin { revision: self.revision(), clock: self.small() },
            1 => Restore::Leases(self.some(3, |random| (random.small(), random.small()))),
            2 => Restore::Floor(self.below(4)),
            3 => {
                let root =
                    Account { name: "root".into(), permissions: vec![Permission::Admin], tokens: vec!["r".into()] };
                Restore::Users {
                    accounts: self.some(2, |_| root.clone()),
                    enforced: self.one_in(2),
                    secret: "s".into(),
                }
            }
            4..8 => Restore::Records(self.some(3, Random::record)),
            _ => Restore::Entries(self.some(3, |random| {
                let key = random.text_key();
                Entry { ver: random.ver(&key.as_str().into()), key: key.into(), val: random.pick(&["", "x"]).into() }
            })),
        }
    }

    fn users(&mut self) -> Request {
        let hash = self.pick(&["t", "t2"]);
        let (hash, name) = (self.similar(hash), self.similar("u"));
        let tokens = [TokenChange::KeepOr, TokenChange::Replace, TokenChange::Add].map(|make| make((*hash).into()));
        let token = self.pick(&[&tokens[..], &[TokenChange::DropOld, TokenChange::None]].concat());
        let all = ["read:", "read:a", "write:a", "write:a1", "write:b", "write:é", "health", "admin"];
        match self.below(10) {
            0 => change(UserChange::RemoveAll),
            1 => change(UserChange::Remove(name.into())),
            2 | 3 => change(UserChange::Enforce(self.one_in(2))),
            _ => set_user(&name, &self.some(3, |random| random.pick(&all)), token),
        }
    }

    fn caller(&mut self) -> Caller {
        match self.below(20) {
            0 => self.pick(&[Caller::Anonymous, Caller::Node]),
            1..4 => Caller::Certificate(self.similar("u").into()),
            4..7 => {
                let hash = self.pick(&["t", "t2"]);
                Caller::Token(self.similar(hash).into())
            }
            _ => Caller::Token("r".into()),
        }
    }

    fn expiry(&mut self) -> Expiry {
        let lease = self.lease();
        Expiry {
            lease,
            serial: self.machine.lease(lease).map_or(1, |lease| lease.serial) - self.below(2) + self.high_bit(),
        }
    }

    fn command(&mut self) -> Command {
        let request = match self.below(100) {
            0..2 => return Command::Collect { keep: self.small() as u64 },
            2..4 => return Maintenance::Sweep.into(),
            4 => return Maintenance::Trim(self.revision()).into(),
            5..8 => return Maintenance::Expire(self.some(3, Random::expiry)).into(),
            8..10 => return Maintenance::Forget(self.machine.last_serial().saturating_sub(self.below(4))).into(),
            10 => return first_token(self.pick(&["one", "two"]), self.one_in(2)),
            11..14 => Request::Compact(self.revision()),
            14..16 => Request::SetHistory(self.pick(&[0, 500, 3000, u64::MAX])),
            16..21 => Request::Grant { id: self.small(), ttl: self.small() },
            21..24 => Request::Renew(self.some(3, Random::lease)),
            24..26 => Request::Revoke(self.lease()),
            26..32 => self.users(),
            32..38 => Request::Restore(self.restore()),
            38..60 => Request::Write(self.write()),
            _ => Request::Txn(self.txn(1)),
        };
        // Equal checksums promise equal requests.
        let checksum = format!("{request:?}").bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(31) ^ u32::from(byte));
        let idempotency_key =
            self.one_in(5).then(|| IdempotencyKey { name: (self.below(12), self.high_bit()), checksum });
        Call { caller: self.caller(), attempt: self.pick(&[0, u64::MAX]), idempotency_key, request }.into()
    }

    fn questions(&mut self) -> Questions {
        let callers = vec![self.caller()];
        let ranges = vec![if self.one_in(2) { KeyRange::all() } else { self.keys() }];
        let mut reads = self.some(6, |random| Read::Range(random.range()));
        let lease = Read::Lease { id: self.lease(), keys: true };
        reads.extend([Read::Get(self.key()), Read::Txn(self.txn(1)), lease, Read::Leases]);
        Questions { callers, ranges, reads }
    }
}

/// One run. Adds its commands to `commands`, and the kinds of their results to `seen`.
fn run(seed: u64, is_wide: bool, commands: &mut Vec<Command>, seen: &mut BTreeSet<String>) -> Check {
    // With many keys, the machine's trees have several nodes.
    let keys = if seed.is_multiple_of(8) { 200 } else { 4 };
    let (mut random, mut base) = (Random { seed, keys, is_wide, machine: Mvcc::default() }, Kv::default());
    let puts = random.some(2 * keys, |random| kv::Put {
        key: random.text_key().into(),
        val: random.pick(&["", "x", "y"]).into(),
        ver: None,
    });
    base.apply(&kv::Command::Write { puts, atomic: false });
    let mut pair = Pair::raised(&base)?;
    pair.apply(&txn(Vec::from_iter((0..keys / 2).map(|n| put(&format!("a{}", 2 * n), "x")))))?;
    if is_wide {
        // Revisions and serial numbers pass this bit during the run.
        let clock = (1 << random.pick(&[31, 32, 33, 51])) - 20;
        let jump = call(Request::Restore(Restore::Begin { revision: 0, clock }));
        commands.push(jump.clone());
        pair.apply(&jump)?;
    }
    let (mut before, mut command) = (pair.clone(), Maintenance::Sweep.into());
    for _ in 0..STEPS {
        if is_wide && commands.len().is_multiple_of(RESTART_EVERY) {
            pair.machine = snapshot::reloaded(&pair.machine);
        }
        random.machine = pair.machine.clone();
        if pair.machine.is_restoring() && random.one_in(4) {
            command = super::requests::end_of_restore();
        } else if !random.one_in(12) {
            command = random.command();
        }
        commands.push(command.clone());
        if let Reply::Returned(returned) = pair.apply(&command)? {
            let text = returned.result.as_ref().map_or_else(|error| format!("{error:?}"), |it| format!("{it:?}"));
            seen.extend(text.split(['(', ' ']).next().map(String::from));
            seen.extend(returned.repeated.then(|| "repeated".into()));
        }
        if random.one_in(if keys > 4 { 50 } else { 10 }) {
            pair.inspect(&before, &random.questions())?;
            before = pair.clone();
        }
    }
    Ok(())
}

/// Makes a run of 300 commands with each seed. A few runs together must see every usual result.
pub fn seeded_runs(seeds: std::ops::Range<u64>) -> Found {
    runs(seeds, false)
}

/// Like [`seeded_runs`], with restarts, similar names, longer lists and larger numbers.
pub(super) fn wide_runs(seeds: std::ops::Range<u64>) -> Found {
    runs(seeds, true)
}

fn runs(seeds: std::ops::Range<u64>, is_wide: bool) -> Found {
    let (mut found, mut seen) = (Found { depth: STEPS, ..Found::default() }, BTreeSet::new());
    for seed in seeds {
        if time_is_up() {
            return found;
        }
        let mut commands = Vec::new();
        let result = run(seed, is_wide, &mut commands, &mut seen);
        (found.unique, found.generated) = (found.unique + commands.len() + 1, found.generated + commands.len());
        if let Err(why) = result {
            let restarts =
                if is_wide { format!("; a restart follows every {RESTART_EVERY} commands") } else { "".into() };
            let story = [format!("the keys of seed {seed} are written, and the level is raised to 2{restarts}")];
            return Found {
                broken: Some((story.into_iter().chain(commands.iter().map(Step::tell)).collect(), why)),
                ..found
            };
        }
    }
    let wanted = "Written Conflict ConditionFailed Txn Granted Renewed User Restored repeated Denied Compacted \
                  FutureRevision DuplicateKey KeyNotFound LeaseNotFound IdempotencyKeyReused InvalidBackup";
    let missing = wanted.split(' ').find(|kind| !seen.contains(*kind));
    Found { broken: missing.map(|kind| (vec!["all runs end".into()], format!("no run has seen `{kind}`"))), ..found }
}
