//! Divides the memory quota among buffers and queues. Each may use a fixed fraction of the quota,
//! called its share. All shares are listed here.
//!
//! The shares are upper limits, and add up to more than the quota. The test below shows which
//! shares can be fully used at the same time. If more are in use, the node relies on the measured
//! [`MemoryPressure`](super::MemoryPressure) to save memory. The shares of the current data and of
//! old revisions depend on the keys, so the state machine computes them.

use paxos_consensus::replica::Options;

/// A fraction of the node's memory quota.
#[derive(Clone, Copy, Debug)]
pub struct QuotaShare {
    divisor: u64,
}

impl super::Gauge {
    /// Returns the size of `share` in bytes, but at most `bytes_max`. The result changes with the
    /// quota.
    pub fn share(self, share: QuotaShare, bytes_max: usize) -> usize {
        usize::try_from(self.quota_bytes() / share.divisor).map_or(bytes_max, |bytes| bytes.min(bytes_max))
    }

    /// Returns the `configured` replica options, with the byte limits for the log and for undecided
    /// proposals lowered to their shares of the memory quota.
    pub(crate) fn cap_replica_options(self, configured: &Options) -> Options {
        Options {
            tail_bytes: self.share(LOG_TAIL, configured.tail_bytes),
            kept_bytes: self.share(KEPT_LOG, configured.kept_bytes),
            window_bytes_max: self.share(PROPOSALS, configured.window_bytes_max).max(configured.bytes_max),
            ..configured.clone()
        }
    }
}

/// Declares the shares, and lists them all for the test that adds them up.
macro_rules! shares {
    ($($group:ident { $($(#[$doc:meta])* $name:ident = 1 / $divisor:expr;)* })*) => {
        $($($(#[$doc])* pub const $name: QuotaShare = QuotaShare { divisor: $divisor };)*)*
        #[cfg(test)]
        const ALL_QUOTA_SHARES: &[(&str, QuotaShare)] = &[$($((stringify!($group), $name),)*)*];
    };
}

shares! {
    writes {
        /// Large requests that are still being received.
        LARGE_UPLOADS = 1 / 32;
        /// Medium-sized requests that are still being received. They have their own share, so that
        /// they never wait behind large requests.
        MEDIUM_UPLOADS = 1 / 64;
        /// Large requests that are queued for the node's event loop.
        QUEUED_WRITES = 1 / 64;
        /// Writes that the replica has admitted but not yet answered.
        ADMITTED_WRITES = 1 / 64;
        /// Entries that are proposed but not yet decided.
        PROPOSALS = 1 / 64;
        /// Old log entries that are kept in memory although the snapshot already includes their
        /// effects.
        LOG_TAIL = 1 / 64;
    }
    lagging_peer {
        /// The log that is kept for a peer that is catching up.
        KEPT_LOG = 1 / 8;
        /// The data that is in flight to a peer that is catching up.
        CATCH_UP = 1 / 64;
        /// Messages that wait to be sent to one peer.
        PEER_QUEUE = 1 / 16;
        /// Messages from peers that are queued for the node's event loop.
        INBOX = 1 / 16;
    }
    readers {
        /// Streams and watches, including their buffered bytes.
        STREAMS = 1 / 8;
        /// Key-value records that are being sorted for a range read.
        SORTING = 1 / 16;
        /// HTTP/2 responses that wait to be written to a socket.
        UNSENT_ANSWERS = 1 / 32;
    }
    connections {
        /// The buffers of all client connections.
        CONNECTIONS = 1 / 4;
    }
    per_item {
        /// The default HTTP/2 flow-control window of a stream. It counts towards [`STREAMS`].
        DEFAULT_HTTP2_WINDOW = 1 / 4096;
        /// The enlarged HTTP/2 flow-control window of a connection that sends large requests. It
        /// counts towards [`STREAMS`].
        ENLARGED_HTTP2_WINDOW = 1 / 128;
        /// The TLS buffer of one client connection.
        TLS_BUFFER = 1 / 16384;
        /// The kernel's socket buffer for one client connection.
        SOCKET_BUFFER = 1 / 4096;
        /// The number of worker threads: one for every 16 MiB of the quota, because each thread has
        /// a stack and allocator caches. Unlike the other shares, this is not a size in bytes.
        WORKERS = 1 / 16_777_216;
    }
}

/// The number of permits in a semaphore that guards a memory budget. All permits together stand for
/// the whole budget, and [`permits_for_bytes`] converts bytes to permits.
pub const MEMORY_BUDGET_PERMITS: usize = 1 << 28;

/// Converts a request for `bytes` bytes of a memory budget of `bytes_max` bytes to semaphore
/// permits. The whole budget corresponds to [`MEMORY_BUDGET_PERMITS`]. A request that exceeds the
/// budget takes all permits, so it never waits for more permits than exist, even if the budget
/// shrinks.
pub fn permits_for_bytes(bytes: usize, bytes_max: usize) -> u32 {
    if bytes >= bytes_max {
        return MEMORY_BUDGET_PERMITS as u32;
    }
    (bytes as u64 * MEMORY_BUDGET_PERMITS as u64 / bytes_max as u64).max(1) as u32
}

#[cfg(test)]
mod tests {
    use super::super::{MemoryPressure, pressure_for_usage};
    use super::*;
    use paxos_store::MemoryFootprint;

    #[test]
    fn permits_are_proportional_to_size_and_capped_at_the_total() {
        let all = MEMORY_BUDGET_PERMITS as u32;
        assert_eq!([1 << 20, 4 << 20].map(|bytes_max| permits_for_bytes(1 << 19, bytes_max)), [all / 2, all / 8]);
        assert_eq!([0, 1000].map(|bytes_max| permits_for_bytes(1 << 19, bytes_max)), [all, all]);
        assert_eq!(permits_for_bytes(1, 1 << 30), 1);
    }

    #[test]
    fn a_full_store_fits_with_writes_and_after_trimming_history_with_any_other_group() {
        const QUOTA: u64 = 1 << 30;
        let sum = |is_counted: &dyn Fn(&str) -> bool| -> u64 {
            ALL_QUOTA_SHARES.iter().filter(|(group, _)| is_counted(group)).map(|(_, share)| QUOTA / share.divisor).sum()
        };
        let data = MemoryFootprint::default().data_memory_max(QUOTA);
        let history = MemoryFootprint { data, deletion: 0 }.history_memory_max(QUOTA, true);
        let writes = sum(&|name| name == "writes");
        assert!(
            pressure_for_usage(data + history + writes, QUOTA) < MemoryPressure::Short,
            "writes alone must not force a compaction"
        );
        for (group, _) in ALL_QUOTA_SHARES {
            let used =
                data + MemoryFootprint::history_memory_min(QUOTA) + sum(&|name| name == "writes" || name == *group);
            assert!(
                pressure_for_usage(used, QUOTA) < MemoryPressure::Exhausted,
                "values are refused because of {group}"
            );
        }
        assert_eq!(data + history + sum(&|name| name != "per_item"), QUOTA / 64 * 102, "the sum in limits.md");
    }
}
