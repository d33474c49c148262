//! TCP's congestion window, which limits the bytes in flight: slow start, and CUBIC (RFC 9438).

use crate::Link;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const PACKET_BYTES: u64 = 1448;
/// The most bytes that Linux's default buffers allow in one round trip.
pub(crate) const WINDOW_BYTES_MAX: u64 = 3 << 20;
const WINDOW_BYTES_MIN: u64 = 2 * PACKET_BYTES;
/// How long a packet waits on average in the queue of the slowest router, when that link is busy.
const QUEUE_TIME: Duration = Duration::from_millis(50);

/// The acknowledgement of a burst of packets.
#[derive(Clone, Copy)]
pub(crate) struct Ack {
    pub(crate) at: Instant,
    pub(crate) bytes: u64,
    /// Whether a packet of the burst had to be sent again.
    pub(crate) shows_loss: bool,
}

pub(crate) struct CongestionWindow {
    pub(crate) bytes: u64,
    pub(crate) in_flight: u64,
    /// Slow start ends at this size.
    threshold: u64,
    /// Further losses until this time belong to the same congestion event.
    recovers_until: Instant,
}

impl CongestionWindow {
    pub(crate) fn new(now: Instant) -> CongestionWindow {
        CongestionWindow { bytes: 10 * PACKET_BYTES, in_flight: 0, threshold: WINDOW_BYTES_MAX, recovers_until: now }
    }

    /// Returns the size of the next burst of packets, or 0 if the window is full.
    pub(crate) fn burst_bytes(&self) -> u64 {
        if self.in_flight >= self.bytes { 0 } else { (self.bytes / PACKET_BYTES / 4).clamp(1, 44) * PACKET_BYTES }
    }

    /// Handles a retransmission timeout.
    pub(crate) fn collapse(&mut self) {
        self.bytes = WINDOW_BYTES_MIN;
    }

    pub(crate) fn handle_ack(&mut self, ack: Ack, link: Link, round_trip: Duration) {
        let is_window_used = 2 * self.in_flight >= self.bytes;
        if ack.shows_loss && ack.at >= self.recovers_until && self.bytes > WINDOW_BYTES_MIN {
            self.bytes = (self.bytes * 7 / 10).max(WINDOW_BYTES_MIN);
            self.threshold = self.bytes;
            self.recovers_until = ack.at + round_trip;
        } else if is_window_used {
            let is_slow_start = self.bytes < self.threshold;
            self.bytes +=
                if is_slow_start { ack.bytes } else { ack.bytes * self.growth(ack.at, round_trip) / self.bytes };
            let link_holds = (link.bytes_per_second as f64 * (round_trip + QUEUE_TIME).as_secs_f64()) as u64;
            self.bytes = self.bytes.min(link_holds).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        }
        self.in_flight -= ack.bytes;
    }

    /// Returns by how many bytes CUBIC opens the window in one round trip.
    fn growth(&self, now: Instant, round_trip: Duration) -> u64 {
        let peak = self.threshold as f64 / 0.7 / PACKET_BYTES as f64;
        let seconds = (now + round_trip).saturating_duration_since(self.recovers_until).as_secs_f64();
        let target = peak + 0.4 * (seconds - (peak * 0.3 / 0.4).cbrt()).powi(3);
        ((target * PACKET_BYTES as f64) as u64).saturating_sub(self.bytes).clamp(PACKET_BYTES / 2, self.bytes / 2)
    }
}
