//! Plays a script: takes the steps of the participants, delivers their messages, and judges them.

use super::{BEGINNING, Beginning, Broken, Play, Played, Seat};
use crate::engine::{NO_PANIC, panic_text};
use crate::properties::effect::Effect;
use crate::properties::judge::{Judge, Rule};
use crate::properties::participants::{ClientOf, MsgOf, ParticipantOf, Stored};
use crate::properties::record::RecordOf;
use crate::properties::specified::Specified;
use crate::scopes::arrives_once;
use crate::scopes::cluster::{self, Network};
use paxos_model::replica::Timer;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Message;
use paxos_model::trace::{Input, OutputOf, step};
use stateright::actor::{Command as Output, Id};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The number of steps that are reported of a script that never ends.
const STEPS_TOLD: usize = 100;

struct Stage<'a, M: Specified> {
    parties: &'a [ParticipantOf<M>],
    judge: &'a Judge<M>,
    /// The only property that the run asks about, if there is one.
    sought: Option<&'a str>,
    now: Beginning<M>,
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
    judge: &Judge<M>,
    sought: Option<&str>,
    script: &[Play],
) -> Result<Beginning<M>, Box<Broken<M>>> {
    let mut stage = Stage::new(parties, judge, sought)?;
    // Steps do not say that a disk was lost, so they cannot be taken again without the script.
    let is_repeatable = !script.iter().any(|play| matches!(play, Play::ReplaceDisk(..)));
    for play in script {
        let shortened = |broken| if is_repeatable { shortened(parties, judge, broken) } else { broken };
        stage.play(play).map_err(shortened)?;
    }
    stage.now.network.append(&mut stage.late);
    Ok(stage.now)
}

/// Shortens the steps that lead to a violation: removes one step at a time, as long as the
/// remaining steps still violate the same property. If `broken` says that the script could not be
/// carried out, it is returned unchanged.
fn shortened<M: Specified>(parties: &[ParticipantOf<M>], judge: &Judge<M>, broken: Box<Broken<M>>) -> Box<Broken<M>> {
    let Some(property) = broken.properties.first().map(|(name, _)| *name).filter(|name| *name != BEGINNING) else {
        return broken;
    };
    let mut best = broken;
    loop {
        let length = best.steps.len();
        for place in (0..length).rev().filter(|place| *place < length) {
            let inputs = best.steps.iter().enumerate().filter(|(other, _)| *other != place);
            let inputs: Vec<_> = inputs.map(|(_, step)| (step.node, step.input.clone())).collect();
            if place < best.steps.len()
                && let Some(shorter) = Stage::replay(parties, judge, property, inputs)
            {
                best = shorter;
            }
        }
        if best.steps.len() == length {
            return best;
        }
    }
}

impl<'a, M: Specified> Stage<'a, M> {
    /// A stage on which every participant has started.
    fn new(
        parties: &'a [ParticipantOf<M>],
        judge: &'a Judge<M>,
        sought: Option<&'a str>,
    ) -> Result<Self, Box<Broken<M>>> {
        let record = RecordOf::new(judge.collapse);
        let now = Beginning { seats: Vec::new(), record, network: Vec::new(), steps: Vec::new() };
        let mut stage = Stage { parties, judge, sought, now, cut: Vec::new(), unheard: Vec::new(), late: Vec::new() };
        for index in 0..parties.len() {
            stage.start(index)?;
        }
        Ok(stage)
    }

    fn play(&mut self, play: &Play) -> Result<(), Box<Broken<M>>> {
        self.cut.clear();
        self.unheard.clear();
        if let Play::FireWithout(_, _, cut) | Play::AdmitWithout(_, cut) = play {
            self.cut.clone_from(cut);
        }
        if let Play::AdmitUnheard(_, unheard) = play {
            self.unheard.clone_from(unheard);
        }
        match play {
            Play::Fire(node, timer) | Play::FireWithout(node, timer, _) | Play::FireWithLateFetch(node, timer, _) => {
                if !self.now.seats[*node].timers.contains(timer) {
                    return Err(self.cannot(play, &format!("node {node} has not set that timer")));
                }
                self.step(*node, Input::Timeout(timer.clone()))?;
                if let Play::FireWithLateFetch(_, _, to) = play {
                    self.delay(|(src, dst, message)| {
                        matches!(message, Message::Fetch { .. })
                            && (usize::from(*src), usize::from(*dst)) == (*node, *to)
                    });
                }
            }
            Play::Admit(client) | Play::AdmitWithout(client, _) | Play::AdmitUnheard(client, _) => {
                let sent =
                    |(src, _, message): &(Id, Id, MsgOf<M>)| usize::from(*src) == *client && arrives_once(message);
                let Some(index) = self.now.network.iter().position(sent) else {
                    return Err(self.cannot(play, &format!("client {client} has no request in flight")));
                };
                let (src, dst, msg) = self.now.network.remove(index);
                self.step(dst.into(), Input::Deliver { src, msg })?;
            }
            Play::Restart(node) => self.step(*node, Input::Start)?,
            Play::ReplaceDisk(node, number) => {
                let first = play.founder().map_or_else(|| Durable::of_new_store(*number), |(_, first)| first);
                self.now.seats[*node].stored = Some(Stored::new(first));
                self.step(*node, Input::Start)?;
            }
        }
        self.settle(play)
    }

    fn cannot(&self, play: &Play, why: &str) -> Box<Broken<M>> {
        let why = format!("the scripted beginning cannot be played: {}: {why}", play.tell());
        Box::new(Broken { properties: vec![(BEGINNING, why)], steps: self.now.steps.clone() })
    }

    /// Replays the steps, skipping those that are not possible. Returns the violation of `property`
    /// that they lead to, if any.
    fn replay(
        parties: &'a [ParticipantOf<M>],
        judge: &'a Judge<M>,
        property: &'a str,
        inputs: Vec<(usize, Input<MsgOf<M>, Timer>)>,
    ) -> Option<Box<Broken<M>>> {
        let mut stage = Stage::new(parties, judge, Some(property)).ok()?;
        for (node, input) in inputs {
            let possible = match &input {
                Input::Start => true,
                Input::Timeout(timer) => stage.now.seats[node].timers.contains(timer),
                Input::Deliver { src, msg } => {
                    let sent = |(s, d, m): &(Id, Id, MsgOf<M>)| s == src && usize::from(*d) == node && m == msg;
                    let place = stage.now.network.iter().position(sent);
                    if let Some(place) = place
                        && arrives_once(msg)
                    {
                        stage.now.network.remove(place);
                    }
                    place.is_some()
                }
            };
            if possible && let Err(broken) = stage.step(node, input) {
                return Some(broken);
            }
        }
        None
    }

    fn start(&mut self, index: usize) -> Result<(), Box<Broken<M>>> {
        let run = || step(&self.parties[index], index.into(), None, &None, &Input::Start);
        let started = catch_unwind(AssertUnwindSafe(run)).map_err(|said| {
            let why = format!("a handler panicked at the first start of node {index}: {}", panic_text(&*said));
            Box::new(Broken { properties: vec![(NO_PANIC, why)], steps: Vec::new() })
        })?;
        let state = started.state.expect("a started party has a state");
        self.now.seats.push(Seat { state, stored: None, timers: BTreeSet::new() });
        self.carry_out(index, started.outputs);
        Ok(())
    }

    /// Holds messages back until the script has been played.
    fn delay(&mut self, which: impl Fn(&(Id, Id, MsgOf<M>)) -> bool) {
        let (late, others) = std::mem::take(&mut self.now.network).into_iter().partition(which);
        self.now.network = others;
        self.late.extend::<Vec<_>>(late);
    }

    /// Delivers messages until none is left to deliver. Messages from and to cut-off nodes are
    /// lost. Requests from clients and operators are not delivered and stay in flight, as do the
    /// messages that a [`Client::Source`] put into the network at the start.
    fn settle(&mut self, play: &Play) -> Result<(), Box<Broken<M>>> {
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
        self.now.steps.truncate(STEPS_TOLD);
        Err(self.cannot(play, "it never settles"))
    }

    fn feed<'n>(&mut self, network: &'n mut Network<MsgOf<M>>) -> &'n mut Network<MsgOf<M>> {
        network.messages.extend(self.now.network.drain(..).map(|(src, dst, msg)| (src.into(), dst.into(), msg)));
        network.flushes.extend(self.now.seats.iter().position(|seat| seat.timers.contains(&Timer::Flush)));
        network
    }

    fn step(&mut self, index: usize, input: Input<MsgOf<M>, Timer>) -> Result<(), Box<Broken<M>>> {
        let before = self.now.seats[index].clone();
        if let Input::Timeout(timer) = &input {
            self.now.seats[index].timers.remove(timer);
        }
        if input == Input::Start {
            self.now.seats[index].timers.clear();
        }
        let run = || step(&self.parties[index], index.into(), Some(&before.state), &before.stored, &input);
        let done = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(done) => done,
            Err(said) => {
                let why = format!("a handler panicked: {}", panic_text(&*said));
                let after = before.clone();
                self.now.steps.push(Played { node: index, input, before, after, sends: Vec::new(), saved: false });
                return Err(self.broken(vec![(NO_PANIC, why)]));
            }
        };
        if let Some(state) = done.state {
            self.now.seats[index].state = state;
        }
        let (sends, saved) = self.carry_out(index, done.outputs);
        let after = self.now.seats[index].clone();
        let mut broken = Vec::new();
        let played = Played { node: index, input, before, after, sends, saved };
        if let Some(seen) = played.seen() {
            broken = self.judge.broken_anyway(&seen);
            let (record, by_record) = self.judge.observe(&self.now.record, &Effect::of(&seen));
            broken.extend(by_record);
            self.now.record = record;
        }
        self.now.steps.push(played);
        if let Some((_, why)) = broken.iter_mut().find(|(rule, _)| *rule == Rule::Agreement)
            && let Some(told) = self.judge.disagreement(self.now.steps.iter().filter_map(Played::effect))
        {
            *why = told;
        }
        let broken = broken.into_iter().map(|(rule, why): (Rule, String)| (rule.name(), why));
        let broken: Vec<_> = broken.collect();
        let is_sought = |(name, _): &(&str, String)| self.sought.is_none_or(|sought| sought == *name);
        if broken.iter().any(is_sought) { Err(self.broken(broken)) } else { Ok(()) }
    }

    fn broken(&self, properties: Vec<(&'static str, String)>) -> Box<Broken<M>> {
        Box::new(Broken { properties, steps: self.now.steps.clone() })
    }

    /// Applies the outputs of a step of node `index`: sets and cancels timers, saves state, and
    /// puts messages on the network. Returns the messages that were sent, and whether anything was
    /// saved.
    fn carry_out(&mut self, index: usize, outputs: Vec<OutputOf<ParticipantOf<M>>>) -> (Vec<(Id, MsgOf<M>)>, bool) {
        let (mut sends, mut saved) = (Vec::new(), false);
        let seat = &mut self.now.seats[index];
        for output in outputs {
            match output {
                Output::SetTimer(timer, _) => {
                    seat.timers.insert(timer);
                }
                Output::CancelTimer(timer) => {
                    seat.timers.remove(&timer);
                }
                Output::Save(stored) => {
                    seat.stored = Some(stored);
                    saved = true;
                }
                Output::Send(dst, message) => {
                    sends.push((dst, message.clone()));
                    self.now.network.push((index.into(), dst, message));
                }
                Output::ChooseRandom(..) => {}
            }
        }
        (sends, saved)
    }
}
