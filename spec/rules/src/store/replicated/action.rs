//! The actions in the scopes of the replicated store, and their descriptions.

use super::delegation::ORIGIN;
use std::fmt;

/// The hosts that can reach each other, as a string of digits. The first one leads, or tries to.
pub type Group = &'static str;

/// The hosts of a group.
pub(super) fn hosts(group: Group) -> impl Iterator<Item = usize> {
    group.bytes().map(|digit| usize::from(digit - b'0'))
}

/// One coarse step in a scope of the replicated store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// The group exchanges messages until nothing is left to do.
    Run(Group, Loss),
    /// A request arrives at a host, and then the group runs. The group may be empty.
    Ask(usize, Ask, Group, Loss),
    /// A host crashes, and starts from what it has saved.
    Restart(usize),
    /// A full disk makes the replica of a host start from what it has saved. The host's watchers
    /// and lease timers stay.
    Reload(usize),
    /// A host restarts with the release of host 0.
    Upgrade(usize),
    /// The watchers reconnect to this host, however far behind it is.
    Resume(usize),
    /// The watchers' host wakes those that have events, and each awake watcher polls one revision.
    Poll,
    /// Every watcher polls one revision, even a waiting one, which thereby learns its progress.
    PollAll,
    /// This many half seconds pass while the group runs.
    Pass(u8, Group, Others),
    /// This many half seconds pass while no host reaches another, and all hosts have noticed that.
    Outage(u8),
    /// This many half seconds pass while all hosts are paused.
    Freeze(u8),
    /// This many half seconds pass while no host reaches another, and no election timer fires.
    UnnoticedOutage(u8),
    /// This many half seconds pass, each with a write, while all hosts refuse read barriers.
    Busy(u8),
    /// A request arrives at host 2, which delegates it to the leader of the group if it may.
    Delegate(Ask, Group),
    /// All outcomes of delegations so far arrive at host 2.
    Outcomes,
}

/// The messages that are lost within a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// No message is lost.
    Nothing,
    /// `Accepted` messages are lost, so an entry may be chosen without anybody knowing.
    Votes,
    /// Heartbeats are lost, so only the leader knows what is decided.
    Heartbeats,
}

/// What the hosts outside a group do while time passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Others {
    /// The other hosts do nothing, but their clocks keep running.
    Paused,
    /// The other hosts keep running their lease timers, as if their read barriers still passed.
    CutOff,
}

/// A client's request. Requests about keys and leases come from the user, and all others from the
/// administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ask {
    /// Opens the session in which all commands are sent.
    Session,
    /// A transaction that reads all keys. If `a` exists, it deletes `a` and writes `b`; otherwise
    /// it writes both.
    Txn,
    /// Writes one key.
    Put(&'static str),
    /// Writes `a` and `b` with the lease.
    PutLeased,
    /// Writes `a` with the legacy command of feature level 1.
    UnmigratedWrite,
    /// Sends the user's last command again under its operation id. A host at feature level 2 sends
    /// a write of level 1 in the new form.
    Retry,
    /// A linearizable range of all keys.
    Range,
    /// A range of all keys, from the host's own state.
    LocalRange,
    /// Resumes the watchers, once a linearizable read has confirmed the host's state.
    Watch,
    /// Compacts to the newest revision.
    Compact,
    /// Grants the lease. It always has the same ID.
    Grant,
    /// Renews the lease.
    Renew,
    /// Revokes the lease.
    Revoke,
    /// Creates the administrator, and starts enforcing permissions.
    Enforce,
    /// Lets the user write all keys.
    Permit,
    /// Takes all permissions from the user.
    Forbid,
    /// Removes the user.
    RemoveUser,
    /// Raises the feature level to this one, with the settings that the host knows.
    Raise(u32),
    /// Makes a host a learner: a new one joins, and a voter is demoted.
    Learner(usize),
}

impl Action {
    /// The host that acts first.
    pub fn host(&self) -> usize {
        match *self {
            Action::Ask(host, ..)
            | Action::Restart(host)
            | Action::Reload(host)
            | Action::Upgrade(host)
            | Action::Resume(host) => host,
            Action::Run(group, _) | Action::Pass(_, group, _) => hosts(group).next().unwrap_or_default(),
            Action::Delegate(..) | Action::Outcomes => ORIGIN,
            Action::Poll
            | Action::PollAll
            | Action::Outage(_)
            | Action::Freeze(_)
            | Action::UnnoticedOutage(_)
            | Action::Busy(_) => 0,
        }
    }
}

fn running(group: Group, loss: Loss) -> String {
    let loss = match loss {
        Loss::Nothing => "",
        Loss::Votes => ", and votes are lost",
        Loss::Heartbeats => ", and heartbeats are lost",
    };
    match hosts(group).map(|host| host.to_string()).collect::<Vec<_>>().as_slice() {
        [] => "no message arrives".into(),
        [only] => format!("host {only} runs alone"),
        [first, others @ ..] => format!("host {first} leads host {}{loss}", others.join(" and host ")),
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |halves: u8| u64::from(halves) * super::leases::TICK_MS;
        match *self {
            Action::Run(group, loss) => f.write_str(&running(group, loss)),
            Action::Ask(host, ask, group, loss) => write!(f, "host {host} is asked to {ask}; {}", running(group, loss)),
            Action::Delegate(ask, group) => {
                write!(f, "host {ORIGIN} is asked to {ask}, and delegates if it may; {}", running(group, Loss::Nothing))
            }
            Action::Outcomes => write!(f, "the outcomes of all delegations so far reach host {ORIGIN}"),
            Action::Restart(host) => write!(f, "host {host} restarts"),
            Action::Reload(host) => write!(f, "a full disk sets host {host} back to what it has saved"),
            Action::Upgrade(host) => write!(f, "host {host} is upgraded"),
            Action::Resume(host) => write!(f, "the watchers resume at host {host}"),
            Action::Poll => f.write_str("the watchers that are awake or woken poll"),
            Action::PollAll => f.write_str("all watchers poll"),
            Action::Pass(halves, group, others) => {
                let others = if others == Others::Paused { "paused" } else { "cut off" };
                write!(f, "for {} ms, {}; any other is {others}", ms(halves), running(group, Loss::Nothing))
            }
            Action::Freeze(halves) => write!(f, "for {} ms, all hosts are paused", ms(halves)),
            Action::UnnoticedOutage(halves) => write!(f, "for {} ms, no host has a quorum or times out", ms(halves)),
            Action::Busy(halves) => write!(f, "for {} ms, the hosts are too busy with writes to read", ms(halves)),
            Action::Outage(halves) => write!(f, "for {} ms, no host has a quorum", ms(halves)),
        }
    }
}

impl fmt::Display for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Ask::Put(key) => return write!(f, "write {key}"),
            Ask::Raise(level) => return write!(f, "raise the feature level to {level}"),
            Ask::Learner(host) => return write!(f, "make host {host} a learner"),
            Ask::Session => "open a session",
            Ask::Txn => "do a transaction",
            Ask::PutLeased => "write two keys with the lease",
            Ask::UnmigratedWrite => "write as at feature level 1",
            Ask::Retry => "repeat the user's last command",
            Ask::Range => "read all keys",
            Ask::LocalRange => "read all keys locally",
            Ask::Watch => "watch",
            Ask::Compact => "compact",
            Ask::Grant => "grant the lease",
            Ask::Renew => "renew the lease",
            Ask::Revoke => "revoke the lease",
            Ask::Enforce => "enforce permissions",
            Ask::Permit => "let the user write",
            Ask::Forbid => "take the user's permissions",
            Ask::RemoveUser => "remove the user",
        })
    }
}
