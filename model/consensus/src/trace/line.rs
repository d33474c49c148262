//! The lines of a trace. A node writes a trace while it runs, so that `check replay` can take the
//! same steps again and check them.
//!
//! Each line is a JSON object with one field. A file begins with [`Line::Begin`], which has
//! everything that the first step of the file depends on. So each file can be replayed alone, and
//! the replay also checks that a file continues the one before.
//!
//! A trace has the inputs in full, but only digests of the outputs: the replay computes the outputs
//! again and compares the digests.

use super::{Input, OutputOf};
use crate::encoding::in_trace;
use crate::machine::{StateMachine, Value};
use crate::replica::configuration::Configuration;
use crate::replica::durable::Durable;
use crate::replica::inputs::RuntimeMeasurements;
use crate::replica::message::{Message, MessageOf};
use crate::replica::{Options, Replica, State, Timer};
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};
use stateright::actor::{Command, Id};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// The version of the trace format. It changes whenever the encoding of a line, a message or a
/// replica's state changes. A trace is a diagnostic, so `check replay` reads only this version.
pub const FORMAT: u32 = 7;

/// A digest, to tell whether two values are equal. It can be compared only between binaries from
/// the same compiler, and does not protect against forgery.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(pub u64);

impl Digest {
    /// The digest of a value.
    pub fn of(value: &impl Hash) -> Digest {
        // This hasher has fixed keys, so the digest is the same in every process.
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Digest(hasher.finish())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> String {
        format!("{digest:?}")
    }
}

impl TryFrom<String> for Digest {
    type Error = String;

    fn try_from(text: String) -> Result<Digest, String> {
        u64::from_str_radix(&text, 16).map(Digest).map_err(|error| format!("not a valid hexadecimal digest: {error}"))
    }
}

/// A line of a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine", rename_all = "snake_case")]
pub enum Line<S: StateMachine> {
    /// The first line of a file.
    Begin(Box<Begin<S>>),
    /// The replica took a step.
    Step(Taken<S>),
    /// A commit to the data directory has completed.
    Committed {
        /// Everything that was saved up to and including this step is durable.
        step: u64,
        /// The time, in microseconds since the node began its trace.
        us: u64,
    },
    /// Messages are about to leave the node.
    Released {
        /// The total number of messages that the node has released to the network since the replica
        /// last started from its stored state. It includes those that are about to leave.
        messages: u64,
        /// The time, in microseconds since the node began its trace.
        us: u64,
    },
}

/// The first line of a trace file. It holds everything that is needed to replay the file's first
/// step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct Begin<S: StateMachine> {
    /// The version of the trace format: see [`FORMAT`].
    pub format: u32,
    /// A digest of the protocol's source code, as it was when the node's binary was built.
    pub protocol: String,
    /// The name of the node's cluster.
    pub cluster: String,
    /// The number of the node.
    pub node: Id,
    /// The number of the replica's incarnation, counted from 0 since the node began its trace. An
    /// incarnation lasts from one start of the replica to the next. A new one begins after a crash,
    /// and also when the node continues from its stored state because its disk was full.
    pub life: u64,
    /// The number of this trace file within the replica's incarnation, counted from 0.
    pub file: u64,
    /// The incarnation and the file number of the node's previous trace file; `None` for the first
    /// file of a trace.
    pub after: Option<(u64, u64)>,
    /// The members, and the limits on sessions, that apply at the first slot of the log.
    pub configuration: Configuration,
    /// The options of the replica.
    pub options: Options,
    /// The state of the replica.
    #[serde(serialize_with = "in_trace::serialize::<S, _, _>", deserialize_with = "in_trace::deserialize::<S, _, _>")]
    pub at: At<S>,
}

/// The state of a replica at the beginning of a trace file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine", rename_all = "snake_case")]
pub enum At<S: StateMachine> {
    /// The file begins with a start of the replica. Holds the stored state from which the replica
    /// starts, if there is one.
    Start(Option<Arc<Durable<S>>>),
    /// The replica was already running when this file began, so its earlier steps are in an earlier
    /// file.
    Middle {
        /// The number of the next step.
        step: u64,
        /// How many messages the replica has sent since it last started.
        sent: u64,
        /// The last state that the replica saved.
        saved: Option<Arc<Durable<S>>>,
        /// The state of the replica.
        state: Box<State<S>>,
    },
}

/// One recorded step of the replica: the input that it handled, and a summary of its outputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct Taken<S: StateMachine> {
    /// The number of the step, counted from 0 since the replica last started.
    pub n: u64,
    /// The time of the step, in microseconds since the node began its trace.
    pub us: u64,
    /// The event that the replica handled, such as a message or a timeout.
    #[serde(serialize_with = "in_trace::serialize::<S, _, _>", deserialize_with = "in_trace::deserialize::<S, _, _>")]
    pub input: Input<MessageOf<S>, Timer>,
    /// Digests of what the step sent and saved, and of the timers that it changed.
    pub out: Outputs,
}

/// A trace line for a step, used to write or read fields that [`Line::Step`] lacks. Reading such a
/// line as a [`Line`] ignores the extra fields. `T` is [`StepWithInputs`], or a type that has only
/// some of its fields.
#[derive(Serialize, Deserialize)]
pub struct StepTraceLine<T> {
    /// The step itself.
    pub step: T,
}

/// A recorded step, together with the values that the node had measured for it.
#[derive(Serialize, Deserialize)]
pub struct StepWithInputs<T> {
    /// What the line records.
    #[serde(flatten)]
    pub taken: T,
    /// What the runtime had measured at that time.
    #[serde(flatten)]
    pub measured: RuntimeMeasurements,
}

/// A summary of the outputs of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outputs {
    /// For each message, in order: its receiver, its kind and its digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sends: Vec<(Id, String, Digest)>,
    /// The digest of the timers that were set and cancelled, in order; `None` if there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers: Option<Digest>,
    /// A digest of what this step's save changed, compared with the previously saved state. `None`
    /// if the step saved nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<Digest>,
}

impl Outputs {
    /// Summarises the outputs of a step. `saved` is the last state that was saved before the step.
    pub fn of<S: StateMachine>(outputs: &[OutputOf<Replica<S>>], saved: Option<&Durable<S>>) -> Outputs {
        let mut summary = Outputs::default();
        let mut timers = DefaultHasher::new();
        for output in outputs {
            match output {
                Command::Send(dst, message) => {
                    summary.sends.push((*dst, kind(message).to_owned(), Digest::of(message)));
                }
                Command::Save(value) => summary.saved = Some(digest_of_saved_state_change(saved, value)),
                Command::SetTimer(timer, range) => {
                    (timer, range.start, range.end).hash(&mut timers);
                    summary.timers = Some(Digest(timers.finish()));
                }
                Command::CancelTimer(timer) => {
                    timer.hash(&mut timers);
                    summary.timers = Some(Digest(timers.finish()));
                }
                Command::ChooseRandom(..) => {
                    unreachable!("a replica should never output `ChooseRandom`, because its steps are deterministic")
                }
            }
        }
        summary
    }
}

/// The name of a message's kind.
pub fn kind<C, R, Q, A, P, I>(message: &Message<C, R, Q, A, P, I>) -> &'static str
where
    C: Value,
    R: Value,
    Q: Value,
    A: Value,
    P: Value,
    I: Value,
{
    message.properties().name
}

/// A digest of the change between two saved states. It is cheap when little has changed.
///
/// The digest leaves out the contents of snapshots; the replay compares those at the start of a
/// trace file instead. The digest does include the slot of the replica's own snapshot, and the slot
/// and last received key of an incoming one.
fn digest_of_saved_state_change<S: StateMachine>(before: Option<&Durable<S>>, after: &Durable<S>) -> Digest {
    let empty = Durable::default();
    let before = before.unwrap_or(&empty);
    let mut hasher = DefaultHasher::new();
    (after.promised, after.promised_at, after.decided, after.incarnation, after.snapshot.applied).hash(&mut hasher);
    after.arriving.as_ref().map(|arriving| (arriving.executor.applied, &arriving.after)).hash(&mut hasher);
    for item in before.accepted.diff(&after.accepted) {
        changed_map_entry(item).hash(&mut hasher);
    }
    for item in before.log.diff(&after.log) {
        changed_map_entry(item).hash(&mut hasher);
    }
    Digest(hasher.finish())
}

/// The key of a changed map entry, and its new value; `None` if the entry was removed.
fn changed_map_entry<'a, K, V>(item: DiffItem<'a, 'a, K, V>) -> (&'a K, Option<&'a V>) {
    match item {
        DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => (key, Some(value)),
        DiffItem::Remove(key, _) => (key, None),
    }
}
