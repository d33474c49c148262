//! The network between nodes in this process. Each message is encoded, and arrives half a round
//! trip after it was sent.
//!
//! All links have the same delay. So messages arrive at a node in the order of sending, and one
//! queue for each node is enough.

use crate::Failure;
use crossbeam_channel::{Receiver, Sender, TrySendError, at, bounded};
use paxos::Msg;
use paxos::node::{NodeHandle, Peers};
use paxos::transport::codec;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How many messages can be on their way to one node. Further ones are dropped; the measurement
/// reports that.
const UNDER_WAY_MAX: usize = 16 * 1024;

/// An encoded message on its way.
pub(crate) struct Parcel {
    src: Id,
    arrives: Instant,
    encoded: Arc<[u8]>,
}

/// Both ends of the queue to a node.
pub(crate) fn way() -> (Sender<Parcel>, Receiver<Parcel>) {
    bounded(UNDER_WAY_MAX)
}

/// The links by which one node sends.
pub(crate) struct Links {
    pub(crate) src: Id,
    pub(crate) half: Duration,
    pub(crate) ways: BTreeMap<Id, Sender<Parcel>>,
    pub(crate) dropped: Arc<AtomicU64>,
}

impl Peers for Links {
    fn send(&self, dst: Id, message: Msg) {
        self.send_all(vec![(vec![dst], message)]);
    }

    fn send_all(&self, messages: Vec<(Vec<Id>, Msg)>) {
        let arrives = Instant::now() + self.half;
        for (to, message) in messages {
            let encoded: Arc<[u8]> = codec::encode(&message).expect("a message fits").into();
            for dst in to {
                let parcel = Parcel { src: self.src, arrives, encoded: encoded.clone() };
                if let Err(TrySendError::Full(_)) = self.ways[&dst].try_send(parcel) {
                    self.dropped.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }
}

/// Delivers the messages in the queue to `node`, until no node can send any more.
pub(crate) fn deliver(
    node: NodeHandle,
    way: Receiver<Parcel>,
    dropped: Arc<AtomicU64>,
) -> Result<JoinHandle<()>, Failure> {
    let work = move || {
        for Parcel { src, arrives, encoded } in way {
            if arrives > Instant::now() {
                let _ = at(arrives).recv();
            }
            let message = codec::decode(&encoded).expect("what was encoded can be decoded");
            if !node.deliver(src, message) {
                dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    Ok(thread::Builder::new().name("link".into()).spawn(work)?)
}
