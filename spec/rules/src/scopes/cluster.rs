//! Runs replicas that exchange their messages in order. Coarse steps, setup scripts and liveness
//! checks use this. The caller supplies its own disks, message losses and checks.

use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{Message, MessageOf, OutcomeOf};
use paxos_consensus::replica::{Replica, State, Timer};
use paxos_consensus::trace::{self, Input};
use stateright::actor::{Actor, Command as Output, Id, Out};
use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

/// Hosts that take more than this many steps in a row are assumed never to stop.
const STEPS_MAX: usize = 20_000;

pub(crate) type InputOf<S> = Input<MessageOf<S>, Timer>;

/// The result of one step of a replica.
pub struct Stepped<'a, S: StateMachine> {
    pub state: Cow<'a, State<S>>,
    pub saved: Option<Arc<Durable<S>>>,
    pub sends: Vec<(Id, MessageOf<S>)>,
    pub(crate) will_flush: bool,
}

/// Runs one step of a running replica. An owned `state` is changed in place.
pub fn step<'a, S: StateMachine>(
    replica: &Replica<S>,
    node: Id,
    mut state: Cow<'a, State<S>>,
    input: InputOf<S>,
) -> Stepped<'a, S> {
    let mut out = Out::new();
    match input {
        Input::Deliver { src, msg } => replica.on_msg(node, &mut state, src, msg, &mut out),
        Input::Timeout(timer) => replica.on_timeout(node, &mut state, &timer, &mut out),
        Input::Start => unreachable!("a start needs the disk"),
    }
    let mut will_flush = false;
    let (saved, sends) = split(out, |timer, is_set| will_flush |= is_set && timer == Timer::Flush);
    Stepped { state, saved, sends, will_flush }
}

/// Like [`step`], for a node that knows which peers it `reaches`, and retransmits only to those.
pub fn step_among<'a, S: StateMachine>(
    replica: &Replica<S>,
    node: Id,
    reaches: &dyn Fn(Id) -> bool,
    state: Cow<'a, State<S>>,
    input: InputOf<S>,
) -> Stepped<'a, S> {
    if !(replica.options.flow_control && matches!(input, Input::Timeout(Timer::Resend))) {
        return step(replica, node, state, input);
    }
    let mut informed = replica.clone();
    informed.set_measurements(RuntimeMeasurements {
        flow: Some(replica.send_limits_for_reachable_peers(node, &state, reaches)),
        ..replica.measurements()
    });
    step(&informed, node, state, input)
}

/// Splits the outputs of a step into its last save and its messages. Calls `on_timer` with each
/// timer, and with true if it is set or false if it is cancelled.
pub fn split<M, R, S>(
    outputs: impl IntoIterator<Item = Output<M, Timer, R, S>>,
    mut on_timer: impl FnMut(Timer, bool),
) -> (Option<S>, Vec<(Id, M)>) {
    let mut saved = None;
    let mut sends = Vec::new();
    for output in outputs {
        match output {
            Output::Save(durable) => saved = Some(durable),
            Output::Send(dst, message) => sends.push((dst, message)),
            Output::SetTimer(timer, _) => on_timer(timer, true),
            Output::CancelTimer(timer) => on_timer(timer, false),
            Output::ChooseRandom(..) => {}
        }
    }
    (saved, sends)
}

/// Runs one step or restart of a host, and updates its state, storage and timers. Calls `on_set`
/// for each timer that the step sets.
pub fn advance<A: Actor<Timer = Timer>>(
    actor: &A,
    host: usize,
    state: &mut A::State,
    stored: &mut Option<A::Storage>,
    timers: &mut BTreeSet<Timer>,
    input: &Input<A::Msg, Timer>,
    mut on_set: impl FnMut(&Timer),
) -> Advanced<A::Msg> {
    let taken = trace::step(actor, host.into(), Some(state), stored, input);
    match input {
        Input::Start => timers.clear(),
        Input::Timeout(timer) => _ = timers.remove(timer),
        Input::Deliver { .. } => {}
    }
    let (saved, sends) = split(taken.outputs, |timer, is_set| {
        timers.remove(&timer);
        timers.extend(is_set.then_some(timer).inspect(&mut on_set));
    });
    let has_saved = saved.is_some();
    if has_saved {
        *stored = saved;
    }
    let has_changed = taken.state.is_some();
    if let Some(next) = taken.state {
        *state = next;
    }
    Advanced { sends, has_saved, has_changed }
}

/// The result of [`advance`].
pub struct Advanced<M> {
    pub sends: Vec<(Id, M)>,
    pub has_saved: bool,
    /// Whether the handler produced a new state.
    pub has_changed: bool,
}

/// The messages and flush timers that have not been handled yet.
#[derive(Clone, Debug, Hash)]
pub struct Network<M> {
    /// The messages in flight, with the hosts that send and receive them.
    pub messages: VecDeque<(usize, usize, M)>,
    /// The hosts whose flush timer is set.
    pub(crate) flushes: BTreeSet<usize>,
}

impl<M> Default for Network<M> {
    fn default() -> Self {
        Network { messages: VecDeque::new(), flushes: BTreeSet::new() }
    }
}

impl<M> Network<M> {
    /// Queues the messages and the flush timer of a step of `host`. Returns the step's answers to
    /// clients.
    pub(crate) fn send<S: StateMachine>(
        &mut self,
        host: usize,
        stepped: &mut Stepped<'_, S>,
        wrap: impl Fn(MessageOf<S>) -> M,
    ) -> Vec<(u64, OutcomeOf<S>)> {
        let mut answers = Vec::new();
        self.flushes.extend(stepped.will_flush.then_some(host));
        for (dst, message) in stepped.sends.drain(..) {
            match message {
                Message::Reply { number, outcome } => answers.push((number, outcome)),
                message => self.messages.push_back((host, dst.into(), wrap(message))),
            }
        }
        answers
    }
}

/// Delivers the messages in order, and fires a flush timer whenever none is left. Returns whether
/// the hosts became idle within `STEPS_MAX` steps.
pub(crate) fn try_settle<W, M, E>(
    world: &mut W,
    network: impl Fn(&mut W) -> &mut Network<M>,
    mut handle: impl FnMut(&mut W, usize, Input<M, Timer>) -> Result<(), E>,
) -> Result<bool, E> {
    for _ in 0..STEPS_MAX {
        let Network { messages, flushes } = network(world);
        let delivery = messages.pop_front().map(|(src, dst, msg)| (dst, Input::Deliver { src: src.into(), msg }));
        let Some((host, input)) = delivery.or_else(|| Some((flushes.pop_first()?, Input::Timeout(Timer::Flush))))
        else {
            return Ok(true);
        };
        handle(world, host, input)?;
    }
    Ok(false)
}

/// Like [`try_settle`], but panics if the hosts never become idle. The panic counts as a violation.
pub(crate) fn settle<W, M>(
    world: &mut W,
    network: impl Fn(&mut W) -> &mut Network<M>,
    mut handle: impl FnMut(&mut W, usize, Input<M, Timer>),
) {
    let Ok(is_at_rest) = try_settle(world, network, |world, host, input| {
        handle(world, host, input);
        Ok::<_, Infallible>(())
    });
    assert!(is_at_rest, "the hosts never stop sending");
}

/// Like `settle`, on a new, empty network. Begins by giving `input` to `host`.
pub fn exchange<M>(
    host: usize,
    input: Input<M, Timer>,
    mut handle: impl FnMut(&mut Network<M>, usize, Input<M, Timer>),
) {
    let mut network = Network::default();
    handle(&mut network, host, input);
    settle(&mut network, |network| network, handle);
}
