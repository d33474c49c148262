//! Measures the links to and from each peer. The transport reports its observations, and the node
//! loop reads the results on each resend tick.

use super::probe::{Micros, NodeLoad, PeerRole, Probe};
use crate::node::health::health_samples::{LinkMeasurements, duration_as_ms};
use crate::node::health::timeouts::ASSUMED_BANDWIDTH;
use crate::node::side_frame::{SideFrame, encode_probe};
use parking_lot::Mutex;
use parking_lot::MutexGuard;
use paxos_consensus::identity::Position;
use paxos_consensus::replica::preference::{LogPosition, LogReport};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The minimum size of a *large* message, which counts toward the bandwidth estimate. Heartbeats,
/// votes and probes are smaller.
const LARGE_MESSAGE_BYTES_MIN: usize = 256;
/// The minimum number of received bytes over which the bandwidth estimate is averaged. On a busy
/// link, the average covers about one second of traffic instead.
const BANDWIDTH_AVERAGING_BYTES_MIN: f64 = (128 << 10) as f64;
/// The bandwidth estimate covers at most this many seconds of time spent receiving.
const BANDWIDTH_AVERAGING_SECONDS: f64 = 1.0;
/// The lowest bandwidth estimate, in bytes per second. An outage in the middle of a message would
/// otherwise look like a bandwidth of zero.
const BANDWIDTH_MIN: u64 = 32 << 10;
/// The time constant of the moving average of a link's utilization: the fraction of time during
/// which a large message is arriving.
const UTILIZATION_DECAY_SECONDS: f64 = 2.0;
/// The time constant of a second, faster moving average of a link's utilization, which detects a
/// queue before it grows long.
const BURST_UTILIZATION_DECAY_SECONDS: f64 = 0.2;
/// Caps the bandwidth estimate at this multiple of the recently observed data rate, plus
/// `IDLE_CONGESTION_WINDOW_BYTES` per round trip. The cap is needed because a connection with
/// little traffic has a small congestion window, however fast the link is.
const BANDWIDTH_TO_TRAFFIC_RATIO_MAX: f64 = 4.0;
const IDLE_CONGESTION_WINDOW_BYTES: f64 = (32 << 10) as f64;
/// At this utilization or above, a link counts as saturated: its round trips include queueing
/// delay.
const SATURATED_UTILIZATION: f64 = 0.6;
/// The cap on a round-trip sample. A longer one is caused by a queue or an outage, not by distance.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// The latency limit for sending messages as UDP datagrams. If a round trip to a quorum plus a disk
/// sync takes this long or longer, messages go over TCP. Recovering from a lost datagram takes
/// about ten times that latency, so requests would miss their deadlines. A lost TCP packet costs
/// only one round trip.
const DATAGRAM_COMMIT_LATENCY_MAX: Duration = Duration::from_millis(150);

/// The measurements of a node's links, by peer.
#[derive(Default)]
pub struct Links(Mutex<BTreeMap<Id, Link>>);

/// The measurements of both directions between this node and one peer.
#[derive(Clone, Copy, Default)]
pub(super) struct Link {
    /// How many connections this node has made to the peer.
    pub(super) connections: u64,
    pub(super) is_connected: bool,
    /// The number of open connections. When a peer moves, the connections to its old and new
    /// address may open and close in any order.
    open_connections: u32,
    /// The timestamp in the last probe that was sent, and when it was sent.
    sent: Option<(u64, Instant)>,
    /// The last probe (a periodic measurement frame) from the peer, and when it arrived. Releases
    /// up to 0.3.0 send no probes.
    received: Option<(Probe, Instant)>,
    /// When this node sent the latest probe (a periodic measurement frame) whose receipt the peer
    /// has confirmed.
    pub(super) confirmed_sent_at: Option<Instant>,
    /// When this node last received any data from the peer.
    pub(super) last_byte_at: Option<Instant>,
    /// When the last byte of a large message arrived.
    pub(super) last_large_byte_at: Option<Instant>,
    /// The size of the frame that is arriving, or has arrived last.
    pub(super) arriving_frame_bytes: usize,
    /// The latest round-trip samples, newest first.
    round_trips: [Option<Duration>; 4],
    /// The round-trip time without queueing delay, as last measured on an unsaturated link.
    pub(super) base_round_trip: Duration,
    /// How far the peer's clock was ahead of this node's probe timestamps when the link was last
    /// measured without saturation, in microseconds.
    clock_offset: u64,
    meter: BandwidthMeter,
    /// Keeps datagrams from overtaking the last message that went over TCP because of its size. The
    /// value is a time just after the last probe before that message was sent. When
    /// `confirmed_sent_at` reaches this time, the peer has answered a later probe, so the large
    /// message has arrived.
    large_message_sent_after: Option<Instant>,
}

/// Measures the incoming bandwidth from the time between the first and the last byte of large
/// messages. Unlike a rate of acknowledgements, this does not depend on the opposite direction.
#[derive(Clone, Copy)]
struct BandwidthMeter {
    bytes: f64,
    seconds: f64,
    /// The time recently spent receiving large messages, in seconds. It decays exponentially, with
    /// the time constant [`UTILIZATION_DECAY_SECONDS`].
    busy_seconds: f64,
    /// The bytes of large messages that were recently received. The count decays exponentially,
    /// with the time constant [`UTILIZATION_DECAY_SECONDS`].
    recent_bytes: f64,
    /// The time spent receiving large messages in the very recent past, in seconds. It decays
    /// faster than `busy_seconds`, with the time constant [`BURST_UTILIZATION_DECAY_SECONDS`].
    burst_seconds: f64,
}

impl Default for BandwidthMeter {
    fn default() -> Self {
        BandwidthMeter {
            bytes: ASSUMED_BANDWIDTH as f64 / 10.0,
            seconds: 0.1,
            busy_seconds: 0.0,
            recent_bytes: 0.0,
            burst_seconds: 0.0,
        }
    }
}

impl BandwidthMeter {
    fn record_bytes_received(&mut self, bytes: usize, waited: Duration) {
        let waited = waited.as_secs_f64().min(BANDWIDTH_AVERAGING_SECONDS);
        let recent_bytes = self.recent_bytes + bytes as f64;
        let bytes = self.bytes + bytes as f64;
        let seconds = self.seconds + waited;
        let averaged = BANDWIDTH_AVERAGING_BYTES_MIN.max(recent_bytes / UTILIZATION_DECAY_SECONDS);
        let excess = (bytes / averaged).max(seconds / BANDWIDTH_AVERAGING_SECONDS).max(1.0);
        *self = BandwidthMeter {
            bytes: bytes / excess,
            seconds: seconds / excess,
            busy_seconds: self.busy_seconds + waited,
            recent_bytes,
            burst_seconds: self.burst_seconds + waited,
        };
    }

    /// Lets the moving averages decay for the `elapsed` time.
    fn decay(&mut self, elapsed: Duration) {
        let decay = |seconds: f64| 1.0 + elapsed.as_secs_f64() / seconds;
        self.busy_seconds /= decay(UTILIZATION_DECAY_SECONDS);
        self.recent_bytes /= decay(UTILIZATION_DECAY_SECONDS);
        self.burst_seconds /= decay(BURST_UTILIZATION_DECAY_SECONDS);
    }

    fn is_saturated(&self) -> bool {
        (self.busy_seconds / UTILIZATION_DECAY_SECONDS).max(self.burst_seconds / BURST_UTILIZATION_DECAY_SECONDS)
            >= SATURATED_UTILIZATION
    }

    fn utilization(&self) -> u8 {
        (100.0 * self.busy_seconds / UTILIZATION_DECAY_SECONDS).min(100.0) as u8
    }
}

/// Returns the time since `event`, or `Duration::MAX` if it never happened.
pub(super) fn time_since(event: Option<Instant>, now: Instant) -> Duration {
    event.map_or(Duration::MAX, |at| now.saturating_duration_since(at))
}

impl Link {
    pub(super) fn last_received_probe(&self) -> Option<&Probe> {
        self.received.as_ref().map(|(probe, _)| probe)
    }

    pub(super) fn peer_role(&self) -> Option<PeerRole> {
        self.last_received_probe().map(|probe| probe.load.role)
    }

    /// Returns the position of the peer's log, as of its last probe.
    pub(super) fn log_position(&self) -> Option<LogPosition> {
        Some(self.last_received_probe()?.log?.position)
    }

    /// Estimates how long ago the peer sent its last probe. The arrival time is not enough, because
    /// TCP delivers old probes after a partition.
    pub(super) fn last_probe_age(&self, now: Instant) -> Duration {
        let sent_at = self.received.map(|(probe, arrived_at)| {
            self.probe_send_time(probe.echo).map_or(arrived_at, |at| arrived_at.min(at + probe.echo_age.to_duration()))
        });
        time_since(sent_at, now)
    }

    /// Whether the peer's last probe arrived after `time`, and says that it has no leader.
    pub(super) fn is_leaderless_since(&self, time: Instant) -> bool {
        self.received.is_some_and(|(probe, at)| at > time && probe.load.role == PeerRole::Leaderless)
    }

    /// Returns the minimum of the latest round-trip samples, so that one lost packet has no effect.
    pub(super) fn round_trip(&self) -> Duration {
        self.round_trips.into_iter().flatten().min().unwrap_or_default()
    }

    /// Returns the bandwidth from the peer, in bytes per second.
    pub(super) fn measured_bandwidth_from_peer(&self) -> u64 {
        let window_limit = BANDWIDTH_TO_TRAFFIC_RATIO_MAX * self.meter.recent_bytes / UTILIZATION_DECAY_SECONDS
            + IDLE_CONGESTION_WINDOW_BYTES / self.base_round_trip.as_secs_f64();
        ((self.meter.bytes / self.meter.seconds).min(window_limit) as u64).clamp(BANDWIDTH_MIN, u32::MAX.into())
    }

    /// Returns the bandwidth to the peer, as the peer reports it, in bytes per second.
    pub(super) fn reported_bandwidth_to_peer(&self) -> Option<u64> {
        self.last_received_probe().map(|probe| BANDWIDTH_MIN.max(probe.bandwidth.into()))
    }

    /// Returns how long messages to the peer wait in queues. Unlike the round trip, this excludes
    /// the return path.
    pub(super) fn outbound_queue_delay(&self, now: Instant) -> Duration {
        let Some(probe) = self.last_received_probe().filter(|_| self.confirmed_sent_at.is_some()) else {
            return Duration::ZERO;
        };
        let micros = probe.stamp.wrapping_sub(probe.echo).wrapping_sub(self.clock_offset) as i64;
        // The two clocks may have drifted apart, so limit the result to between zero and the age of
        // the last echoed probe.
        Duration::from_micros(micros.max(0) as u64).min(time_since(self.confirmed_sent_at, now))
    }

    /// Whether the peer reports that the link from this node is so busy that messages wait in
    /// queues.
    pub(super) fn is_saturated(&self) -> bool {
        self.last_received_probe().is_some_and(|probe| probe.is_saturated)
    }

    pub(super) fn measurements(&self) -> Option<LinkMeasurements> {
        let bytes_per_second = self.reported_bandwidth_to_peer()?;
        let utilization = f64::from(self.last_received_probe()?.utilization) / 100.0;
        Some(LinkMeasurements { round_trip_ms: duration_as_ms(self.round_trip()), bytes_per_second, utilization })
    }

    /// Returns when the probe with the timestamp `stamp` was sent, or `None` if this node sent it
    /// before its last restart.
    fn probe_send_time(&self, stamp: u64) -> Option<Instant> {
        let (last, at) = self.sent?;
        at.checked_sub(Duration::from_micros(u32::try_from(last.checked_sub(stamp)?).ok()?.into()))
    }

    fn record_probe(&mut self, probe: Probe, now: Instant) {
        let before = self.received.replace((probe, now));
        let is_new_echo = before.is_none_or(|(before, _)| before.echo != probe.echo);
        let Some(sent) = self.probe_send_time(probe.echo).filter(|_| is_new_echo) else { return };
        self.confirmed_sent_at = Some(sent);
        self.round_trips.rotate_right(1);
        self.round_trips[0] =
            Some(time_since(Some(sent), now).saturating_sub(probe.echo_age.to_duration()).min(ROUND_TRIP_MAX));
        if !self.is_saturated() && self.round_trips[0] < Some(ROUND_TRIP_MAX) {
            self.clock_offset =
                probe.stamp.wrapping_sub(probe.echo).wrapping_sub(probe.echo_age.to_duration().as_micros() as u64);
        }
        if !(probe.is_saturated || self.meter.is_saturated()) || self.round_trip() < self.base_round_trip {
            self.base_round_trip = self.round_trip();
        }
    }

    fn build_outgoing_probe(&mut self, stamp: u64, load: NodeLoad, log: Option<LogReport>, now: Instant) -> Probe {
        let elapsed = time_since(self.sent.replace((stamp, now)).map(|(_, at)| at), now);
        self.meter.decay(elapsed);
        Probe {
            stamp,
            echo: self.last_received_probe().map_or(0, |probe| probe.stamp),
            echo_age: Micros::from_duration_saturating(time_since(self.received.map(|(_, at)| at), now)),
            quiet: Micros::from_duration_saturating(time_since(self.last_byte_at, now)),
            large_quiet: Micros::from_duration_saturating(time_since(self.last_large_byte_at, now)),
            bandwidth: self.measured_bandwidth_from_peer() as u32,
            utilization: self.meter.utilization(),
            is_saturated: self.meter.is_saturated(),
            load,
            log,
            position: None,
        }
    }
}

impl Links {
    pub(super) fn lock_all(&self) -> MutexGuard<'_, BTreeMap<Id, Link>> {
        self.0.lock()
    }

    fn with_link_to_peer<T>(&self, peer: Id, work: impl FnOnce(&mut Link) -> T) -> T {
        work(self.lock_all().entry(peer).or_default())
    }

    /// Records a new connection to `peer`.
    pub fn record_connection(&self, peer: Id) {
        self.with_link_to_peer(peer, |link| {
            link.connections += 1;
            link.is_connected = true;
            link.open_connections += 1;
        });
    }

    /// Notes that a connection to `peer` has ended.
    pub fn record_disconnection(&self, peer: Id) {
        self.with_link_to_peer(peer, |link| {
            link.open_connections = link.open_connections.saturating_sub(1);
            link.is_connected = link.open_connections > 0;
        });
    }

    /// Records that `bytes` more bytes of a frame of `length` bytes have arrived from `peer`.
    /// `waited` is the time since the previous part of the same frame arrived.
    pub fn record_bytes_received(&self, peer: Id, bytes: usize, length: usize, waited: Duration, now: Instant) {
        self.with_link_to_peer(peer, |link| {
            link.last_byte_at = Some(now);
            link.arriving_frame_bytes = length;
            if length >= LARGE_MESSAGE_BYTES_MIN {
                link.last_large_byte_at = Some(now);
                link.meter.record_bytes_received(bytes, waited);
            }
        });
    }

    /// If the frame `body` from `peer` is a probe (a periodic measurement frame), updates the
    /// link's measurements with it and returns true. Returns false for any other frame.
    pub fn try_handle_probe_frame(&self, peer: Id, body: &[u8], now: Instant) -> bool {
        let Some(SideFrame::Probe(probe)) = SideFrame::decode(body) else { return false };
        self.record_probe(peer, probe, now);
        true
    }

    /// Updates the measurements of the link to `peer` with a `probe` from that peer.
    pub(crate) fn record_probe(&self, peer: Id, probe: Probe, now: Instant) {
        self.with_link_to_peer(peer, |link| link.record_probe(probe, now));
    }

    /// Returns whether to send the next message to `peer` as a UDP datagram instead of over TCP.
    /// `fits` says whether the message is small enough for a datagram.
    ///
    /// A datagram must not overtake a larger message on the TCP stream: a heartbeat that arrived
    /// before the proposal that it announces would make the peer fetch that entry needlessly.
    pub fn should_send_as_datagram(&self, peer: Id, fits: bool) -> bool {
        self.with_link_to_peer(peer, |link| {
            if !fits {
                link.large_message_sent_after = link.sent.map(|(_, at)| at + Duration::from_micros(1));
            }
            let is_fast = |probe: &Probe| probe.load.round.to_duration() < DATAGRAM_COMMIT_LATENCY_MAX;
            fits && link
                .last_received_probe()
                .is_none_or(|probe| is_fast(probe) && link.large_message_sent_after <= link.confirmed_sent_at)
        })
    }

    pub(crate) fn round_trip(&self, peer: Id) -> Duration {
        self.with_link_to_peer(peer, |link| link.round_trip())
    }

    /// Returns an encoded probe for each connected peer that supports probes. `report_for` returns
    /// the report on this node's log, given the position of the peer's log.
    pub(super) fn encode_probes_for_peers(
        &self,
        stamp: u64,
        load: NodeLoad,
        position: Option<Position>,
        report_for: impl Fn(Option<LogPosition>) -> Option<LogReport>,
        now: Instant,
    ) -> Vec<(Id, Vec<u8>)> {
        let mut all = self.lock_all();
        let readers = all.iter_mut().filter(|(_, link)| link.is_connected);
        readers
            .map(|(peer, link)| {
                let probe = link.build_outgoing_probe(stamp, load, report_for(link.log_position()), now);
                (*peer, encode_probe(&Probe { position, ..probe }))
            })
            .collect()
    }
}
