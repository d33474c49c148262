//! The reason that the TCP and UDP receivers report when they drop a peer's traffic.

/// Why a connection was closed, or a datagram was dropped.
pub(super) struct DropReason {
    /// The label for metrics.
    pub(super) label: &'static str,
    /// The sentence for the log.
    pub(super) why: String,
}
