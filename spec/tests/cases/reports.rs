//! Checks the operations for which a leader needs reports of its members: promoting a learner, and
//! raising the feature level. Real replicas give the reports, and the scope compares what the
//! leader proposes with their real states.

use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Entry, Message, Vote};
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::{Change, Settings};
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_spec::rules::properties::audit::{Audit, Tagged};
use paxos_spec::rules::scopes::probe::{Broken, Nodes, Probe, Sends, Tally};
use paxos_spec::rules::scopes::probe::{
    applied, change_members, configuration, operation, proposes, session_openings, subsets,
};

const HORIZON: Slot = 3;

/// What happens between a leader's request for reports and its next attempt at the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReportTiming {
    /// The reports arrive.
    Reported,
    /// The reports arrive after reports of earlier states, and replace them.
    Renewed,
    /// The reports arrive, and then the leader's election timer fires.
    Expired,
    /// The reports arrive after the leader has begun another ballot.
    Late,
}

/// A member that answers the leader's request for a report.
struct Reporter<'a> {
    number: usize,
    /// The member in an earlier state. It reports only in the case `Renewed`.
    earlier: Probe<'a>,
    present: Probe<'a>,
}

impl ReportTiming {
    const ALL: [ReportTiming; 4] =
        [ReportTiming::Reported, ReportTiming::Renewed, ReportTiming::Expired, ReportTiming::Late];

    fn are_recent(self) -> bool {
        matches!(self, ReportTiming::Reported | ReportTiming::Renewed)
    }

    /// Makes `members` answer the `questions` of `leader` with this timing.
    fn play(self, leader: &mut Probe<'_>, questions: &Sends, members: Vec<Reporter<'_>>) {
        if self == ReportTiming::Late {
            let promised = leader.ballot().next(1.into());
            leader.deliver(1, Message::PreVote { ballot: promised.next(1.into()), promised });
            leader.promise(&[1, 2].into());
        }
        for Reporter { number, earlier, present } in members {
            for mut member in (self == ReportTiming::Renewed).then_some(earlier).into_iter().chain([present]) {
                for (_, question) in questions.iter().filter(|(dst, _)| *dst == number) {
                    for (_, answer) in member.deliver(0, question.clone()) {
                        leader.deliver(number, answer);
                    }
                }
            }
        }
        if self == ReportTiming::Expired {
            leader.fire(Timer::Election);
        }
    }
}

fn options() -> Options {
    Options { pre_vote: false, pipeline: 2, snapshot_every: 0, ..Options::default() }
}

fn elected(mut node: Probe<'_>) -> Probe<'_> {
    node.fire(Timer::Election);
    node.promise(&[1, 2].into());
    node
}

pub(super) fn promotions(tally: &Tally) -> Result<(), Broken> {
    const DECIDED: Slot = 9;
    let file = configuration(&[0], &[1, 2]);
    let settings = Settings { window: 2, horizon: HORIZON, ..Settings::of_file(&file, &options()) };
    let replica = Replica::new(file, options());
    let joining = Replica::new(Configuration::of_voters(0), options());
    let snapshots: Vec<_> = (0..=DECIDED).map(|decided| applied(&settings, None, decided)).collect();
    let learner = |node, decided| Probe::start(tally, &joining, node, snapshots[decided as usize].clone(), "");
    let slots = || (DECIDED - HORIZON - 1..=DECIDED).chain([0]);
    for (first, second) in slots().flat_map(|first| slots().map(move |second| (first, second))) {
        let situation_text =
            format!("the voter, node 0, has decided {DECIDED} slots, learner 1 {first}, and learner 2 {second}");
        let decided = [DECIDED, first, second];
        let mut leader = elected(Probe::start(tally, &replica, 0, applied(&settings, None, DECIDED), &situation_text));
        for next in [DECIDED, DECIDED + 1] {
            if next > DECIDED {
                leader.forward(&operation(DECIDED, Act::OpenSession));
            }
            for promoted in subsets(&[1, 2]) {
                let (voters, learners): (Vec<_>, Vec<_>) =
                    (0..3).partition(|node| *node == 0 || promoted.contains(node));
                let change = operation(next + 1, change_members(1, &configuration(&voters, &learners)));
                let mut leader = leader.clone();
                let questions = leader.forward(&change);
                leader.expect("whether it proposes the change", proposes(&questions, &change), promoted.is_empty())?;
                for (answering, timing) in answer_patterns(&[1, 2]).filter(|_| !promoted.is_empty()) {
                    tally.situation();
                    let mut leader = leader.clone();
                    let members = answering.iter().map(|n| Reporter {
                        number: *n,
                        earlier: learner(*n, 0),
                        present: learner(*n, decided[*n]),
                    });
                    timing.play(&mut leader, &questions, members.collect());
                    let is_near = |node: &usize| answering.contains(node) && next - decided[*node] <= HORIZON;
                    let sends = leader.forward(&change);
                    let expected = timing.are_recent() && promoted.iter().all(is_near);
                    leader.expect("whether it proposes the change", proposes(&sends, &change), expected)?;
                }
            }
        }
    }
    Ok(())
}

/// Varies a learner's lag, and the number of slots that the leader measures as being in transit.
pub(super) fn promotions_of_distant_learners(tally: &Tally) -> Result<(), Broken> {
    const EXCUSED_MAX: Slot = 16 * HORIZON;
    const DECIDED: Slot = EXCUSED_MAX + 2 * HORIZON;
    let file = configuration(&[0], &[1]);
    let settings = Settings { window: 2, horizon: HORIZON, ..Settings::of_file(&file, &options()) };
    let replica = Replica::new(file, options());
    let joining = Replica::new(Configuration::of_voters(0), options());
    let change = operation(DECIDED + 1, change_members(1, &configuration(&[0, 1], &[])));
    for lag in 0..=DECIDED {
        let situation_text = format!("the voter, node 0, has decided {DECIDED} slots, and the learner {lag} fewer");
        let learner = Probe::start(tally, &joining, 1, applied(&settings, None, DECIDED - lag), "");
        let mut leader = elected(Probe::start(tally, &replica, 0, applied(&settings, None, DECIDED), &situation_text));
        let questions = leader.forward(&change);
        for in_transit in (0..=EXCUSED_MAX + 1).chain([Slot::MAX]) {
            tally.situation();
            let mut leader = leader.clone();
            leader.measured.slots_in_transit = Some(in_transit);
            let reporter = Reporter { number: 1, earlier: learner.clone(), present: learner.clone() };
            ReportTiming::Reported.play(&mut leader, &questions, vec![reporter]);
            let sends = leader.forward(&change);
            let what = format!("whether it proposes the change with {in_transit} slots in transit");
            leader.expect(&what, proposes(&sends, &change), lag <= HORIZON + in_transit.min(EXCUSED_MAX))?;
        }
    }
    Ok(())
}

/// Returns every subset of `members` that may answer, combined with every timing.
fn answer_patterns(members: &[usize]) -> impl Iterator<Item = (Nodes, ReportTiming)> {
    subsets(members).flat_map(|answering| ReportTiming::ALL.map(|timing| (answering.clone(), timing)))
}

pub(super) fn upgrades(tally: &Tally) -> Result<(), Broken> {
    let file = configuration(&[0, 1, 2], &[3]);
    let settings = Settings::of_file(&file, &options());
    let replicas = [0, 1].map(|level| {
        let mut replica = Replica::<Audit>::new(file.clone(), options());
        replica.level = level;
        replica
    });
    for upgraded in subsets(&[0, 1, 2, 3]) {
        let situation_text = format!("at feature level 0, nodes {upgraded:?} support level 1; node 3 is a learner");
        let start = |node, is_new| {
            Probe::start(tally, &replicas[usize::from(is_new)], node, Executor::default(), &situation_text)
        };
        for level in [1, 2] {
            let raise = operation(0, Act::RaiseLevel(Settings { level, ..settings.clone() }.into()));
            let mut leader = elected(start(0, upgraded.contains(&0)));
            let questions = leader.forward(&raise);
            leader.expect("whether it proposes to raise the level", proposes(&questions, &raise), false)?;
            for (answering, timing) in answer_patterns(&[1, 2, 3]) {
                tally.situation();
                let mut leader = leader.clone();
                let member = |n: &usize| Reporter {
                    number: *n,
                    earlier: start(*n, !upgraded.contains(n)),
                    present: start(*n, upgraded.contains(n)),
                };
                timing.play(&mut leader, &questions, answering.iter().map(member).collect());
                let expected = level == 1 && upgraded.len() == 4 && answering.len() == 3 && timing.are_recent();
                let sends = leader.forward(&raise);
                leader.expect("whether it proposes to raise the level", proposes(&sends, &raise), expected)?;
            }
        }
    }
    acts_wait_for_their_level(tally, &replicas[1], &settings)?;
    replicas.iter().try_for_each(|replica| ignores_unknown_levels(tally, replica, &settings))
}

/// Checks that a leader proposes the operations of level 1 at that level, and not before.
fn acts_wait_for_their_level(tally: &Tally, replica: &Replica<Audit>, settings: &Settings) -> Result<(), Broken> {
    let acts: [Act<Tagged>; 4] = [
        Act::RaiseLevel(settings.clone().into()),
        Act::ChangeSettings(vec![Change::Window(1)]),
        change_members(1, &configuration(&[0, 1], &[])),
        Act::Register { based_on: 1, node: 0.into(), registration: Registration::default().into() },
    ];
    for (level, act) in [0, 1].into_iter().flat_map(|level| acts.clone().map(|act| (level, act))) {
        tally.situation();
        let situation_text = format!("the cluster is at feature level {level}");
        let act = operation(1, act);
        let mut leader = elected(Probe::start(tally, replica, 0, applied(settings, None, level), &situation_text));
        let sends = leader.forward(&act);
        leader.expect("whether it proposes the operation", proposes(&sends, &act), level == 1)?;
    }
    Ok(())
}

/// Checks that a candidate handles a message that contains level 1, in any position, only if it
/// supports that level.
fn ignores_unknown_levels(tally: &Tally, replica: &Replica<Audit>, settings: &Settings) -> Result<(), Broken> {
    let situation_text = format!("node 0 supports feature level {}", replica.level);
    let mut candidate = Probe::start(tally, replica, 0, Executor::default(), &situation_text);
    candidate.fire(Timer::Election);
    let raise = operation(0, Act::RaiseLevel(settings.clone().into()));
    let entry = Entry::Batch(session_openings(1).chain([raise]).collect());
    let ballot = candidate.ballot();
    let vote = |(slot, entry)| Vote { slot, ballot: Ballot { round: 0, node: 1.into() }, entry };
    let entries = vec![Entry::Noop, entry.clone()];
    let messages = [
        Message::Accept { ballot: ballot.next(1.into()), slot: 0, entry },
        Message::Promise { ballot, first: 0, votes: (0..).zip(entries.clone()).map(vote).collect() },
        Message::Decided { from: 0, entries },
        Message::Part { slot: 1, after: None, pieces: applied(settings, None, 1).pieces(None).collect(), last: true },
    ];
    for message in messages {
        tally.situation();
        let mut node = candidate.clone();
        let sends = node.deliver(1, message);
        node.expect(
            "whether it handles the message",
            !sends.is_empty() || node.state != candidate.state,
            replica.level > 0,
        )?;
    }
    Ok(())
}
