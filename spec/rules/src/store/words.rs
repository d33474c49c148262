//! Describes the store's commands, replies and state, and gives the sizes of its keys and values,
//! for trace replay.

use crate::display::{self, Fields, Words};
use crate::properties::checked_machine::CheckedMachine;
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_store::{
    Answer, Bytes, Command, Item, ItemKey, KeyRange, Maintenance, Mvcc, Operation, Position, Query, Read, Record,
    Reply, Request, Response, Returned, TableItem, Txn,
};
use std::fmt::Debug;

/// The number of keys, leases and recent revisions that a description of a state shows. A deployed
/// node may have a million.
const LISTED: usize = 12;
/// The maximum number of characters for a value that is shown by its debug output.
const SHOWN_MAX: usize = 200;

fn shortened(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    text.char_indices().nth(SHOWN_MAX).map_or_else(|| text.clone(), |(end, _)| format!("{}…", &text[..end]))
}

fn text(bytes: &Bytes) -> String {
    let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_MAX)]);
    format!("{}{}", shown.escape_debug(), if bytes.len() > SHOWN_MAX { "…" } else { "" })
}

fn keys(range: &KeyRange) -> String {
    if range.is_one() { text(&range.key) } else { format!("{}..{}", text(&range.key), text(&range.end)) }
}

fn record(record: &Record) -> String {
    let value = if record.exists() { format!("={}", text(&record.value)) } else { " absent".into() };
    format!("{}{value} v{} r{}", text(&record.key), record.ver, record.mod_revision)
}

fn txn(shown: &Txn) -> String {
    let branch = |operations: &[Operation]| {
        display::listed(operations, |operation| match operation {
            Operation::Put(put) => format!("put {}={}", text(&put.key), text(&put.value)),
            Operation::Delete(delete) => format!("delete {}", keys(&delete.keys)),
            Operation::Range(range) => format!("get {}", keys(&range.keys)),
            Operation::Txn(nested) => txn(nested),
            other => shortened(other),
        })
    };
    let compares = display::listed(&shown.compares, |compare| {
        format!("{} {:?} {}", keys(&compare.keys), compare.relation, shortened(&compare.target))
    });
    format!("txn(if {compares} then {} else {})", branch(&shown.success), branch(&shown.failure))
}

fn returned(returned: &Returned) -> String {
    let result = match &returned.result {
        Ok(Response::Written(written)) => format!("applied {}", record(written)),
        Ok(Response::Conflict(present) | Response::ConditionFailed(present)) => format!("conflict {}", record(present)),
        Ok(Response::Record(present)) => record(present),
        Ok(other) => shortened(other),
        Err(error) => format!("refused: {}", shortened(error)),
    };
    format!("{result} at revision {}", returned.revision)
}

impl Words for Mvcc {
    fn command(command: &Command) -> String {
        match command {
            Command::Call(call) => match &call.request {
                Request::Write(write) if write.value.is_empty() => format!("delete {}", text(&write.key)),
                Request::Write(write) => format!("put {}={}", text(&write.key), text(&write.value)),
                Request::Txn(shown) => txn(shown),
                Request::Users { .. } => "change the users".into(),
                Request::Restore(_) => "restore a part of a backup".into(),
                other => shortened(other),
            },
            Command::Maintain(maintenance) => match &**maintenance {
                Maintenance::FirstToken(token) => format!("make {} an administrator", token.name),
                other => shortened(other),
            },
            _ => command.to_kv().as_ref().map_or_else(|| shortened(command), Kv::command),
        }
    }

    fn place(place: &ItemKey) -> String {
        place.to_kv().as_ref().map_or_else(|| shortened(place), Kv::place)
    }

    fn describe_query(query: &Query) -> String {
        match query {
            Query::Read(read) => match &read.1 {
                Read::Get(key) => text(key),
                Read::Range(range) => keys(&range.keys),
                Read::Txn(shown) => txn(shown),
                other => shortened(other),
            },
            _ => query.to_kv().as_ref().map_or_else(|| shortened(query), Kv::describe_query),
        }
    }

    fn describe_reply(reply: &Reply) -> String {
        match reply {
            Reply::Returned(shown) => returned(shown),
            _ => reply.to_kv().as_ref().map_or_else(|| shortened(reply), Kv::describe_reply),
        }
    }

    fn describe_answer(answer: &Answer) -> String {
        match answer {
            Answer::Returned(shown) => returned(shown),
            Answer::Entry(entry) => display::stored_entry(entry),
            other => shortened(other),
        }
    }

    fn fields(&self) -> Fields {
        if let Some(base) = self.unmigrated() {
            return base.fields();
        }
        let recent = ItemKey::Record(Position { revision: self.revision() - LISTED as i64, index: u32::MAX });
        let latest = self.items(Some(&recent)).map_while(|(_, item)| match item {
            Item::Table(TableItem::Record(written)) => Some(written),
            _ => None,
        });
        vec![
            ("store".into(), display::listed(self.records(&KeyRange::all()).take(LISTED), |shown| record(&shown))),
            ("revision".into(), self.revision().to_string()),
            ("compacted".into(), self.compacted().to_string()),
            ("latest writes".into(), display::listed(latest.take(2 * LISTED), |shown| record(&shown))),
            (
                "leases".into(),
                display::listed(self.leases().take(LISTED), |(id, lease)| format!("{id} #{}", lease.serial)),
            ),
        ]
    }
}

impl CheckedMachine for Mvcc {
    fn text(command: &Command) -> usize {
        let of_operation = |operation: &Operation| match operation {
            Operation::Put(put) => put.key.len() + put.value.len(),
            Operation::Delete(delete) => delete.keys.key.len() + delete.keys.end.len(),
            _ => 0,
        };
        match command {
            Command::Call(call) => match &call.request {
                Request::Write(write) => write.key.len() + write.value.len(),
                Request::Txn(txn) => txn.all_operations().map(of_operation).sum(),
                _ => 0,
            },
            _ => command.to_kv().as_ref().map_or(0, Kv::text),
        }
    }

    fn item_text(place: &ItemKey, item: &Item) -> usize {
        match (place, item) {
            (_, Item::Base(item)) => place.to_kv().map_or(1, |key| Kv::item_text(&key, item)),
            (_, Item::Table(TableItem::Record(record))) => record.key.len() + record.value.len(),
            (ItemKey::Deleted(key), _) => key.len(),
            _ => 1,
        }
    }

    fn reply_text(reply: &Reply) -> usize {
        match reply {
            Reply::Returned(returned) => match &returned.result {
                Ok(Response::Written(record) | Response::Conflict(record) | Response::ConditionFailed(record)) => {
                    record.key.len() + record.value.len()
                }
                _ => 1,
            },
            _ => reply.to_kv().as_ref().map_or(1, Kv::reply_text),
        }
    }
}
