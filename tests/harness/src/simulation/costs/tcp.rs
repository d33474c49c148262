//! A model of one direction of a link and of the TCP connection that uses it: delay, bandwidth,
//! loss, a congestion window, retransmissions, and an ordered send queue.

use super::{MS, SECOND, Time};
use crate::random::Random;
use std::collections::VecDeque;
use std::ops::Range;

const PACKET_BYTES: u64 = 1448;
const HEADER_BYTES: u64 = 52;
/// The most bytes that Linux's default buffers allow in one round trip.
const WINDOW_MAX: u64 = 3 << 20;
/// The longest time that a packet waits in the queue of the slowest router.
const BUFFER_TIME: Time = 100 * MS;

/// The properties of a link.
#[derive(Clone, Copy, Debug)]
pub(super) struct Path {
    pub(super) round_trip: Time,
    pub(super) bytes_per_second: u64,
    pub(super) lost_per_mille: u64,
}

impl Path {
    /// The bytes per second that one busy connection achieves. With loss the rate varies widely,
    /// and a write needs several connections at once. So this is the lower quartile over time.
    pub(super) fn capacity(self) -> u64 {
        let mut tcp = Tcp::new(self, Random::new(0, 0));
        let period = 100 * MS + 30 * self.round_trip;
        let mut rates = [0; 40];
        tcp.write(usize::MAX / 2, (), 0);
        while let Some(now) = tcp.next_event()
            && let Some(rate) = rates.get_mut((now / period) as usize)
        {
            *rate += tcp.advance(now).iter().map(|piece| piece.bytes as u64).sum::<u64>() * SECOND / period;
        }
        rates.sort_unstable();
        rates[rates.len() / 4]
    }
}

/// Bytes of a frame that have arrived.
pub(super) struct FrameFragment<T> {
    pub(super) bytes: usize,
    pub(super) length: usize,
    /// The time since the piece before it in the same frame.
    pub(super) waited: Time,
    /// The frame. Set only in its last piece.
    pub(super) frame: Option<T>,
}

pub(super) struct Tcp<T> {
    pub(super) path: Path,
    /// The times at which every packet is lost.
    pub(super) outages: Vec<Range<Time>>,
    /// When the sender gives up, because nothing is acknowledged.
    pub(super) breaks_at: Option<Time>,
    random: Random,
    frames: VecDeque<(usize, T)>,
    /// How much of the first frame has arrived, and when.
    partial: Option<(usize, Time)>,
    unsent: u64,
    /// Bursts of packets, by the time at which the receiver can read them.
    arrivals: VecDeque<(Time, u64)>,
    /// Their acknowledgements, each with whether it shows a loss.
    acks: VecDeque<(Time, u64, bool)>,
    in_flight: u64,
    window: u64,
    threshold: u64,
    recovers_until: Time,
    busy_until: Time,
}

impl<T> Tcp<T> {
    pub(super) fn new(path: Path, random: Random) -> Self {
        Tcp {
            path,
            outages: Vec::new(),
            breaks_at: None,
            random,
            frames: VecDeque::new(),
            partial: None,
            unsent: 0,
            arrivals: VecDeque::new(),
            acks: VecDeque::new(),
            in_flight: 0,
            window: 10 * PACKET_BYTES,
            threshold: WINDOW_MAX,
            recovers_until: 0,
            busy_until: 0,
        }
    }

    /// Ends the connection, with all that it has not delivered.
    pub(super) fn reset(&mut self) {
        *self = Tcp { outages: self.outages.clone(), ..Tcp::new(self.path, self.random.clone()) };
    }

    pub(super) fn is_out(&self, at: Time) -> bool {
        self.outages.iter().any(|outage| outage.contains(&at))
    }

    fn loses(&mut self, packets: u64, at: Time) -> bool {
        self.is_out(at) || self.random.below(1000) < packets * self.path.lost_per_mille
    }

    /// Puts `bytes` on the wire, and returns when they reach the other end.
    fn transmit(&mut self, bytes: u64, now: Time) -> Time {
        let on_wire = bytes + bytes.div_ceil(PACKET_BYTES) * HEADER_BYTES;
        self.busy_until = self.busy_until.max(now) + on_wire * SECOND / self.path.bytes_per_second;
        self.busy_until + self.path.round_trip / 2
    }

    /// Sends a datagram beside the connection. Returns when it arrives, if it does.
    pub(super) fn datagram(&mut self, bytes: usize, now: Time) -> Option<Time> {
        (self.busy_until <= now + BUFFER_TIME && !self.loses(1, now)).then(|| self.transmit(bytes as u64, now))
    }

    pub(super) fn write(&mut self, length: usize, frame: T, now: Time) {
        self.frames.push_back((length, frame));
        self.unsent += length as u64;
        self.send(now);
    }

    fn send(&mut self, now: Time) {
        let round_trip = self.path.round_trip;
        while self.unsent > 0 && self.in_flight < self.window {
            let bytes = self.unsent.min((self.window / PACKET_BYTES / 4).clamp(1, 44) * PACKET_BYTES);
            self.unsent -= bytes;
            self.in_flight += bytes;
            let arrival = self.transmit(bytes, now);
            let is_lost = self.loses(bytes.div_ceil(PACKET_BYTES), now);
            // Later packets reveal the first loss. Further ones take a timeout that doubles.
            let mut delay = if is_lost { round_trip * 5 / 4 } else { 0 };
            let mut timeout = 200 * MS + round_trip;
            while is_lost && self.loses(1, now + delay) {
                delay += timeout;
                timeout *= 2;
                self.window = 2 * PACKET_BYTES;
            }
            let stall_max = 3 * SECOND + 10 * round_trip;
            if delay > stall_max {
                self.breaks_at.get_or_insert(now + stall_max);
            }
            self.arrivals.push_back(((arrival + delay).max(self.arrivals.back().map_or(0, |(at, _)| *at)), bytes));
            // Acknowledgements are selective, so the window moves on during a fast retransmission.
            let acknowledged = arrival + round_trip / 2 + delay.saturating_sub(round_trip * 5 / 4);
            self.acks.push_back((acknowledged.max(self.acks.back().map_or(0, |(at, ..)| *at)), bytes, is_lost));
        }
    }

    pub(super) fn next_event(&self) -> Option<Time> {
        // An acknowledgement matters only when more is to be sent.
        let ack = self.acks.front().filter(|_| self.unsent > 0).map(|(at, ..)| *at);
        ack.into_iter().chain(self.arrivals.front().map(|(at, _)| *at)).chain(self.breaks_at).min()
    }

    /// By how much CUBIC (RFC 9438) opens the window in one round trip.
    fn growth(&self, now: Time) -> u64 {
        let peak = self.threshold as f64 / 0.7 / PACKET_BYTES as f64;
        let seconds = (now + self.path.round_trip).saturating_sub(self.recovers_until) as f64 / SECOND as f64;
        let target = peak + 0.4 * (seconds - (peak * 0.3 / 0.4).cbrt()).powi(3);
        ((target * PACKET_BYTES as f64) as u64).saturating_sub(self.window).clamp(PACKET_BYTES / 2, self.window / 2)
    }

    /// Returns what has arrived by `now`.
    pub(super) fn advance(&mut self, now: Time) -> Vec<FrameFragment<T>> {
        let Path { round_trip, bytes_per_second, lost_per_mille } = self.path;
        while let Some((at, bytes, is_lost)) = self.acks.front().copied().filter(|(at, ..)| *at <= now) {
            self.acks.pop_front();
            if is_lost && at >= self.recovers_until && lost_per_mille > 0 && self.window > 2 * PACKET_BYTES {
                self.window = (self.window * 7 / 10).max(2 * PACKET_BYTES);
                self.threshold = self.window;
                self.recovers_until = at + round_trip;
            } else if 2 * self.in_flight >= self.window {
                self.window += if self.window < self.threshold { bytes } else { bytes * self.growth(at) / self.window };
                self.window =
                    self.window.min(WINDOW_MAX).min(bytes_per_second * (round_trip + BUFFER_TIME / 2) / SECOND);
            }
            self.in_flight -= bytes;
        }
        self.send(now);
        let count = self.arrivals.iter().take_while(|(at, _)| *at <= now).count();
        let mut left = self.arrivals.drain(..count).map(|(_, bytes)| bytes as usize).sum::<usize>();
        let mut pieces = Vec::new();
        while left > 0 {
            let (before, at) = self.partial.take().unwrap_or((0, now));
            let length = self.frames[0].0;
            let bytes = left.min(length - before);
            self.partial = (before + bytes < length).then_some((before + bytes, now));
            let frame = self.partial.is_none().then(|| self.frames.remove(0)).flatten().map(|(_, frame)| frame);
            pieces.push(FrameFragment { bytes, length, waited: now - at, frame });
            left -= bytes;
        }
        pieces
    }
}
