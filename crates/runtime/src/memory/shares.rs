//! The shares of the memory quota. Each buffer and queue that follows the quota has a row here.
//!
//! The shares are upper limits, and add up to more than the quota. The test below says which of
//! them fit together. Beyond that, the measured [`Pressure`](super::Pressure) protects the node.
//! The shares of the data and the history depend on the keys, so the model computes them: see
//! [`Footprint`](paxos_model::mvcc::Footprint).

use paxos_model::replica::Options;

/// A fraction of the quota.
#[derive(Clone, Copy, Debug)]
pub struct Share {
    divisor: u64,
}

impl super::Gauge {
    /// The size of `share` in bytes, up to the `most` that its user has a use for. It changes
    /// with the quota.
    pub fn share(self, share: Share, most: usize) -> usize {
        usize::try_from(self.quota() / share.divisor).map_or(most, |bytes| bytes.min(most))
    }

    /// The `configured` options of a replica, with the log and the proposals within their shares.
    pub(crate) fn within_shares(self, configured: &Options) -> Options {
        Options {
            tail_bytes: self.share(LOG_TAIL, configured.tail_bytes),
            kept_bytes: self.share(KEPT_LOG, configured.kept_bytes),
            window_bytes_max: self.share(PROPOSALS, configured.window_bytes_max).max(configured.bytes_max),
            ..configured.clone()
        }
    }
}

/// Declares the shares, so that none can be missing from the sums.
macro_rules! shares {
    ($($group:ident { $($(#[$doc:meta])* $name:ident = 1 / $divisor:expr;)* })*) => {
        $($($(#[$doc])* pub const $name: Share = Share { divisor: $divisor };)*)*
        #[cfg(test)]
        const ALL: &[(&str, Share)] = &[$($((stringify!($group), $name),)*)*];
    };
}

shares! {
    writes {
        /// Large requests while they arrive.
        LARGE_UPLOADS = 1 / 32;
        /// Medium ones, which wait for no large one.
        MEDIUM_UPLOADS = 1 / 64;
        /// Large requests that wait for the node loop.
        QUEUED_WRITES = 1 / 64;
        /// Writes that the replica has taken and not answered.
        ADMITTED_WRITES = 1 / 64;
        /// Entries that are proposed and not decided.
        PROPOSALS = 1 / 64;
        /// The log before the snapshot.
        LOG_TAIL = 1 / 64;
    }
    lagging_peer {
        /// The log that is kept for a peer that catches up.
        KEPT_LOG = 1 / 8;
        /// The chunks that are on their way to it.
        CATCH_UP = 1 / 64;
        /// Messages that wait to be sent to one peer.
        PEER_QUEUE = 1 / 16;
        /// Messages of peers that wait for the node loop.
        INBOX = 1 / 16;
    }
    readers {
        /// Streams, watches, and the bytes that wait in them.
        STREAMS = 1 / 8;
        /// Records that are being sorted.
        SORTING = 1 / 16;
        /// Bytes of HTTP/2 that wait for a socket.
        UNSENT_ANSWERS = 1 / 32;
    }
    connections {
        /// The buffers of all client connections.
        CONNECTIONS = 1 / 4;
    }
    per_item {
        /// The usual HTTP/2 window of a stream. It counts towards [`STREAMS`].
        NARROW_WINDOW = 1 / 4096;
        /// The window of a connection with large requests. It counts there, too.
        WIDE_WINDOW = 1 / 128;
        /// What TLS buffers for one client.
        TLS_BUFFER = 1 / 16384;
        /// What the kernel buffers for one client.
        SOCKET_BUFFER = 1 / 4096;
        /// The number of worker threads. Each has a stack, and caches of the allocator.
        WORKERS = 1 / 16_777_216;
    }
}

/// The size of a semaphore whose permits are taken with [`permits_for`].
pub const ALL_PERMITS: usize = 1 << 28;

/// The permits for `bytes` under a limit of `bytes_max`. Anything larger takes all of them. So a
/// request that waits while the quota falls never needs more permits than there are.
pub fn permits_for(bytes: usize, bytes_max: usize) -> u32 {
    if bytes >= bytes_max {
        return ALL_PERMITS as u32;
    }
    (bytes as u64 * ALL_PERMITS as u64 / bytes_max as u64).max(1) as u32
}

#[cfg(test)]
mod tests {
    use super::super::{Pressure, pressure_of};
    use super::*;
    use paxos_model::mvcc::Footprint;

    #[test]
    fn bytes_take_their_fraction_of_the_limit_and_never_more_than_all() {
        let all = ALL_PERMITS as u32;
        assert_eq!([1 << 20, 4 << 20].map(|most| permits_for(1 << 19, most)), [all / 2, all / 8]);
        assert_eq!([0, 1000].map(|most| permits_for(1 << 19, most)), [all, all]);
        assert_eq!(permits_for(1, 1 << 30), 1);
    }

    #[test]
    fn a_full_store_fits_with_its_writes_and_after_a_trim_with_any_other_group() {
        const QUOTA: u64 = 1 << 30;
        let sum = |is_counted: &dyn Fn(&str) -> bool| -> u64 {
            ALL.iter().filter(|(group, _)| is_counted(group)).map(|(_, share)| QUOTA / share.divisor).sum()
        };
        let data = Footprint::default().data_max(QUOTA);
        let history = Footprint { data, deletion: 0 }.history_max(QUOTA, true);
        let writes = sum(&|it| it == "writes");
        assert!(pressure_of(data + history + writes, QUOTA) < Pressure::Short, "writes alone cost no history");
        for (group, _) in ALL {
            let used = data + Footprint::history_min(QUOTA) + sum(&|it| it == "writes" || it == *group);
            assert!(pressure_of(used, QUOTA) < Pressure::Exhausted, "values are refused because of {group}");
        }
        assert_eq!(data + history + sum(&|it| it != "per_item"), QUOTA / 64 * 102, "the sum in limits.md");
    }
}
