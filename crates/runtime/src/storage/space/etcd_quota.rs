//! `--quota-backend-bytes`: a limit on the size that the data would have in etcd's database.
//!
//! The quota is applied to the applied state, so all nodes agree on how full it is, and a restored
//! store is as full as its original. The pages that the data really takes have a higher limit of
//! their own: see [`super::budget`].

/// The smallest quota, in bytes. Smaller values are raised to it.
const QUOTA_BYTES_MIN: u64 = (8 << 20) / 10 * 9;
/// The limit on real pages is this multiple of the quota. A record takes up to 2.1 times its size
/// in etcd, and more if deletes have left pages nearly empty.
const PAGE_BYTES_PER_QUOTA_BYTE: u64 = 4;
/// The history is trimmed when it fills the quota up to this percentage, together with the keys.
/// etcd's usual alert fires above 95 %.
const HISTORY_FILL_PERCENT: u64 = 94;
/// The most that concurrent writes of large values may add to a full store, in bytes.
const CONCURRENT_VALUES_BYTES_MAX: u64 = 64 << 20;

/// The value of `--quota-backend-bytes`. All sizes are in etcd's units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdQuota(u64);

impl EtcdQuota {
    /// Brings the flag's value into the supported range.
    pub fn new(bytes: u64) -> EtcdQuota {
        EtcdQuota(bytes.clamp(QUOTA_BYTES_MIN, i64::MAX as u64 / PAGE_BYTES_PER_QUOTA_BYTE))
    }

    /// The size of the keys from which new values are refused.
    pub fn bytes(self) -> u64 {
        self.0
    }

    /// The limit on real pages that goes with this quota.
    pub fn store_limit_bytes(self) -> u64 {
        self.0 * PAGE_BYTES_PER_QUOTA_BYTE
    }

    /// The size that one more value may bring the keys to.
    fn value_limit_bytes(self) -> u64 {
        self.0 + self.0 / 18
    }

    /// The largest size that clients can bring the keys to. A restore may fill the store that far.
    pub fn restore_limit_bytes(self) -> u64 {
        self.value_limit_bytes() + (self.0 / 2).min(CONCURRENT_VALUES_BYTES_MAX)
    }

    /// Returns the size of the largest write that is accepted beside keys of `used` bytes, or 0 if
    /// the store is full. A restore is checked as a whole before it begins, so its last request
    /// may pass its limit.
    pub(crate) fn free_bytes(self, used: u64, is_restoring: bool) -> u64 {
        if is_restoring {
            if used > self.restore_limit_bytes() { 0 } else { u64::MAX }
        } else if used >= self.0 {
            0
        } else {
            self.value_limit_bytes() - used
        }
    }

    /// Returns how much history the quota has space for beside keys of `used` bytes. Even a full
    /// store keeps a little, for its watchers.
    pub fn history_bytes_max(self, used: u64) -> u64 {
        (self.0 / 100 * HISTORY_FILL_PERCENT).saturating_sub(used).max(self.0 / 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_store_refuses_values_and_accepts_the_restore_of_what_it_held() {
        let quota = EtcdQuota::new(72_000_000);
        assert_eq!([71_999_999, 72_000_000].map(|used| quota.free_bytes(used, false)), [4_000_001, 0]);
        let most = 76_000_000 + 36_000_000;
        assert_eq!([most, most + 1].map(|used| quota.free_bytes(used, true)), [u64::MAX, 0]);
    }

    #[test]
    fn extreme_quotas_are_brought_into_range() {
        assert_eq!(EtcdQuota::new(1).bytes(), QUOTA_BYTES_MIN);
        let largest = EtcdQuota::new(u64::MAX);
        assert!(largest.bytes() < largest.restore_limit_bytes() && largest.bytes() < largest.store_limit_bytes());
    }
}
