//! Range reads, which filter the keys of a range, sort them, and then apply the limit.

use super::error::Error;
use super::record::{KeyRange, Record, Revision};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// A read of a range of keys, like etcd's `RangeRequest`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Range {
    /// The range of keys to read.
    pub keys: KeyRange,
    /// The maximum number of records to return; 0 or less means no limit.
    pub limit: i64,
    /// The revision to read; 0 or less means the current one.
    pub revision: Revision,
    /// The direction of the sort.
    pub sort_order: SortOrder,
    /// The field to sort by.
    pub sort_target: SortTarget,
    /// Returns the records without their values.
    pub keys_only: bool,
    /// Returns only the number of keys in the range, and no records.
    pub count_only: bool,
    /// Leaves out keys that were last written before this revision. 0 disables the filter.
    pub min_mod_revision: Revision,
    /// Leaves out keys that were last written after this revision. 0 disables the filter.
    pub max_mod_revision: Revision,
    /// Leaves out keys that were created before this revision. 0 disables the filter.
    pub min_create_revision: Revision,
    /// Leaves out keys that were created after this revision. 0 disables the filter.
    pub max_create_revision: Revision,
}

/// The direction of a sort. Records that tie stay in the order of their keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SortOrder {
    /// No order was requested, so records are sorted in ascending order. As in etcd, a read without
    /// revision filters sorts only the first `limit` + 1 keys of the range, not all of them.
    #[default]
    None,
    /// Sorts the records from the lowest value of the sort field to the highest.
    Ascend,
    /// Sorts the records from the highest value of the sort field to the lowest.
    Descend,
}

/// The field by which records are sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SortTarget {
    /// Sorts by [`Record::key`].
    #[default]
    Key,
    /// Sorts by [`Record::version`].
    Version,
    /// Sorts by [`Record::create_revision`].
    Create,
    /// Sorts by [`Record::mod_revision`].
    Mod,
    /// Sorts by [`Record::value`].
    Value,
}

/// The result of a range read ([`Range`]), like etcd's `RangeResponse`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RangeResponse {
    /// The store's current revision, even if an older one was read.
    pub revision: Revision,
    /// The matching records, in the requested order.
    pub records: Vec<Record>,
    /// Whether records were omitted because of the limit.
    pub more: bool,
    /// The number of keys in the range, ignoring the limit and the filters.
    pub count: i64,
}

impl Range {
    /// Creates a read of all `keys` at the current revision.
    pub fn of(keys: KeyRange) -> Range {
        Range { keys, ..Range::default() }
    }

    pub(super) fn has_filter(&self) -> bool {
        [self.min_mod_revision, self.max_mod_revision, self.min_create_revision, self.max_create_revision] != [0; 4]
    }

    /// Whether the records are returned in the order of their keys.
    pub fn is_in_key_order(&self) -> bool {
        self.sort_target == SortTarget::Key && self.sort_order != SortOrder::Descend
    }

    /// Returns the maximum number of records in the result, or `usize::MAX` if there is no limit.
    pub fn result_records_max(&self) -> usize {
        usize::try_from(self.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    pub(super) fn passes_filters(&self, record: &Record) -> bool {
        let is_between = |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
        is_between(record.mod_revision, self.min_mod_revision, self.max_mod_revision)
            && is_between(record.create_revision, self.min_create_revision, self.max_create_revision)
    }

    fn compare_records(&self, a: &Record, b: &Record) -> Ordering {
        let order = match self.sort_target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if self.sort_order == SortOrder::Descend { order.reverse() } else { order }
    }

    /// Whether the response can be built from the first `limit` + 1 matching keys, without looking
    /// at the rest of the range.
    fn needs_only_first_keys(&self) -> bool {
        self.is_in_key_order() || self.sort_order == SortOrder::None && !self.has_filter()
    }

    /// Whether the scan can stop before the end of the range, provided that the caller counts the
    /// keys for [`RangeResponse::count`] separately.
    pub(super) fn can_stop_scan_early(&self) -> bool {
        self.count_only || self.limit > 0 && self.needs_only_first_keys()
    }

    /// Builds the response from `found`, the records of the range in key order. If `known_count`
    /// gives the number of keys in the range, consumes only as much of `found` as the response
    /// needs.
    pub(super) fn build_response(
        &self,
        revision: Revision,
        found: impl Iterator<Item = Result<Record, Error>>,
        known_count: Option<usize>,
    ) -> Result<RangeResponse, Error> {
        let limit = self.result_records_max();
        let wanted = if self.needs_only_first_keys() { limit.saturating_add(1) } else { usize::MAX };
        let mut records = Vec::new();
        let mut count = 0;
        for record in found {
            let record = record?;
            count += 1;
            let wants_more = !self.count_only && records.len() < wanted;
            if wants_more && self.passes_filters(&record) {
                records.push(record);
                // Trim the list from time to time, so that finding the first few of a million keys
                // needs little memory.
                if records.len() / 2 > limit {
                    records.sort_by(|a, b| self.compare_records(a, b));
                    records.truncate(limit + 1);
                }
            } else if !wants_more && known_count.is_some() {
                break;
            }
        }
        records.sort_by(|a, b| self.compare_records(a, b));
        let more = records.len() > limit;
        records.truncate(limit);
        if self.keys_only {
            records.iter_mut().for_each(|record| record.value = Default::default());
        }
        Ok(RangeResponse { revision, records, more, count: known_count.unwrap_or(count) as i64 })
    }
}
