//! Side frames: the messages between peers that are not variants of the replica's `Message`. They
//! are probes of the link, and the messages of the program that runs the node.
//!
//! A side frame travels over TCP only. Its body is one tag byte, followed by the payload. The
//! receiver of a probe ignores any bytes after the payload, so a later release may append fields.
//! A node closes the connection when it receives a tag that it does not know.

use crate::machine::append_encoded;
use crate::node::flow::probe::Probe;

// The first byte of a `Message` is the index of its variant, which counts up from 0. The tags count
// down from 0x7f, so that the two cannot be confused. Never change or reuse a released tag.
const PROBE_TAG: u8 = 0x7f;
const FORWARD_LANE_TAG: u8 = 0x7e;
const REVERSE_LANE_TAG: u8 = 0x7d;

/// The size limit of a program's message, in bytes, including its tag.
pub const SIDE_MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The way on which a program's message travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// On the connection of the replica's messages, ahead of those that are queued.
    Forward,
    /// Against the direction of a connection, where no large value is ever ahead.
    Reverse,
}

impl Lane {
    /// Returns the body of the frame for `payload`, or `None` if it is too large.
    pub(super) fn frame(self, payload: &[u8]) -> Option<Vec<u8>> {
        let tag = match self {
            Lane::Forward => FORWARD_LANE_TAG,
            Lane::Reverse => REVERSE_LANE_TAG,
        };
        (payload.len() < SIDE_MESSAGE_BYTES_MAX).then(|| [&[tag], payload].concat())
    }
}

/// A message between peers that the replica does not get.
#[derive(Debug, PartialEq)]
pub(crate) enum SideFrame<'a> {
    /// Measures the round trip time and the bandwidth of the link.
    Probe(Probe),
    Program(Lane, &'a [u8]),
}

/// Returns the body of the frame for `probe`.
pub(crate) fn encode_probe(probe: &Probe) -> Vec<u8> {
    let body = append_encoded(probe, vec![PROBE_TAG]);
    let Some(log) = &probe.log else { return body };
    probe.position.iter().fold(append_encoded(log, body), |body, position| append_encoded(position, body))
}

impl SideFrame<'_> {
    /// Decodes the body of a frame. Returns `None` if the first byte is not a known tag, which is
    /// the case for every encoded `Message`. Also returns `None` if the payload is damaged or too
    /// large.
    pub(crate) fn decode(body: &[u8]) -> Option<SideFrame<'_>> {
        let (&tag, payload) = body.split_first()?;
        match tag {
            PROBE_TAG => {
                let (probe, rest) = postcard::take_from_bytes(payload).ok()?;
                let Ok((log, rest)) = postcard::take_from_bytes(rest) else { return Some(SideFrame::Probe(probe)) };
                Some(SideFrame::Probe(Probe { log: Some(log), position: postcard::from_bytes(rest).ok(), ..probe }))
            }
            _ if body.len() > SIDE_MESSAGE_BYTES_MAX => None,
            FORWARD_LANE_TAG => Some(SideFrame::Program(Lane::Forward, payload)),
            REVERSE_LANE_TAG => Some(SideFrame::Program(Lane::Reverse, payload)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::flow::probe::{DiskSpeed, Micros, NodeLoad, PeerRole};
    use crate::wire::codec;
    use paxos_consensus::identity::Position;
    use paxos_consensus::replica::ballot::Ballot;
    use paxos_consensus::replica::message::Message;
    use std::time::Duration;

    /// Other releases read these bytes, so they must never change.
    const PROBE_BYTES: [u8; 23] =
        [0x7f, 0xac, 0x02, 2, 3, 4, 5, 6, 7, 1, 2, 8, 9, 10, 11, 12, 0, 13, 14, 15, 16, 17, 18];

    fn probe() -> SideFrame<'static> {
        let micros = |count| Micros::from_duration_saturating(Duration::from_micros(count));
        SideFrame::Probe(Probe {
            stamp: 300,
            echo: 2,
            echo_age: micros(3),
            quiet: micros(4),
            large_quiet: micros(5),
            bandwidth: 6,
            utilization: 7,
            is_saturated: true,
            load: NodeLoad {
                role: PeerRole::Leader(Ballot { round: 8, node: 9.into() }),
                sync: micros(10),
                budget: 11,
                writes_min: 12,
                is_origin: false,
                admitted: 13,
                round: micros(14),
                backlog: micros(15),
                disk: DiskSpeed { latency: micros(16), bandwidth: 17 },
                writes_max: 18,
            },
            log: None,
            position: None,
        })
    }

    #[test]
    fn the_bytes_of_side_frames_never_change() {
        let SideFrame::Probe(sample) = probe() else { unreachable!() };
        assert_eq!(encode_probe(&sample), PROBE_BYTES);
        assert_eq!(SideFrame::decode(&PROBE_BYTES), Some(probe()));
        for (lane, bytes) in [(Lane::Forward, [0x7e, 1, 2]), (Lane::Reverse, [0x7d, 1, 2])] {
            assert_eq!(lane.frame(&[1, 2]), Some(bytes.into()));
            assert_eq!(SideFrame::decode(&bytes), Some(SideFrame::Program(lane, &[1, 2])));
        }
    }

    #[test]
    fn appended_bytes_are_ignored_and_a_truncated_probe_is_rejected() {
        for length in 0..PROBE_BYTES.len() {
            assert_eq!(SideFrame::decode(&PROBE_BYTES[..length]), None, "{length} bytes");
        }
        assert_eq!(SideFrame::decode(&[&PROBE_BYTES[..], &[1]].concat()), Some(probe()));
    }

    #[test]
    fn a_log_report_follows_the_fields_that_older_releases_read() {
        let SideFrame::Probe(older) = probe() else { unreachable!() };
        let bytes = [&PROBE_BYTES[..], &[19, 20, 1]].concat();
        let Some(SideFrame::Probe(probe)) = SideFrame::decode(&bytes) else { panic!("it is a probe") };
        let log = probe.log.expect("the probe has a report");
        assert_eq!((log.position.decided, log.claims_precedence), (19, true));
        assert_eq!(Probe { log: None, ..probe }, older);
        assert_eq!(encode_probe(&probe), bytes);
        assert_eq!(SideFrame::decode(&[&bytes[..], &[1]].concat()), Some(SideFrame::Probe(probe)));

        let position = Position { promised: Ballot { round: 21, node: 2.into() }, decided: 22, filled: 23 };
        let with_position = Probe { position: Some(position), ..probe };
        assert_eq!(encode_probe(&with_position), [&bytes[..], &[21, 2, 22, 23]].concat());
        assert_eq!(SideFrame::decode(&encode_probe(&with_position)), Some(SideFrame::Probe(with_position)));
    }

    #[test]
    fn messages_and_unknown_tags_are_not_side_frames() {
        let message = codec::encode(&Message::Prepare { ballot: Ballot::default() }).expect("the message fits");
        assert_eq!(SideFrame::decode(&message), None);
        assert_eq!(SideFrame::decode(&[0x40, 1]), None);
        for body in [&PROBE_BYTES[..], &[FORWARD_LANE_TAG, 0], &[REVERSE_LANE_TAG, 0]] {
            assert_eq!(codec::decode(body), None);
        }
    }

    #[test]
    fn a_message_beyond_the_size_limit_is_neither_sent_nor_taken() {
        let mut frame = Lane::Forward.frame(&vec![0; SIDE_MESSAGE_BYTES_MAX - 1]).expect("it fits");
        assert!(SideFrame::decode(&frame).is_some());
        frame.push(0);
        assert_eq!((Lane::Forward.frame(&frame[1..]), SideFrame::decode(&frame)), (None, None));
    }
}
