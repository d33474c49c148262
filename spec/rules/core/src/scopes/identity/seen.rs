//! What an onlooker sees of a [`World`], for the Explorer. No property reads it.

use super::world::World;
use crate::properties::audit::Audit;
use paxos_model::identity::{Participation, Record, Refusal};
use paxos_model::replica::State;
use paxos_model::replica::durable::Durable;

/// Something that happens within an action. The numbers of type `usize` are those of hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The first host calls the second. The verdicts are those of the caller and of the callee.
    Handshake([usize; 2], [Result<(), Refusal>; 2]),
    /// A message of the replica passes from the first host to the second.
    Message([usize; 2]),
    /// The write with this tag is answered.
    Written(u8),
    /// A read is answered.
    Read,
}

/// A host that has a disk.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Seen<'a> {
    /// What it knows of its own store and those of its peers.
    pub record: &'a Record,
    /// What its replica has saved.
    pub durable: &'a Durable<Audit>,
    /// Its replica, and what that may take part in; `None` if the host is down.
    pub running: Option<(&'a State<Audit>, Participation)>,
    /// The number of its store. Stores are numbered in the order of their creation.
    pub store: u64,
    /// Whether an earlier store had its node number.
    pub is_successor: bool,
    /// Whether the store was copied while its node ran, or has started elsewhere since.
    pub is_old_copy: bool,
    /// Whether it runs an earlier release.
    pub is_release: bool,
}

impl World {
    /// What can be seen of `host`; `None` if it has no disk yet.
    pub fn seen(&self, host: usize) -> Option<Seen<'_>> {
        let at = &self.hosts[host];
        let disk = self.hosts[host].disk.as_ref()?;
        Some(Seen {
            record: at.process.as_ref().map_or(&disk.record, |process| process.identity.record()),
            durable: &disk.durable,
            running: self.is_up(host).then(|| (at.state(), self.participation(host))),
            store: disk.past.store,
            is_successor: disk.past.is_successor,
            is_old_copy: disk.past.is_old_copy,
            is_release: at.is_release,
        })
    }
}
