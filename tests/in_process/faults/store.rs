//! A store that a test controls. It can hold back commits, be full, or die, and it reports what was
//! committed.

use paxos::StoredOf;
use paxos_consensus::kv::Kv;
use paxos_harness::WAIT_TIMEOUT;
use paxos_runtime::machine::RuntimeMachine;
use paxos_runtime::storage::identity::Identity;
use paxos_runtime::storage::memory::MemoryStore;
use paxos_runtime::storage::{OpenError, SaveError, Store, Usage};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

/// When the store dies in relation to a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashPoint {
    /// Nothing is written.
    Before,
    /// The commit is written, and the node never hears of it, as if its process were gone.
    In,
    /// The commit is written, and reported as failed.
    After,
}

/// What the store has no space for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Full {
    /// No space for further log entries or a snapshot. Other saves, such as promises, still
    /// succeed, because a store reserves space for them.
    Log,
    /// No space for anything, because other files have filled the disk.
    All,
}

/// The test's instructions to the store, and what has happened to the store.
#[derive(Debug, Default)]
struct State<M: RuntimeMachine> {
    begun: u64,
    /// The latest commit that was not held back, or is no longer.
    last_released: u64,
    done: u64,
    /// The number of the last commit that may be carried out. `None` stands for all.
    allowed: Option<u64>,
    death: Option<(u64, CrashPoint)>,
    dead: bool,
    released: bool,
    full: Option<Full>,
    /// Whether the store reports a commit as done before it is durable. Tests inject this fault to
    /// show that their checks would detect it.
    early: bool,
    committed: Option<StoredOf<M>>,
    usage: Option<Usage>,
}

/// The control of a store, which tests use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Control<M: RuntimeMachine = Kv>(Arc<(Mutex<State<M>>, Condvar)>);

impl<M: RuntimeMachine> Control<M> {
    fn change(&self, change: impl FnOnce(&mut State<M>)) {
        change(&mut self.0.0.lock().unwrap());
        self.0.1.notify_all();
    }

    fn read<T>(&self, read: impl FnOnce(&State<M>) -> T) -> T {
        read(&self.0.0.lock().unwrap())
    }

    fn wait(&self, what: &str, until: impl Fn(&State<M>) -> bool) {
        self.wait_and(what, until, |_| ());
    }

    /// Waits for a condition, and changes the state at the same moment.
    fn wait_and(&self, what: &str, until: impl Fn(&State<M>) -> bool, change: impl FnOnce(&mut State<M>)) {
        let end = Instant::now() + WAIT_TIMEOUT;
        let mut state = self.0.0.lock().unwrap();
        while !until(&state) {
            let left = end.checked_duration_since(Instant::now()).unwrap_or_else(|| panic!("waited for {what}"));
            state = self.0.1.wait_timeout(state, left).unwrap().0;
        }
        change(&mut state);
    }

    /// Holds back all commits after the first `count`.
    pub(crate) fn allow(&self, count: u64) {
        self.change(|state| state.allowed = Some(count));
    }

    /// Lets one more commit be carried out.
    pub(crate) fn allow_one(&self) {
        self.change(|state| state.allowed = state.allowed.map(|count| count + 1));
    }

    /// If a commit is held back, lets it be carried out, and waits until it is done.
    pub(crate) fn finish_held(&self) {
        if self.is_holding_commit() {
            let held = self.commits_begun();
            self.allow(held);
            self.wait("a commit to end", |state| state.done >= held);
        }
    }

    /// Lets all commits be carried out.
    pub(crate) fn allow_all(&self) {
        self.change(|state| state.allowed = None);
    }

    /// Makes the store die at commit `number`, counted from 1.
    pub(crate) fn die_at(&self, number: u64, death: CrashPoint) {
        self.change(|state| state.death = Some((number, death)));
    }

    /// Ends a commit in which the store died. Until then the thread of the dead node waits there.
    pub(crate) fn release_dead(&self) {
        self.change(|state| state.released = true);
    }

    /// Whether the store has died.
    pub(crate) fn is_dead(&self) -> bool {
        self.read(|state| state.dead)
    }

    /// Sets what the store has no space for.
    pub(crate) fn set_full(&self, full: Option<Full>) {
        self.change(|state| state.full = full);
    }

    /// Sets how much space the store reports as used.
    pub(crate) fn set_usage(&self, usage: Usage) {
        self.change(|state| state.usage = Some(usage));
    }

    /// Makes the store report commits as done before they are durable.
    pub(crate) fn report_early(&self) {
        self.change(|state| state.early = true);
    }

    /// Waits until commit `number` has begun.
    pub(crate) fn begun(&self, number: u64) {
        self.wait("a commit to begin", |state| state.begun >= number);
    }

    /// How many commits have begun.
    pub(crate) fn commits_begun(&self) -> u64 {
        self.read(|state| state.begun)
    }

    /// Whether a commit has begun and is held back.
    pub(crate) fn is_holding_commit(&self) -> bool {
        self.read(|state| state.begun > state.last_released && state.allowed.is_some_and(|count| count < state.begun))
    }

    /// How many commits are done.
    pub(crate) fn commits_done(&self) -> u64 {
        self.read(|state| state.done)
    }

    /// The value on the disk.
    pub(crate) fn committed(&self) -> Option<StoredOf<M>> {
        self.read(|state| state.committed.clone())
    }
}

/// A store that a test steers through its [`Control`]. Its data is kept in memory and outlives the
/// node.
#[derive(Clone, Debug)]
pub(crate) struct ControlledStore<M: RuntimeMachine = Kv> {
    pub(crate) inner: MemoryStore<M>,
    pub(crate) control: Control<M>,
}

impl<M: RuntimeMachine> ControlledStore<M> {
    pub(crate) fn new(node: u64) -> Self {
        ControlledStore { inner: MemoryStore::of_machine("faults", node), control: Control::default() }
    }

    /// The same data, as a new process of the node opens it, with a new control.
    pub(crate) fn reopened(&self) -> Self {
        let control = Control::default();
        let committed = self.inner.clone().load().unwrap();
        control.change(|state| state.committed = committed);
        ControlledStore { inner: self.inner.clone(), control }
    }

    fn lacks_space(&self, value: &StoredOf<M>) -> bool {
        self.control.read(|state| match state.full {
            None => false,
            Some(Full::All) => true,
            Some(Full::Log) => state.committed.as_ref().is_none_or(|before| {
                let held =
                    |stored: &StoredOf<M>| (stored.log.clone(), stored.snapshot.applied, stored.arriving.clone());
                held(before) != held(value)
            }),
        })
    }

    fn write(&mut self, value: &StoredOf<M>) -> Result<(), SaveError> {
        self.inner.commit(value)?;
        let value = value.clone();
        self.control.change(|state| {
            state.committed = Some(value);
            state.done += 1;
        });
        Ok(())
    }
}

impl<M: RuntimeMachine> Store<M> for ControlledStore<M> {
    fn identity(&self) -> Identity {
        self.inner.identity()
    }

    fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        self.inner.load()
    }

    fn commit(&mut self, value: &StoredOf<M>) -> Result<(), SaveError> {
        let mut number = 0;
        self.control.change(|state| {
            state.begun += 1;
            number = state.begun;
        });
        if self.control.read(|state| state.early) {
            let mut store = self.clone();
            let value = value.clone();
            std::thread::spawn(move || {
                store.control.wait("the test", |state| state.allowed.is_none_or(|count| count >= number));
                store.write(&value)
            });
            return Ok(());
        }
        let allowed = |state: &State<M>| state.allowed.is_none_or(|count| count >= number);
        self.control.wait_and("the test", allowed, |state| state.last_released = number);
        match self.control.read(|state| state.death) {
            Some((at, death)) if number >= at => {
                if death != CrashPoint::Before && number == at {
                    self.write(value)?;
                }
                self.control.change(|state| state.dead = true);
                if death == CrashPoint::In {
                    self.control.wait("the test", |state| state.released);
                }
                Err(SaveError::Fatal(format!("the store died {death:?} commit {at}").into()))
            }
            _ if self.lacks_space(value) => Err(SaveError::Full("the test says so".into())),
            _ => self.write(value),
        }
    }

    fn usage(&self) -> Usage {
        self.control.read(|state| state.usage).unwrap_or_else(|| self.inner.usage())
    }

    fn has_room(&mut self) -> bool {
        self.control.read(|state| state.full.is_none())
    }
}
