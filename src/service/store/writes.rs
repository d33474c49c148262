//! Writes one key, optionally with a condition.

use super::calls::Store;
use crate::service::request::{
    Context, Error, RejectionReason, VersionCondition, WriteRequest, WriteResult, fail_if_write_skips_version,
    has_condition,
};
use paxos_consensus::kv::VERSION_MAX;
use paxos_runtime::VALUE_MAX;
use paxos_runtime::node::Consistency;
use paxos_store::{Request, Required, Response};

impl Store {
    /// Writes one key. Returns once a quorum has stored the write and this node has applied it.
    pub(crate) async fn write(&self, context: &Context<'_>, write: WriteRequest<'_>) -> Result<WriteResult, Error> {
        let WriteRequest { key, val, ver, lease, condition, idempotency_key } = write;
        self.auth.authorize(context, &Required::Write(key.to_single_key_range()), Consistency::Linearizable).await?;
        if val.len() > VALUE_MAX {
            let length = val.len();
            return Err(RejectionReason::TooLarge
                .into_error(format!("the value is {length} bytes long, but the maximum is {VALUE_MAX}")));
        }
        if ver.is_some_and(|ver| ver > VERSION_MAX) {
            return Err(Error::invalid_argument(format!("the version in the field ver may be at most {VERSION_MAX}")));
        }
        if context.session.is_some() && condition.is_some() && idempotency_key.is_none() {
            let why = "a write in a session cannot have a condition: give the version to write in `ver` instead";
            return Err(RejectionReason::UnsupportedCondition.into_error(why));
        }
        let VersionCondition { one_of, none_of } = condition.unwrap_or_default();
        let write = paxos_store::Write { key: key.bytes().clone(), value: val, ver, lease, one_of, none_of };
        if has_condition(&write) && ver.is_some() {
            // Refuse the write if the requested version `ver` would skip a version of the key. It
            // is enough to check before proposing: a key's version only increases, so no gap can
            // open later.
            // `Box::pin` keeps this function's future small for the writes that do not take this
            // branch.
            let current = Box::pin(self.get_preauthorized(context, &key, Consistency::Linearizable)).await?;
            fail_if_write_skips_version(&write, &current.record)?;
        }
        let returned = self.submit(context, Request::Write(write), idempotency_key.as_ref()).await?;
        let (record, is_conflict) = match &returned.result {
            Ok(Response::Written(record)) => (record.clone(), false),
            Ok(Response::Conflict(record)) => (record.clone(), true),
            Ok(Response::ConditionFailed(record)) => return Err(Error::condition_failed(record)),
            Ok(_) => return Err(Error::sequence_number_reused()),
            Err(error) => return Err(error.clone().into()),
        };
        Ok(WriteResult { record, is_conflict, repeated: returned.repeated, revision: returned.revision })
    }
}
