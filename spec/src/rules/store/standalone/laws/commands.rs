//! The laws of a single command.

use super::Applied;
use crate::rules::scopes::law::Law;
use crate::rules::store::standalone::reference::has;
use paxos_consensus::machine::StateMachine;
use paxos_store::{
    AlarmKind, Bytes, Caller, Command, Error, KeyRange, LeaseId, Maintenance, Mvcc, Operation, OperationResponse, Read,
    Record, Request, RequestLimits, Required, Response, Target, Txn, TxnResponse,
};
use std::rc::Rc;

pub(super) const LAWS: &[Law<Rc<Applied>>] = &[
    ("a command that enlarges the keys or the leases is said to add data", |it| {
        it.has_grown().then(|| Mvcc::adds_data(&it.command))
    }),
    ("a request that only deletes, revokes or renews is not said to add data", |it| {
        let is_simple = !matches!(it.request()?, Request::Txn(_) | Request::Restore(_));
        let has_freed = it.after.count(&KeyRange::all()) < it.before.store.count(&KeyRange::all());
        (is_simple && (has_freed || !it.changed_leases().is_empty())).then(|| !Mvcc::adds_data(&it.command))
    }),
    ("nothing grows during the alarm NOSPACE", |it| it.has_alarm(AlarmKind::NoSpace).then(|| !it.has_grown())),
    ("no request changes a key during the alarm CORRUPT", |it| {
        (it.call().is_some() && it.has_alarm(AlarmKind::Corrupt)).then_some(it.changed_keys.is_empty())
    }),
    ("a read-only transaction changes nothing, and a read gives the same response", |it| {
        let call = it.call().filter(|call| call.idempotency_key.is_none() && call.caller != Caller::InitialMember)?;
        let Request::Txn(txn) = &call.request else { return None };
        txn.is_read_only().then(|| {
            let read = it.before.store.read(&call.caller, &Read::Txn(txn.clone()));
            !it.has_changed() && read.result.as_ref().ok() == it.result().and_then(|result| result.as_ref().ok())
        })
    }),
    ("the store refuses a request that a node finds invalid", |it| {
        it.request()?.validate_with_limits(it.before.store.hard_request_limits()).err().map(|_| it.error().is_some())
    }),
    ("a node finds a request invalid if the store refuses its form", |it| {
        use Error::{DuplicateKey, EmptyKey, KeyTooLong, LeaseProvided, TooDeep, TooManyOperations, ValueProvided};
        let error = it.error()?;
        let found = it.request()?.validate_with_limits(it.before.store.hard_request_limits());
        matches!(
            error,
            DuplicateKey | EmptyKey | KeyTooLong | LeaseProvided | TooDeep | TooManyOperations | ValueProvided
        )
        .then(|| found.as_ref() == Err(error))
    }),
    ("a transaction passes a node's limits exactly if its lists and its bytes fit", |it| {
        let Request::Txn(txn) = it.request()? else { return None };
        // The limits do not depend on the state, so one store is enough.
        let is_first = it.before.origin.is_none() && it.before.callers.len() > 1;
        (is_first && it.error().is_none()).then(|| has_exact_limits(txn))
    }),
    ("during a restore, the store refuses what a node would refuse", |it| {
        it.before.store.check_allowed_during_restore(it.request()?).err().map(|_| it.error().is_some())
    }),
    ("a node would refuse what the store refuses because of a restore", |it| {
        let request = it.request()?;
        (*it.error()? == Error::RestoreUnfinished)
            .then(|| it.before.store.check_allowed_during_restore(request).is_err())
    }),
    ("a request requires the permission to write each key that it changes", |it| {
        let request = it.request().filter(|_| !it.changed_keys.is_empty())?;
        let allows = |required: &Required, key: &Bytes| match required {
            Required::Write(keys) => has(keys, key),
            Required::Lease(id) => it.before.store.get(key).lease == *id,
            _ => false,
        };
        let required = request.required();
        Some(it.changed_keys.iter().all(|key| required.iter().any(|required| allows(required, key))))
    }),
    ("a request requires the permission for each lease that it renews or ends", |it| {
        // The last part of a restore renews all leases, because their holders could not.
        let request = it.request().filter(|request| !matches!(request, Request::Restore(_)))?;
        let leases = it.changed_leases();
        (!leases.is_empty()).then(|| leases.iter().all(|id| request.required().contains(&Required::Lease(*id))))
    }),
    ("a request requires a permission for each record that it shows", |it| {
        let shown = shown_records(it.result()?.as_ref().ok()?);
        let request = it.request().filter(|_| !shown.is_empty())?;
        Some(covers(&request.required(), &shown))
    }),
    ("a request that changes users, alarms or limits requires an administrator", |it| {
        let old = &it.before.store;
        let new = &it.after;
        let has_administered = old.users() != new.users()
            || old.alarms() != new.alarms()
            || old.request_limits() != new.request_limits()
            || old.history_bytes_max() != new.history_bytes_max();
        it.request().filter(|_| has_administered).map(|request| request.required().contains(&Required::Admin))
    }),
    ("a request takes effect only if its caller has all that it requires", |it| {
        let call = it.call().filter(|_| it.before.store.users().are_enforced() && it.has_changed())?;
        Some(call.request.required().iter().all(|required| it.before.store.authorize(&call.caller, required).is_ok()))
    }),
    ("a change of the users raises the version of the permissions", |it| {
        let old = &it.before.store;
        let new = &it.after;
        (old.users() != new.users()).then(|| new.permissions_version() > old.permissions_version())
    }),
    ("a command that is refused for the store's level is said to need a higher one", |it| {
        (*it.error()? == Error::LevelTooLow).then(|| Mvcc::command_level(&it.command) > it.before.store.level())
    }),
    ("a command that needs a higher level has no effect, unless only its caller needs it", |it| {
        let has_new_caller =
            it.call().is_some_and(|call| matches!(call.caller, Caller::Login(..) | Caller::InitialMember));
        (Mvcc::command_level(&it.command) > it.before.store.level() && !has_new_caller).then(|| !it.has_changed())
    }),
    ("maintenance changes no key and no lease, except by an expiry", |it| {
        let Command::Maintain(maintenance) = &it.command else { return None };
        (!matches!(**maintenance, Maintenance::Expire(_)))
            .then(|| it.changed_keys.is_empty() && it.changed_leases().is_empty())
    }),
    ("an initial member changes nothing once the initial load has finished", |it| {
        (it.call()?.caller == Caller::InitialMember && it.before.store.has_finished_initial_load())
            .then(|| !it.has_changed())
    }),
    ("no revision, serial number or floor goes back", |it| {
        let old = &it.before.store;
        let new = &it.after;
        Some(
            old.revision() <= new.revision()
                && old.compacted() <= new.compacted()
                && old.client_compacted_revision() <= new.client_compacted_revision()
                && old.last_serial() <= new.last_serial()
                && old.floor() <= new.floor(),
        )
    }),
];

impl Applied {
    fn has_grown(&self) -> bool {
        let old = &self.before.store;
        let new = &self.after;
        new.current_keys_disk_bytes() > old.current_keys_disk_bytes() || new.leases().len() > old.leases().len()
    }

    fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.before.store.alarms().iter().any(|alarm| alarm.kind == kind)
    }

    /// The leases that the command has renewed or ended.
    fn changed_leases(&self) -> Vec<LeaseId> {
        if !self.has_changed() {
            return Vec::new();
        }
        let changed = self.before.store.leases().filter(|(id, lease)| self.after.lease(*id) != Some(*lease));
        changed.map(|(id, _)| id).collect()
    }
}

/// The records that `response` reveals.
pub(super) fn shown_records(response: &Response) -> Vec<&Record> {
    match response {
        Response::Record(record)
        | Response::Written(record)
        | Response::Conflict(record)
        | Response::ConditionFailed(record) => vec![record],
        Response::Range(range) => range.records.iter().collect(),
        Response::Txn(txn) => records_of_txn(txn),
        _ => Vec::new(),
    }
}

fn records_of_txn(txn: &TxnResponse) -> Vec<&Record> {
    let lists = txn.responses.iter().map(|response| match response {
        OperationResponse::Range(range) => range.records.iter().collect(),
        OperationResponse::Put { previous, .. } => previous.as_deref().into_iter().collect(),
        OperationResponse::Delete { previous, .. } => previous.iter().collect(),
        OperationResponse::Txn(nested) => records_of_txn(nested),
        _ => Vec::new(),
    });
    lists.flatten().collect()
}

/// Whether `required` names the key of each of the `records`. Whoever may write a key may read it.
pub(super) fn covers(required: &[Required], records: &[&Record]) -> bool {
    let names =
        |required: &Required, key| matches!(required, Required::Read(keys) | Required::Write(keys) if has(keys, key));
    records.iter().all(|record| required.iter().any(|required| names(required, &record.key)))
}

/// What a transaction uses up of a node's limits.
#[derive(Default)]
struct Needs {
    /// The longest list. As in etcd, the lists of a nested transaction come on top of it.
    operations: usize,
    /// The bytes of all keys and values.
    bytes: usize,
    /// The number of all operations.
    count: usize,
}

fn needs(txn: &Txn) -> Needs {
    let bytes_of = |keys: &KeyRange| keys.key.len() + keys.end.len();
    let mut all = Needs::default();
    for compare in &txn.compares {
        all.bytes += bytes_of(&compare.keys) + if let Target::Value(value) = &compare.target { value.len() } else { 0 };
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        all.count += 1;
        match operation {
            Operation::Range(range) => all.bytes += bytes_of(&range.keys),
            Operation::Put(put) => all.bytes += put.key.len() + put.value.len(),
            Operation::Delete(delete) => all.bytes += bytes_of(&delete.keys),
            Operation::Txn(nested) => {
                let nested = needs(nested);
                all.operations = all.operations.max(nested.operations);
                all.bytes += nested.bytes;
                all.count += nested.count;
            }
            other => panic!("the laws do not know {other:?}"),
        }
    }
    all.operations += txn.compares.len().max(txn.success.len()).max(txn.failure.len());
    all
}

/// Whether `txn`, as a request and as a read, passes the tightest limits that it fits, and fails
/// tighter ones. The limit on bytes may be 8 bytes too generous for each operation.
fn has_exact_limits(txn: &Txn) -> bool {
    let Needs { operations, bytes, count } = needs(txn);
    let request = Request::Txn(txn.clone());
    let read = Read::Txn(txn.clone());
    let verdicts = |operations, bytes| {
        let limits = Some(RequestLimits { operations, bytes });
        [request.validate_with_limits(limits).is_ok(), read.validate_with_limits(limits).is_ok()]
    };
    verdicts(operations, bytes) == [true; 2]
        && operations.checked_sub(1).is_none_or(|fewer| verdicts(fewer, bytes) == [false; 2])
        && bytes.checked_sub(8 * count + 1).is_none_or(|fewer| verdicts(operations, fewer) == [false; 2])
}
