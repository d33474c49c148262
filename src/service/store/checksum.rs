//! Computes a checksum of all keys at a revision, so that an operator can compare the data of
//! different nodes.

use super::answers::KEYS_PER_PAGE;
use super::calls::Store;
use crate::service::request::{Context, Error, WithRevision};
use paxos_runtime::node::Consistency;
use paxos_store::{Caller, KeyRange, Mvcc, Range, Read, Required, Revision};

/// The checksum of all keys at a revision.
pub(crate) struct StoreChecksum {
    pub(crate) hash: u32,
    /// The revision up to which the history is compacted.
    pub(crate) compacted: Revision,
}

impl Store {
    /// Returns the checksum at `revision` (0 means the current revision), and the compacted
    /// revision.
    pub(crate) async fn checksum(
        &self,
        context: &Context<'_>,
        revision: Revision,
        consistency: Consistency,
    ) -> Result<WithRevision<StoreChecksum>, Error> {
        self.auth.authorize(context, &Required::Read(KeyRange::all()), consistency).await?;
        let read = move |store: &Mvcc, caller: &Caller| {
            let value =
                StoreChecksum { hash: checksum_at_revision(store, caller, revision)?, compacted: store.compacted() };
            Ok(WithRevision { revision: store.revision(), repeated: false, value })
        };
        let slot = self.node.state_at_consistency(context, consistency).await?.applied;
        self.run_blocking_scan(context, slot, read).await?
    }
}

fn checksum_at_revision(store: &Mvcc, caller: &Caller, revision: Revision) -> Result<u32, Error> {
    let mut sum = crc32fast::Hasher::new();
    let (returned, listings) =
        store.read_with_paged_listings(caller, &Read::Range(Range { revision, ..Range::of(KeyRange::all()) }));
    returned.result?;
    for mut listing in listings {
        for record in std::iter::from_fn(|| listing.next_page(KEYS_PER_PAGE)).flatten() {
            let lengths = [record.key.len() as i64, record.value.len() as i64];
            let numbers = [record.create_revision, record.mod_revision, record.version, record.lease];
            lengths.iter().chain(&numbers).for_each(|number| sum.update(&number.to_be_bytes()));
            sum.update(&record.key);
            sum.update(&record.value);
        }
    }
    // An empty store would have the checksum 0, which clients interpret as "no checksum".
    Ok(sum.finalize().max(1))
}
