//! Simulated UDP: datagrams are delayed, reordered, lost, repeated and corrupted.

use crate::Network;
use crate::network::Route;
use parking_lot::Mutex;
use paxos_runtime::host::SimulatedUdpSocket;
use rand::RngExt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::ReadBuf;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// How many datagrams a socket holds until they are read. Further ones are dropped.
const RECEIVE_QUEUE_LENGTH: usize = 256;
/// A link drops a datagram that would wait longer than this behind other traffic.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(100);
/// The copy of a repeated datagram arrives up to this much later.
const REPEAT_DELAY_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Datagram {
    from: SocketAddr,
    bytes: Vec<u8>,
}

pub(crate) struct UdpSocket {
    network: Network,
    address: SocketAddr,
    received: Mutex<mpsc::Receiver<Datagram>>,
}

impl UdpSocket {
    pub(crate) fn bind(network: &Network, address: SocketAddr) -> io::Result<Arc<dyn SimulatedUdpSocket>> {
        let sockets = &mut network.0.lock().udp_sockets;
        if sockets.get(&address).is_some_and(|queue| !queue.is_closed()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let (queue, received) = mpsc::channel(RECEIVE_QUEUE_LENGTH);
        sockets.insert(address, queue);
        Ok(Arc::new(UdpSocket { network: network.clone(), address, received: Mutex::new(received) }))
    }

    fn deliver_at(&self, at: Instant, to: SocketAddr, bytes: Vec<u8>) {
        let network = self.network.clone();
        let datagram = Datagram { from: self.address, bytes };
        #[allow(clippy::disallowed_methods, reason = "this task must not belong to the caller's machine")]
        tokio::spawn(async move {
            sleep_until(at).await;
            if let Some(queue) = network.0.lock().udp_sockets.get(&to) {
                // A full queue drops the datagram.
                let _ = queue.try_send(datagram);
            }
        });
    }
}

impl SimulatedUdpSocket for UdpSocket {
    fn send_to(&self, datagram: &[u8], to: SocketAddr) {
        let route = Route { from: self.address.ip(), to: to.ip() };
        let network = &mut *self.network.0.lock();
        // The socket is no longer listed if its process has just been killed.
        if !network.udp_sockets.contains_key(&self.address) {
            return;
        }
        network.record_write(route, datagram);
        let link = network.link(route);
        let now = Instant::now();
        let is_congested = network.queue_time(route, now) > QUEUE_TIME_MAX;
        if !network.is_open(route) || is_congested || network.happens(link.lost_per_mille) {
            return;
        }
        let arrival = network.put_on_link(route, datagram.len() as u64, now);
        let mut bytes = datagram.to_vec();
        if !bytes.is_empty() && network.happens(link.garbled_datagrams_per_mille) {
            let late = REPEAT_DELAY_MAX.mul_f64(network.random.random());
            self.deliver_at(arrival + late, to, bytes.clone());
            let position = network.random.random_range(0..bytes.len());
            bytes[position] ^= 1 << network.random.random_range(0..8);
        }
        self.deliver_at(arrival, to, bytes);
    }

    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<SocketAddr> {
        let Poll::Ready(Some(Datagram { from, bytes })) = self.received.lock().poll_recv(cx) else {
            return Poll::Pending;
        };
        buffer.put_slice(&bytes[..bytes.len().min(buffer.remaining())]);
        Poll::Ready(from)
    }
}

impl fmt::Debug for UdpSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UdpSocket({})", self.address)
    }
}
