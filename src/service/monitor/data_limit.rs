//! Predicts the size of the data at which the cluster will refuse puts.
//!
//! With small values, the limit falls as keys are added, because each key needs memory for its
//! deletion. The present limit would make a store look emptier than it is, and delay the alert.
//! The prediction is only reported. No request is refused by it.

use crate::service::node::AppliedState;
use paxos_store::{MemoryFootprint, Mvcc};

/// Returns the data limit in bytes, if further keys and values are like the present ones. Returns
/// `None` if the cluster has no memory quota.
pub(super) fn predicted_data_limit(state: &AppliedState) -> Option<u64> {
    let quota = Mvcc::cluster_memory_quota(state)?;
    Some(limit_for_similar_data(state.machine.memory_footprint(), quota))
}

fn limit_for_similar_data(present: MemoryFootprint, quota: u64) -> u64 {
    let present_limit = present.data_memory_max(quota);
    if present.data == 0 || present.data >= present_limit {
        return present_limit;
    }
    let deletion_per_byte = present.deletion as f64 / present.data as f64;
    // A binary search asks the model's own rule, so this file need not repeat it.
    let mut fits = present.data;
    let mut full = present_limit;
    while full - fits > 1 {
        let data = fits.midpoint(full);
        let grown = MemoryFootprint { data, deletion: (data as f64 * deletion_per_byte) as u64 };
        if data < grown.data_memory_max(quota) {
            fits = data;
        } else {
            full = data;
        }
    }
    full
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_store::Record;

    const QUOTA: u64 = 400 << 20;

    fn footprint_of(keys: u64, value_bytes: usize) -> MemoryFootprint {
        let record =
            Record { key: vec![1; 48].into(), value: vec![2; value_bytes].into(), version: 1, ..Record::default() };
        let mut one = MemoryFootprint::default();
        one.add_memory_of_record(&record);
        MemoryFootprint { data: keys * one.data, deletion: keys * one.deletion }
    }

    #[test]
    fn the_used_share_of_the_limit_is_the_share_of_the_keys_that_fit() {
        for value_bytes in [0, 32, 256, 1024, 65_536] {
            let is_full = |keys: &u64| footprint_of(*keys, value_bytes).is_at_data_memory_limit(QUOTA);
            let capacity = (1..).find(is_full).unwrap();
            for percent in [1, 50, 80, 99] {
                let footprint = footprint_of(capacity * percent / 100, value_bytes);
                let share = 100.0 * footprint.data as f64 / limit_for_similar_data(footprint, QUOTA) as f64;
                assert_eq!(share.round() as u64, percent, "with values of {value_bytes} bytes");
            }
        }
    }

    #[test]
    fn an_empty_store_and_a_full_one_have_their_present_limit() {
        assert_eq!(limit_for_similar_data(MemoryFootprint::default(), QUOTA), QUOTA / 2);
        let full = footprint_of(400_000, 32);
        assert!(full.is_at_data_memory_limit(QUOTA));
        assert_eq!(limit_for_similar_data(full, QUOTA), full.data_memory_max(QUOTA));
    }
}
