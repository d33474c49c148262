//! Reads a range of keys: filter, sort, then limit.

use super::error::Error;
use super::record::{KeyRange, Record, Revision};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// A read of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Range {
    /// The keys.
    pub keys: KeyRange,
    /// The most records to return; 0 or less means all.
    pub limit: i64,
    /// The revision to read; 0 or less means the present one.
    pub revision: Revision,
    /// The direction of the sort.
    pub sort_order: SortOrder,
    /// What is sorted by.
    pub sort_target: SortTarget,
    /// Leaves out the values.
    pub keys_only: bool,
    /// Returns only the count.
    pub count_only: bool,
    /// Unless 0: leaves out keys that were last written before this revision.
    pub min_mod_revision: Revision,
    /// Unless 0: leaves out keys that were last written after this revision.
    pub max_mod_revision: Revision,
    /// Unless 0: leaves out keys that were created before this revision.
    pub min_create_revision: Revision,
    /// Unless 0: leaves out keys that were created after this revision.
    pub max_create_revision: Revision,
}

/// The direction of a sort. Records that tie stay in the order of their keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SortOrder {
    /// Ascending. But without a filter, etcd sorts only the first `limit` + 1 keys, and so do we.
    #[default]
    None,
    /// Ascending.
    Ascend,
    /// Descending.
    Descend,
}

/// The field of a record that is sorted by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SortTarget {
    /// [`Record::key`].
    #[default]
    Key,
    /// [`Record::version`].
    Version,
    /// [`Record::create_revision`].
    Create,
    /// [`Record::mod_revision`].
    Mod,
    /// [`Record::value`].
    Value,
}

/// What a [`Range`] has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RangeResponse {
    /// The present revision, also for a read of an old one.
    pub revision: Revision,
    /// The records.
    pub records: Vec<Record>,
    /// Whether the limit has left records out.
    pub more: bool,
    /// The number of keys in the range, whatever the limit and the filters.
    pub count: i64,
}

impl Range {
    /// All of `keys`, as they are now.
    pub fn of(keys: KeyRange) -> Range {
        Range { keys, ..Range::default() }
    }

    pub(super) fn has_filter(&self) -> bool {
        [self.min_mod_revision, self.max_mod_revision, self.min_create_revision, self.max_create_revision] != [0; 4]
    }

    #[doc(hidden)]
    pub fn is_in_key_order(&self) -> bool {
        self.sort_target == SortTarget::Key && self.sort_order != SortOrder::Descend
    }

    /// The most records in the result.
    #[doc(hidden)]
    pub fn most(&self) -> usize {
        usize::try_from(self.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    pub(super) fn passes_filters(&self, record: &Record) -> bool {
        let is_between = |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
        is_between(record.mod_revision, self.min_mod_revision, self.max_mod_revision)
            && is_between(record.create_revision, self.min_create_revision, self.max_create_revision)
    }

    fn order(&self, a: &Record, b: &Record) -> Ordering {
        let order = match self.sort_target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if self.sort_order == SortOrder::Descend { order.reverse() } else { order }
    }

    /// Whether no key beyond the first `limit` + 1 can be in the result.
    fn takes_first_keys(&self) -> bool {
        self.is_in_key_order() || self.sort_order == SortOrder::None && !self.has_filter()
    }

    /// Whether only the count needs all keys.
    pub(super) fn stops_early(&self) -> bool {
        self.count_only || self.limit > 0 && self.takes_first_keys()
    }

    /// The result among `found`, the keys of the range in their order. If their number is `known`,
    /// it takes no more of them than it needs.
    pub(super) fn select(
        &self,
        revision: Revision,
        found: impl Iterator<Item = Result<Record, Error>>,
        known: Option<usize>,
    ) -> Result<RangeResponse, Error> {
        let limit = self.most();
        let wanted = if self.takes_first_keys() { limit.saturating_add(1) } else { usize::MAX };
        let mut records = Vec::new();
        let mut count = 0;
        for record in found {
            let record = record?;
            count += 1;
            let wants_more = !self.count_only && records.len() < wanted;
            if wants_more && self.passes_filters(&record) {
                records.push(record);
                // The first few of a million keys need no memory for all.
                if records.len() / 2 > limit {
                    records.sort_by(|a, b| self.order(a, b));
                    records.truncate(limit + 1);
                }
            } else if !wants_more && known.is_some() {
                break;
            }
        }
        records.sort_by(|a, b| self.order(a, b));
        let more = records.len() > limit;
        records.truncate(limit);
        if self.keys_only {
            records.iter_mut().for_each(|record| record.value = Default::default());
        }
        Ok(RangeResponse { revision, records, more, count: known.unwrap_or(count) as i64 })
    }
}
