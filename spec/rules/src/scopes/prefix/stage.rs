//! Runs a setup script: takes the participants' steps, delivers their messages, and checks each
//! step.

use super::{BEGINNING, Broken, Host, InitialState, Played, SetupStep, SingleStep};
use crate::engine::{NO_PANIC, panic_text};
use crate::properties::effect::Effect;
use crate::properties::harm::{HARM, is_sought};
use crate::properties::participants::{ClientOf, MsgOf, ParticipantOf, Stored};
use crate::properties::record::RecordOf;
use crate::properties::specified::Specified;
use crate::properties::step_checker::{Rule, StepChecker};
use crate::scopes::arrives_once;
use crate::scopes::cluster::{self, Network};
use crate::scopes::shortening::shorten;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::Message;
use paxos_consensus::trace::{Input, step};
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// The number of steps that are reported if a script never ends.
const STEPS_REPORTED: usize = 100;

struct ScriptRunner<'a, M: Specified> {
    parties: &'a [ParticipantOf<M>],
    checker: &'a StepChecker<M>,
    /// The only property that the run asks about, if there is one.
    sought: Option<&'a str>,
    now: InitialState<M>,
    cut: Vec<usize>,
    /// Messages from other nodes to these nodes are held back.
    unheard: Vec<usize>,
    /// The messages that are held back until the script has been played.
    late: Vec<(Id, Id, MsgOf<M>)>,
}

/// Builds the state from which a search begins: starts all replicas and clients, and takes them
/// through the steps of `script`. If `sought` names a property, violations of other properties are
/// ignored, as they are in a search for that property alone.
///
/// # Errors
///
/// Returns a violation if a step breaks a rule, a handler panics, or the script cannot be carried
/// out. Then there is no state to explore from.
#[inline(never)]
pub fn play<M: Specified>(
    parties: &[ParticipantOf<M>],
    checker: &StepChecker<M>,
    sought: Option<&str>,
    script: &[SetupStep],
) -> Result<InitialState<M>, Box<Broken<M>>> {
    let mut runner = ScriptRunner::new(parties, checker, sought)?;
    // A step does not record that a disk was lost, so such a run cannot be replayed from its steps
    // alone.
    let is_repeatable = !script.iter().any(|play| matches!(play, SetupStep::ReplaceDisk(..)));
    for (number, play) in (1..).zip(script) {
        let shortened = |broken| if is_repeatable { shortened(parties, checker, broken) } else { broken };
        let first = runner.now.steps.len();
        runner.play(play).map_err(shortened)?;
        // Whoever asks for one property, or only wants to look, accepts a script that went astray.
        if sought.is_none_or(|sought| sought == HARM)
            && let Some(goal) = play.goal()
            && !goal.is_achieved(&runner.now, &runner.now.steps[first..])
        {
            let why = format!(
                "step {number} of the script misses its goal: when {}, {goal}. The scope is not searched, because it \
                 would start from another state than it is meant to",
                play.tell()
            );
            return Err(runner.broken(vec![(BEGINNING, why)]));
        }
    }
    runner.now.network.append(&mut runner.late);
    Ok(runner.now)
}

/// Shortens the steps that lead to a violation. If `broken` says that the script could not be
/// carried out, it is returned unchanged.
fn shortened<M: Specified>(
    parties: &[ParticipantOf<M>],
    checker: &StepChecker<M>,
    broken: Box<Broken<M>>,
) -> Box<Broken<M>> {
    let Some(property) = broken.properties.first().map(|(name, _)| *name).filter(|name| *name != BEGINNING) else {
        return broken;
    };
    let inputs: Vec<_> = broken.steps.iter().map(|step| (step.node, step.input.clone())).collect();
    let mut best = broken;
    shorten(inputs.len(), Duration::MAX, &mut |indexes| {
        let taken;
        (best, taken) = ScriptRunner::replay(parties, checker, property, &inputs, indexes)?;
        Some(taken)
    });
    best
}

impl<'a, M: Specified> ScriptRunner<'a, M> {
    /// Starts every participant, and returns the runner.
    fn new(
        parties: &'a [ParticipantOf<M>],
        checker: &'a StepChecker<M>,
        sought: Option<&'a str>,
    ) -> Result<Self, Box<Broken<M>>> {
        let record = RecordOf::new(checker.collapse);
        let now = InitialState { hosts: Vec::new(), record, network: Vec::new(), steps: Vec::new() };
        let mut runner =
            ScriptRunner { parties, checker, sought, now, cut: Vec::new(), unheard: Vec::new(), late: Vec::new() };
        for index in 0..parties.len() {
            runner.start(index)?;
        }
        Ok(runner)
    }

    fn play(&mut self, play: &SetupStep) -> Result<(), Box<Broken<M>>> {
        (self.cut, self.unheard) = match play {
            SetupStep::FireWithout(_, _, cut) | SetupStep::AdmitWithout(_, cut) => (cut.clone(), Vec::new()),
            SetupStep::AdmitUnheard(_, unheard) => (Vec::new(), unheard.clone()),
            _ => Default::default(),
        };
        match play {
            SetupStep::WithGoal(event, _) => return self.play(event),
            SetupStep::Single(node, step, _) => {
                let input = self.input_of(*node, step).ok_or_else(|| self.cannot(play, "it is not possible"))?;
                return self.step(*node, input);
            }
            SetupStep::Fire(node, timer)
            | SetupStep::FireWithout(node, timer, _)
            | SetupStep::FireWithLateFetch(node, timer, _) => {
                if !self.now.hosts[*node].timers.contains(timer) {
                    return Err(self.cannot(play, &format!("node {node} has not set that timer")));
                }
                self.step(*node, Input::Timeout(timer.clone()))?;
                if let SetupStep::FireWithLateFetch(_, _, to) = play {
                    let is_late = |(src, dst, message): &mut (Id, Id, MsgOf<M>)| {
                        matches!(message, Message::Fetch { .. }) && (*src, *dst) == ((*node).into(), (*to).into())
                    };
                    self.late.extend(self.now.network.extract_if(.., is_late));
                }
            }
            SetupStep::Admit(client) | SetupStep::AdmitWithout(client, _) | SetupStep::AdmitUnheard(client, _) => {
                let sent =
                    |(src, _, message): &(Id, Id, MsgOf<M>)| usize::from(*src) == *client && arrives_once(message);
                let Some(index) = self.now.network.iter().position(sent) else {
                    return Err(self.cannot(play, &format!("client {client} has no request in flight")));
                };
                let (src, dst, msg) = self.now.network.remove(index);
                self.step(dst.into(), Input::Deliver { src, msg })?;
            }
            SetupStep::Restart(node) => self.step(*node, Input::Start)?,
            SetupStep::ReplaceDisk(node, number) => {
                let first = play.initial_member().map_or_else(|| Durable::of_new_store(*number), |(_, first)| first);
                self.now.hosts[*node].stored = Some(Stored::new(first));
                self.step(*node, Input::Start)?;
            }
        }
        self.settle(play)
    }

    /// The input of a single step of `node`, if that step is possible.
    fn input_of(&mut self, node: usize, step: &SingleStep) -> Option<Input<MsgOf<M>, Timer>> {
        match step {
            SingleStep::Deliver(index) => {
                let (src, _, msg) = self.now.network.get(*index).filter(|(_, dst, _)| *dst == node.into())?.clone();
                if arrives_once(&msg) {
                    self.now.network.remove(*index);
                }
                Some(Input::Deliver { src, msg })
            }
            SingleStep::Fire(timer) => self.now.hosts[node].timers.get(timer).cloned().map(Input::Timeout),
            SingleStep::Restart => Some(Input::Start),
        }
    }

    fn cannot(&self, play: &SetupStep, why: &str) -> Box<Broken<M>> {
        let why = format!("the scripted beginning cannot be played: {}: {why}", play.tell());
        Box::new(Broken { properties: vec![(BEGINNING, why)], steps: self.now.steps.clone() })
    }

    /// Replays the `inputs` with these `indexes`, skipping those that are not possible. Returns the
    /// violation of `property` that they lead to, if any, and the indexes of the steps to it.
    fn replay(
        parties: &'a [ParticipantOf<M>],
        checker: &'a StepChecker<M>,
        property: &'a str,
        inputs: &[(usize, Input<MsgOf<M>, Timer>)],
        indexes: &[usize],
    ) -> Option<(Box<Broken<M>>, Vec<usize>)> {
        let mut runner = ScriptRunner::new(parties, checker, Some(property)).ok()?;
        let mut taken = Vec::new();
        for &index in indexes {
            let (node, input) = inputs[index].clone();
            let possible = match &input {
                Input::Start => true,
                Input::Timeout(timer) => runner.now.hosts[node].timers.contains(timer),
                Input::Deliver { src, msg } => {
                    let sent = |(s, d, m): &(Id, Id, MsgOf<M>)| s == src && usize::from(*d) == node && m == msg;
                    let place = runner.now.network.iter().position(sent);
                    if let Some(place) = place
                        && arrives_once(msg)
                    {
                        runner.now.network.remove(place);
                    }
                    place.is_some()
                }
            };
            taken.extend(possible.then_some(index));
            if possible && let Err(broken) = runner.step(node, input) {
                return Some((broken, taken));
            }
        }
        None
    }

    fn start(&mut self, index: usize) -> Result<(), Box<Broken<M>>> {
        let run = || step(&self.parties[index], index.into(), None, &None, &Input::Start);
        let started = catch_unwind(AssertUnwindSafe(run)).map_err(|payload| {
            let why = format!("a handler panicked at the first start of node {index}: {}", panic_text(&*payload));
            Box::new(Broken { properties: vec![(NO_PANIC, why)], steps: Vec::new() })
        })?;
        let state = started.state.expect("a started party has a state");
        let mut timers = BTreeSet::new();
        let on_timer = |timer, is_set| _ = if is_set { timers.insert(timer) } else { timers.remove(&timer) };
        let (stored, sends) = cluster::split(started.outputs, on_timer);
        self.now.hosts.push(Host { state, stored, timers });
        self.now.network.extend(sends.into_iter().map(|(dst, message)| (index.into(), dst, message)));
        Ok(())
    }

    /// Delivers messages until none is left to deliver. Messages from and to cut-off nodes are
    /// lost. Requests from clients and operators are not delivered and stay in flight, as do the
    /// messages that a [`Client::Source`] put into the network at the start.
    fn settle(&mut self, play: &SetupStep) -> Result<(), Box<Broken<M>>> {
        let mut waiting = Vec::new();
        let handle = |(this, _): &mut (&mut Self, _), dst: usize, input| {
            let Input::Deliver { src, msg } = input else { return this.step(dst, input) };
            if arrives_once(&msg)
                || matches!(this.parties[usize::from(src)], ParticipantOf::Client(ClientOf::Source(_)))
            {
                waiting.push((src, dst.into(), msg));
            } else if this.unheard.contains(&dst) && src != dst.into() {
                this.late.push((src, dst.into(), msg));
            } else if ![src.into(), dst].iter().any(|node| this.cut.contains(node)) {
                this.step(dst, Input::Deliver { src, msg })?;
            }
            Ok(())
        };
        if cluster::try_settle(&mut (&mut *self, Network::default()), |(this, network)| this.feed(network), handle)? {
            self.now.network = waiting;
            return Ok(());
        }
        // Further steps would only repeat these.
        self.now.steps.truncate(STEPS_REPORTED);
        Err(self.cannot(play, "it never settles"))
    }

    fn feed<'n>(&mut self, network: &'n mut Network<MsgOf<M>>) -> &'n mut Network<MsgOf<M>> {
        network.messages.extend(self.now.network.drain(..).map(|(src, dst, msg)| (src.into(), dst.into(), msg)));
        network.flushes.extend(self.now.hosts.iter().position(|host| host.timers.contains(&Timer::Flush)));
        network
    }

    fn step(&mut self, index: usize, input: Input<MsgOf<M>, Timer>) -> Result<(), Box<Broken<M>>> {
        let before = self.now.hosts[index].clone();
        let Host { state, stored, timers } = &mut self.now.hosts[index];
        let run = || cluster::advance(&self.parties[index], index, state, stored, timers, &input, |_| {});
        let cluster::Advanced { sends, has_saved: saved, .. } = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(done) => done,
            Err(payload) => {
                let why = format!("a handler panicked: {}", panic_text(&*payload));
                let after = before.clone();
                self.now.steps.push(Played { node: index, input, before, after, sends: Vec::new(), saved: false });
                return Err(self.broken(vec![(NO_PANIC, why)]));
            }
        };
        self.now.network.extend(sends.iter().map(|(dst, message)| (index.into(), *dst, message.clone())));
        let after = self.now.hosts[index].clone();
        let mut broken = Vec::new();
        let played = Played { node: index, input, before, after, sends, saved };
        if let Some(seen) = played.seen() {
            broken = self.checker.broken_anyway(&seen);
            let (record, by_record) = self.checker.observe(&self.now.record, &Effect::of(&seen));
            broken.extend(by_record);
            self.now.record = record;
        }
        self.now.steps.push(played);
        let mut broken = self.now.explain(self.checker, broken);
        if !broken.iter().any(|(name, _)| is_sought(self.sought, name)) {
            return Ok(());
        }
        if self.sought == Some(HARM) {
            broken.retain(|(name, _)| is_sought(self.sought, name));
        }
        Err(self.broken(broken))
    }

    fn broken(&self, properties: Vec<(&'static str, String)>) -> Box<Broken<M>> {
        Box::new(Broken { properties, steps: self.now.steps.clone() })
    }
}

impl<M: Specified> InitialState<M> {
    /// Names and explains the rules that the last step violated. The explanation of `agreement`
    /// needs all steps.
    pub(crate) fn explain(&self, checker: &StepChecker<M>, broken: Vec<(Rule, String)>) -> Vec<(&'static str, String)> {
        let values = || checker.disagreement(self.steps.iter().filter_map(Played::effect));
        let explain =
            |(rule, why): (Rule, _)| (rule.name(), (rule == Rule::Agreement).then(values).flatten().unwrap_or(why));
        broken.into_iter().map(explain).collect()
    }
}
