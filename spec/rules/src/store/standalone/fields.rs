//! Records the values that a scope gives to each field of requests and of stored items.
//!
//! A field with one value, a list with one element or a number with few bits hides bugs from an
//! exhaustive search. `spec/tests/varied.rs` turns the records into a table, and fails on such a
//! field. Fields are found through their JSON, so a new one needs no line here.

use crate::properties::effect::digest;
use serde::Serialize;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// What one field has been.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Seen {
    /// The hashes of its values. That of a list is its length, and that of an enum its variant.
    pub values: BTreeSet<u64>,
    /// The variants, if it is an enum.
    pub variants: BTreeSet<String>,
    /// The greatest length, if it is a list.
    pub length: Option<usize>,
    /// The most bits, if it is a number.
    pub bits: Option<u32>,
}

#[derive(Default)]
struct Recording {
    /// The hashes of whole values, most of which come many times.
    known: BTreeSet<u64>,
    fields: BTreeMap<String, Seen>,
}

thread_local! {
    static RECORDING: RefCell<Option<Recording>> = const { RefCell::new(None) };
}

/// The fields that `run` compares with the reference store, by their paths.
pub fn record(run: impl FnOnce()) -> BTreeMap<String, Seen> {
    RECORDING.set(Some(Recording::default()));
    run();
    RECORDING.take().unwrap_or_default().fields
}

/// Does nothing outside of [`record`].
pub(super) fn note<T: Serialize>(name: &str, value: impl FnOnce() -> T) {
    RECORDING.with_borrow_mut(|recording| {
        let Some(recording) = recording else { return };
        let text = serde_json::to_string(&value()).expect("requests and items have a form in JSON");
        if recording.known.insert(digest(&(name, &text))) {
            recording.visit(name, &serde_json::from_str(&text).expect("it is JSON"));
        }
    });
}

fn is_variant(name: &str) -> bool {
    name.starts_with(char::is_uppercase)
}

impl Recording {
    fn add(&mut self, path: &str, value: &str) -> &mut Seen {
        let seen = self.fields.entry(path.into()).or_default();
        seen.values.insert(digest(&value));
        seen.variants.extend(is_variant(value).then(|| value.into()));
        seen
    }

    fn visit(&mut self, path: &str, value: &Value) {
        let last = path.rsplit('.').next().unwrap_or_default();
        match value {
            // A remembered response is a copy of a reply, and bytes that are not text have parts.
            _ if ["response", "key", "end", "value", "Value", "Get"].contains(&last) && value["name"].is_null()
                || path == "ItemKey.Deleted" =>
            {
                self.add(path, &value.to_string());
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    if is_variant(name) {
                        self.add(path, name);
                    }
                    // A type with several uses, or that nests, has one path.
                    let path = match name.as_str() {
                        "Txn" | "Range" => name.clone(),
                        "request" => "Request".into(),
                        "table" => "TableItem".into(),
                        _ => format!("{path}.{name}"),
                    };
                    self.visit(&path, field);
                }
            }
            // JSON does not tell a tuple from a list.
            Value::Array(parts) if ["name", "Head"].contains(&last) || last.ends_with("[]") => {
                (0..).zip(parts).for_each(|(index, part)| self.visit(&format!("{path}.{index}"), part));
            }
            Value::Array(all) => {
                let seen = self.add(path, &all.len().to_string());
                seen.length = seen.length.max(Some(all.len()));
                let path =
                    if ["success", "failure"].contains(&last) { "Operation".into() } else { format!("{path}[]") };
                all.iter().for_each(|one| self.visit(&path, one));
            }
            Value::Number(number) => {
                let size = number.as_u64().or(number.as_i64().map(i64::unsigned_abs)).unwrap_or_default();
                let seen = self.add(path, &number.to_string());
                seen.bits = seen.bits.max(Some(u64::BITS - size.leading_zeros()));
            }
            Value::String(text) => _ = self.add(path, text),
            Value::Null if last == "idempotency_key" => {}
            Value::Null | Value::Bool(_) => _ = self.add(path, &value.to_string()),
        }
    }
}
