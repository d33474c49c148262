//! Fixed cases for what the searches of renewals in memory leave out: other sizes of quorums, many
//! leases in one question, every kind of command as a vote, and the remaining time.

use super::{Case, Check, brief, raised};
use paxos_consensus::identity::Participation;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_spec::rules::scopes::probe::{applied, change_members};
use paxos_spec::rules::store::standalone::generator::all_commands;
use paxos_spec::rules::store::standalone::requests::{call, call_by, first_token, put_leased, set_user, write};
use paxos_spec::rules::{ensure, same};
use paxos_store::delegation::ForwardedLeaseRenewals;
use paxos_store::lease_quorum::{
    LeaseVoter, Membership, Question, ReplicaView, Tally, Verdict, VoterAnswer, VoterTick,
};
use paxos_store::limits::LEASE_BATCH_MAX;
use paxos_store::{
    Caller, Command, Expiry, Lease, LeaseId, Maintenance, MemoryFootprint, Mvcc, Reply, Request, Response, Restore,
    TokenChange, Txn, WithLease, Write,
};

pub(super) const CASES: [Case; 15] = [
    ("a lease of 60 seconds is marked, and a longer one is not", marks),
    ("only equal answers of one membership are a quorum", quorums),
    ("an answer counts only for the question that has its ticket", tickets),
    ("voters tell different remaining times", remaining_times),
    ("a voter holds a vote for each kind of command", votes),
    ("a node may not vote, or its store is being restored", abstentions),
    ("a voter asks for consent, and waits for the others", asking),
    ("a voter makes up the time for which it was cut off", absence),
    ("a voter counts time only after a sign of a quorum", signs_of_a_quorum),
    ("a lease gets a new serial number, or is revoked", replaced_timers),
    ("a voter starts, and waits for its first barrier", first_barrier),
    ("the members change between two ticks", changed_members),
    ("slow links delay an expiry, and slow disks do not", grace),
    ("a restarted voter refuses many leases", many_refusals),
    ("leases take a quarter of a quota", lease_limit),
];

const LEASE: Lease = Lease { ttl: 5, serial: 9 };
const RENEWED: Verdict = Verdict::Renewed(LEASE);
const TICK: VoterTick =
    VoterTick { elapsed_ms: 0, knows_leader: true, barrier: Some(0), allowance_ms: 0, round_trip_ms: 0 };

/// One node of three, with its voter.
struct VotingNode {
    voter: LeaseVoter,
    state: Executor<Mvcc>,
}

impl VotingNode {
    /// Returns a node that has passed its first barrier, and has then applied `commands`.
    fn after(commands: &[Command]) -> VotingNode {
        let settings = Settings::of_file(&Configuration::of_voters(3), &Options::default());
        let state = Executor { machine: raised(), settings: Some(settings.into()), ..Executor::default() };
        let mut node = VotingNode { voter: LeaseVoter::default(), state };
        node.pass(0);
        commands.iter().for_each(|command| drop(node.state.machine.apply(command)));
        node.state.applied += 1;
        node.pass(0);
        node
    }

    /// Returns a node with the marked leases 1 to `count`, of 5 seconds.
    fn with_leases(count: LeaseId) -> VotingNode {
        let granted = |id| [call(Request::Grant { id, ttl: 5 }), call(Request::RenewAndMark(vec![id]))];
        VotingNode::after(&Vec::from_iter((1..=count).flat_map(granted)))
    }

    /// Lets time pass, in ticks of 100 ms with a quorum.
    fn pass(&mut self, ms: u64) {
        let tick = |elapsed_ms| VoterTick { elapsed_ms, ..TICK };
        (0..ms / 100).for_each(|_| self.voter.tick(tick(100), &self.state));
        self.voter.tick(tick(ms % 100), &self.state);
    }

    fn ask_as(
        &mut self,
        participation: Participation,
        vote: Option<Act<Command>>,
        question: &Question,
    ) -> Vec<Verdict> {
        let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: 1 };
        let entry = |act| Entry::Batch([Operation::InSession { id, by_node: true, acknowledged_below: 1, act }].into());
        // The log also holds applied entries, which endanger nothing.
        let applied = (0, entry(Act::Apply(call(Request::Revoke(1)))));
        let log = &[applied].into_iter().chain(vote.map(|act| (self.state.applied, entry(act)))).collect();
        self.voter.answer(question, ReplicaView { node: 0, participation, state: &self.state, log }).verdicts
    }

    fn ask(&mut self, question: &Question) -> Vec<Verdict> {
        self.ask_as(Participation::Full, None, question)
    }

    /// Applies `requests` in one slot, and lets the voter see it.
    fn apply(&mut self, requests: &[Request]) {
        requests.iter().for_each(|request| drop(self.state.machine.apply(&call(request.clone()))));
        self.state.applied += 1;
        self.pass(0);
    }

    /// Lets `elapsed_ms` pass in one tick, without a barrier.
    fn pass_idly(&mut self, elapsed_ms: u64) {
        self.voter.tick(VoterTick { elapsed_ms, barrier: None, ..TICK }, &self.state);
    }

    /// The time that lease 1 has left by this node's timer.
    fn remaining_ms(&self) -> u64 {
        self.voter.remaining_ms(1, Lease { ttl: 5, serial: self.expiry(1).serial })
    }

    fn expiry(&self, id: LeaseId) -> Expiry {
        Expiry { lease: id, serial: self.state.machine.lease(id).map_or(0, |lease| lease.serial) }
    }
}

fn renewal(leases: &[LeaseId]) -> Question {
    Question::Renew { caller: Caller::Anonymous, leases: leases.into() }
}

fn consent(expiries: &[Expiry]) -> Question {
    Question::Consent { expiries: expiries.into(), uncounted_ms: 0 }
}

fn is_renewed(verdicts: &[Verdict]) -> Vec<bool> {
    verdicts.iter().map(|verdict| matches!(verdict, Verdict::Renewed(_))).collect()
}

/// Counts `answers`, each a membership's slot with verdicts, to a question that `voters` got.
fn tally(question: &Question, voters: usize, answers: &[(u64, &[Verdict])]) -> Tally {
    let mut tally = Tally::new(question.clone(), voters);
    for (node, (since, verdicts)) in answers.iter().enumerate() {
        tally.record(
            node,
            VoterAnswer {
                membership: Some(Membership { since: *since, voters }),
                verdicts: verdicts.to_vec(),
                floor: None,
            },
        );
    }
    tally
}

fn marks() -> Check {
    let grants = [(1, 60), (2, 61), (3, 5)].map(|(id, ttl)| call(Request::Grant { id, ttl }));
    let mut node = VotingNode::after(&[&grants[..], &[call(Request::RenewAndMark(vec![1, 2, 4]))]].concat());
    same!(is_renewed(&node.ask(&renewal(&[1, 2, 3, 4]))), [true, false, false, false], "what is renewed in memory");
    let requests = [Request::Renew(vec![1]), Request::RenewAndMark(vec![1]), Request::Revoke(1)];
    same!(requests.map(|request| request.is_renewal()), [true, true, false], "which requests only renew");
    let sizes = [LEASE_BATCH_MAX, LEASE_BATCH_MAX + 1];
    same!(sizes.map(|count| renewal(&vec![1; count]).is_valid()), [true, false], "whether two questions are valid");
    Ok(())
}

fn quorums() -> Check {
    for voters in 1..=5 {
        for agreeing in 0..=voters {
            let is_quorum = 2 * agreeing > voters;
            let renewed = tally(&renewal(&[1]), voters, &vec![(0, &[RENEWED][..]); agreeing]);
            same!(renewed.renewed(0).is_some(), is_quorum, "whether {agreeing} of {voters} renew");
            same!(
                [renewed.is_settled(), renewed.has_quorum()],
                [is_quorum; 2],
                "whether {agreeing} of {voters} suffice"
            );
            let probed = tally(&renewal(&[]), voters, &vec![(0, &[][..]); agreeing]);
            same!(probed.is_settled(), is_quorum, "whether {agreeing} of {voters} end a question without leases");
            let refused = tally(&renewal(&[1]), voters, &vec![(0, &[Verdict::Refused][..]); agreeing]);
            same!(refused.is_settled(), 2 * agreeing >= voters, "whether {agreeing} of {voters} prevent a quorum");
        }
    }
    let newer = Verdict::Renewed(Lease { serial: 10, ..LEASE });
    let two_leases = tally(&renewal(&[1, 2]), 3, &[(0, &[RENEWED, RENEWED]), (0, &[RENEWED, newer])]);
    same!([two_leases.renewed(0), two_leases.renewed(1)], [Some(LEASE), None], "the leases that are renewed");
    ensure!(!two_leases.is_settled(), "a round ends although the third voter can decide on its second lease");
    let two_memberships = tally(&renewal(&[1]), 3, &[(0, &[RENEWED]), (7, &[RENEWED])]);
    same!(two_memberships.renewed(0), None, "the renewal by voters of two memberships");
    let mut of_two_sizes = tally(&renewal(&[1]), 3, &[(0, &[RENEWED][..]); 2]);
    let of_seven =
        VoterAnswer { membership: Some(Membership { since: 7, voters: 7 }), verdicts: vec![newer], floor: None };
    (2..5).for_each(|node| of_two_sizes.record(node, of_seven.clone()));
    same!(of_two_sizes.renewed(0), Some(LEASE), "the renewal by two of three voters, beside three of seven");
    Ok(())
}

fn tickets() -> Check {
    let [mut before_restart, mut rounds] = [1, 2].map(ForwardedLeaseRenewals::new);
    let tickets = [before_restart.begin("old"), rounds.begin("ended"), rounds.begin("open")];
    rounds.end(tickets[1]);
    same!(tickets.map(|ticket| rounds.waiter(ticket)), [None, None, Some(&"open")], "the rounds that answers reach");
    Ok(())
}

fn remaining_times() -> Check {
    let question = Question::Remaining { id: 1, lease: LEASE };
    for (voters, times, expected, is_settled) in [
        (3, &[][..], None, false),
        (3, &[4000], Some(4000), false),
        (3, &[4100, 4900], Some(4100), true),
        (3, &[5000, 1000], Some(1000), false),
        (3, &[5000, 1000, 2000], Some(2000), true),
        (4, &[1000, 2000, 3000, 4000], Some(3000), true),
        (5, &[1000, 2000, 3000, 4000], Some(2000), false),
    ] {
        let verdicts = Vec::from_iter(times.iter().map(|ms| [Verdict::Remaining(*ms)]));
        let tally = tally(&question, voters, &Vec::from_iter(verdicts.iter().map(|verdict| (0, &verdict[..]))));
        same!(
            (tally.remaining_ms(), tally.is_settled()),
            (expected, is_settled),
            "the time from {times:?} of {voters}"
        );
    }
    ensure!(tally(&question, 3, &[(0, &[][..]); 3]).is_settled(), "a round goes on although all have answered");
    let mut node = VotingNode::with_leases(1);
    node.pass(1200);
    let known = Lease { ttl: 5, serial: node.expiry(1).serial };
    let newer = Lease { serial: known.serial + 1, ..known };
    let timer = Verdict::Timer { remaining_ms: 3800, uncounted_ms: 0 };
    for (id, lease, told) in
        [(1, known, timer), (1, newer, Verdict::Remaining(5000)), (2, known, Verdict::Remaining(0))]
    {
        same!(node.ask(&Question::Remaining { id, lease }), [told], "the time of {id}, {lease:?}");
    }
    Ok(())
}

/// A voter may renew beside a vote only if the log would also renew after that entry. And it must
/// renew beside the votes that a stalled disk keeps in an ordinary cluster.
fn votes() -> Check {
    let holder = Caller::Token("t".into());
    let mut node = VotingNode::after(&[
        first_token("one", true),
        call_by("r", set_user("u", &["write:a"], TokenChange::Replace("t".into()))),
        call_by("t", Request::Grant { id: 1, ttl: 5 }),
        call_by("t", Request::Grant { id: 2, ttl: 5 }),
        call_by("t", Request::RenewAndMark(vec![1])),
    ]);
    let store = node.state.machine.clone();
    let question = Question::Renew { caller: holder, leases: vec![1] };
    let mut renews_beside = |act| is_renewed(&node.ask_as(Participation::Full, Some(act), &question)) == [true];
    let foreign_key = call_by("r", Request::Write(Write { lease: WithLease::Existing(1), ..write("z", "v") }));
    for command in all_commands(&store, &["root", "u"], 1).into_iter().chain([foreign_key]) {
        let is_expiry = matches!(&command, Command::Maintain(work) if matches!(**work, Maintenance::Expire(_)));
        let mut after = store.clone();
        after.apply(&command);
        let reply = after.apply(&call_by("t", Request::Renew(vec![1])));
        let log_renews = matches!(reply, Reply::Returned(it) if it.result == Ok(Response::Renewed(vec![Some(5)])));
        let is_safe = log_renews || is_expiry || !renews_beside(Act::Apply(command.clone()));
        ensure!(is_safe, "a voter renews although it has voted for `{}`", brief(&command));
    }
    let ordinary = [
        call_by("t", Request::Txn(Txn::of(vec![put_leased("a", "v", 1)]))),
        call_by("r", Request::Txn(Txn::of(vec![put_leased("z", "v", 2)]))),
        call_by("r", Request::Write(write("z", "v"))),
        call_by("t", Request::Grant { id: 3, ttl: 5 }),
        call_by("t", Request::Renew(vec![1])),
        call_by("t", Request::RenewAndMark(vec![2])),
        call_by("t", Request::Revoke(2)),
        call_by("r", Request::Compact(1)),
        Maintenance::Expire(vec![Expiry { lease: 2, serial: 2 }]).into(),
        Maintenance::Sweep.into(),
        Maintenance::Trim(1).into(),
        Maintenance::Forget(1).into(),
        Maintenance::Ages(Vec::new()).into(),
        Command::Collect { keep: 0 },
    ];
    for act in ordinary.into_iter().map(Act::Apply).chain([Act::OpenSession, Act::ExpireUnused(0)]) {
        ensure!(renews_beside(act.clone()), "a voter refuses because it has voted for `{}`", brief(&act));
    }
    Ok(())
}

fn abstentions() -> Check {
    let mut node = VotingNode::with_leases(1);
    for (participation, votes) in [
        (Participation::From(1), true),
        (Participation::From(2), false),
        (Participation::Listening, false),
        (Participation::Excluded, false),
    ] {
        let has_renewed = is_renewed(&node.ask_as(participation, None, &renewal(&[1]))) == [true];
        same!(has_renewed, votes, "whether a node renews as {participation:?}");
    }
    node.pass(5000);
    for question in [consent(&[node.expiry(1)]), Question::Remaining { id: 1, lease: LEASE }] {
        same!(node.ask_as(Participation::Excluded, None, &question), [], "the answer of a fenced node");
    }
    node.state.machine.apply(&call(Request::Restore(Restore::Begin { revision: 1, clock: 0 })));
    same!(node.ask(&renewal(&[1])), [Verdict::Refused], "the answer during a restore");
    Ok(())
}

fn asking() -> Check {
    let mut node = VotingNode::with_leases(2);
    node.pass(4999);
    same!(node.voter.due(true), [], "what the leader asks before the TTL has passed");
    same!(node.ask(&consent(&[node.expiry(1)])), [Verdict::Remaining(1)], "the answer before that");
    node.pass(1);
    let question = consent(&[node.expiry(1), node.expiry(2)]);
    same!(
        [node.voter.due(true), node.voter.due(false)],
        [vec![question.clone()], Vec::new()],
        "who asks after the TTL"
    );
    let later = |ms| [Verdict::Consented, Verdict::Remaining(ms)];
    let answers = tally(&question, 3, &[(0, &[Verdict::Consented; 2]), (0, &later(900)), (0, &later(700))]);
    same!(node.voter.conclude(&answers), [node.expiry(1)], "the agreed expiries");
    same!(node.voter.due(true), [consent(&[node.expiry(1)])], "what is due until the expiry is applied");
    node.pass(699);
    same!(node.voter.due(false), [consent(&[node.expiry(1)])], "what a follower asks later");
    same!(node.voter.due(true), node.voter.due(false), "what is asked while the others have time left");
    node.pass(1);
    same!(node.voter.due(true), std::slice::from_ref(&question), "what is asked once another voter can consent");
    node.voter.conclude(&tally(&question, 3, &[]));
    same!(node.voter.due(true), [], "what is asked again at once, after no voter has answered");

    ensure!(!node.voter.needs_read_barrier(&node.state.machine), "a voter runs barriers without need");
    node.pass_idly(100);
    ensure!(node.voter.needs_read_barrier(&node.state.machine), "an idle voter never confirms its time");
    ensure!(LeaseVoter::default().needs_read_barrier(&raised()), "a voter that starts runs no barrier");
    Ok(())
}

fn absence() -> Check {
    let mut node = VotingNode::with_leases(1);
    node.voter.tick(VoterTick { elapsed_ms: 3000, knows_leader: false, ..TICK }, &node.state);
    node.pass(2000);
    let expiries = vec![node.expiry(1)];
    let asked = |uncounted_ms| Question::Consent { expiries: expiries.clone(), uncounted_ms };
    for (ms, verdict) in [(9000, Verdict::Remaining(3000)), (1, Verdict::Remaining(1)), (0, Verdict::Consented)] {
        same!(node.ask(&asked(ms)), [verdict], "the answer to a voter that has left {ms} ms uncounted");
    }
    node.pass(3000);
    same!(node.voter.due(true), [asked(3000)], "what the voter asks itself");

    let timer = |remaining_ms, uncounted_ms| [Verdict::Timer { remaining_ms, uncounted_ms }];
    let question = Question::Remaining { id: 1, lease: LEASE };
    let lagging = timer(2000, 1000);
    let present = timer(1999, 999);
    ensure!(!tally(&question, 3, &[(0, &lagging), (0, &lagging)]).is_settled(), "two absent voters tell the time");
    let answers = tally(&question, 3, &[(0, &timer(4000, 3000)), (0, &present)]);
    same!((answers.remaining_ms(), answers.is_settled()), (Some(1999), true), "the time beside an absent voter");
    Ok(())
}

fn signs_of_a_quorum() -> Check {
    let mut node = VotingNode::with_leases(1);
    node.pass_idly(100);
    same!(node.remaining_ms(), 5000, "the time left without a sign");
    node.state.applied += 1;
    node.pass_idly(100);
    same!(node.remaining_ms(), 4800, "the time left after a slot was applied");
    // A silence of up to two seconds and the allowance counts, but only as one long tick.
    for (elapsed_ms, counted_ms) in [(2100, 600), (2101, 0)] {
        let mut node = VotingNode::with_leases(1);
        let slow = VoterTick { allowance_ms: 100, ..TICK };
        node.voter.tick(slow, &node.state);
        node.voter.tick(VoterTick { elapsed_ms, ..slow }, &node.state);
        same!(5000 - node.remaining_ms(), counted_ms, "what counts of a silence of {elapsed_ms} ms");
    }
    Ok(())
}

fn replaced_timers() -> Check {
    // Each inner list has the requests of one slot.
    let renewed = vec![vec![Request::Renew(vec![1])]];
    let granted_again =
        vec![vec![Request::Revoke(1)], vec![Request::Grant { id: 1, ttl: 5 }, Request::RenewAndMark(vec![1])]];
    for slots in [renewed, granted_again] {
        let mut node = VotingNode::with_leases(1);
        node.pass(3000);
        slots.iter().for_each(|requests| node.apply(requests));
        node.pass(4999);
        same!(node.voter.due(true), [], "what is due within a TTL of {slots:?}");
    }
    let mut node = VotingNode::with_leases(1);
    node.apply(&[Request::Revoke(1)]);
    node.pass_idly(100);
    ensure!(!node.voter.needs_read_barrier(&node.state.machine), "a voter without leases runs barriers");
    Ok(())
}

fn first_barrier() -> Check {
    let mut node = VotingNode { voter: LeaseVoter::default(), ..VotingNode::with_leases(1) };
    // Before its restart, the voter may have consented to a serial number that it has yet to apply.
    node.voter.tick(VoterTick { barrier: Some(node.state.applied + 1), ..TICK }, &node.state);
    node.apply(&[Request::Renew(vec![1])]);
    same!(node.ask(&renewal(&[1])), [Verdict::Refused], "the answer on a serial number from before the barrier");
    let mut below_level_5 = Mvcc::default();
    below_level_5.raise_level(4);
    ensure!(!LeaseVoter::default().needs_read_barrier(&below_level_5), "a voter runs barriers below level 5");
    Ok(())
}

fn changed_members() -> Check {
    let first = Settings { level: 1, ..Settings::of_file(&Configuration::of_voters(3), &Options::default()) };
    let changed = applied(&first, Some(change_members(1, &Configuration::of_voters(2))), 2).settings;
    let complete_at = changed.as_ref().map_or(0, |settings| settings.complete_at());
    ensure!(complete_at > 2, "the change of members is refused");
    for (slot, expected) in [(complete_at - 1, &[][..]), (complete_at, &[Verdict::Refused])] {
        let mut node = VotingNode::with_leases(1);
        node.state.settings = changed.clone();
        node.state.applied = slot;
        same!(node.ask(&renewal(&[1])), expected, "the answer at slot {slot}, if the change ends at {complete_at}");
    }
    Ok(())
}

fn grace() -> Check {
    for (allowance_ms, round_trip_ms, grace_ms) in [(60_000, 0, 0), (60_000, 30, 150), (200, 60_000, 100)] {
        let mut node = VotingNode::with_leases(1);
        node.pass(4999);
        let mut is_due_after = |elapsed_ms| {
            node.voter.tick(VoterTick { elapsed_ms, allowance_ms, round_trip_ms, ..TICK }, &node.state);
            !node.voter.due(true).is_empty()
        };
        same!(
            [is_due_after(grace_ms), is_due_after(1)],
            [false, true],
            "what is due at round trips of {round_trip_ms} ms"
        );
    }
    Ok(())
}

fn many_refusals() -> Check {
    let count = LEASE_BATCH_MAX as LeaseId + 1;
    let mut node = VotingNode::with_leases(count);
    node.voter = LeaseVoter::default();
    node.pass(0);
    (1..=count).for_each(|id| drop(node.ask(&renewal(&[id]))));
    node.state.machine.apply(&call(Request::Renew(vec![1])));
    node.state.machine.apply(&call(Request::Revoke(2)));
    let mut take =
        || Vec::from_iter(node.voter.take_renewals_to_log(&node.state.machine).into_iter().map(|it| it.request));
    let expected = [vec![Request::Renew((3..count).collect())], vec![Request::Renew(vec![count])], Vec::new()];
    same!([take(), take(), take()], expected, "the renewals that are logged");
    let mut node = VotingNode::with_leases(16 * LEASE_BATCH_MAX as LeaseId + 1);
    node.pass(5000);
    let sizes = Vec::from_iter(node.voter.due(true).iter().map(Question::lease_count));
    same!(sizes, [LEASE_BATCH_MAX; 16], "the requests for consent when many leases end together");
    Ok(())
}

fn lease_limit() -> Check {
    let node = VotingNode::with_leases(3);
    let bytes = node.state.machine.data_memory_bytes();
    same!([4 * bytes - 1, 4 * bytes].map(MemoryFootprint::leases_max), [2, 3], "the most leases under two quotas");
    let rewrite = call(Request::Write(Write { lease: WithLease::New(5), ..write("k", "v") }));
    let rewritten = VotingNode::after(&[rewrite.clone(), rewrite.clone(), rewrite]).state.machine;
    same!((rewritten.leases().len(), rewritten.leases_in_use()), (3, 1), "the leases after rewrites of a key");
    let mut below_level_5 = Mvcc::default();
    below_level_5.raise_level(4);
    same!([&below_level_5, &rewritten].map(Mvcc::has_fixed_lease_limit), [true, false], "which stores limit leases");
    let leased = |value| Request::Write(Write { lease: WithLease::New(5), ..write("k", value) });
    let requests = [Request::Grant { id: 0, ttl: 5 }, leased("v"), leased(""), Request::Write(write("k", "v"))];
    for request in requests {
        let mut store = raised();
        store.apply(&call(request.clone()));
        same!(request.grants_lease(), store.leases().len() == 1, "whether `{}` grants a lease", brief(&request));
    }
    Ok(())
}
