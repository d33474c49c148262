//! The adapter through which a node runs a user's state machine.
//!
//! The adapter makes clones cheap, takes snapshots less often as the state grows, validates their
//! contents, and survives a query that panics. It does not change the encoding on disk or on the
//! wire.

use crate::Hosted;
use crate::copy_on_write::CopyOnWrite;
use crate::json::FloatFindings;
use paxos_consensus::encoding::{EncodingFormat, ITEM_MAX, encoded_bytes};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::Done;
use paxos_runtime::machine::RuntimeMachine;
use paxos_runtime::machine::readable::{check_item_is_decodable, check_reply_is_decodable};
use paxos_runtime::node::kept_log::BYTES_COUNTED_AS_ONE_SLOT;
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

/// When the cost of a snapshot is estimated in bytes, each item (an entry of the state machine)
/// counts as at least this many. Visiting an item takes about as long as copying that many bytes.
/// The budget of [`BYTES_COUNTED_AS_ONE_SLOT`] per log slot thus covers 32 small items.
const SNAPSHOT_ITEM_COST_BYTES_MIN: u64 = 512;

/// A user's state machine, shared by copy-on-write.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct SharedMachine<M: Hosted>(pub(crate) CopyOnWrite<M>);

impl<M: Hosted> fmt::Debug for SharedMachine<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Wraps a value that never leaves this process, and is ignored by comparisons and hashes.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProcessLocal<T>(pub(crate) T);

impl<T> PartialEq for ProcessLocal<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for ProcessLocal<T> {}

impl<T> PartialOrd for ProcessLocal<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for ProcessLocal<T> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl<T> Hash for ProcessLocal<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// A command together with its sizes, which are cached because the replica asks for them often.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct SizedCommand<C> {
    pub(crate) command: C,
    #[serde(skip)]
    sizes: ProcessLocal<OnceLock<CommandSizes>>,
}

impl<C: fmt::Debug> fmt::Debug for SizedCommand<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.command.fmt(f)
    }
}

/// The sizes of a command, in bytes.
#[derive(Clone, Copy, Debug)]
struct CommandSizes {
    on_wire: usize,
    in_memory: usize,
}

impl<C> From<C> for SizedCommand<C> {
    fn from(command: C) -> Self {
        SizedCommand { command, sizes: ProcessLocal::default() }
    }
}

/// A query for the user's machine, or a request for the whole state. Queries and answers never
/// leave their node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Query<Q> {
    /// A query for the user's state machine.
    Of(Q),
    /// A request for the whole state.
    State,
}

/// The answer to a [`Query`]. Each variant answers the `Query` variant of the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Answer<A> {
    Of(A),
    #[serde(skip)]
    State(ProcessLocal<Arc<dyn Any + Send + Sync>>),
    /// The machine's `query` has panicked with this message.
    Panicked(String),
}

impl<M: Hosted> SharedMachine<M> {
    /// Returns `estimate`, or the encoded size of `value` if that is larger. With an estimate that
    /// is too low, a batch could exceed the maximum frame size.
    fn max_of_estimate_and_encoded_size(estimate: usize, value: &impl Serialize) -> usize {
        estimate.max(encoded_bytes(value))
    }

    fn cached_command_sizes(SizedCommand { command, sizes }: &SizedCommand<M::Command>) -> CommandSizes {
        *sizes.0.get_or_init(|| {
            let size = Self::max_of_estimate_and_encoded_size(M::size(command), command);
            CommandSizes { on_wire: size, in_memory: size.max(M::memory(command)) }
        })
    }

    fn check_item(place: &M::Place, item: &M::Item) -> Result<(), String> {
        let what = || format!("the item at {:.100}", format!("{place:?}"));
        check_item_is_decodable::<Self>(place, item)
            .map_err(|why| FloatFindings::explain(&what(), &(place, item), why))
            .map_err(|why| {
                let is_whole_state = size_of::<M::Place>() == 0 && encoded_bytes(item) > ITEM_MAX;
                let remedy = ". This item is the whole state: shrink it, or implement `items` and `put`";
                if is_whole_state { why + remedy } else { why }
            })
    }
}

/// Defines one-line methods that delegate to the user's machine.
macro_rules! forward {
    ($(fn $name:ident $arguments:tt $(-> $result:ty)? = $body:expr;)*) => {$(
        fn $name $arguments $(-> $result)? { $body }
    )*};
}

impl<M: Hosted> StateMachine for SharedMachine<M> {
    type Command = SizedCommand<M::Command>;
    type Reply = M::Reply;
    type Query = Query<M::Query>;
    type Answer = Answer<M::Answer>;
    type Place = M::Place;
    type Item = M::Item;

    const ENCODING_FORMAT: EncodingFormat = EncodingFormat::Nameless;

    fn query(&self, query: &Self::Query) -> Self::Answer {
        let machine = self.0.get();
        match query {
            // A query cannot change the state, so the node is sound after its panic.
            Query::Of(query) => {
                catch_unwind(AssertUnwindSafe(|| Answer::Of(machine.query(query)))).unwrap_or_else(|panic| {
                    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
                    Answer::Panicked(text.unwrap_or("the panic has no message").into())
                })
            }
            Query::State => Answer::State(ProcessLocal(machine.clone())),
        }
    }

    /// Whether `command` adds data, so that a full store would refuse it. The leader holds back
    /// such a command until a quorum has reported enough free disk space. Otherwise it could
    /// propose a command that no quorum can store, which would also block all later deletes.
    fn adds_data(command: &Self::Command) -> bool {
        M::brings_values(&command.command)
    }

    /// Returns whether the state is small enough to be worth a snapshot after the given number of
    /// log slots. The budget for the snapshot's size is [`BYTES_COUNTED_AS_ONE_SLOT`] per slot. The
    /// check stops as soon as the budget is exceeded, so it never costs more than such a snapshot.
    fn affords_snapshot(&self, slots: u64) -> bool {
        let spend = |budget: u64, (place, item)| {
            budget.checked_sub(SNAPSHOT_ITEM_COST_BYTES_MIN.max(encoded_bytes(&(place, item)) as u64))
        };
        self.0.get().items(None).try_fold(slots.saturating_mul(BYTES_COUNTED_AS_ONE_SLOT), spend).is_some()
    }

    fn check_snapshot(state: &Executor<Self>, before: &Executor<Self>) -> Result<(), String> {
        for done in state
            .sessions
            .values()
            .filter(|session| session.used >= before.applied)
            .flat_map(|session| session.done.values())
        {
            if let Done::Applied(reply) = done {
                check_reply_is_decodable::<Self>(reply).map_err(|why| FloatFindings::explain("a reply", reply, why))?;
            }
        }
        let initial = BTreeSet::from_iter(M::default().items(None).map(|(place, _)| place));
        let mut deleted = BTreeSet::new();
        for (place, item) in state.machine.changes(&before.machine) {
            match item {
                Some(item) => Self::check_item(&place, &item)?,
                None if initial.contains(&place) => _ = deleted.insert(place),
                None => {}
            }
        }
        // A restore starts from `M::default()` and inserts the snapshot's entries. So an entry that
        // the default state contains would reappear, even though it was deleted. Check for that.
        if deleted.is_empty() {
            return Ok(());
        }
        let mut restored = M::default();
        state.machine.items(None).for_each(|(place, item)| restored.put(place, item));
        let Some((place, _)) = restored.items(None).find(|(place, _)| deleted.contains(place)) else { return Ok(()) };
        let remedy = "Insert the item again, or store a deletion marker under the same key (`Place`)";
        Err(format!(
            "the deleted item at {place:?} would come back after a restore, because the machine's \
             `Default` contains it. {remedy}"
        ))
    }

    forward! {
        fn apply(&mut self, sized: &Self::Command) -> M::Reply = self.0.get_mut().apply(&sized.command);
        fn put(&mut self, place: M::Place, item: M::Item) = self.0.put(place, item);
        fn raise_level(&mut self, level: u32) = self.0.get_mut().raise_level(level);
        fn set_cluster_id(&mut self, cluster_id: u64) = self.0.get_mut().set_cluster_id(cluster_id);
        fn items(&self, after: Option<&M::Place>) -> impl Iterator<Item = (M::Place, M::Item)> = self.0.get().items(after);
        fn size(sized: &Self::Command) -> usize = Self::cached_command_sizes(sized).on_wire;
        fn reply_size(reply: &M::Reply) -> usize = Self::max_of_estimate_and_encoded_size(M::reply_size(reply), reply);
        fn item_size(at: &M::Place, item: &M::Item) -> usize = Self::max_of_estimate_and_encoded_size(M::item_size(at, item), &(at, item));
        fn is_allowed(sized: &Self::Command) -> bool = M::is_allowed(&sized.command);
        fn is_allowed_at(place: &M::Place, item: Option<&M::Item>) -> bool = M::is_allowed_at(place, item);
        fn highest_level() -> u32 = M::highest_level();
        fn lowest_level() -> u32 = M::lowest_level();
        fn command_level(sized: &Self::Command) -> u32 = M::command_level(&sized.command);
        fn level(&self) -> u32 = self.0.peek(M::level);
        fn permissions_version(&self) -> u64 = self.0.peek(M::permissions_version);
        fn is_final(reply: &M::Reply) -> bool = M::is_final(reply);
    }
}

impl<M: Hosted> RuntimeMachine for SharedMachine<M> {
    type Gauges = ();
    const NAME: &'static str = M::NAME;
    const VERSION: u32 = M::VERSION;
    const NESTING_MAX: usize = M::NESTING_MAX;
    const HAS_COSTLY_SNAPSHOTS: bool = true;
    const HAS_CLUSTERED_KEYS: bool = false;

    fn changes<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = (M::Place, Option<M::Item>)> + 'a {
        self.0.changes(&before.0)
    }

    /// Returns an empty machine, because sharing the real state would force the next write to copy
    /// it.
    fn clone_for_background_tasks(&self) -> Self {
        SharedMachine::default()
    }

    forward! {
        fn is_urgent(sized: &Self::Command) -> bool = M::is_urgent(&sized.command);
        fn memory(sized: &Self::Command) -> usize = Self::cached_command_sizes(sized).in_memory;
        fn key(place: &M::Place) -> Option<Cow<'_, [u8]>> = Some(M::key(place));
        fn write_item(place: &M::Place, item: &M::Item, to: Vec<u8>) -> Vec<u8> = M::write_item(place, item, to);
        fn read_item(key: &[u8], record: &[u8]) -> Result<(M::Place, M::Item), String> = M::read_item(key, record);
    }
}
