//! The files of one host: the facts that the planner gets about them, and how each step changes
//! them.

use super::actions::{Command, Fault};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::durable::Durable;
use paxos_storage::planner::{
    DataDirectoryState, EtcdFilesState, NewStoreContents, Outcome, Request, Source, Step, SurvivingStore,
};

/// A set of writes, one bit for each.
pub(super) type Writes = u8;

/// A node's store, reduced to the set of writes that it holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Disk {
    pub(super) id: u8,
    /// The disks from which this one was recovered, directly or not, one bit for each.
    pub(super) ancestors: u8,
    pub(super) data: Writes,
    /// The writes that are stored only as votes.
    pub(super) voted: Writes,
    /// The number of slots after the last write that hold a vote for a proposal that was never
    /// chosen. The next write replaces the first of these votes, in a higher ballot.
    pub(super) open_votes: u8,
    pub(super) has_peers: bool,
    pub(super) uses_seed: bool,
    /// The ID of the new store that has replaced this one.
    pub(super) retired_for: Option<u8>,
}

impl Disk {
    fn source(&self) -> Source {
        let decided = (self.data & !self.voted).count_ones().into();
        let end = self.data.count_ones().into();
        let lower = Ballot { round: 1, ..Ballot::default() };
        let higher = Ballot { round: 2, ..lower };
        let mut stored = Durable::<Kv> { decided, ..Durable::default() };
        for slot in decided..end + u64::from(self.open_votes) {
            stored.accepted.insert(slot, if slot < end { higher } else { lower });
        }
        Source::from_state(self.id.into(), &stored, self.retired_for.map(u32::from))
    }
}

/// A directory in which a new store is being built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Attempt {
    /// The new store, or `None` until it has been filled.
    pub(super) disk: Option<Disk>,
    /// The surviving store at the time when this attempt began.
    pub(super) from: Disk,
    pub(super) has_floor: bool,
    pub(super) names_survivor: bool,
    pub(super) has_run: bool,
}

/// An etcd `db` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Db {
    pub(super) data: Writes,
    pub(super) has_peers: bool,
}

/// The index of `member/paxos.new` among the attempts. The others are directories for `--into`.
pub(super) const IN_PLACE: usize = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Host {
    pub(super) store: Option<Disk>,
    pub(super) attempts: [Option<Attempt>; 3],
    pub(super) set_aside: [Option<Disk>; 3],
    pub(super) etcd: Option<Db>,
    pub(super) is_blocked: bool,
    /// Whether etcd's WAL exists. Next to a placeholder, it only takes up space.
    pub(super) has_wal: bool,
    pub(super) seed: Option<Db>,
    pub(super) has_marker: bool,
    /// The number of disks that have been created.
    pub(super) disks: u8,
}

impl Host {
    pub(super) fn facts(&self, command: Command, request: Request, fault: Fault) -> DataDirectoryState {
        let survivor = self.store.filter(|_| request.needs_to_read_store(self.has_marker)).map(|disk| SurvivingStore {
            source: disk.source(),
            ancestors: (0..8).filter(|id| disk.ancestors >> id & 1 == 1).collect(),
            has_data: disk.data != 0,
            has_peers: disk.has_peers,
            is_seeded: disk.data != 0,
        });
        let new = match self.attempts[command.attempt()] {
            None => NewStoreContents::Absent,
            Some(Attempt { disk: None, .. }) => NewStoreContents::Unfinished,
            Some(attempt) if !attempt.names_survivor => NewStoreContents::Used { from: Some(attempt.from.id.into()) },
            Some(Attempt { disk: Some(disk), from, has_floor, has_run, .. }) => NewStoreContents::Built {
                from: from.source(),
                command: disk.id.into(),
                has_same_options: has_floor == command.has_floor(),
                has_run,
            },
        };
        let without_data = if self.is_blocked { EtcdFilesState::Blocked } else { EtcdFilesState::Absent };
        DataDirectoryState {
            has_store: self.store.is_some(),
            is_in_use: fault == Fault::StillRuns,
            is_retired: self.store.is_some_and(|disk| disk.retired_for.is_some()),
            is_store_immovable: fault == Fault::StoreIsMounted,
            has_broken_link: false,
            survivor,
            new,
            set_aside: self.set_aside.iter().flatten().map(Disk::source).collect(),
            etcd: if self.etcd.is_some() { EtcdFilesState::Data } else { without_data },
            has_seed: self.seed.is_some(),
            uses_seed: self.store.is_some_and(|disk| disk.uses_seed),
            had_force_flag: self.has_marker,
        }
    }

    pub(super) fn new_disk(&mut self) -> Disk {
        self.disks += 1;
        Disk { id: self.disks, ..Disk::default() }
    }

    /// Applies `step` to the files. Returns `None` if the files do not allow it.
    pub(super) fn change(&mut self, step: Step, command: Command) -> Option<()> {
        let at = command.attempt();
        let attempt = self.attempts[command.attempt()];
        match step {
            Step::Check(_) => {}
            Step::DeleteNewStore | Step::MoveNewStoreAside => self.attempts[at] = None,
            Step::CreateNewStore => {
                let from = self.store.filter(|_| attempt.is_none())?;
                let has_floor = command.has_floor();
                self.attempts[at] = Some(Attempt { from, has_floor, names_survivor: true, ..Attempt::default() });
            }
            Step::FillNewStore => {
                let Disk { id, ancestors, data, .. } = attempt?.from;
                self.attempts[at].as_mut()?.disk =
                    Some(Disk { ancestors: ancestors | 1 << id, data, ..self.new_disk() });
            }
            Step::MoveOldStoreAside => {
                self.set_aside = [Some(self.store.take()?), self.set_aside[0], self.set_aside[1]]
            }
            Step::ActivateNewStore => {
                self.store = Some(attempt?.disk.filter(|_| self.store.is_none())?);
                self.attempts[at] = None;
            }
            Step::Retire | Step::ForgetSurvivor => {
                self.begin(step, command)?;
                self.attempts[at].as_mut()?.names_survivor = false;
            }
            Step::LinkSeed => self.seed = Some(self.etcd?),
            Step::BlockEtcd | Step::RecordMember => (self.etcd, self.is_blocked) = (None, true),
            Step::ClearEtcd => (self.etcd, self.has_wal) = (None, false),
            Step::DiscardSeed => self.seed = None,
            Step::RecordFlag(has_flag) => self.has_marker = has_flag,
        }
        Some(())
    }

    /// Applies only the first half of `step`. Returns `None` if the step is atomic.
    pub(super) fn begin(&mut self, step: Step, command: Command) -> Option<()> {
        let attempt = &mut self.attempts[command.attempt()];
        match step {
            Step::MoveNewStoreAside if command.attempt() != IN_PLACE => attempt.as_mut()?.disk = None,
            Step::Retire => self.store.as_mut()?.retired_for = Some(attempt.as_ref()?.disk?.id),
            Step::ForgetSurvivor => {}
            Step::LinkSeed => self.seed = None,
            _ => return None,
        }
        Some(())
    }

    /// Lets a node open the directory, for which the planner has predicted `result`.
    pub(super) fn open(&mut self, result: Outcome) {
        if self.store.is_none() {
            let uses_seed = matches!(result, Outcome::Seeded { .. });
            let is_alone =
                result == Outcome::Seeded { is_alone: true } || self.seed.is_some_and(|seed| !seed.has_peers);
            self.store = Some(Disk { has_peers: !is_alone, uses_seed, ..self.new_disk() });
        }
    }
}
