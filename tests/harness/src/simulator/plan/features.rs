//! The clients of a run, and the steps of its operator.

use super::Binary;
use crate::random::Random;
use crate::workload::revisions::Mix;

/// Clients that write large values.
#[derive(Clone, Copy, Debug)]
pub struct Bulk {
    pub clients: u64,
    pub value_bytes: u64,
    /// The rate of all of them together.
    pub bytes_per_second: u64,
    /// Whether they write new keys until the store is full. Otherwise they overwrite a few.
    pub fills_store: bool,
    /// The chance in percent that a client deletes its keys after the store has refused one.
    pub delete_percent: u64,
    /// Whether they write at the leader. Otherwise they soon all wait for a slow member, which
    /// then does not fall behind.
    pub writes_at_leader: bool,
}

impl Bulk {
    /// Draws clients that write faster than a slow link carries, and do not fill the store.
    pub(super) fn draw_overwriting(random: &mut Random) -> Bulk {
        Bulk {
            clients: *random.pick(&[1, 6]),
            value_bytes: *random.pick(&[4_000, 30_000, 200_000]),
            bytes_per_second: 400_000,
            fills_store: false,
            delete_percent: 0,
            writes_at_leader: true,
        }
    }
}

/// The clients whose requests are generated.
#[derive(Clone, Copy, Debug)]
pub struct Requests {
    /// The longest usual pause between two batches of calls.
    pub pause_ms_max: u64,
    pub value_bytes_max: u64,
    /// Then the native API needs base64.
    pub has_binary_values: bool,
    pub compacts: bool,
    /// How often a backup or a snapshot is taken when its turn comes.
    pub backup_percent: u64,
    /// The numbers of streams that are open at a time.
    pub watchers: u64,
    pub renewers: u64,
}

impl Requests {
    pub(super) fn draw(random: &mut Random) -> Requests {
        let (value_bytes_max, pause_ms_max) =
            *random.pick(&[(40, 100), (40, 300), (40, 1000), (5000, 100), (20_000, 300), (600_000, 1000)]);
        Requests {
            pause_ms_max,
            value_bytes_max,
            has_binary_values: random.percent(30),
            compacts: random.percent(30),
            backup_percent: *random.pick(&[0, 20, 100]),
            watchers: *random.pick(&[1, 2, 4, 8]),
            renewers: *random.pick(&[0, 1, 3]),
        }
    }

    pub fn has_large_values(self) -> bool {
        self.value_bytes_max > 100_000
    }
}

/// A step of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    AddVoter,
    /// Adds a learner, and promotes it a little later.
    AddLearner,
    Remove,
    /// Removes a member while it is off, and then starts it again.
    RemoveAndReturn,
    /// A member loses its disk, and starts again on an empty one. Then it is replaced.
    LoseDisk,
    MoveLeader,
    ChangeSetting,
}

/// A mistake of the operator. Only a member that knows the right disks can detect a wrong one, so
/// accidents happen after the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accident {
    /// A majority starts on empty disks, perhaps while the others are down, and later gets its own
    /// disks back.
    DisksNotMounted,
    /// A member starts on a copy of its disk that was taken while it ran or was down. Its peers
    /// repair it if they can. Otherwise it gets its own disk back.
    OldCopy,
    /// A member of `node` loses its disk, and its peers are told to admit its next one.
    DiskReplaced,
    /// One of three members is down, and another is to be removed. That must be refused.
    RemovalBesideOutage,
}

/// The clients of a run.
#[derive(Clone, Debug, Default)]
pub struct Features {
    /// The number of clients of the versioned keys under `/kvstore/`.
    pub key_clients: u64,
    /// The clients of transactions, watches, leases and compaction.
    pub revisions: Option<Mix>,
    pub grpc_percent: u64,
    pub pause_factor: u32,
    pub users: bool,
    pub lock_clients: u64,
    pub requests: Option<Requests>,
    /// Whether each write of a counter is followed by reads at other members.
    pub fresh_reads: bool,
    /// Whether a client writes many keys once each, and waits for the answers through all faults.
    pub single_writes: bool,
    /// Whether a client sends each write to two members, and retries it until it is answered.
    pub retries: bool,
    pub long_polls: bool,
    /// Whether each member has a client that renews many leases on one stream, and must lose none.
    /// Only disks may have faults then.
    pub sessions: bool,
    /// Whether a client injects a fault whenever its lease is about to expire.
    pub faults_at_expiry: bool,
    /// Whether the leader fails once before all other faults, to time the failover.
    pub timed_failover: bool,
    pub monitoring: bool,
    pub bulk: Option<Bulk>,
    /// Whether snapshots are taken, and the run ends with a restore and a recovery.
    pub backups: bool,
    pub changes: Vec<Change>,
    pub accident: Option<Accident>,
}

impl Features {
    pub(super) fn draw(random: &mut Random, binary: Binary) -> Features {
        let mut count = |percent, most: u64| if random.percent(percent) { random.within(1..most + 1) } else { 0 };
        let key_clients = count(if binary == Binary::PaxosEtcd { 35 } else { 100 }, 4);
        let mix = Mix {
            writers: count(100, 3),
            watchers: count(60, 3),
            lease_holders: count(50, 3),
            compacts: count(50, 1) > 0,
        };
        let lock_clients = 2 * count(30, 2);
        let changes = [
            Change::AddVoter,
            Change::AddLearner,
            Change::Remove,
            Change::RemoveAndReturn,
            Change::LoseDisk,
            Change::MoveLeader,
            Change::ChangeSetting,
        ];
        let changes = (0..count(50, 4)).map(|_| *random.pick(&changes)).collect();
        let bulk = random.percent(40).then(|| {
            let fills_store = random.percent(50);
            Bulk {
                clients: *random.pick(&[1, 6, 24]),
                value_bytes: *random.pick(&[4_000, 30_000, 200_000, 200_000, 500_000]),
                bytes_per_second: if fills_store { random.within(500_000..2_000_000) } else { 400_000 },
                fills_store,
                delete_percent: *random.pick(&[0, 10]),
                writes_at_leader: false,
            }
        });
        Features {
            key_clients,
            revisions: random.percent(70).then_some(mix),
            grpc_percent: *random.pick(&[0, 50, 100, 100]),
            pause_factor: *random.pick(&[3, 10, 10, 30]),
            users: random.percent(30),
            lock_clients,
            requests: random.percent(70).then(|| Requests::draw(random)),
            fresh_reads: random.percent(30),
            single_writes: random.percent(50),
            retries: random.percent(30),
            long_polls: random.percent(30),
            timed_failover: random.percent(30),
            sessions: false,
            faults_at_expiry: false,
            monitoring: random.percent(40),
            bulk,
            backups: random.percent(30),
            changes,
            accident: Accident::draw(random),
        }
    }

    /// Draws only clients that are cheap, and that notice a wrong election.
    pub(super) fn draw_few(random: &mut Random) -> Features {
        let mix = Mix { writers: 1, watchers: 1, lease_holders: 2, compacts: false };
        Features {
            key_clients: random.below(3),
            revisions: random.percent(20).then_some(mix),
            grpc_percent: 100,
            pause_factor: 10,
            fresh_reads: true,
            single_writes: true,
            retries: random.percent(70),
            long_polls: random.percent(20),
            requests: random.percent(60).then(|| Requests::draw(random)),
            timed_failover: random.percent(30),
            accident: Accident::draw(random),
            ..Features::default()
        }
    }

    pub fn has_large_values(&self) -> bool {
        self.bulk.is_some() || self.requests.is_some_and(Requests::has_large_values)
    }
}

impl Accident {
    fn draw(random: &mut Random) -> Option<Accident> {
        let all = [Accident::DisksNotMounted, Accident::OldCopy, Accident::DiskReplaced, Accident::RemovalBesideOutage];
        random.percent(50).then(|| *random.pick(&all))
    }
}
