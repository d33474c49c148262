//! Reads a key, or lists keys.

use super::calls::Store;
use crate::service::level::{revision_in, revision_of};
use crate::service::request::{Context, Error, Key};
use paxos_model::mvcc::{Bytes, KeyRange, Mvcc, Read, Record, Required, Response, Revision};
use paxos_model::replica::ballot::Slot;
use paxos_runtime::node::Consistency;
use tokio::task::yield_now;
use tokio::time::Instant;

/// The number of keys that a listing visits before it yields to other tasks. This takes about a
/// millisecond, or longer if it skips many tombstones.
pub(crate) const KEYS_PER_PAGE: u64 = 10_000;

/// A key as one applied state has it.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) record: Record,
    /// The revision of that state, if it has revisions.
    pub(crate) revision: Option<Revision>,
    /// The first slot that is not applied in that state.
    pub(crate) applied: Slot,
}

impl Found {
    pub(crate) fn within(machine: &Mvcc, applied: Slot, key: &Bytes) -> Found {
        Found { record: machine.get(key), revision: revision_of(machine), applied }
    }
}

impl Store {
    /// The record of a key.
    pub(crate) async fn get(&self, context: &Context<'_>, key: &Key, consistency: Consistency) -> Result<Found, Error> {
        self.gate.authorize(context, &Required::Read(key.range()), consistency).await?;
        self.find(context, key, consistency).await
    }

    /// Reads a key for an admitted caller.
    pub(in crate::service) async fn find(
        &self,
        context: &Context<'_>,
        key: &Key,
        consistency: Consistency,
    ) -> Result<Found, Error> {
        let (returned, applied) = self.gate.query(context, Read::Get(key.bytes().clone()), consistency).await?;
        match &returned.result {
            Ok(Response::Record(record)) => {
                Ok(Found { record: record.clone(), revision: revision_in(&returned), applied })
            }
            other => Err(Error::unexpected(other)),
        }
    }

    /// Lists up to `limit` keys that begin with `prefix` and have a value, in order from `start`
    /// on, and hands each to `each`. Returns their revision, if the store has revisions.
    pub(crate) async fn list(
        &self,
        context: &Context<'_>,
        (prefix, start): (&[u8], &[u8]),
        mut limit: u64,
        consistency: Consistency,
        mut each: impl FnMut(&Bytes),
    ) -> Result<Option<Revision>, Error> {
        let mut rest = KeyRange::prefix(prefix);
        let required = Required::Read(rest.clone());
        self.gate.authorize(context, &required, consistency).await?;
        let (state, _permit) = self.state_to_scan(context, consistency).await?;
        let machine = &state.machine;
        self.auth.authorize_against(context, &required, &machine.permissions())?;
        machine.check_restored()?;
        rest.key = rest.key.max(start.into());
        loop {
            let mut next = None;
            for (visited, record) in (0..).zip(machine.records(&rest)) {
                if limit == 0 || visited == KEYS_PER_PAGE {
                    next = (limit > 0).then_some(record.key);
                    break;
                }
                if !record.value.is_empty() {
                    each(&record.key);
                    limit -= 1;
                }
            }
            let Some(next) = next else { return Ok(revision_of(machine)) };
            rest.key = next;
            if Instant::now() > context.deadline {
                return Err(Error::read_failed("the listing was not made in time"));
            }
            yield_now().await;
        }
    }
}
