//! Replies to writes from before the store had revisions, in today's form.

use crate::service::request::Error;
use paxos_consensus::kv::{Entry, Written};
use paxos_store::{KeyRange, Record, Reply, Required, Response, Returned, Revision};
use std::sync::Arc;

/// The revision of all keys that were written before the store had revisions.
const REVISION_OF_OLD_WRITES: Revision = 1;

pub(super) fn reply_to_old_write(response: Response, repeated: bool, required: Vec<Required>) -> Arc<Returned> {
    Arc::new(Returned { revision: REVISION_OF_OLD_WRITES, result: Ok(response), repeated, attempt: 0, required })
}

/// Converts a reply that a session cached before the store had revisions. Does not check that the
/// caller may see it.
pub(crate) fn convert_cached_reply(reply: Reply) -> Result<Arc<Returned>, Error> {
    let written = match reply {
        Reply::Written(mut written) if written.len() == 1 => written.remove(0),
        _ => {
            return Err(Error::unknown_write_outcome(
                "the operation was answered before the feature level was raised, and its stored reply cannot be \
                 converted to the new format, so the reply cannot be repeated",
            ));
        }
    };
    let response = if matches!(written, Written::Conflict(_)) { Response::Conflict } else { Response::Written };
    let (Written::Applied(Entry { key, val, ver }) | Written::Conflict(Entry { key, val, ver })) = written;
    let record = Record { key: key.into(), value: val.into(), ver, ..Record::default() };
    let required = vec![Required::Read(KeyRange::one(record.key.clone()))];
    Ok(reply_to_old_write(response(record), false, required))
}
