//! Finds the fields in the JSON of a value, and collects the values that each field has had.

use paxos_spec::rules::properties::effect::digest;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Facts about types that their JSON does not show. Each name matches the paths that end with it.
pub(super) struct Layout {
    /// The names of the noted values that are listed.
    pub(super) roots: &'static [&'static str],
    /// Values whose parts are not listed.
    pub(super) opaque: &'static [&'static str],
    /// The arrays that are tuples, not lists. An array inside a list is always a tuple.
    pub(super) tuples: &'static [&'static str],
    /// Structs and tuples that may be absent.
    pub(super) optional: &'static [&'static str],
    /// The objects that are maps, not structs. They are listed as pairs of a key and a value.
    pub(super) maps: &'static [&'static str],
    /// The types that are recursive or used in several places: each type's name, and the paths
    /// where it occurs. Such a type is listed once, under its name.
    pub(super) types: &'static [(&'static str, &'static [&'static str])],
}

/// The values that one field has had.
#[derive(Default)]
pub(super) struct FieldValues {
    /// The hashes of its values. A list counts by its length, and an enum by its variant.
    pub(super) values: BTreeSet<u64>,
    /// The variants, if it is an enum.
    pub(super) variants: BTreeSet<String>,
    /// The greatest length, if it is a list.
    pub(super) length: Option<usize>,
    /// The most bits, if it is a number.
    pub(super) bits: Option<usize>,
}

/// The fields of `values`, by their paths.
pub(super) fn fields(layout: &Layout, values: &[(&str, Value)]) -> BTreeMap<String, FieldValues> {
    let mut visitor = Visitor { layout, fields: BTreeMap::new() };
    values.iter().for_each(|(name, value)| visitor.visit(name, value));
    visitor.fields
}

struct Visitor<'a> {
    layout: &'a Layout,
    fields: BTreeMap<String, FieldValues>,
}

fn is_variant(name: &str) -> bool {
    name.starts_with(char::is_uppercase)
}

fn is_among(path: &str, names: &[&str]) -> bool {
    names.iter().any(|name| path.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
}

impl Visitor<'_> {
    fn add(&mut self, path: &str, value: &str) -> &mut FieldValues {
        let seen = self.fields.entry(path.into()).or_default();
        seen.values.insert(digest(&value));
        seen.variants.extend(is_variant(value).then(|| value.into()));
        seen
    }

    fn visit(&mut self, path: &str, value: &Value) {
        let Layout { opaque, tuples, optional, maps, types, .. } = self.layout;
        let path = types.iter().find(|(_, uses)| is_among(path, uses)).map_or(path, |(name, _)| name);
        if is_among(path, optional) && !value.is_null() {
            self.add(path, "present");
        }
        match value {
            // The store's `key` is also an idempotency key, which has a name.
            _ if is_among(path, opaque) && value["name"].is_null() => _ = self.add(path, &value.to_string()),
            Value::Object(map) if is_among(path, maps) => {
                let pair = |(key, value): (&String, &Value)| vec![key.parse().expect("a number"), value.clone()];
                self.visit(path, &map.iter().map(pair).collect());
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    if is_variant(name) {
                        self.add(path, name);
                    }
                    self.visit(&format!("{path}.{name}"), field);
                }
            }
            Value::Array(parts) if is_among(path, tuples) || path.ends_with("[]") => {
                (0..).zip(parts).for_each(|(index, part)| self.visit(&format!("{path}.{index}"), part));
            }
            Value::Array(all) => {
                let seen = self.add(path, &all.len().to_string());
                seen.length = seen.length.max(Some(all.len()));
                all.iter().for_each(|one| self.visit(&format!("{path}[]"), one));
            }
            Value::Number(number) => {
                // JSON rounds a disk ID, which has more than 64 bits.
                let exact = number.as_i128().map(i128::unsigned_abs);
                let size = exact.or(number.as_f64().map(|rounded| rounded as u128)).unwrap_or_default();
                let seen = self.add(path, &number.to_string());
                seen.bits = seen.bits.max(Some((u128::BITS - size.leading_zeros()) as usize));
            }
            Value::String(text) => _ = self.add(path, text),
            Value::Null | Value::Bool(_) => _ = self.add(path, &value.to_string()),
        }
    }
}
