//! The owners of leases.

use super::{Reference, keys, refuse_if};
use paxos_model::mvcc::{
    Bytes, Caller, Error, KeyRange, LeaseId, Operation, Request, Required, Response, Restore, WithLease, Write,
};

impl Reference {
    /// The names of `caller` and of the owner, if the lease is that of another user.
    fn borrows(&self, caller: &Caller, id: LeaseId) -> Option<[std::sync::Arc<str>; 2]> {
        let (user, (owner, _)) = (self.users.number_of(caller)?, *self.owners.get(&id)?);
        let is_bound = user != owner && self.authorize(caller, &[Required::Admin]).is_err();
        Some([self.users.name_of(user)?, self.users.name_of(owner)?]).filter(|_| is_bound)
    }

    /// Performs a request, unless it takes a lease from its owner.
    pub(super) fn perform_among_owners(&mut self, caller: &Caller, request: &Request) -> Result<Response, Error> {
        let mut puts = Vec::<(LeaseId, Bytes)>::new();
        match request {
            Request::Write(Write { key, lease: WithLease::Existing(id), .. }) => puts.push((*id, key.clone())),
            Request::Txn(txn) => puts.extend(keys::operations(txn).into_iter().filter_map(|it| match it {
                Operation::Put(put) => Some((put.lease, put.key.clone())),
                _ => None,
            })),
            Request::Restore(Restore::Records(all)) => puts.extend(all.iter().map(|it| (it.lease, it.key.clone()))),
            Request::Revoke(id) => {
                if let Some([name, _]) = self.borrows(caller, *id) {
                    refuse_if(self.owners[id].1 || self.keys_of(*id).is_empty(), Error::LeaseOfAnotherUser(name, *id))?;
                }
            }
            _ => {}
        }
        let mut borrowed = Vec::new();
        for (id, key) in puts {
            if let Some([name, owner]) = self.borrows(caller, id) {
                let by_owner =
                    self.authorize(&Caller::Certificate(owner), &[Required::Write(KeyRange::one(key.clone()))]);
                refuse_if(by_owner.is_err(), Error::LeaseOfAnotherUser(name, id))?;
                borrowed.push((id, key));
            }
        }
        borrowed.retain(|(id, key)| !self.keys_of(*id).contains(key));
        let response = self.perform(caller, request)?;
        for (id, key) in borrowed {
            let is_added = self.keys_of(id).contains(&key);
            self.owners.entry(id).and_modify(|(_, is_lent)| *is_lent |= is_added);
        }
        let granted = match (request, &response) {
            (Request::Write(Write { lease: WithLease::New(_), .. }), Response::Written(record)) => record.lease,
            (_, Response::Granted { id, .. }) => *id,
            _ => 0,
        };
        if let Some(user) = self.users.number_of(caller).filter(|_| granted != 0 && self.level >= 3) {
            self.owners.insert(granted, (user, false));
        }
        Ok(response)
    }
}
