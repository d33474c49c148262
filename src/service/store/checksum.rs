//! A checksum of all keys at a revision, by which an operator compares nodes.

use super::calls::Store;
use crate::service::request::{AtRevision, Context, Error};
use paxos_model::mvcc::{self, Caller, KeyRange, Mvcc, Range, Read, Required, Response, Revision};
use paxos_runtime::node::Consistency;

/// The records of one page, unless they are too large. Each page counts all keys that are left.
const PAGE_RECORDS: i64 = 250_000;

impl Store {
    /// The checksum at `revision`, or with 0 at the present one, and the compacted revision.
    pub(crate) async fn checksum(
        &self,
        context: &Context<'_>,
        revision: Revision,
    ) -> Result<AtRevision<(u32, Revision)>, Error> {
        self.gate.authorize(context, &Required::Read(KeyRange::all()), Consistency::Linearizable).await?;
        let read = move |store: &Mvcc, caller: &Caller| {
            let value = (checksum(store, caller, revision)?, store.compacted());
            Ok(AtRevision { revision: store.revision(), repeated: false, value })
        };
        self.scan(context, Consistency::Linearizable, read).await?
    }
}

fn checksum(store: &Mvcc, caller: &Caller, revision: Revision) -> Result<u32, Error> {
    let mut sum = crc32fast::Hasher::new();
    let mut page = Range { revision, limit: PAGE_RECORDS, ..Range::of(KeyRange::all()) };
    loop {
        let found = match store.read(caller, &Read::Range(page.clone())).result {
            Err(mvcc::Error::ReplyTooLarge(_)) if page.limit > 1 => {
                page.limit /= 2;
                continue;
            }
            Ok(Response::Range(found)) => found,
            other => return Err(Error::unexpected(&other?)),
        };
        for record in &found.records {
            let lengths = [record.key.len() as i64, record.value.len() as i64];
            let numbers = [record.create_revision, record.mod_revision, record.version, record.lease];
            lengths.iter().chain(&numbers).for_each(|number| sum.update(&number.to_be_bytes()));
            sum.update(&record.key);
            sum.update(&record.value);
        }
        match found.records.last().filter(|_| found.more) {
            Some(last) => page.keys.key = key_after(&last.key),
            None => return Ok(sum.finalize()),
        }
    }
}

/// The least key above `key` that a store can have.
fn key_after(key: &[u8]) -> mvcc::Bytes {
    if key.len() < mvcc::limits::KEY_BYTES_MAX { [key, &[0]].concat().into() } else { KeyRange::prefix(key).end }
}
