//! The links between simulated nodes. Each message is encoded and framed as on a real connection.
//! On its way a frame can be lost, repeated, delayed or altered. A frame that arrives is decoded as
//! a real node does it.
//!
//! In some simulation runs the links are encrypted. A lost frame then breaks the connection, and
//! all later frames on that connection are lost, too. The next message opens a new connection.

use super::event_log::EventLog;
use super::operator_steps::NODES_MAX;
use super::plan::{LinkFaults, MS};
use super::{Msg, Time};
use crate::random::Random;
use paxos::tls::simulated::{Link, Nodes};
use paxos::transport::codec::{self, HEADER, Seal};
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::room::Report;
use std::borrow::Cow;
use std::sync::LazyLock;

static NODES: LazyLock<Nodes> = LazyLock::new(|| Nodes::new(NODES_MAX as u64).expect("certificates can be made"));

/// The current connection of an encrypted link, and the number of connections that the link has
/// had. Each frame begins with the number of its connection.
#[derive(Default)]
struct Encrypted {
    number: u64,
    link: Option<Link>,
}

impl Encrypted {
    fn send(&mut self, src: usize, dst: usize, frame: &[u8]) -> Vec<u8> {
        let number = &mut self.number;
        let link = self.link.get_or_insert_with(|| {
            *number += 1;
            NODES.connect(src, dst).expect("the nodes trust each other")
        });
        let sealed = link.send(frame).expect("the connection works");
        [&self.number.to_le_bytes()[..], &sealed].concat()
    }

    /// The frame that was sent, or `None` if the connection is broken.
    fn receive(&mut self, travelled: &[u8]) -> Option<Vec<u8>> {
        let (number, sealed) = travelled.split_first_chunk()?;
        let link = self.link.as_mut().filter(|_| u64::from_le_bytes(*number) == self.number)?;
        let read = link.receive(sealed).ok();
        if read.is_none() {
            self.link = None;
        }
        read
    }
}

/// All links, one for each pair of nodes and direction.
pub(crate) struct Network {
    nodes: usize,
    pub(crate) link_faults: LinkFaults,
    /// Whether each link is cut. Such a link carries nothing.
    cut: Vec<bool>,
    /// When the last frame on each link arrives.
    last: Vec<Time>,
    /// The connection of each link. Empty if the links are not encrypted.
    encrypted: Vec<Encrypted>,
}

impl Network {
    /// Creates the links. Encrypted links require that frames arrive in order.
    pub(crate) fn new(nodes: usize, link_faults: LinkFaults, is_encrypted: bool) -> Network {
        let links = nodes * nodes;
        let encrypted = (0..links).filter(|_| is_encrypted).map(|_| Encrypted::default()).collect();
        Network { nodes, link_faults, cut: vec![false; links], last: vec![0; links], encrypted }
    }

    pub(crate) fn set_cut(&mut self, src: usize, dst: usize, cut: bool) {
        self.cut[src * self.nodes + dst] = cut;
    }

    pub(crate) fn repair(&mut self) {
        self.cut.fill(false);
    }

    pub(crate) fn is_cut(&self, src: usize, dst: usize) -> bool {
        self.cut[src * self.nodes + dst]
    }

    /// Puts a message on a link. Returns the frames to deliver, with their arrival times: normally
    /// one, none if the message is lost, two if it is duplicated.
    pub(crate) fn carry(
        &mut self,
        src: usize,
        dst: usize,
        body: &[u8],
        now: Time,
        random: &mut Random,
        event_log: &mut EventLog,
    ) -> Vec<(Time, Vec<u8>)> {
        if self.is_cut(src, dst) {
            event_log.count("messages cut off");
            return Vec::new();
        }
        if random.percent(self.link_faults.lost) {
            event_log.count("messages lost");
            return Vec::new();
        }
        let mut frame = Vec::with_capacity(HEADER + body.len());
        codec::frame(&mut frame, Seal::NONE, body);
        let repeats = random.percent(self.link_faults.repeated) && self.encrypted.is_empty();
        let copies = if repeats { 2 } else { 1 };
        if let Some(link) = self.encrypted.get_mut(src * self.nodes + dst) {
            frame = link.send(src, dst, &frame);
        }
        if copies > 1 {
            event_log.count("messages repeated");
        }
        let mut arrivals = Vec::with_capacity(copies);
        for _ in 0..copies {
            let mut bytes = frame.clone();
            if random.percent(self.link_faults.altered) {
                let place = random.below(bytes.len() as u64) as usize;
                bytes[place] ^= 1 << random.below(8);
            }
            let late = if random.percent(self.link_faults.late) { random.below(300 * MS) } else { 0 };
            let mut at = now + random.within(self.link_faults.delay.clone()) + late;
            if self.link_faults.ordered {
                let last = &mut self.last[src * self.nodes + dst];
                at = at.max(*last);
                *last = at;
            }
            arrivals.push((at, bytes));
        }
        arrivals
    }

    /// The frame that was sent, as it arrives. `None` if it was encrypted and cannot be read.
    pub(crate) fn arrive<'a>(&mut self, src: usize, dst: usize, travelled: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        match self.encrypted.get_mut(src * self.nodes + dst) {
            Some(link) => link.receive(travelled).map(Cow::Owned),
            None => Some(travelled.into()),
        }
    }
}

/// The body of the frame for a message.
pub(crate) fn encode(message: &Msg, report: Report) -> Option<Vec<u8>> {
    let body = codec::encode_for::<Mvcc>(message)?;
    Some(if Report::goes_with::<Mvcc>(message) { codec::with_report(&body, &report) } else { body })
}

/// The body of a frame that arrived, or `None` if the frame was altered.
pub(crate) fn open(frame: &[u8]) -> Option<&[u8]> {
    let (header, body) = frame.split_first_chunk::<HEADER>()?;
    let (length, checksum) = codec::header(Seal::NONE, *header)?;
    (length == body.len() && Seal::NONE.checksum(body) == checksum).then_some(body)
}
