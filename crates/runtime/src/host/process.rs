//! A simulated process: the tasks of one node on one [`Host`].
//!
//! While a task is polled or dropped, its process is the thread's current one. So every task that
//! it starts belongs to the same process, even one that a destructor starts.

use super::Host;
use super::wake_order::{ordered, waking_in_order};
use futures_util::future::{BoxFuture, Either};
use parking_lot::Mutex;
use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tokio::sync::watch;
use tokio::task::AbortHandle;

thread_local! {
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
}

/// A simulated process. Clones refer to the same process.
#[derive(Clone)]
pub struct Process {
    shared: Arc<SharedProcess>,
    /// The group that new tasks join. Group 0 is the whole process.
    group: u64,
}

struct SharedProcess {
    host: Arc<dyn Host>,
    tasks: Mutex<TaskTable>,
    /// Is notified whenever a task has been dropped.
    task_ended: watch::Sender<()>,
    /// The values of [`super::PerProcess`], by the address of their static.
    statics: Mutex<BTreeMap<usize, &'static (dyn Any + Send + Sync)>>,
}

#[derive(Default)]
struct TaskTable {
    /// The last number that was given to a task or a group.
    last_number: u64,
    live: BTreeMap<u64, LiveTask>,
    killed_groups: Vec<u64>,
}

struct LiveTask {
    group: u64,
    /// `None` until tokio has started the task.
    abort: Option<AbortHandle>,
}

impl TaskTable {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn is_killed(&self, group: u64) -> bool {
        self.killed_groups.iter().any(|killed| contains(*killed, group))
    }
}

/// Whether the tasks of the group `inner` are also tasks of the group `outer`.
fn contains(outer: u64, inner: u64) -> bool {
    outer == 0 || outer == inner
}

impl Process {
    /// Creates a process without tasks on `host`.
    pub fn new(host: Arc<dyn Host>) -> Process {
        let shared = SharedProcess {
            host,
            tasks: Mutex::default(),
            task_ended: watch::Sender::default(),
            statics: Mutex::default(),
        };
        Process { shared: Arc::new(shared), group: 0 }
    }

    pub(crate) fn current() -> Option<Process> {
        // A destructor may run after the thread's variables are gone.
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    pub(super) fn host(&self) -> Arc<dyn Host> {
        self.shared.host.clone()
    }

    /// Returns a new group of tasks within this process, which can be killed by itself. It stands
    /// for a thread with a tokio runtime of its own.
    pub(crate) fn new_task_group(&self) -> Process {
        Process { shared: self.shared.clone(), group: self.shared.tasks.lock().next_number() }
    }

    /// Runs `work` as a part of this process.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Restores the previous process, also after a panic.
        struct Restore(Option<Process>);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        let _restore = Restore(CURRENT.replace(Some(self.clone())));
        waking_in_order(work)
    }

    /// Stops all tasks: none is polled again. Tokio drops them later, see [`Process::ended`].
    pub fn kill(&self) {
        let mut tasks = self.shared.tasks.lock();
        tasks.killed_groups.push(self.group);
        let own = tasks.live.values().filter(|task| contains(self.group, task.group));
        let aborts: Vec<AbortHandle> = own.filter_map(|task| task.abort.clone()).collect();
        drop(tasks);
        aborts.iter().for_each(AbortHandle::abort);
    }

    /// Waits until all tasks have been dropped, and with them their files and connections.
    pub async fn ended(&self) {
        let has_ended = |_: &()| !self.shared.tasks.lock().live.values().any(|task| contains(self.group, task.group));
        // The sender is a part of `self`, so waiting cannot fail.
        let _ = self.shared.task_ended.subscribe().wait_for(has_ended).await;
    }

    /// Returns this process's own copy of the static variable at `address`.
    pub(super) fn static_value<T: Any + Send + Sync>(&self, address: usize, create: fn() -> T) -> &'static T {
        let mut statics = self.shared.statics.lock();
        let value = *statics.entry(address).or_insert_with(|| Box::leak(Box::new(create())));
        value.downcast_ref().expect("an address belongs to one static, which has one type")
    }

    /// Makes `future` a task of `process`, if there is one. The caller must start the returned
    /// future, and then complete the registration.
    pub(super) fn adopt<F>(process: Option<Process>, future: F) -> (Either<F, ProcessTask<F::Output>>, Registration)
    where
        F: Future + Send + 'static,
    {
        let Some(process) = process else { return (Either::Left(future), Registration(None)) };
        let number = process.register_task();
        let registration = Registration(Some((process.clone(), number)));
        (Either::Right(ProcessTask { process, number, waker: None, future: Some(Box::pin(future)) }), registration)
    }

    fn register_task(&self) -> u64 {
        let mut tasks = self.shared.tasks.lock();
        let number = tasks.next_number();
        tasks.live.insert(number, LiveTask { group: self.group, abort: None });
        number
    }
}

/// A task that its process counts, but cannot abort yet.
pub(super) struct Registration(Option<(Process, u64)>);

impl Registration {
    pub(super) fn complete(self, abort: impl FnOnce() -> AbortHandle) {
        let Some((process, number)) = self.0 else { return };
        let mut tasks = process.shared.tasks.lock();
        if tasks.is_killed(process.group) {
            drop(tasks);
            abort().abort();
        } else if let Some(task) = tasks.live.get_mut(&number) {
            task.abort = Some(abort());
        }
    }
}

/// A future that runs, and is dropped, inside its process.
pub(super) struct ProcessTask<T> {
    process: Process,
    number: u64,
    /// `None` until the first poll.
    waker: Option<Waker>,
    /// `None` only while the task is dropped.
    future: Option<BoxFuture<'static, T>>,
}

impl<T> Future for ProcessTask<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let ProcessTask { process, number, waker, future } = &mut *self;
        let waker = waker.get_or_insert_with(|| ordered((process.shared.host.address(), *number), cx.waker()));
        let cx = &mut Context::from_waker(waker);
        ready!(process.shared.host.poll_running(cx));
        process.enter(|| future.as_mut().map_or(Poll::Pending, |future| future.as_mut().poll(cx)))
    }
}

impl<T> Drop for ProcessTask<T> {
    fn drop(&mut self) {
        self.process.enter(|| drop(self.future.take()));
        let task = self.process.shared.tasks.lock().live.remove(&self.number);
        drop(task);
        self.process.shared.task_ended.send_replace(());
    }
}
