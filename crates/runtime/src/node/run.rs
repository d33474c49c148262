//! The threads of the node loop.
//!
//! The *actor* thread runs the [`EventLoop`] for queued inputs and for timers. The *disk* thread
//! commits one batch while the loop fills the next. The *keepalive* thread repeats heartbeats while
//! either of them is busy: see `keepalive.rs`. Their code is `async` so that a simulation can run
//! it as tasks: see [`Thread`].

use super::channels::{NodeLoopInput, ParticipationStatus};
use super::driver::disk::{DiskJob, DiskJobCompletion};
use super::driver::output_router::{OutputRouter, Peers};
use super::driver::{ReplicaDriver, Settings};
use super::event_loop::{EventLoop, LoopChannels};
use super::handle::{NodeChannels, NodeHandle};
use super::shared_loop::SharedLoop;
use crate::StoredOf;
use crate::errors::Failure;
use crate::host::{self, Work, now};
use crate::machine::RuntimeMachine;
use crate::node::observer::observe;
use crate::node::thread::Thread;
use crate::options::Options;
use crate::storage::Store;
use crate::telemetry::trace::Trace;
use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};
use paxos_consensus::node::Completion;
use paxos_consensus::replica;
use paxos_consensus::replica::configuration::Configurations;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// After this time without a job, the disk thread lets the store do its background work.
const STORE_IDLE_DELAY: Duration = Duration::from_millis(500);

type LaunchedNode<M, E> = (NodeHandle<M>, Thread<Result<(), E>>);

/// The components through which a node does its I/O: its store, its transport to the peers, and the
/// optional recorder of its steps.
pub(crate) struct NodeIo<M: RuntimeMachine> {
    pub(crate) store: Box<dyn Store<M>>,
    /// The durable state that `store` holds, if any.
    pub(crate) stored: Option<StoredOf<M>>,
    pub(crate) peers: Arc<dyn Peers<M>>,
    pub(crate) trace: Option<Trace<M>>,
}

/// Starts the threads of a node. Returns the node's handle, and the actor thread. `admission` says
/// whether the node may take part in the cluster.
///
/// If `configured` is given, the replica runs with those options, with their byte limits reduced to
/// fit the memory quota. `settings_hint` ends the warning about settings that differ in the file.
pub(crate) fn spawn_node_threads<M: RuntimeMachine, E: From<Failure> + Send + 'static>(
    settings: Settings,
    configured: Option<replica::Options>,
    NodeIo { mut store, stored, peers, trace }: NodeIo<M>,
    admission: watch::Receiver<ParticipationStatus>,
    options: &Options,
    settings_hint: &'static str,
) -> Result<LaunchedNode<M, E>, String> {
    let &Options { memory, pipeline, .. } = options;
    let quota = options.etcd_quota();
    settings.options.validate()?;
    store.allow_compaction(Configurations::new(settings.configuration.clone()));
    let stored = stored.unwrap_or_else(|| store.identity().initial_durable_state());
    let usage = store.usage();
    let router = Arc::new(OutputRouter::with_memory_gauge(settings.id, peers, trace, memory));
    router.start_granting(&mut *store, &stored);
    let NodeChannels { handle, inbox, publish } = NodeHandle::with_channels(&router, settings.inputs_max, admission);
    observe(|observer| observer.started(settings.id, &handle, &stored));
    let [store_router, disk_router, keepalive_router] = [(); 3].map(|()| router.clone());
    store.on_long_commit(Box::new(move || store_router.keepalive.set_is_writing_snapshot(true)));
    let (jobs, job_receiver) = bounded(1);
    let (completion_sender, completions) = bounded(1);
    let shared = handle.shared.clone();
    let disk = spawn_thread("disk", async move {
        run_disk_thread(&mut *store, &disk_router, &shared, &job_receiver, &completion_sender).await;
    })?;
    let pause = settings.options.resend;
    let shared = handle.shared.clone();
    let signals = shared.signals.clone();
    let keepalive = spawn_thread("keepalive", async move {
        while !signals.actor_ended.wait(pause).await {
            keepalive_router.keep_alive(pause, now());
        }
    })?;
    let closing = NodeShutdownGuard { shared: shared.clone(), router: router.clone() };
    let actor = spawn_thread("actor", async move {
        let mut driver = ReplicaDriver::new(&settings, Some(stored), usage, router.clone(), host::random(), now());
        if pipeline > 0 {
            driver.use_fixed_pipeline();
        }
        driver.set_etcd_quota(quota);
        let lock = || shared.event_loop.lock().expect("the node loop's mutex should not be poisoned");
        let channels = LoopChannels { inbox, publish, signals: shared.signals.clone(), jobs, completions };
        *lock() = Some(EventLoop::new(driver, router, &settings, configured, settings_hint, channels));
        let ended = loop {
            let next = lock().as_mut().map_or(Ok(None), EventLoop::run);
            let Ok(Some(at)) = next else { break next.map(drop) };
            shared.signals.actor.wait(at.saturating_duration_since(now())).await;
        };
        let may_disk_hang = ended.is_err() && lock().as_ref().is_some_and(EventLoop::is_waiting_for_disk);
        drop(closing);
        // Wait for the keepalive thread, because its reference to the router keeps the node's
        // sockets open.
        let _ = keepalive.join().await;
        if !may_disk_hang {
            let _ = disk.join().await;
        }
        Ok(ended?)
    })?;
    Ok((handle, actor))
}

/// Runs the disk thread: carries out each job on `store`, until the node loop has ended.
async fn run_disk_thread<M: RuntimeMachine>(
    store: &mut dyn Store<M>,
    router: &OutputRouter<M>,
    shared: &SharedLoop<M>,
    jobs: &Receiver<DiskJob<M>>,
    completions: &Sender<DiskJobCompletion<M>>,
) {
    let mut last_saved = Weak::new();
    let mut idle_at = now() + STORE_IDLE_DELAY;
    loop {
        let job = match jobs.try_recv() {
            Ok(job) => job,
            Err(TryRecvError::Disconnected) => return,
            Err(TryRecvError::Empty) => {
                if now() >= idle_at {
                    store.while_idle();
                    idle_at = now() + STORE_IDLE_DELAY;
                }
                shared.signals.disk.wait(idle_at.saturating_duration_since(now())).await;
                continue;
            }
        };
        // A store skips the sync if it is given the same state twice in a row. Do not record the
        // duration of such a commit as a sync time.
        let syncs = job.saves().is_some_and(|value| {
            let previous = std::mem::replace(&mut last_saved, Arc::downgrade(value));
            !previous.ptr_eq(&last_saved)
        });
        let timed_commit = syncs.then(|| router.health_samples.time_commit());
        if syncs {
            host::simulate(Work::Commit).await;
        }
        let completion = job.run(store, router, &now);
        drop(timed_commit);
        idle_at = now() + STORE_IDLE_DELAY;
        let has_work = completion.result.as_ref().map_or(true, Completion::is_urgent);
        if completion.result.as_ref().is_ok_and(Completion::is_committed)
            && let Some(idle_loop) = shared.try_lock_idle()
        {
            idle_loop.handle_input(NodeLoopInput::Committed(completion));
        } else if completions.send(completion).is_ok()
            && (has_work || shared.signals.awaits_completion.swap(false, SeqCst))
        {
            shared.signals.actor.notify();
        }
    }
}

fn spawn_thread<T: Send + 'static>(
    name: &str,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<Thread<T>, String> {
    Thread::spawn(name, work).map_err(|error| thread_spawn_error(&error))
}

/// Returns the error message for a failure to start a thread.
pub(crate) fn thread_spawn_error(error: &std::io::Error) -> String {
    format!(
        "cannot start a thread: {error}. Raise the limit on processes (`ulimit -u`, or `TasksMax` in systemd) or on \
        address space (`ulimit -v`)"
    )
}

/// Ends the loop and answers all waiting clients when the actor thread ends, even if it panics.
struct NodeShutdownGuard<M: RuntimeMachine> {
    shared: Arc<SharedLoop<M>>,
    router: Arc<OutputRouter<M>>,
}

impl<M: RuntimeMachine> Drop for NodeShutdownGuard<M> {
    fn drop(&mut self) {
        *self.shared.event_loop.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.shared.signals.disk.notify();
        self.router.clients().close();
        self.shared.signals.actor_ended.notify();
    }
}
