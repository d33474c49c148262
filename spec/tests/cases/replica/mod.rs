//! Checks single steps of the replica, with one case on each side of each condition. The cases
//! cover the rules whose mutants no other scope refutes. `spec/mutation/run` finds such rules.
//!
//! Many of these rules only save time or messages, so no guarantee depends on them. The cases state
//! what each rule is meant to do. They do not show that the rule is right.

mod elections;
mod flows;
mod free_space;
mod leading;
mod levels;
mod limits;
mod members;
mod preference;
mod request_fields;
mod requests;
mod shortcuts;
mod sizes;
mod stores;
mod three_elements;
mod transfers;

use paxos_consensus::kv::Query;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::{Configuration, Configurations};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Entry, Message, Request};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Replica, Timer};
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::properties::participants::Msg;
use paxos_spec::rules::scopes::probe::{
    Broken, Probe, Sends, Tally, applied, change_members, configuration, receivers, session_openings,
};

const HORIZON: Slot = 3;
/// The number of decided slots with which a change in slot 1 is complete.
const COMPLETE: Slot = 2 + 2 * HORIZON;

type Case = fn(&Cluster<'_>) -> Result<(), Broken>;

/// The replicas of a cluster whose file has the voters 0 to 2 and the learner 3.
struct Cluster<'a> {
    tally: &'a Tally,
    /// A replica that the configuration file lists.
    listed: Replica<Audit>,
    /// A replica that joins the cluster, and so has no configuration file.
    joining: Replica<Audit>,
    settings: Settings,
}

impl Cluster<'_> {
    fn start(&self, node: usize, snapshot: Executor<Audit>, situation: &'static str) -> Probe<'_> {
        self.tally.situation();
        Probe::start(self.tally, &self.listed, node, snapshot, situation)
    }

    /// Starts a node that has decided nothing, so that its options apply.
    fn empty<'a>(&'a self, replica: &'a Replica<Audit>, node: usize, situation: &'static str) -> Probe<'a> {
        self.tally.situation();
        Probe::start(self.tally, replica, node, Executor::default(), situation)
    }

    fn options(&self) -> Options {
        self.listed.options.clone()
    }

    /// A replica of the file with other options.
    fn with(&self, options: Options) -> Replica<Audit> {
        let Options { shortcuts, flow_control, .. } = self.listed.options;
        Replica::new(self.listed.configurations.at(0).clone(), Options { shortcuts, flow_control, ..options })
    }

    /// The settings with one more learner, which the file does not list.
    fn settings_with_node_4(&self) -> Settings {
        let configurations = Configurations::new(configuration(&[0, 1, 2], &[3, 4]));
        Settings { configurations, next_number: 5, ..self.settings.clone() }
    }

    /// The state at level 0 after a slot that opens `count` sessions.
    fn with_sessions(&self, count: usize) -> Executor<Audit> {
        let mut executor = Executor::default();
        executor.apply(0, &Entry::Batch(session_openings(count).collect()), self.settings.latest());
        executor
    }

    /// The state after `slots` slots, of which the first raises the level.
    fn raised(&self, slots: Slot) -> Executor<Audit> {
        applied(&self.settings, None, slots)
    }

    /// Like [`Self::raised`], but slot 1 changes the membership to `voters` and `learners`.
    fn changed(&self, voters: &[usize], learners: &[usize], slots: Slot) -> Executor<Audit> {
        applied(&self.settings, Some(change_members(1, &configuration(voters, learners))), slots)
    }
}

trait Expectations {
    /// Delivers a message, and fails unless the replica sends exactly the `expected` messages.
    fn expect_sends(&mut self, what: &str, src: usize, msg: Msg, expected: Sends) -> Result<(), Broken>;

    /// Like [`Self::expect_sends`], but compares only the receivers and kinds of the messages.
    fn expect_kinds(&mut self, what: &str, src: usize, msg: Msg, expected: Vec<(usize, &str)>) -> Result<(), Broken>;
}

impl Expectations for Probe<'_> {
    fn expect_sends(&mut self, what: &str, src: usize, msg: Msg, expected: Sends) -> Result<(), Broken> {
        let sends = self.deliver(src, msg);
        self.expect(what, sends, expected)
    }

    fn expect_kinds(&mut self, what: &str, src: usize, msg: Msg, expected: Vec<(usize, &str)>) -> Result<(), Broken> {
        let sends = self.deliver(src, msg);
        self.expect(what, receivers_and_kinds(&sends), expected)
    }
}

fn elected(mut node: Probe<'_>) -> Probe<'_> {
    node.fire(Timer::Election);
    node.promise(&[1, 2].into());
    node
}

fn ballot(node: usize) -> Ballot {
    Ballot { round: 5, node: node.into() }
}

fn has(sends: &Sends, is_kind: impl Fn(&Msg) -> bool) -> bool {
    !receivers(sends, is_kind).is_empty()
}

/// The receiver and the kind of each message.
fn receivers_and_kinds(sends: &Sends) -> Vec<(usize, &'static str)> {
    sends.iter().map(|(dst, message)| (*dst, message.properties().name)).collect()
}

fn fetches(message: &Msg) -> bool {
    matches!(message, Message::Fetch { .. })
}

fn heartbeat(leader: usize, decided: Slot) -> Msg {
    Message::Heartbeat { ballot: ballot(leader), decided, round: 0 }
}

fn read(number: u64) -> Msg {
    Message::Request { number, timeout_ms: 1000, request: Request::Read(Query::Get("k".into())) }
}

pub(super) fn cases(tally: &Tally) -> Result<(), Broken> {
    let options = Options { pre_vote: false, pipeline: 1, batch_max: 2, snapshot_every: 0, ..Options::default() };
    let file = configuration(&[0, 1, 2], &[3]);
    let settings = Settings { window: 2, horizon: HORIZON, ..Settings::of_file(&file, &options) };
    let plain = options.clone().plain();
    let run = |options: &Options, files: &[&[Case]]| {
        let joining = Replica::new(Configuration::of_voters(0), options.clone());
        let listed = Replica::new(file.clone(), options.clone());
        let cluster = Cluster { tally, listed, joining, settings: settings.clone() };
        files.concat().iter().try_for_each(|case| case(&cluster))
    };
    for options in [&options, &plain] {
        run(
            options,
            &[
                limits::CASES,
                request_fields::CASES,
                three_elements::CASES,
                members::CASES,
                stores::CASES,
                levels::CASES,
            ],
        )?;
        run(
            options,
            &[elections::CASES, leading::CASES, requests::CASES, transfers::CASES, sizes::CASES, flows::CASES],
        )?;
    }
    run(&plain, &[limits::WITHOUT_FLOW, requests::WITHOUT_FLOW, transfers::WITHOUT_FLOW])?;
    run(&options, &[shortcuts::CASES, preference::CASES])?;
    free_space::cases(tally)
}
