//! The steps of a [`World`](super::World). A number in an action is the index of a host.
//!
//! A *group* is the hosts that reach each other during an action. They first shake hands. Then the
//! first of them tries to lead: in its present ballot if it has one, and else in higher ones.

use crate::display::listed;
use std::fmt;

/// What a node does if its directory is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Founding {
    /// It takes that for a first start.
    Implicit,
    /// It waits for `node init`, or to be admitted.
    RequireInit,
    /// The operator has run `node init`.
    Init,
    /// The directory has a snapshot to restore. All snapshots in a world are the same.
    Restore,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// The host starts on an empty disk. A disk that it had is kept as its image.
    Empty(usize, Founding),
    /// The process crashes.
    Stop(usize),
    /// The process crashes if it runs, and starts from what it has saved.
    Restart(usize),
    /// The host's disk is copied, and kept as its image. The copy is hot if the process runs.
    Image(usize),
    /// The second host starts on the image of the first one.
    Restore(usize, usize),
    /// The host restarts with the present release.
    Upgrade(usize),
    /// A listening period of every process ends.
    Listen,
    /// The first host calls the second one: one handshake.
    Call(usize, usize),
    /// The hosts shake hands until that changes nothing. No message flows.
    Meet(Vec<usize>),
    /// The group runs without a client.
    Run(Vec<usize>),
    /// The group runs, and a client writes at the host.
    Write(usize, Vec<usize>),
    /// The group runs, and a client writes at its first host. The connections break as soon as that
    /// is answered, so the other hosts do not learn of the decision. Earlier heartbeats are lost,
    /// too, unless a horizon of one slot needs them.
    WriteAndBreak(Vec<usize>),
    /// The group runs, and a client reads at the host.
    Read(usize, Vec<usize>),
    /// The group runs, and a client writes at its first host. That host is also connected with all
    /// others, but its messages to them are held.
    Hold(Vec<usize>),
    /// The held messages arrive where their connection is still admitted. The answers are lost.
    Arrive,
    /// A host of the group does the next chore.
    Chore(Vec<usize>),
    /// The same, and the connections break with the first answer, as in [`Action::WriteAndBreak`].
    ChoreAndBreak(Vec<usize>),
    /// The hosts of the group do chores until none is left that they can do.
    Chores(Vec<usize>),
    /// `node replace` at the first host, for the number of the second. The first one restarts.
    Replace(usize, usize),
    /// The same with `--accept-lost-writes`.
    ForceReplace(usize, usize),
    /// The group raises the feature level, with a horizon of one slot so that changes are short.
    Raise(Vec<usize>),
    /// The group adds the host's number as a learner that is to vote.
    Add(usize, Vec<usize>),
    /// The group removes the host's number.
    Remove(usize, Vec<usize>),
    /// The group raises the feature level from 1 or above to the next.
    RaiseAgain(Vec<usize>),
    /// The process crashes if it runs. The next one calls its store damaged, and asks for a repair
    /// or ends. The disk stays as it is.
    Damage(usize),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = |group: &[usize]| format!("hosts {}", listed(group, usize::to_string));
        let runs = |group: &[usize]| format!("{} run, and the first tries to lead", hosts(group));
        match self {
            Action::Empty(host, Founding::Implicit) => write!(f, "host {host} starts on an empty disk"),
            Action::Empty(host, Founding::RequireInit) => {
                write!(f, "host {host} starts on an empty disk, and must not found")
            }
            Action::Empty(host, Founding::Init) => write!(f, "host {host} starts on an empty disk after `node init`"),
            Action::Empty(host, Founding::Restore) => write!(f, "host {host} starts on a restored snapshot"),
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
            Action::Chore(group) => write!(f, "{}; one does its next chore", runs(group)),
            Action::ChoreAndBreak(group) => {
                write!(f, "{}; one does its next chore; the connections break with the answer", runs(group))
            }
            Action::Chores(group) => write!(f, "{}; they do their chores", runs(group)),
            Action::Replace(host, lost) => write!(f, "`node replace` at host {host} for host {lost}"),
            Action::ForceReplace(host, lost) => {
                write!(f, "`node replace --accept-lost-writes` at host {host} for host {lost}")
            }
            Action::Raise(group) => write!(f, "{} raise the feature level", hosts(group)),
            Action::RaiseAgain(group) => write!(f, "{} raise the feature level again", hosts(group)),
            Action::Damage(host) => write!(f, "host {host} restarts, and calls its store damaged"),
            Action::Add(host, group) => write!(f, "{} add host {host}", hosts(group)),
            Action::Remove(host, group) => write!(f, "{} remove host {host}", hosts(group)),
        }
    }
}
