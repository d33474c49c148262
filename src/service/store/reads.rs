//! Reads a key, or lists keys.

use super::answers::{KEYS_PER_PAGE, PageIterator};
use super::calls::Store;
use crate::service::node::AppliedState;
use crate::service::request::{Context, Error, Key};
use paxos_consensus::replica::ballot::Slot;
use paxos_runtime::node::Consistency;
use paxos_store::{Bytes, KeyRange, Mvcc, Read, Record, Required, Response, Revision};

/// A sorted listing of the keys that have a value.
#[derive(Clone)]
pub(crate) struct KeyListing {
    state: AppliedState,
    /// The part of the range that has not been listed yet.
    rest: KeyRange,
    /// How many more keys may be listed.
    limit: u64,
}

impl PageIterator for KeyListing {
    type Item = Bytes;

    fn next_page(&mut self) -> Option<Vec<Bytes>> {
        let mut limit = Some(std::mem::take(&mut self.limit)).filter(|limit| *limit > 0)?;
        let rest = self.rest.clone();
        let mut page = Vec::new();
        for (visited, record) in self.state.machine.records(&rest).enumerate() {
            if limit == 0 || visited == KEYS_PER_PAGE {
                self.rest.key = record.key;
                self.limit = limit;
                break;
            }
            if !record.value.is_empty() {
                page.push(record.key);
                limit -= 1;
            }
        }
        Some(page)
    }
}

/// The result of reading one key: its record, and the position in the store's history at which it
/// was read.
#[derive(Clone)]
pub(crate) struct KeyReadResult {
    pub(crate) record: Record,
    /// The store's revision when the record was read.
    pub(crate) revision: Revision,
    /// The first slot that was not yet applied when the record was read.
    pub(crate) applied: Slot,
}

impl KeyReadResult {
    pub(crate) fn from_store(machine: &Mvcc, applied: Slot, key: &Bytes) -> KeyReadResult {
        KeyReadResult { record: machine.get(key), revision: machine.revision(), applied }
    }
}

impl Store {
    /// Authorizes the caller, and reads the record of a key.
    pub(crate) async fn get(
        &self,
        context: &Context<'_>,
        key: &Key,
        consistency: Consistency,
    ) -> Result<KeyReadResult, Error> {
        self.auth.authorize(context, &Required::Read(key.to_single_key_range()), consistency).await?;
        self.get_preauthorized(context, key, consistency).await
    }

    /// Reads a key for a caller that is already authorized.
    pub(in crate::service) async fn get_preauthorized(
        &self,
        context: &Context<'_>,
        key: &Key,
        consistency: Consistency,
    ) -> Result<KeyReadResult, Error> {
        let read = Read::Get(key.bytes().clone());
        self.node.gauges().operations.count_read(&read);
        let (returned, applied) = self.query(context, read, consistency).await?;
        match &returned.result {
            Ok(Response::Record(record)) => {
                Ok(KeyReadResult { record: record.clone(), revision: returned.revision, applied })
            }
            other => Err(Error::unexpected_reply(other)),
        }
    }

    /// Lists up to `limit` keys that begin with `prefix` and have a value, starting at the key
    /// `start`. Also returns the store's revision.
    pub(crate) async fn list(
        &self,
        context: &Context<'_>,
        prefix: &[u8],
        start: &[u8],
        limit: u64,
        consistency: Consistency,
    ) -> Result<(KeyListing, Revision), Error> {
        let mut rest = KeyRange::prefix(prefix);
        let required = Required::Read(rest.clone());
        self.auth.authorize(context, &required, consistency).await?;
        let state = self.node.state_at_consistency(context, consistency).await?;
        self.auth.authorize_with_permissions(context, &required, &state.machine.permissions())?;
        state.machine.check_no_unfinished_restore()?;
        rest.key = rest.key.max(start.into());
        let revision = state.machine.revision();
        Ok((KeyListing { state, rest, limit }, revision))
    }
}
