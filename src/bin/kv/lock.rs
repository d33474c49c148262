//! `kv lock`: runs a command while it holds a lock.
//!
//! If `kv` cannot renew the lock's lease in time, the command gets SIGTERM while part of the TTL is
//! still left, and SIGKILL at the earliest time the lease can expire. So the command never runs at
//! the same time as the next lock holder's command, unless `kv` itself is paused. For that case,
//! the command's own calls of `kv` check the lock: see [`super::lock_guard`]. If `kv` is killed,
//! its [guardian](super::guardian) kills the command.

#![allow(clippy::disallowed_methods, reason = "the validity of a lease depends on the clock")]

use super::cli::LockArguments;
use super::guardian::{Guardian, Order, Report};
use super::lock_guard::{self, HeldLock};
use super::output::{self, ErrorExit};
use super::process;
use libc::{SIGCHLD, c_int};
use paxos_client::{Lock, Store};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

// The exit statuses for the errors of `kv lock` itself. Like `timeout` and `env`, it uses high
// numbers, so that scripts can tell them from the statuses of the command that it runs.
const EXIT_LOCK_BUSY: u8 = 123;
const EXIT_LOCK_LOST: u8 = 124;
pub(crate) const EXIT_LOCK_FAILED: u8 = 125;
const EXIT_CANNOT_RUN: u8 = 126;
const EXIT_COMMAND_NOT_FOUND: u8 = 127;

/// The grace period between SIGTERM and SIGKILL is the TTL divided by this number.
const KILL_GRACE_PERIOD_TTL_DIVISOR: u32 = 5;
/// The start of the command waits for the cluster's ID for at most the TTL divided by this number.
const CLUSTER_ID_WAIT_TTL_DIVISOR: u32 = 10;
/// How often the lock's remaining time is checked.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long the command's child processes may outlive it before `kv` prints that it is still
/// holding the lock for them.
const LINGERING_CHILDREN_NOTICE_DELAY: Duration = Duration::from_secs(2);

fn exit_status_for_signal(signal: c_int) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

/// Runs the command of `task` in the `guardian`. If `guards_writes` is true, the writes of `kv` in
/// that command depend on this lock, and on those under which this process runs.
pub(crate) fn run(
    store: &Store,
    task: &LockArguments,
    guardian: Guardian,
    guards_writes: bool,
) -> Result<(), ErrorExit> {
    let name = &task.name;
    let signals = process::catch_signals().map_err(|error| {
        ErrorExit::new(
            EXIT_LOCK_FAILED,
            format!("cannot install the handlers that forward signals to the command: {error}"),
        )
    })?;
    let outer_locks = guards_writes.then(HeldLock::inherited).transpose()?;
    let cluster_id = request_cluster_id(store);
    let lock = acquire_lock(store, task, &signals)?;
    let guarded = outer_locks.map_or_default(|mut locks| {
        let cluster_id = cluster_id.recv_timeout(lock.ttl() / CLUSTER_ID_WAIT_TTL_DIVISOR).ok().flatten();
        locks.push(HeldLock::new(&lock, store.client(), cluster_id));
        locks
    });
    let status = run_command(task, guardian, &lock, &guarded, &signals)?;
    let is_valid = !lock.remaining().is_zero();
    let was_held = lock.release().unwrap_or_else(|error| {
        output::print_to_stderr(&format!(
            "the lock {name} may stay taken until its lease expires, because releasing the lock failed: {error}"
        ));
        is_valid
    });
    if !was_held {
        return Err(ErrorExit::new(
            EXIT_LOCK_LOST,
            format!("the lock {name} may have been lost before the command ended ({status})"),
        ));
    }
    match status.signal().map_or_else(|| status.code().unwrap_or_default() as u8, exit_status_for_signal) {
        0 => Ok(()),
        status => Err(ErrorExit { status, why: None }),
    }
}

/// Asks for the cluster's ID in the background, so that it does not delay the request for the lock.
fn request_cluster_id(store: &Store) -> Receiver<Option<String>> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let store = store.clone();
    // Without the ID, the command's writes to any cluster are guarded.
    let _ = thread::Builder::new().spawn(move || sender.send(lock_guard::cluster_id(store.client())));
    receiver
}

/// Runs the command, and returns its status. After an error, none of its processes is left, so the
/// lock may be released.
fn run_command(
    task: &LockArguments,
    mut guardian: Guardian,
    lock: &Lock,
    guarded: &[HeldLock],
    signals: &Receiver<c_int>,
) -> Result<ExitStatus, ErrorExit> {
    guardian.order(&Order::Start(lock_guard::variables(lock, guarded)));
    match supervise_command(&mut guardian, lock, signals) {
        Ok(Some(Report::Ended(status))) => {
            guardian.order(&Order::Leave);
            Ok(ExitStatus::from_raw(status))
        }
        Ok(Some(Report::CannotRun { is_missing, why })) => {
            let status = if is_missing { EXIT_COMMAND_NOT_FOUND } else { EXIT_CANNOT_RUN };
            Err(ErrorExit::new(status, format!("cannot run {}: {why}", task.command[0].display())))
        }
        Ok(_) => Err(ErrorExit::new(
            EXIT_LOCK_LOST,
            format!("the lock {} may be lost, so the command was terminated", task.name),
        )),
        Err(error) => Err(ErrorExit::new(
            EXIT_LOCK_LOST,
            format!("the command was killed, since `kv lock` could not wait for its exit status: {error}"),
        )),
    }
}

/// Waits for the lock. A signal ends the wait, and removes this process from the lock's queue.
fn acquire_lock(store: &Store, task: &LockArguments, signals: &Receiver<c_int>) -> Result<Lock, ErrorExit> {
    let began = Instant::now();
    let name = &task.name;
    let next_signal = || signals.try_iter().find(|signal| *signal != SIGCHLD);
    let mut signal = None;
    let lock = store.lock_unless(name, Duration::from_secs(task.ttl), || {
        signal = next_signal();
        signal.is_some() || task.wait.is_some_and(|wait| began.elapsed().as_secs() >= wait)
    });
    if let Some(signal) = signal.or_else(next_signal) {
        return Err(ErrorExit { status: exit_status_for_signal(signal), why: None });
    }
    lock.map_err(|error| ErrorExit::new(EXIT_LOCK_FAILED, format!("the command was not run: {error}")))?.ok_or_else(
        || ErrorExit::new(EXIT_LOCK_BUSY, format!("the command was not run: the lock {name} was not free in time")),
    )
}

/// Forwards signals to the command until it exits, and returns the guardian's last report. Returns
/// `None` if the command had to be terminated because the lock may be lost.
fn supervise_command(guardian: &mut Guardian, lock: &Lock, signals: &Receiver<c_int>) -> io::Result<Option<Report>> {
    let grace = lock.ttl() / KILL_GRACE_PERIOD_TTL_DIVISOR;
    let forward_next_signal = |guardian: &mut Guardian| {
        if let Some(signal) = signals.recv_timeout(LOCK_CHECK_INTERVAL).ok().filter(|signal| *signal != SIGCHLD) {
            guardian.order(&Order::Forward(signal));
        }
    };
    let mut exited_at = None;
    let mut has_noted = false;
    loop {
        let lingers = match guardian.poll()? {
            Report::Runs => false,
            Report::Lingers => true,
            last => return Ok(Some(last.clone())),
        };
        if lingers
            && !has_noted
            && exited_at.get_or_insert_with(Instant::now).elapsed() > LINGERING_CHILDREN_NOTICE_DELAY
        {
            output::print_to_stderr(
                "the command has ended; the lock is held until the processes that the command started have ended, too",
            );
            has_noted = true;
        }
        // Stop the command early enough to kill it before the lease expires. SIGTERM and SIGKILL
        // may each be sent up to one `LOCK_CHECK_INTERVAL` late.
        if lock.remaining() <= grace + 2 * LOCK_CHECK_INTERVAL {
            break;
        }
        forward_next_signal(guardian);
    }
    let terminated_at = Instant::now();
    guardian.order(&Order::Terminate);
    loop {
        match guardian.poll()? {
            Report::Ended(_) | Report::CannotRun { .. } => return Ok(None),
            // Limit the wait, since `kv` may lack the permission to signal another user's process.
            Report::Lingers if terminated_at.elapsed() > 2 * grace => return Ok(None),
            Report::Lingers | Report::Runs => {}
        }
        if terminated_at.elapsed() >= grace {
            guardian.order(&Order::Kill);
        }
        forward_next_signal(guardian);
    }
}
