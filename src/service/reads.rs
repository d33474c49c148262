//! Reads an entry, waits for it to change, or lists keys.

use super::context::{Consistency, Context};
use super::error::{Error, Unavailable};
use super::key::Key;
use super::permission::{Keys, Required};
use super::state::Service;
use paxos_model::kv::{Answer, Entry, Query};
use paxos_model::machine::StateMachine;
use paxos_model::replica::ballot::Slot;
use paxos_runtime::machine::Hosted;
use std::sync::Arc;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

/// The number of keys that a listing collects before it yields to other tasks. This takes half a
/// millisecond, or longer if it skips many tombstones.
pub(crate) const KEYS_PER_PAGE: u64 = 10_000;

impl Service {
    /// The entry of a key.
    pub(crate) async fn get(&self, context: &Context<'_>, key: &Key, consistency: Consistency) -> Result<Entry, Error> {
        let required = Required::Read(Keys::One(key.text().clone()));
        self.authorize(context, &required, consistency).await?;
        let (entry, _) = self.authorized_entry(context, &required, key.text(), consistency).await?;
        Ok(entry)
    }

    /// The entry of a key once its version is greater than `above`, or else at the deadline.
    pub(crate) async fn wait_for_change(
        &self,
        context: &Context<'_>,
        key: &Key,
        above: u64,
        consistency: Consistency,
    ) -> Result<Entry, Error> {
        let required = Required::Read(Keys::One(key.text().clone()));
        self.authorize(context, &required, consistency).await?;
        // The watch begins before the first read, so that no change is missed in between.
        let mut watch = self.watches.watch(key.text());
        let (mut entry, mut applied) = self.authorized_entry(context, &required, key.text(), consistency).await?;
        let mut stop = self.stop.clone();
        while entry.ver <= above {
            let changed = tokio::select! {
                changed = timeout_at(context.deadline, watch.changed_since(applied)) => changed,
                _ = stop.wait_for(|stop| *stop) => return Err(Unavailable::Stopping.because("the node stops; ask another")),
            };
            let Ok(change) = changed else { break };
            self.authorize_against(context, &required, &change.permissions)?;
            (entry, applied) = (change.entry, change.applied);
        }
        // That a key has not changed is news, too, and the caller may have been removed meanwhile.
        self.authorize(context, &required, Consistency::Local).await?;
        Ok(entry)
    }

    /// Reads an entry from a state in which the caller has the `required` permission. Returns it
    /// with the first slot that is not applied in that state.
    pub(super) async fn authorized_entry(
        &self,
        context: &Context<'_>,
        required: &Required,
        key: &Arc<str>,
        consistency: Consistency,
    ) -> Result<(Entry, Slot), Error> {
        let mut permissions = self.permissions.clone();
        permissions.mark_unchanged();
        let (mut entry, mut applied) = self.read(context.deadline, key, consistency).await?;
        let unchanged = Some(permissions.borrow()).filter(|record| !record.has_changed()).and_then(|it| it.clone());
        let record = match unchanged {
            Some(record) => record,
            // The answer may be from before the change or from after it. A copy has both in one.
            None => {
                let state = self.applied_state(context.deadline, applied).await?;
                (entry, applied) = (state.machine.get(key), state.applied);
                state.machine.permissions()
            }
        };
        self.authorize_against(context, required, &record)?;
        Ok((entry, applied))
    }

    /// Lists up to `limit` keys that begin with `prefix`, in order from `start` on, and hands them
    /// to `page` in parts. They are taken from a copy of the applied state: in the node loop, a
    /// long listing would delay heartbeats.
    pub(crate) async fn list(
        &self,
        context: &Context<'_>,
        (prefix, start): (&str, &str),
        mut limit: u64,
        consistency: Consistency,
        mut page: impl FnMut(&[Arc<str>]),
    ) -> Result<(), Error> {
        // The empty key holds the users.
        let (prefix, mut start): (Arc<str>, Arc<str>) = (prefix.into(), start.max("\0").into());
        let required = Required::Read(Keys::Prefix(prefix.clone()));
        self.authorize(context, &required, consistency).await?;
        let confirmed = self.confirm(context.deadline, consistency).await?;
        // The permit is taken only now, so that no listing holds one while it waits for a quorum.
        let late = |_| Error::read_failed("other listings took all of its time");
        let permit = timeout_at(context.deadline, self.listings.acquire()).await.map_err(late)?;
        let _permit = permit.expect("the semaphore is never closed");
        let machine = self.applied_state(context.deadline, confirmed).await?.machine;
        self.authorize_against(context, &required, &machine.permissions())?;
        loop {
            let query = Query::Keys { prefix: prefix.clone(), start, limit: limit.min(KEYS_PER_PAGE) };
            let keys = match machine.query(&query) {
                Answer::Keys(keys) => keys,
                other @ Answer::Entry(_) => return Err(Error::unexpected(&other)),
            };
            page(&keys);
            limit -= keys.len() as u64;
            let Some(last) = keys.last().filter(|_| limit > 0 && keys.len() as u64 == KEYS_PER_PAGE) else {
                return Ok(());
            };
            // The least key above `last`.
            start = format!("{last}\0").into();
            if Instant::now() > context.deadline {
                return Err(Error::read_failed("the listing was not made in time"));
            }
            yield_now().await;
        }
    }
}
