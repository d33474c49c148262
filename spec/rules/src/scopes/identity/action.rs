//! The steps of a [`World`](super::World). A number in an action is the index of a host.
//!
//! A *group* lists the hosts that can reach each other during an action. They first perform
//! handshakes. Then the first host of the group tries to become the leader: in its current ballot
//! if it has one, and otherwise in higher ballots.

use crate::display::listed;
use std::fmt;

/// The bootstrap mode: what a node does when it starts with an empty data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Bootstrap {
    /// The default: the node takes part once all other initial members have recorded its disk.
    Implicit,
    /// The node has `--bootstrap-with-all=false`, and assumes that this is a first start.
    Majority,
    /// The node waits until `node init` has been run or a peer admits it.
    RequireInit,
    /// The operator has run `node init`.
    Init,
    /// The directory contains a snapshot to restore. All snapshots in a world are the same.
    Restore,
}

impl Bootstrap {
    /// Whether the node concludes by itself that its cluster is new.
    pub(super) fn is_implicit(self) -> bool {
        matches!(self, Bootstrap::Implicit | Bootstrap::Majority)
    }
}

/// One coarse step in a scope of identity.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// The host starts on an empty disk. Its previous disk, if any, is kept as its image.
    Empty(usize, Bootstrap),
    /// The process crashes.
    Stop(usize),
    /// The host's process crashes if it is running, and starts again from its saved state.
    Restart(usize),
    /// The host's disk is copied and kept as its image. If the process is running, this is a hot
    /// copy.
    Image(usize),
    /// The second host starts on the image of the first one.
    Restore(usize, usize),
    /// The host restarts with the current release.
    Upgrade(usize),
    /// In every process, one period of listening for peers ends.
    Listen,
    /// The first host dials the second, and they perform one handshake.
    Call(usize, usize),
    /// The hosts repeat handshakes until nothing changes. The replicas exchange no messages.
    Meet(Vec<usize>),
    /// The group exchanges messages without any client request.
    Run(Vec<usize>),
    /// The group runs, and a client writes at the host.
    Write(usize, Vec<usize>),
    /// The group runs, and a client writes at its first host. The connections break as soon as the
    /// write is answered, so the other hosts do not learn of the decision. Earlier heartbeats are
    /// lost too, unless the horizon is one slot and the hosts need them to vote.
    WriteAndBreak(Vec<usize>),
    /// The group runs, and a client reads at the host.
    Read(usize, Vec<usize>),
    /// The group runs, and a client writes at its first host. That host also connects to all hosts
    /// outside the group, but its messages to them are delayed until [`Action::Arrive`].
    Hold(Vec<usize>),
    /// The messages that [`Action::Hold`] delayed arrive, if the receiver still admits the sender.
    /// Answers to them are lost.
    Arrive,
    /// One host of the group runs its next background task, such as registering its disk ID.
    BackgroundTask(Vec<usize>),
    /// Like [`Action::BackgroundTask`], but the connections break at the first answer, as in
    /// [`Action::WriteAndBreak`].
    BackgroundTaskAndBreak(Vec<usize>),
    /// The hosts of the group run background tasks until none can make progress.
    AllBackgroundTasks(Vec<usize>),
    /// The operator runs `node replace` at the first host, for the node number of the second. The
    /// first host restarts.
    Replace(usize, usize),
    /// The group raises a cluster of old disks to feature level 1, with a horizon of one slot.
    Raise(Vec<usize>),
    /// The group adds the host's node number as a learner that will be promoted to a voter.
    Add(usize, Vec<usize>),
    /// The group removes the host's node number from the members.
    Remove(usize, Vec<usize>),
    /// The group raises the feature level by one. The level must already be at least 1.
    RaiseAgain(Vec<usize>),
    /// The process crashes if it is running. The next process reports its data directory as
    /// damaged, and either asks for a repair or exits. The disk is not changed.
    Damage(usize),
    /// A snapshot is taken of the running host, with its memory. Its disk is also kept as its
    /// image.
    SnapshotMachine(usize),
    /// The host continues from that snapshot, without a restart.
    RevertMachine(usize),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = |group: &[usize]| format!("hosts {}", listed(group, usize::to_string));
        let runs = |group: &[usize]| format!("{} run, and the first tries to lead", hosts(group));
        match self {
            Action::Empty(host, Bootstrap::Implicit) => write!(f, "host {host} starts on an empty disk"),
            Action::Empty(host, Bootstrap::Majority) => {
                write!(f, "host {host} starts on an empty disk, and may bootstrap with a majority")
            }
            Action::Empty(host, Bootstrap::RequireInit) => {
                write!(f, "host {host} starts on an empty disk, and must not bootstrap")
            }
            Action::Empty(host, Bootstrap::Init) => write!(f, "host {host} starts on an empty disk after `node init`"),
            Action::Empty(host, Bootstrap::Restore) => write!(f, "host {host} starts on a restored snapshot"),
            Action::Stop(host) => write!(f, "host {host} crashes"),
            Action::Restart(host) => write!(f, "host {host} restarts"),
            Action::Image(host) => write!(f, "the disk of host {host} is copied"),
            Action::Restore(from, host) => write!(f, "host {host} starts on the image of the disk of host {from}"),
            Action::Upgrade(host) => write!(f, "host {host} restarts with the present release"),
            Action::Listen => write!(f, "the listening time ends"),
            Action::Call(caller, callee) => write!(f, "host {caller} calls host {callee}"),
            Action::Meet(group) => write!(f, "{} shake hands", hosts(group)),
            Action::Run(group) => write!(f, "{}", runs(group)),
            Action::Write(host, group) => write!(f, "{}; a client writes at host {host}", runs(group)),
            Action::WriteAndBreak(group) => {
                write!(f, "{}; a client writes there; the connections break with the answer", runs(group))
            }
            Action::Read(host, group) => write!(f, "{}; a client reads at host {host}", runs(group)),
            Action::Hold(group) => write!(f, "{}; a client writes there; messages to others are held", runs(group)),
            Action::Arrive => write!(f, "the held messages arrive"),
            Action::BackgroundTask(group) => write!(f, "{}; one runs its next background task", runs(group)),
            Action::BackgroundTaskAndBreak(group) => {
                write!(f, "{}; one runs its next background task; the connections break with the answer", runs(group))
            }
            Action::AllBackgroundTasks(group) => write!(f, "{}; they run their background tasks", runs(group)),
            Action::Replace(host, lost) => write!(f, "`node replace` at host {host} for host {lost}"),
            Action::Raise(group) => write!(f, "{} raise the feature level", hosts(group)),
            Action::RaiseAgain(group) => write!(f, "{} raise the feature level again", hosts(group)),
            Action::Damage(host) => write!(f, "host {host} restarts, and calls its store damaged"),
            Action::SnapshotMachine(host) => write!(f, "a snapshot is taken of host {host}, with its memory"),
            Action::RevertMachine(host) => write!(f, "host {host} is reverted to its snapshot, and continues"),
            Action::Add(host, group) => write!(f, "{} add host {host}", hosts(group)),
            Action::Remove(host, group) => write!(f, "{} remove host {host}", hosts(group)),
        }
    }
}
