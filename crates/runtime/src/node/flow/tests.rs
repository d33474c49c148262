use super::*;
use crate::host::now;
use crate::node::side_frame::encode_probe;
use catch_up::CatchUpTransfer;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::client_requests::{Client, PendingRead, ReadStage};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::Entry;
use probe::Probe;
use retry::ResendTimer;
use stateright::actor::{Actor, Out};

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
        pair.links.record_connection(1.into());
        pair.tick(true, true);
        pair
    }

    fn tick(&mut self, reaches_peer: bool, hears_peer: bool) {
        self.conditions.now += TICK;
        self.stamp += TICK.as_micros() as u64;
        self.links.encode_probes_for_peers(self.stamp, NodeLoad::default(), None, |_| None, self.conditions.now);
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
    pair.links.record_connection(1.into());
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
        let probe = encode_probe(&probe);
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

/// Sends the peer a chunk, and lets `ticks` pass. Returns how many chunks may then be in flight.
fn chunks_allowed_after(ticks: u32, is_chunk_lost: bool) -> usize {
    let mut pair = LinkedNodes::new();
    let mut transfer = CatchUpTransfer::<Kv>::default();
    let chunk = Message::Decided { from: 0, entries: vec![Entry::Noop] };
    transfer.record_sent(1.into(), &chunk, 100, &pair.conditions);
    if !is_chunk_lost {
        // A new connection is no fault of the peer. The chunk is sent again at its next fetch.
        pair.links.record_connection(1.into());
    }
    for _ in 0..ticks {
        pair.tick(true, true);
        transfer.expire_overdue_chunks(&pair.conditions);
    }
    transfer.next_send_window(1.into(), 0, None, &pair.conditions).chunks
}

/// With one chunk per round trip, a distant follower would never catch up after an outage.
#[test]
fn only_a_chunk_that_the_peer_has_dropped_slows_its_catch_up() {
    assert_eq!(chunks_allowed_after(100, true), 1);
    assert_eq!(chunks_allowed_after(100, false), 2);
}

/// Over UDP, a lost read would otherwise miss its deadline while large values are written.
#[test]
fn the_first_repeat_of_a_read_does_not_wait_for_large_values() {
    let replica = Replica::<Kv>::new(Configuration::of_voters(2), Options::default());
    let mut state = replica.on_start(0.into(), &None, &mut Out::new());
    let read = PendingRead { client: Client { id: 9.into(), number: 0 }, query: None, stage: ReadStage::Asked(0) };
    state.gateway.reads.insert(0, read);
    let timeouts = Timeouts { round: Duration::ZERO, backlog: 100 * TICK, ..Timeouts::default() };
    let first_repeat = |bytes_of_writes| {
        let mut pair = LinkedNodes::new();
        let mut route = Route::default();
        route.next_hop = Some(1.into());
        (1..200).find(|_| {
            pair.tick(true, true);
            route.resend_cutoff(&state, &pair.conditions, &timeouts, bytes_of_writes) > 0
        })
    };
    assert!(first_repeat(0).is_some_and(|tick| tick < 10), "{:?}", first_repeat(0));
    assert!(first_repeat(1 << 20).is_some_and(|tick| tick > 100), "{:?}", first_repeat(1 << 20));
}

#[test]
fn at_most_a_second_of_proposals_counts_as_in_transit() {
    let mut history = ProposalHistory::default();
    let start = now();
    assert_eq!(history.next_slot_before(TICK, start), None);
    (0..=100).for_each(|tick| history.record(tick.into(), start + tick * TICK));
    let slot_before = |ticks| history.next_slot_before(ticks * TICK, start + 100 * TICK);
    assert_eq!([0, 4, 20, 60].map(slot_before), [100, 96, 80, 80].map(Some));
}
