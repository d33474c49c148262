//! Tests snapshot transfers to members that are far behind: which log entries the sender keeps for
//! such a member and for how long, and when it resends a chunk of the snapshot.

use crate::cluster::{Cluster, Envelope, Msg, Outputs};
use crate::helpers::{deliver_where, fetch, is_applied, opened_session, options, write, write_in_session};
use paxos_consensus::kv::{Kv, Reply, Written};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Arrived, Done, Message, Request};
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotItemOf};
use paxos_consensus::replica::{Options, Timer};
use stateright::actor::Id;

fn small_limits() -> Options {
    Options { snapshot_every: 8, tail: 4, bytes_max: 600, patience: 3, ..options() }
}

/// Returns a cluster of `count` nodes in which node 0 leads and has decided `writes` slots. The
/// nodes in `away` are isolated and have received nothing.
fn with_leader(count: usize, away: &[usize], options: Options, writes: u64) -> Cluster {
    let mut cluster = Cluster::new(count, options);
    cluster.isolated.extend(away);
    cluster.elect(0);
    write_until_decided(&mut cluster, writes);
    cluster
}

/// Writes at node 0 until `slots` slots are decided.
fn write_until_decided(cluster: &mut Cluster, slots: Slot) {
    while cluster.nodes[0].durable.decided < slots {
        let number = 1 + cluster.replies.len() as u64;
        cluster.request(0, number, write(&format!("k{}", number % 10), &format!("{number:0100}")));
        cluster.run_until_idle();
        assert!(is_applied(cluster.reply(number)), "{number}: {:?}", cluster.reply(number));
    }
}

/// Delivers `message`, a `Fetch` from `member`, to node 0, and returns node 0's answer. All other
/// messages are lost.
fn deliver_fetch(cluster: &mut Cluster, member: usize, message: Msg) -> Option<Msg> {
    let Outputs { sent, .. } = cluster.deliver(member, 0, message);
    cluster.in_flight.clear();
    sent.into_iter().map(|Envelope { msg, .. }| msg).next()
}

/// Returns the `Fetch` with which a member requests the next chunk of a snapshot, after it has
/// received the chunk in the message `part`.
fn next_fetch(part: &Msg) -> Msg {
    let Message::Part { slot, pieces, .. } = part else { panic!("not a chunk: {part:?}") };
    let after = pieces.last().map(|(place, _)| place.clone());
    Message::Fetch { from: 0, arriving: Some(Arrived { slot: *slot, after }) }
}

fn first_log_slot(cluster: &Cluster) -> Slot {
    cluster.nodes[0].durable.first()
}

#[test]
fn the_log_is_kept_for_the_member_that_needs_most_of_it() {
    let mut cluster = with_leader(5, &[3, 4], small_limits(), 40);
    assert!(matches!(deliver_fetch(&mut cluster, 3, fetch(0)), Some(Message::Part { slot: 40, .. })));
    write_until_decided(&mut cluster, 48);
    assert!(matches!(deliver_fetch(&mut cluster, 4, fetch(0)), Some(Message::Part { slot: 48, .. })));
    write_until_decided(&mut cluster, 56);
    assert_eq!(first_log_slot(&cluster), 40, "node 3 still needs the log from slot 40");
    assert_eq!(deliver_fetch(&mut cluster, 4, fetch(56)), None);
    write_until_decided(&mut cluster, 64);
    assert_eq!(first_log_slot(&cluster), 40, "node 4 has caught up, but node 3 has not");
    deliver_fetch(&mut cluster, 3, fetch(64));
    write_until_decided(&mut cluster, 72);
    assert_eq!(first_log_slot(&cluster), 68);
}

#[test]
fn the_configured_log_tail_is_kept_although_a_lagging_member_needs_fewer_entries() {
    let mut cluster = with_leader(5, &[3, 4], Options { tail: 20, ..small_limits() }, 40);
    assert!(matches!(deliver_fetch(&mut cluster, 3, fetch(0)), Some(Message::Part { slot: 40, .. })));
    write_until_decided(&mut cluster, 48);
    assert_eq!(first_log_slot(&cluster), 28);
}

#[test]
fn a_transfer_that_makes_progress_never_times_out() {
    let mut cluster = with_leader(3, &[2], Options { bytes_max: 200, ..small_limits() }, 80);
    let member = Id::from(2);
    let mut part = deliver_fetch(&mut cluster, 2, fetch(0)).expect("a chunk");
    let mut parts = 1;
    while !matches!(part, Message::Part { last: true, .. }) {
        cluster.fire_timer(0, Timer::Resend);
        cluster.in_flight.clear();
        assert!(cluster.nodes[0].serving.contains_key(&member), "node 2 has received chunk {parts}");
        part = deliver_fetch(&mut cluster, 2, next_fetch(&part)).expect("the next chunk");
        parts += 1;
    }
    assert!(parts > 3, "{parts}");
    write_until_decided(&mut cluster, 100);
    for from in 80..90 {
        assert!(matches!(deliver_fetch(&mut cluster, 2, fetch(from)), Some(Message::Decided { .. })), "{from}");
        cluster.fire_timer(0, Timer::Resend);
        cluster.in_flight.clear();
        assert!(cluster.nodes[0].serving.contains_key(&member), "node 2 has reached slot {from}");
    }
    for _ in 0..3 {
        cluster.fire_timer(0, Timer::Resend);
    }
    assert!(!cluster.nodes[0].serving.contains_key(&member), "a transfer without progress times out");
}

#[test]
fn a_member_may_fall_behind_further_as_it_receives_more_of_a_snapshot() {
    const KEPT_LOG_BYTES: usize = 100_000;
    for (behind, stays) in [(KEPT_LOG_BYTES + 40_000, true), (KEPT_LOG_BYTES + 60_000, false)] {
        let mut cluster = with_leader(3, &[2], Options { kept_bytes: KEPT_LOG_BYTES, ..small_limits() }, 80);
        deliver_fetch(&mut cluster, 2, fetch(0));
        // Pretends that node 2 has received 50,000 bytes of the snapshot. `behind` is the number of
        // bytes by which the log has supposedly grown since the snapshot.
        let served = cluster.nodes[0].serving.get_mut(&Id::from(2)).expect("a transfer to node 2 is under way");
        served.given = 50_000;
        served.behind = behind;
        write_until_decided(&mut cluster, 88);
        assert_eq!(cluster.nodes[0].serving.contains_key(&Id::from(2)), stays, "{behind}");
    }
}

#[test]
fn a_chunk_is_sent_again_after_pauses_that_double() {
    // With flow control, the node decides on the pauses, and not the replica.
    let mut cluster = with_leader(3, &[2], Options { patience: 60, ..small_limits() }.plain(), 40);
    deliver_fetch(&mut cluster, 2, fetch(0));
    let mut again = Vec::new();
    for time in 1..=60 {
        cluster.fire_timer(0, Timer::Resend);
        cluster.in_flight.clear();
        if deliver_fetch(&mut cluster, 2, fetch(0)).is_some() {
            again.push(time);
        }
    }
    assert_eq!(again, [1, 2, 4, 8, 16, 32, 48]);
}

/// The size of one chunk of a snapshot.
#[derive(Debug, Default)]
struct ChunkSize {
    items: usize,
    /// The total size of the values, including those inside the replies that sessions keep.
    value_bytes: usize,
}

/// Measures the snapshot chunk in the message `part`. Any other message has the size zero.
fn chunk_size(part: &Msg) -> ChunkSize {
    let Message::Part { pieces, .. } = part else { return ChunkSize::default() };
    let bytes = |piece: &SnapshotItemOf<Kv>| match piece {
        SnapshotItem::Item(item) => item.val.len(),
        SnapshotItem::Done(Done::Applied(Reply::Written(written))) => {
            written.iter().map(|(Written::Applied(entry) | Written::Conflict(entry))| entry.val.len()).sum()
        }
        _ => 0,
    };
    ChunkSize { items: pieces.len(), value_bytes: pieces.iter().map(|(_, piece)| bytes(piece)).sum() }
}

#[test]
fn chunks_are_limited_in_bytes() {
    let mut cluster = with_leader(3, &[2], small_limits(), 1);
    for session in 0..10 {
        let number = 1 + cluster.replies.len() as u64;
        cluster.request(0, number, Request::Write { session: None, act: Act::OpenSession });
        cluster.run_until_idle();
        let id = opened_session(cluster.reply(number));
        cluster.request(0, number + 1, write_in_session(id, 1, &format!("s{session}"), &"v".repeat(400)));
        cluster.run_until_idle();
        assert!(is_applied(cluster.reply(number + 1)));
    }
    write_until_decided(&mut cluster, 40);
    cluster.isolated.clear();
    cluster.fire_timer(0, Timer::Resend);
    let delivered = cluster.run_until_idle();
    let parts: Vec<_> =
        delivered.iter().map(|envelope| chunk_size(&envelope.msg)).filter(|size| size.items > 0).collect();
    assert!(
        parts.iter().map(|size| size.value_bytes).sum::<usize>() >= 8000,
        "the chunks have keys and kept replies: {parts:?}"
    );
    assert!(parts.iter().all(|size| size.items == 1 || size.value_bytes <= 600), "{parts:?}");
    assert_eq!(cluster.nodes[2].executor, cluster.nodes[0].executor);
}

/// A node that is partway through receiving a snapshot switches to a newer one from another node
/// only if the first sender has gone silent. The option `source_patience` sets that timeout, in
/// firings of the resend timer.
#[test]
fn a_snapshot_that_arrives_slowly_is_not_replaced_by_a_later_one() {
    let mut cluster = with_leader(3, &[2], Options { source_patience: 3, bytes_max: 200, ..small_limits() }, 80);
    let mut part = deliver_fetch(&mut cluster, 2, fetch(0)).expect("a chunk");
    for _ in 0..4 {
        cluster.deliver(0, 2, part.clone());
        cluster.fire_timer(2, Timer::Resend);
        part = deliver_fetch(&mut cluster, 2, next_fetch(&part)).expect("the next chunk");
    }
    let arriving =
        |cluster: &Cluster| cluster.nodes[2].durable.arriving.as_ref().map(|arriving| arriving.executor.applied);
    assert_eq!(arriving(&cluster), Some(80));
    let others = Executor { applied: 88, ..cluster.nodes[0].durable.snapshot.clone() };
    let pieces = others.pieces(None).take(1).collect();
    cluster.deliver(1, 2, Message::Part { slot: 88, after: None, pieces, last: false });
    assert_eq!(arriving(&cluster), Some(80));
}

/// While a client's write waits at node 2, that node installs a snapshot. The snapshot lacks the
/// client's session, which was opened after the snapshot was taken. Node 2 must still answer the
/// write, once it has applied the log that follows the snapshot.
#[test]
fn a_client_is_answered_although_an_installed_snapshot_lacks_its_session() {
    let mut cluster = with_leader(3, &[2], small_limits(), 41);
    cluster.request(0, 1000, Request::Write { session: None, act: Act::OpenSession });
    cluster.run_until_idle();
    let session = opened_session(cluster.reply(1000));
    cluster.isolated.clear();
    cluster.fire_timer(0, Timer::Resend);
    assert_eq!(
        deliver_where(&mut cluster, |envelope| envelope.dst == 2 && matches!(envelope.msg, Message::Heartbeat { .. })),
        1
    );
    cluster.request(2, 1001, write_in_session(session, 1, "k", "v"));
    cluster.fire_timer(2, Timer::Flush);
    let forwarded = cluster.take_messages(|envelope| matches!(envelope.msg, Message::Forward { .. }));
    assert_eq!(forwarded.len(), 1);
    cluster.run_until_idle();
    assert!(cluster.nodes[2].durable.first() >= 36, "node 2 was sent a snapshot");
    assert_eq!(cluster.reply(1001), None);
    cluster.in_flight.extend(forwarded);
    cluster.run_until_idle_with_resend();
    assert!(is_applied(cluster.reply(1001)), "{:?}", cluster.reply(1001));
}
