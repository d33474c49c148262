//! The operator's actions, and the faults that can interrupt them.

use super::host::IN_PLACE;
use paxos_storage::planner::Precondition;
use std::fmt;

/// A command for which the planner makes a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Command {
    /// A start of `paxos-etcd`. On etcd's files, this is the swap or the start on a restored
    /// snapshot.
    Start {
        force_new_cluster: bool,
    },
    Recover {
        into: usize,
        accepts_loss: bool,
        has_floor: bool,
        allows_retired: bool,
    },
    StartRecovered(usize),
}

impl Command {
    /// The index of the directory in which the command builds its new store.
    pub(super) fn attempt(self) -> usize {
        match self {
            Command::Start { .. } => IN_PLACE,
            Command::Recover { into, .. } | Command::StartRecovered(into) => into,
        }
    }

    pub(super) fn has_floor(self) -> bool {
        matches!(self, Command::Recover { has_floor: true, .. })
    }
}

/// What goes wrong while a command runs. A number is the index of a step in the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    Lacks(Precondition),
    StillRuns,
    /// The store's directory is a mount point, so it cannot be renamed.
    StoreIsMounted,
    KilledAfter(usize),
    KilledAmid(usize),
    FullAt(usize),
    /// The node is killed after it has created its store, but before the store has data.
    KilledEmpty,
    /// The node is killed after its store has data, but before it has deleted the seed.
    KilledSeeded,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Run(Command, Fault),
    /// The running node answers a write, and saves either the decision or only its vote.
    Write {
        is_decided: bool,
    },
    Grow,
    Drill(usize),
    StartEtcd,
    /// Release 0.4.0 starts. It leaves the files of an interrupted operation where they are.
    StartRelease,
    Restore {
        has_peers: bool,
    },
    CopyOver,
    LoseData,
    OthersStart,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Action::Run(command, fault) => return write!(f, "{command}{fault}"),
            Action::Write { is_decided: true } => "a client writes",
            Action::Write { is_decided: false } => "a client writes, and the node saves only its vote",
            Action::Grow => "members are added",
            Action::Drill(into) => return write!(f, "a node runs on new{into}, at another address"),
            Action::StartEtcd => "etcd starts on the directory",
            Action::StartRelease => "0.4.0 starts on the store",
            Action::Restore { has_peers: true } => {
                "`member` is replaced with a new snapshot, restored for three members"
            }
            Action::Restore { has_peers: false } => "`member` is replaced with a new snapshot, restored for one member",
            Action::CopyOver => "a restored snapshot is copied into `member`, beside the files that are there",
            Action::LoseData => "the store, or etcd's files, are moved away",
            Action::OthersStart => "the other members of the restore start, and dial this host",
        })
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flag = |is_set, name| if is_set { name } else { "" };
        match *self {
            Command::Start { force_new_cluster } => {
                write!(f, "`paxos-etcd{}`", flag(force_new_cluster, " --force-new-cluster"))
            }
            Command::Recover { into, accepts_loss, has_floor, allows_retired } => {
                let flags = [
                    flag(accepts_loss, " --accept-lost-writes"),
                    flag(has_floor, " --revision-floor N"),
                    flag(allows_retired, " --allow-retired"),
                ];
                write!(f, "`node recover --into new{into}{}`", flags.concat())
            }
            Command::StartRecovered(into) => write!(f, "a start on new{into}"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Fault::None => "",
            Fault::Lacks(Precondition::Start) => ", with a mistyped path",
            Fault::Lacks(Precondition::Permission) => ", as a user who may write only some of the files",
            Fault::Lacks(Precondition::Space) => ", without space for a second store",
            Fault::Lacks(Precondition::NoOtherInitialMember) => ", beside another initial member",
            Fault::Lacks(Precondition::OldClusterIsLost) => ", while the old cluster runs",
            Fault::StillRuns => ", while the node still runs",
            Fault::StoreIsMounted => ", with a disk mounted at `member/paxos`",
            Fault::KilledAfter(at) => return write!(f, ", killed after step {}", at + 1),
            Fault::KilledAmid(at) => return write!(f, ", killed amid step {}", at + 1),
            Fault::FullAt(at) => return write!(f, ", and the disk is full in step {}", at + 1),
            Fault::KilledEmpty => ", killed before its store has data",
            Fault::KilledSeeded => ", killed before it has deleted the seed",
        })
    }
}
