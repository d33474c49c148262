//! A model of a TCP connection: delay, bandwidth, loss, bounded buffers, retransmissions that back
//! off during an outage, resets and timeouts. Bytes arrive intact and in order.
//!
//! One task for each connection moves its bytes. That task belongs to no machine, so it goes on
//! while a machine is paused, and after it has crashed.

use crate::Network;
use crate::congestion::{Ack, CongestionWindow, PACKET_BYTES, WINDOW_BYTES_MAX};
use crate::network::{NetworkState, Route};
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use paxos_runtime::host::SimulatedStream;
use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::ReadBuf;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// A write waits while this many bytes, or a whole congestion window, are unsent.
const SEND_BUFFER_BYTES_MIN: u64 = 128 << 10;
const RECEIVE_BUFFER_BYTES: u64 = 2 * WINDOW_BYTES_MAX;
/// The first retransmission timeout is this time plus a round trip. It doubles with each attempt.
const RETRANSMISSION_TIMEOUT_MIN: Duration = Duration::from_millis(200);
/// How long Linux retransmits unless the socket has a timeout of its own.
const DEFAULT_STALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

pub(crate) struct Connection {
    network: Network,
    addresses: [SocketAddr; 2],
    ends: Mutex<[End; 2]>,
    /// Wakes the task that moves the bytes.
    changed: Notify,
}

/// One end of a connection, with the bytes that it sends and those that it has received.
struct End {
    unsent: BytesMut,
    /// What is on its way to the other end, by time of arrival.
    in_transit: VecDeque<(Instant, Segment)>,
    acks: VecDeque<Ack>,
    window: CongestionWindow,
    writing: Writing,
    stall: Option<Stall>,
    stall_timeout: Duration,
    received: BytesMut,
    has_received_end: bool,
    /// Set once this end can no longer be used, with the error that its reads and writes return.
    closed: Option<ErrorKind>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

enum Segment {
    Data(Bytes),
    EndOfStream,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    Open,
    /// The end of the stream follows the unsent bytes.
    Closing,
    Done,
}

/// A time during which an end has something to send, and cannot.
#[derive(Clone, Copy)]
struct Stall {
    since: Instant,
    /// When the end tries again. `None` if it waits for the other end to read.
    retry_at: Option<Instant>,
}

fn wake(waker: &mut Option<Waker>) {
    waker.take().into_iter().for_each(Waker::wake);
}

impl End {
    fn new(now: Instant) -> End {
        End {
            unsent: BytesMut::new(),
            in_transit: VecDeque::new(),
            acks: VecDeque::new(),
            window: CongestionWindow::new(now),
            writing: Writing::Open,
            stall: None,
            stall_timeout: DEFAULT_STALL_TIMEOUT,
            received: BytesMut::new(),
            has_received_end: false,
            closed: None,
            reader: None,
            writer: None,
        }
    }

    fn has_unsent(&self) -> bool {
        !self.unsent.is_empty() || self.writing == Writing::Closing
    }

    fn shut_down_writes(&mut self) {
        if self.writing == Writing::Open {
            self.writing = Writing::Closing;
        }
    }

    /// Closes this end. What it has written is still sent.
    fn close(&mut self, error: ErrorKind) {
        self.shut_down_writes();
        self.closed.get_or_insert(error);
        self.received.clear();
        wake(&mut self.reader);
        wake(&mut self.writer);
    }

    /// Closes this end, and sends nothing more. The other end notices when it next sends.
    fn abort(&mut self, error: ErrorKind) {
        self.close(error);
        self.unsent.clear();
        self.writing = Writing::Done;
        self.stall = None;
    }

    /// Sends as much as the link and the windows allow. `peer` is the other end.
    fn send(&mut self, peer: &End, route: Route, network: &mut NetworkState, now: Instant) {
        let round_trip = network.round_trip(route);
        while let Some(ack) = self.acks.pop_front_if(|ack| ack.at <= now) {
            self.window.handle_ack(ack, network.link(route), round_trip);
        }
        if self.stall.is_some_and(|stall| now >= stall.since + self.stall_timeout) {
            self.abort(ErrorKind::TimedOut);
        }
        if !self.has_unsent() || self.stall.and_then(|stall| stall.retry_at).is_some_and(|at| now < at) {
            return;
        }
        let since = self.stall.take().map_or(now, |stall| stall.since);
        if !network.is_open(route) {
            // Waiting as long as the outage has lasted so far doubles the pause each time.
            let retry_at = now + (now - since) + RETRANSMISSION_TIMEOUT_MIN + round_trip;
            self.stall = Some(Stall { since, retry_at: Some(retry_at) });
            return self.window.collapse();
        }
        if !self.unsent.is_empty() && peer.received.len() as u64 >= RECEIVE_BUFFER_BYTES {
            self.stall = Some(Stall { since, retry_at: None });
            return;
        }
        while !self.unsent.is_empty() && self.window.burst_bytes() > 0 {
            let burst = self.unsent.split_to(self.unsent.len().min(self.window.burst_bytes() as usize));
            self.transmit(Segment::Data(burst.freeze()), route, network, now);
            wake(&mut self.writer);
        }
        if self.unsent.is_empty() && self.writing == Writing::Closing {
            self.writing = Writing::Done;
            self.transmit(Segment::EndOfStream, route, network, now);
        }
    }

    /// Puts `segment` on the link, and computes when it arrives and when it is acknowledged.
    fn transmit(&mut self, segment: Segment, route: Route, network: &mut NetworkState, now: Instant) {
        let link = network.link(route);
        let round_trip = network.round_trip(route);
        let bytes = if let Segment::Data(data) = &segment { data.len() as u64 } else { 0 };
        let arrival = network.put_on_link(route, bytes, now);

        // Later packets reveal the first loss. Each further loss takes a timeout that doubles.
        let mut is_lost = |packets: u64| network.happens(packets * link.lost_per_mille);
        let shows_loss = is_lost(bytes.div_ceil(PACKET_BYTES));
        let fast_retransmission = if shows_loss { round_trip * 5 / 4 } else { Duration::ZERO };
        let mut timeouts = Duration::ZERO;
        while shows_loss && timeouts < DEFAULT_STALL_TIMEOUT && is_lost(1) {
            timeouts += timeouts + RETRANSMISSION_TIMEOUT_MIN + round_trip;
            self.window.collapse();
        }
        if timeouts >= self.stall_timeout {
            // The sender gives up while it waits for this segment to get through.
            self.stall.get_or_insert(Stall { since: now, retry_at: Some(now + timeouts) });
        }

        let previous_arrival = self.in_transit.back().map_or(now, |(at, _)| *at);
        self.in_transit.push_back((previous_arrival.max(arrival + fast_retransmission + timeouts), segment));
        // Acknowledgements are selective, so the window moves on during a fast retransmission.
        let previous_ack = self.acks.back().map_or(now, |ack| ack.at);
        let at = previous_ack.max(arrival + (round_trip - link.latency) + timeouts);
        self.acks.push_back(Ack { at, bytes, shows_loss });
        self.window.in_flight += bytes;
    }

    /// Hands `peer` what has arrived by `now`.
    fn deliver(&mut self, peer: &mut End, now: Instant) {
        while let Some((_, segment)) = self.in_transit.pop_front_if(|(at, _)| *at <= now) {
            match segment {
                Segment::Data(_) if peer.closed.is_some() => {
                    // What the closed end sent before still arrives first, as it does on a wire.
                    if peer.in_transit.is_empty() && self.received.is_empty() {
                        self.abort(ErrorKind::ConnectionReset);
                    }
                }
                Segment::Data(data) => peer.received.extend_from_slice(&data),
                Segment::EndOfStream => peer.has_received_end = true,
            }
            wake(&mut peer.reader);
        }
    }

    /// Returns when this end next has something to do, unless its owner calls it before.
    fn next_event(&self) -> Option<Instant> {
        let arrival = self.in_transit.front().map(|(at, _)| *at);
        // An acknowledgement matters only when more is to be sent.
        let ack = self.acks.front().map(|ack| ack.at).filter(|_| self.has_unsent());
        let retry = self.stall.and_then(|stall| stall.retry_at);
        let timeout = self.stall.map(|stall| stall.since + self.stall_timeout);
        [arrival, ack, retry, timeout].into_iter().flatten().min()
    }
}

impl Connection {
    pub(crate) fn open(network: Network, addresses: [SocketAddr; 2]) -> Arc<Connection> {
        let ends = Mutex::new([End::new(Instant::now()), End::new(Instant::now())]);
        let connection = Arc::new(Connection { network, addresses, ends, changed: Notify::new() });
        #[allow(clippy::disallowed_methods, reason = "this task must not belong to the caller's machine")]
        tokio::spawn(connection.clone().move_bytes());
        connection
    }

    /// Returns the sockets of both ends. Call this once.
    pub(crate) fn sockets(self: &Arc<Self>) -> [Socket; 2] {
        [0, 1].map(|end| Socket { connection: self.clone(), end })
    }

    /// Closes the ends that are on the machine `host`: see [`Network::close_sockets_of`].
    pub(crate) fn close_ends_at(&self, host: IpAddr, loses_power: bool) {
        let close = if loses_power { End::abort } else { End::close };
        for end in (0..2).filter(|end| self.addresses[*end].ip() == host) {
            close(&mut self.ends.lock()[end], ErrorKind::ConnectionAborted);
            self.changed.notify_one();
        }
    }

    pub(crate) fn uses(&self, route: Route) -> bool {
        (0..2).any(|end| self.route_from(end) == route)
    }

    pub(crate) fn reset(&self) {
        for end in &mut *self.ends.lock() {
            end.abort(ErrorKind::ConnectionReset);
            end.in_transit.clear();
        }
        self.changed.notify_one();
    }

    fn route_from(&self, end: usize) -> Route {
        Route { from: self.addresses[end].ip(), to: self.addresses[1 - end].ip() }
    }

    async fn move_bytes(self: Arc<Self>) {
        loop {
            match self.advance(Instant::now()) {
                Some(at) => drop(timeout_at(at, self.changed.notified()).await),
                None if self.ends.lock().iter().all(|end| end.closed.is_some()) => return,
                None => self.changed.notified().await,
            }
        }
    }

    /// Does all that is due by `now`. Returns when more will be due.
    fn advance(&self, now: Instant) -> Option<Instant> {
        let [first, second] = &mut *self.ends.lock();
        first.deliver(second, now);
        second.deliver(first, now);
        let network = &mut *self.network.0.lock();
        first.send(second, self.route_from(0), network, now);
        second.send(first, self.route_from(1), network, now);
        first.next_event().into_iter().chain(second.next_event()).min()
    }
}

/// The handle of one end of a connection.
pub(crate) struct Socket {
    connection: Arc<Connection>,
    end: usize,
}

impl Socket {
    fn change_end(&self, change: impl FnOnce(&mut End)) {
        change(&mut self.connection.ends.lock()[self.end]);
        self.connection.changed.notify_one();
    }
}

impl SimulatedStream for Socket {
    fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let end = &mut self.connection.ends.lock()[self.end];
        end.closed.map_or(Ok(()), Err)?;
        if end.received.is_empty() && !end.has_received_end {
            end.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if end.received.len() as u64 >= RECEIVE_BUFFER_BYTES {
            self.connection.changed.notify_one();
        }
        let count = end.received.len().min(buffer.remaining());
        buffer.put_slice(&end.received[..count]);
        end.received.advance(count);
        Poll::Ready(Ok(()))
    }

    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let end = &mut self.connection.ends.lock()[self.end];
        end.closed.map_or(Ok(()), Err)?;
        if end.writing != Writing::Open {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let free = (end.window.bytes.max(SEND_BUFFER_BYTES_MIN) as usize).saturating_sub(end.unsent.len());
        if free == 0 {
            end.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let written = &bytes[..bytes.len().min(free)];
        end.unsent.extend_from_slice(written);
        self.connection.network.0.lock().record_write(self.connection.route_from(self.end), written);
        self.connection.changed.notify_one();
        Poll::Ready(Ok(written.len()))
    }

    fn shut_down_writes(&self) {
        self.change_end(End::shut_down_writes);
    }

    fn peer_addr(&self) -> SocketAddr {
        self.connection.addresses[1 - self.end]
    }

    fn set_stall_timeout(&self, limit: Duration) {
        self.change_end(|end| end.stall_timeout = limit);
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.change_end(|end| end.close(ErrorKind::NotConnected));
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Socket({} to {})", self.connection.addresses[self.end], self.peer_addr())
    }
}
