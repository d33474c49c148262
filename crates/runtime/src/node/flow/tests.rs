use super::*;
use crate::host::now;
use crate::node::side_frame::SideFrame;
use paxos_model::kv::Kv;
use probe::Probe;
use retry::ResendTimer;

const TICK: Duration = Duration::from_millis(50);

/// Node 0 and one peer. The peer's probes confirm the probes of node 0 up to the timestamp `echo`.
struct LinkedNodes {
    links: Links,
    conditions: LinkAndDiskConditions,
    stamp: u64,
    echo: u64,
}

impl LinkedNodes {
    fn new() -> LinkedNodes {
        let (options, links, commits, memory) = Default::default();
        let conditions = LinkAndDiskConditions { id: 0.into(), options, now: now(), links, commits, memory };
        let mut pair = LinkedNodes { links: Links::default(), conditions, stamp: 0, echo: 0 };
        pair.links.record_connection(1.into(), true);
        pair.tick(true, true);
        pair
    }

    fn tick(&mut self, reaches_peer: bool, hears_peer: bool) {
        self.conditions.now += TICK;
        self.stamp += TICK.as_micros() as u64;
        self.links.encode_probes_for_peers(self.stamp, NodeLoad::default(), self.conditions.now);
        self.echo = if reaches_peer { self.stamp } else { self.echo };
        if hears_peer {
            let probe = Probe { stamp: self.stamp, echo: self.echo, ..Probe::default() };
            self.links.record_probe(1.into(), probe, self.conditions.now);
        }
        self.conditions.links.clone_from(&self.links.lock_all());
    }

    /// Runs 200 ticks, and returns those on which `retry` is due.
    fn repeat_ticks(&mut self, retry: &mut ResendTimer, reaches_peer: bool, hears_peer: bool) -> Vec<u32> {
        let is_due = |_: &u32| {
            self.tick(reaches_peer, hears_peer);
            retry.poll_resend_due(&self.conditions, 0, Duration::ZERO)
        };
        (1..=200).filter(is_due).collect()
    }
}

#[test]
fn delay_causes_no_repeat_and_a_new_connection_causes_one() {
    let mut pair = LinkedNodes::new();
    let mut retry = ResendTimer::new(1.into(), &pair.conditions);
    assert!(pair.repeat_ticks(&mut retry, false, true).is_empty());
    assert!(pair.repeat_ticks(&mut retry, true, false).is_empty());
    pair.links.record_connection(1.into(), true);
    assert_eq!(pair.repeat_ticks(&mut retry, false, true), [1]);
}

#[test]
fn an_ignored_message_is_repeated_forever_with_a_growing_backoff() {
    let mut pair = LinkedNodes::new();
    let mut retry = ResendTimer::new(1.into(), &pair.conditions);
    assert_eq!(pair.repeat_ticks(&mut retry, true, true), [3, 7, 13, 23, 41, 75, 118, 161]);
}

#[test]
fn no_datagram_overtakes_a_large_message() {
    let mut pair = LinkedNodes::new();
    assert_eq!(
        [true, false, true].map(|fits| pair.links.should_send_as_datagram(1.into(), fits)),
        [true, false, false]
    );
    for is_confirmed in [false, true] {
        pair.tick(is_confirmed, true);
        assert_eq!(pair.links.should_send_as_datagram(1.into(), true), is_confirmed);
    }
}

#[test]
fn extreme_values_in_a_probe_cause_no_overflow() {
    let mut pair = LinkedNodes::new();
    let longest = Micros::from_duration_saturating(Duration::MAX);
    let load = NodeLoad { sync: longest, round: longest, backlog: longest, budget: u32::MAX, ..NodeLoad::default() };
    for (stamp, echo, bandwidth) in [(0, u64::MAX, 0), (u64::MAX, 0, u32::MAX), (u64::MAX, pair.stamp, 0)] {
        let probe = Probe { stamp, echo, echo_age: longest, bandwidth, load, ..Probe::default() };
        let probe = SideFrame::<Kv>::Probe(probe).encode();
        assert!(!pair.links.try_handle_probe_frame(1.into(), &probe[..probe.len() - 1], pair.conditions.now));
        assert!(pair.links.try_handle_probe_frame(1.into(), &probe, pair.conditions.now));
        pair.tick(false, false);
        assert!(WriteCapacity::for_follower(1.into(), 1 << 30, &pair.conditions).bandwidth > 0);
    }
}

#[test]
fn a_disk_with_a_high_latency_gets_many_bytes_and_one_with_a_low_bandwidth_few() {
    let target = |latency_ms, bandwidth| {
        let LinkedNodes { mut conditions, .. } = LinkedNodes::new();
        for _ in 0..200 {
            let bytes = conditions.bytes_to_keep_disks_busy(0.into()).min(32 << 20) / 3;
            conditions.commits.waiting_bytes = bytes;
            conditions.commits.record_commit_start(conditions.now);
            conditions.now += Duration::from_millis(latency_ms + 1000 * bytes as u64 / bandwidth);
            conditions.commits.record_commit_end(conditions.now);
        }
        conditions.bytes_to_keep_disks_busy(0.into()) >> 20
    };
    let slow_syncs = target(1000, 200 << 20);
    let slow_writes = target(10, 4 << 20);
    assert!(slow_syncs >= 8 && slow_writes <= 2, "{slow_syncs} and {slow_writes} MiB");
}
