//! Reads a key, waits for it to change, or lists keys.

use super::context::{Consistency, Context};
use super::error::{Error, Unavailable};
use super::key::Key;
use super::state::Service;
use paxos_model::kv::Entry;
use paxos_model::mvcc::{Bytes, KeyRange, Mvcc, Read, Record, Required, Response, Revision};
use paxos_model::replica::ballot::Slot;
use std::sync::Arc;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

/// The number of keys that a listing visits before it yields to other tasks. This takes about a
/// millisecond, or longer if it skips many tombstones.
pub(crate) const KEYS_PER_PAGE: u64 = 10_000;

/// A key as one applied state has it.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) record: Record,
    /// The revision of that state, from feature level 2 on.
    pub(crate) revision: Option<Revision>,
    /// The first slot that is not applied in that state.
    pub(super) applied: Slot,
}

impl Found {
    pub(super) fn within(machine: &Mvcc, applied: Slot, key: &Bytes) -> Found {
        Found { record: machine.get(key), revision: revision_of(machine), applied }
    }
}

fn revision_of(machine: &Mvcc) -> Option<Revision> {
    machine.released().is_none().then(|| machine.revision())
}

/// The record with the fields of `entry`, which are all that `/kvstore/` shows.
pub(super) fn record_of(Entry { key, val, ver }: Entry) -> Record {
    Record { key: key.into(), value: val.into(), ver, ..Record::default() }
}

impl Service {
    /// The record of a key.
    pub(crate) async fn get(&self, context: &Context<'_>, key: &Key, consistency: Consistency) -> Result<Found, Error> {
        let required = Required::Read(key.range());
        self.authorize(context, &required, consistency).await?;
        self.find(context, &required, key, consistency).await
    }

    /// The record of a key once its version is greater than `above`, or else at the deadline.
    pub(crate) async fn wait_for_change(
        &self,
        context: &Context<'_>,
        key: &Key,
        above: u64,
        consistency: Consistency,
    ) -> Result<Found, Error> {
        let required = Required::Read(key.range());
        self.authorize(context, &required, consistency).await?;
        // The watch begins before the first read, so that no change is missed in between.
        let mut watch = self.watches.watch(key.bytes());
        let mut found = self.find(context, &required, key, consistency).await?;
        let mut stop = self.stop.clone();
        while found.record.ver <= above {
            let changed = tokio::select! {
                changed = timeout_at(context.deadline, watch.changed_since(found.applied)) => changed,
                _ = stop.wait_for(|stop| *stop) => return Err(Unavailable::Stopping.because("the node stops; ask another")),
            };
            let Ok(change) = changed else { break };
            self.authorize_against(context, &required, &change.permissions)?;
            found = change.found;
        }
        // That a key has not changed is news, too, and the caller may have been removed meanwhile.
        self.authorize(context, &required, Consistency::Local).await?;
        Ok(found)
    }

    /// Reads a key, in the form of the cluster's feature level, from a state in which the caller
    /// has the `required` permission to read it.
    pub(super) async fn find(
        &self,
        context: &Context<'_>,
        required: &Required,
        key: &Key,
        consistency: Consistency,
    ) -> Result<Found, Error> {
        if !self.has_revisions() {
            match key.bytes().as_text() {
                Some(text) => match self.authorized_entry(context, required, &text.into(), consistency).await {
                    Err(Error::Outdated) => {}
                    found => return found,
                },
                None => self.require_revisions(context).await?,
            }
        }
        let (returned, applied) = self.ask_replica(context, Read::Get(key.bytes().clone()), consistency).await?;
        match &returned.result {
            Ok(Response::Record(record)) => {
                Ok(Found { record: record.clone(), revision: Some(returned.revision), applied })
            }
            other => Err(Error::unexpected(other)),
        }
    }

    /// Reads a key by the released query, from a state in which the caller has the `required`
    /// permission.
    pub(super) async fn authorized_entry(
        &self,
        context: &Context<'_>,
        required: &Required,
        key: &Arc<str>,
        consistency: Consistency,
    ) -> Result<Found, Error> {
        let mut permissions = self.permissions.clone();
        permissions.mark_unchanged();
        let (entry, applied) = self.read(context.deadline, key, consistency).await?;
        let unchanged = Some(permissions.borrow()).filter(|record| !record.has_changed()).and_then(|it| it.clone());
        let (found, permissions) = match unchanged {
            Some(permissions) => (Found { record: record_of(entry), revision: None, applied }, permissions),
            // The answer may be from before the change or from after it. A copy has both in one.
            None => {
                let state = self.applied_state(context.deadline, applied).await?;
                (Found::within(&state.machine, state.applied, &key.clone().into()), state.machine.permissions())
            }
        };
        self.authorize_against(context, required, &permissions)?;
        Ok(found)
    }

    /// Lists up to `limit` keys that begin with `prefix` and have a value, in order from `start`
    /// on, and hands each to `each`. Returns their revision, from feature level 2 on.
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
        self.authorize(context, &required, consistency).await?;
        let (machine, _permit) = self.state_to_scan(context, consistency).await?;
        self.authorize_against(context, &required, &machine.permissions())?;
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
            let Some(next) = next else { return Ok(revision_of(&machine)) };
            rest.key = next;
            if Instant::now() > context.deadline {
                return Err(Error::read_failed("the listing was not made in time"));
            }
            yield_now().await;
        }
    }
}
