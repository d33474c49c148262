//! The reference model of lease ownership.

use super::super::Check;
use super::{Reference, keys, refuse_if};
use paxos_consensus::machine::StateMachine;
use paxos_store::{
    Bytes, Caller, Error, Item, ItemKey, KeyRange, LeaseId, Mvcc, Operation, Request, Required, Response, Restore,
    TableItem, WithLease, Write,
};

/// The names of a user who uses another user's lease, and of that lease's owner.
struct BorrowedLease {
    borrower: std::sync::Arc<str>,
    owner: std::sync::Arc<str>,
}

impl Reference {
    /// If lease `id` belongs to another user and that restricts `caller`, returns the names of the
    /// caller and of the owner.
    fn borrows(&self, caller: &Caller, id: LeaseId) -> Option<BorrowedLease> {
        let user = self.users.number_of(caller)?;
        let (owner, _) = *self.owners.get(&id)?;
        let is_bound = user != owner && self.authorize(caller, &[Required::Admin]).is_err();
        let names = BorrowedLease { borrower: self.users.name_of(user)?, owner: self.users.name_of(owner)? };
        (is_bound && !self.users.holders.contains_key(&names.owner)).then_some(names)
    }

    /// Performs a request, unless the rules of lease ownership forbid it.
    pub(super) fn perform_among_owners(&mut self, caller: &Caller, request: &Request) -> Result<Response, Error> {
        let mut puts = Vec::<(LeaseId, Bytes)>::new();
        match request {
            Request::Write(Write { key, lease: WithLease::Existing(id), .. }) => puts.push((*id, key.clone())),
            Request::Txn(txn) => {
                puts.extend(keys::operations(txn).into_iter().filter_map(|operation| match operation {
                    Operation::Put(put) => Some((put.lease, put.key.clone())),
                    _ => None,
                }))
            }
            Request::Restore(Restore::Records(all)) => {
                puts.extend(all.iter().map(|record| (record.lease, record.key.clone())))
            }
            Request::Revoke(id) => {
                if let Some(BorrowedLease { borrower, .. }) = self.borrows(caller, *id) {
                    refuse_if(
                        self.owners[id].1 || self.keys_of(*id).is_empty(),
                        Error::LeaseOfAnotherUser(borrower, *id),
                    )?;
                }
            }
            _ => {}
        }
        let mut borrowed = Vec::new();
        for (id, key) in puts {
            if let Some(BorrowedLease { borrower, owner }) = self.borrows(caller, id) {
                let by_owner =
                    self.authorize(&Caller::Certificate(owner), &[Required::Write(KeyRange::one(key.clone()))]);
                refuse_if(by_owner.is_err(), Error::LeaseOfAnotherUser(borrower, id))?;
                borrowed.push((id, key));
            }
        }
        borrowed.retain(|(id, key)| !self.keys_of(*id).contains(key));
        let response = self.perform(caller, request)?;
        for (id, key) in borrowed {
            let is_added = self.keys_of(id).contains(&key);
            if let Some((_, is_lent)) = self.owners.get_mut(&id) {
                *is_lent |= is_added;
            }
        }
        let granted = match (request, &response) {
            (Request::Write(Write { lease: WithLease::New(_), .. }), Response::Written(record)) => record.lease,
            (_, Response::Granted { id, .. }) => *id,
            _ => 0,
        };
        if granted != 0 && self.level >= 3 {
            self.owners.extend(self.users.find(caller).map(|(_, user)| (granted, (*user, false))));
            self.implicit.extend(matches!(request, Request::Write(_)).then_some(granted));
        }
        Ok(response)
    }

    /// Compares the lease owners and the remembered replies that the machine has stored. A
    /// difference would show in replies only several commands later.
    pub(in super::super) fn compare_stored(&self, machine: &Mvcc) -> Check {
        let mut owners = Vec::new();
        let mut remembered = Vec::new();
        for item in machine.items(None) {
            match item {
                (ItemKey::Remembered(serial), _) => remembered.push(serial),
                (ItemKey::Ownership(id), Item::Table(TableItem::Ownership(ownership))) => {
                    let bytes = postcard::to_vec(&ownership).map_err(|error| error.to_string())?;
                    let (serial, is_lent, origin): (Option<u64>, bool, u8) =
                        postcard::from_bytes(&bytes).map_err(|error| error.to_string())?;
                    owners.push((
                        id,
                        serial.and_then(|serial| Some((*self.users.serials.get(&serial)?, is_lent))),
                        origin,
                    ));
                }
                _ => {}
            }
        }
        same!(remembered, Vec::from_iter(self.done.iter().map(|done| done.serial)), "the kept replies");
        let origin = |id| if self.implicit.contains(&id) { 1 + u8::from(self.keys_of(id).is_empty()) } else { 0 };
        let wanted = self.leases.keys().map(|id| (*id, self.owners.get(id).copied(), origin(*id)));
        let wanted = Vec::from_iter(wanted.filter(|(_, owner, origin)| owner.is_some() || *origin > 0));
        same!(owners, wanted, "each lease, its owner, whether it is lent, and implicit (1) or abandoned (2)");
        Ok(())
    }
}
