//! Tests how pending client requests are admitted, time out, and are refused under overload. The
//! tests supply the time themselves.

use super::*;
use paxos_consensus::replica::message::Done;

const SECOND: Duration = Duration::from_secs(1);

fn sized(bytes: usize) -> RequestSize {
    RequestSize { bytes, space_bytes: 3 * bytes }
}

fn sliding_until(limit: Instant) -> WaitMode {
    WaitMode::Sliding(crate::node::SlidingDeadline { timeout: 5 * SECOND, limit, waited: Duration::ZERO })
}

#[test]
fn each_request_is_answered_once_and_the_counts_return_to_zero() {
    let clients = PendingRequests::<Kv>::default();
    let now = Instant::now();
    let (first, mut first_answer) =
        clients.insert(WaitMode::FixedDeadline, now + SECOND, Some(now + SECOND), sized(10)).unwrap();
    let (second, mut second_answer) =
        clients.insert(WaitMode::FixedDeadline, now + 2 * SECOND, Some(now + 2 * SECOND), sized(10)).unwrap();
    let (third, mut third_answer) =
        clients.insert(WaitMode::FixedDeadline, now + 3 * SECOND, Some(now + 3 * SECOND), sized(10)).unwrap();
    assert_eq!(clients.try_admit(second, now), Some(2 * SECOND));
    assert_eq!(clients.next_timeout_at(), Some(now + SECOND));
    clients.time_out_overdue_requests(now + SECOND);
    assert_eq!(first_answer.try_recv(), Ok(ClientAnswer::Outcome(Outcome::Refused(Refusal::Deadline))));
    assert_eq!(clients.try_admit(first, now), None, "a request that was refused must not be executed");
    clients.time_out_overdue_requests(now + 2 * SECOND);
    assert!(second_answer.try_recv().is_err(), "the replica has a little longer to answer");
    clients.time_out_overdue_requests(now + 2 * SECOND + REPLICA_ANSWER_GRACE_PERIOD);
    assert_eq!(second_answer.try_recv(), Ok(ClientAnswer::Interrupted));
    clients.answer(second, ClientAnswer::Full);
    clients.fail_admitted_as_unknown();
    assert!(third_answer.try_recv().is_err(), "a request that is still queued is not interrupted");
    clients.close();
    assert_eq!(third_answer.try_recv(), Ok(ClientAnswer::Interrupted));
    assert_eq!(clients.try_admit(third, now), None);
    assert_eq!(
        (clients.insert(WaitMode::FixedDeadline, now, Some(now), sized(1)).err(), clients.waiting()),
        (Some(Overloaded), 0)
    );
    let table = clients.table.lock();
    assert_eq!((table.queued_bytes, table.admitted_bytes, table.due.len(), table.waiting.len()), (0, 0, 0, 0));
    assert_eq!(table.admitted_space_bytes, 0);
}

#[test]
fn a_write_waits_for_half_its_time_and_less_under_overload() {
    let clients = PendingRequests::<Kv>::default();
    let now = Instant::now();
    let is_admitted = |queued_at, seconds: u32, is_awaited: bool| {
        let (number, answer) = clients.insert(WaitMode::FixedDeadline, now + 8 * SECOND, queued_at, sized(1)).unwrap();
        let _answer = is_awaited.then_some(answer);
        clients.try_admit(number, now + seconds * SECOND).is_some()
    };
    assert!(is_admitted(Some(now), 3, true) && is_admitted(Some(now), 0, false) && is_admitted(None, 7, true));
    assert!(!is_admitted(Some(now), 1, false));
    assert!((0..OVERLOAD_REFUSALS_MIN).all(|_| !is_admitted(Some(now), 4, true)));
    assert!(!is_admitted(Some(now), 3, true));
    assert!((0..OVERLOAD_REFUSALS_MIN).all(|_| is_admitted(Some(now), 1, true)) && is_admitted(Some(now), 3, true));
}

#[test]
fn a_growing_queue_is_refused_long_before_its_deadlines_and_a_burst_is_not() {
    // Simulates a node that admits one write per second, and returns the second in which it first
    // refuses a write.
    let first_refusal = |(burst, per_second, round): (u32, u32, u32)| {
        let clients = PendingRequests::<Kv>::default();
        let start = Instant::now();
        let timeouts = Timeouts { round: round * SECOND, backlog: 60 * SECOND, ..Timeouts::default() };
        clients.update_progress_and_overload(timeouts, None, &WriteQueues::default(), false, start);
        (1..30).find(|second| {
            let now = start + *second * SECOND;
            for _ in 0..if *second == 1 { burst } else { per_second } {
                clients.insert(WaitMode::Detached, now + 100 * SECOND, Some(now), sized(1)).unwrap();
            }
            clients.try_admit((*second).into(), now).is_none()
        })
    };
    assert_eq!([(30, 0, 0), (20, 1, 0), (3, 3, 0), (3, 3, 1)].map(first_refusal), [None, None, Some(15), Some(18)]);
}

#[test]
fn a_default_deadline_is_extended_once_and_a_detached_write_is_not_abandoned() {
    let clients = PendingRequests::<Kv>::default();
    let now = Instant::now();
    let begin = |waiter| clients.insert(waiter, now + 4 * SECOND, Some(now), sized(1)).unwrap();
    let detached = begin(WaitMode::Detached).0;
    assert!(clients.try_admit(detached, now + SECOND).is_some());
    let [fixed, extendable] = [WaitMode::FixedDeadline, WaitMode::ExtendableDeadline].map(begin);
    assert_eq!(
        [fixed.0, extendable.0, extendable.0].map(|it| clients.extend_deadline(it, now, Some(9 * SECOND)).is_some()),
        [false, true, false]
    );
    clients.time_out_overdue_requests(now + 8 * SECOND);
    assert_eq!((clients.waiting(), clients.next_timeout_at()), (1, Some(now + 9 * SECOND)));
}

#[test]
fn a_sliding_deadline_moves_with_each_advance_up_to_its_limit() {
    let ends_at = |last_advance: u32| {
        let clients = PendingRequests::<Kv>::default();
        let start = Instant::now();
        let _write =
            clients.insert(sliding_until(start + 60 * SECOND), start + 5 * SECOND, Some(start), sized(1)).unwrap();
        (1..100).find(|second| {
            let now = start + *second * SECOND;
            clients.update_progress_and_overload(
                Timeouts::default(),
                None,
                &WriteQueues::default(),
                *second <= last_advance,
                now,
            );
            clients.time_out_overdue_requests(now);
            clients.waiting() == 0
        })
    };
    assert_eq!([0, 20, 100].map(ends_at), [5, 25, 60].map(Some));
}

#[test]
fn a_write_with_a_sliding_deadline_is_admitted_as_long_as_it_can_finish() {
    let clients = PendingRequests::<Kv>::default();
    let start = Instant::now();
    let end = start + 10 * SECOND;
    let writes =
        [7, 8, 9].map(|second| (second, clients.insert(sliding_until(end), end, Some(start), sized(1)).unwrap()));
    let admitted =
        writes.each_ref().map(|(second, write)| clients.try_admit(write.0, start + *second * SECOND).is_some());
    assert_eq!(admitted, [true, true, false]);
}

#[test]
fn waiting_requests_are_bounded_in_bytes() {
    let clients = PendingRequests::<Kv>::default();
    let at = Instant::now() + SECOND;
    let (large, _answer) = clients
        .insert(WaitMode::FixedDeadline, at, Some(at), sized(2 * QUEUED_BYTES_MAX))
        .expect("a single request may be larger than the limit");
    assert_eq!(clients.insert(WaitMode::FixedDeadline, at, Some(at), sized(1)).err(), Some(Overloaded));
    assert!(clients.can_admit_write(|_| true));
    clients.try_admit(large, Instant::now()).expect("the deadline has not passed");
    assert!(!clients.can_admit_write(|_| true));
    let (small, _answer) =
        clients.insert(WaitMode::FixedDeadline, at, Some(at), sized(1)).expect("there is space in the queue");
    // `small` times out while admission is paused. So it stays in the loop's queue, and its
    // bytes still count towards the queue's limit.
    clients.time_out_overdue_requests(at);
    assert_eq!(clients.insert(WaitMode::FixedDeadline, at, Some(at), sized(QUEUED_BYTES_MAX)).err(), Some(Overloaded));
    assert_eq!(clients.try_admit(small, Instant::now()), None);
    clients.insert(WaitMode::FixedDeadline, at, Some(at), sized(QUEUED_BYTES_MAX)).expect("there is space again");
    clients.answer(large, ClientAnswer::Full);
    assert!(clients.can_admit_write(|_| true));
}

#[test]
fn a_burst_in_two_waves_is_no_overload() {
    let clients = PendingRequests::<Kv>::default();
    let start = Instant::now();
    for second in 1..=50 {
        let now = start + second * SECOND;
        for _ in 0..[(1, 10), (5, 40)].iter().find(|(at, _)| *at == second).map_or(0, |(_, count)| *count) {
            clients.insert(WaitMode::Detached, now + 100 * SECOND, Some(now), sized(1)).unwrap();
        }
        assert!(clients.try_admit(second.into(), now).is_some(), "{second}");
    }
}

/// A node whose links carry one write per second. Each write has a timeout of 4 s.
struct SlowNode {
    clients: PendingRequests<Kv>,
    start: Instant,
    answers: Vec<oneshot::Receiver<ClientAnswer>>,
}

impl SlowNode {
    const WRITE_BYTES: usize = 1 << 20;

    fn new() -> SlowNode {
        let node = SlowNode { clients: PendingRequests::default(), start: Instant::now(), answers: Vec::new() };
        node.set_writes_of_peers(0);
        node
    }

    fn set_writes_of_peers(&self, count: usize) {
        let timeouts = Timeouts { round: SECOND / 10, backlog: 6 * SECOND, ..Timeouts::default() };
        let links =
            SharedLinks { bandwidth: Self::WRITE_BYTES as u64, peers_admitted_bytes: count * Self::WRITE_BYTES };
        self.clients.update_progress_and_overload(timeouts, Some(links), &WriteQueues::default(), false, self.start);
    }

    fn at(&self, second: u32) -> Instant {
        self.start + second * SECOND
    }

    /// Queues a write in second `queued`, and returns whether it is admitted in second `now`.
    fn admits(&mut self, queued: u32, now: u32) -> bool {
        self.admits_bytes(Self::WRITE_BYTES, queued, now)
    }

    fn admits_bytes(&mut self, bytes: usize, queued: u32, now: u32) -> bool {
        let end = self.at(queued + 4);
        let (number, answer) =
            self.clients.insert(sliding_until(end), end, Some(self.at(queued)), sized(bytes)).unwrap();
        self.answers.push(answer);
        self.clients.try_admit(number, self.at(now)).is_some()
    }

    fn begin_barrier(&self, second: u32) -> Option<u64> {
        let (number, _) = self.clients.begin_barrier_if_needed(self.at(second))?;
        self.clients.try_admit(number, self.at(second)).expect("a barrier is never refused");
        Some(number)
    }

    fn time_out(&self, second: u32) {
        self.clients.time_out_overdue_requests(self.at(second));
    }
}

#[test]
fn a_delayed_write_is_refused_if_less_than_a_round_is_left() {
    for (left_ms, is_admitted) in [(90, false), (110, true)] {
        let node = SlowNode::new();
        let end = node.at(4);
        let (number, _answer) = node.clients.insert(sliding_until(end), end, Some(node.start), sized(1)).unwrap();
        let admitted = node.clients.try_admit(number, end - Duration::from_millis(left_ms));
        assert_eq!(admitted.is_some(), is_admitted, "with {left_ms} ms left");
    }
}

#[test]
fn a_write_that_has_timed_out_keeps_its_budget_until_a_later_barrier_ends() {
    let mut node = SlowNode::new();
    assert!(node.admits(0, 0));
    assert_eq!(node.begin_barrier(1), None, "no write is overdue");
    node.time_out(5);
    assert_eq!(node.answers[0].try_recv(), Ok(ClientAnswer::Interrupted));
    assert_eq!(node.clients.admitted_writes().bytes, SlowNode::WRITE_BYTES);

    let barrier = node.begin_barrier(5).unwrap();
    assert!(node.admits(6, 6));
    node.time_out(11);
    assert_eq!(node.begin_barrier(11), None, "one barrier runs at a time");
    assert_eq!(node.clients.admitted_writes().writes, 2);
    node.clients.answer(barrier, ClientAnswer::Interrupted);
    assert_eq!(node.clients.admitted_writes().writes, 1, "the second write travels behind the barrier");

    node.begin_barrier(11).unwrap();
    node.time_out(60);
    assert_eq!(node.clients.admitted_writes().bytes, 0, "a barrier that gets no answer holds no budget for ever");
}

#[test]
fn delayed_writes_are_refused_only_after_a_delayed_write_has_timed_out() {
    let admits_delayed_write = |first_admitted: u32, queued: u32| {
        let mut node = SlowNode::new();
        assert!(node.admits(0, first_admitted));
        node.time_out(5);
        node.admits(queued, queued + 1)
    };
    assert!(!admits_delayed_write(1, 5));
    assert!(admits_delayed_write(0, 5), "the first write did not fail because it had waited");
    assert!(admits_delayed_write(1, 25), "the overload is over");
}

#[test]
fn a_shedding_node_admits_as_many_new_writes_as_can_meet_their_deadlines() {
    let mut node = SlowNode::new();
    assert!(node.admits(0, 1));
    node.time_out(5);
    node.clients.forget_overdue_writes();
    node.set_writes_of_peers(1);
    assert_eq!([5; 3].map(|second| node.admits(second, second)), [true, true, false]);
}

#[test]
fn a_shedding_node_admits_small_writes_behind_one_large_value_and_the_reverse() {
    let huge = 10 * SlowNode::WRITE_BYTES;
    let mut node = SlowNode::new();
    assert!(node.admits_bytes(huge, 0, 1));
    node.time_out(5);
    assert!(node.admits_bytes(100, 5, 5));
    node.clients.forget_overdue_writes();
    assert!(node.admits_bytes(huge, 5, 5));
}

#[test]
fn the_writes_of_a_stuck_peer_do_not_keep_all_writes_out() {
    let mut node = SlowNode::new();
    assert!(node.admits(0, 1));
    node.time_out(5);
    node.set_writes_of_peers(10);
    assert_eq!((5..60).find(|second| node.admits(*second, *second)), Some(21));
}

#[test]
fn a_timeout_sheds_no_writes_that_are_much_smaller_or_have_more_time() {
    let mut node = SlowNode::new();
    assert!(node.admits(0, 1));
    node.time_out(5);
    assert!(!node.admits(5, 6));
    assert!(node.admits_bytes(100, 5, 6));
    let end = node.at(11);
    let (patient, _answer) =
        node.clients.insert(sliding_until(end), end, Some(node.at(5)), sized(SlowNode::WRITE_BYTES)).unwrap();
    assert!(node.clients.try_admit(patient, node.at(6)).is_some());
}

#[test]
fn a_quick_write_ends_the_shedding_and_a_slow_one_does_not() {
    let admits_delayed_write_after = |seconds: u32| {
        let mut node = SlowNode::new();
        assert!(node.admits(0, 1));
        node.time_out(5);
        assert!(node.admits(5, 5));
        node.clients.send_answers(vec![(2, ClientAnswer::Outcome(Outcome::Done(Done::Expired)))], node.at(5 + seconds));
        node.admits(8, 9)
    };
    assert!(admits_delayed_write_after(0));
    assert!(!admits_delayed_write_after(1));
}

#[test]
fn shedding_lasts_longer_if_timeouts_return_soon_after_it() {
    let sheds_long_after_second_timeout = |second: u32| {
        let mut node = SlowNode::new();
        for queued in [0, second] {
            assert!(node.admits(queued, queued + 1));
            node.time_out(queued + 5);
            node.clients.forget_overdue_writes();
        }
        !node.admits(second + 40, second + 41)
    };
    assert!(sheds_long_after_second_timeout(25));
    assert!(!sheds_long_after_second_timeout(60));
}
