//! `kv lock`: runs a command while it holds a lock.
//!
//! If `kv` cannot renew the lock's lease in time, the command gets SIGTERM while part of the TTL is
//! still left, and SIGKILL at the earliest time the lease can expire. So the command never runs at
//! the same time as the next lock holder's command, unless `kv` itself is paused.

#![allow(clippy::disallowed_methods, reason = "the validity of a lease depends on the clock")]

use super::cli::LockArguments;
use super::output::{self, ErrorExit};
use super::process::{self, SupervisedProcess};
use libc::{SIGCHLD, SIGKILL, SIGTERM, c_int};
use paxos_client::{Lock, Store};
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::sync::mpsc::Receiver;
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
/// How often the lock's remaining time is checked.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long the command's child processes may outlive it before `kv` prints that it is still
/// holding the lock for them.
const LINGERING_CHILDREN_NOTICE_DELAY: Duration = Duration::from_secs(2);

fn exit_status_for_signal(signal: c_int) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

pub(crate) fn run(store: &Store, task: &LockArguments) -> Result<(), ErrorExit> {
    let name = &task.name;
    let signals = process::catch_signals().map_err(|error| {
        ErrorExit::new(
            EXIT_LOCK_FAILED,
            format!("cannot install the handlers that forward signals to the command: {error}"),
        )
    })?;
    let lock = acquire_lock(store, task, &signals)?;
    let mut command = Command::new(&task.command[0]);
    command
        .args(&task.command[1..])
        .env("PAXOS_LOCK_KEY", lock.key())
        .env("PAXOS_LOCK_TOKEN", lock.token().to_string())
        .env("PAXOS_LOCK_LEASE", lock.lease().to_string());
    let mut process = SupervisedProcess::spawn(command).map_err(|error| {
        let status = if error.kind() == ErrorKind::NotFound { EXIT_COMMAND_NOT_FOUND } else { EXIT_CANNOT_RUN };
        ErrorExit::new(status, format!("cannot run {}: {error}", task.command[0].display()))
    })?;
    let status = match supervise_command(&mut process, &lock, &signals) {
        Ok(Some(status)) => status,
        Ok(None) => {
            return Err(ErrorExit::new(
                EXIT_LOCK_LOST,
                format!("the lock {name} may be lost, so the command was terminated"),
            ));
        }
        Err(error) => {
            process.send_signal(SIGKILL);
            return Err(ErrorExit::new(
                EXIT_LOCK_LOST,
                format!("the command was killed, since `kv lock` could not wait for its exit status: {error}"),
            ));
        }
    };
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

/// Forwards signals to the command until it exits, and returns its status. Returns `None` if the
/// command had to be terminated because the lock may be lost.
fn supervise_command(
    process: &mut SupervisedProcess,
    lock: &Lock,
    signals: &Receiver<c_int>,
) -> io::Result<Option<ExitStatus>> {
    let grace = lock.ttl() / KILL_GRACE_PERIOD_TTL_DIVISOR;
    let forward_next_signal = |process: &mut SupervisedProcess| {
        if let Some(signal) = signals.recv_timeout(LOCK_CHECK_INTERVAL).ok().filter(|signal| *signal != SIGCHLD) {
            process.forward_signal(signal);
        }
    };
    let mut exited_at = None;
    let mut has_noted = false;
    loop {
        if let Some(status) = process.poll_exit_status()? {
            return Ok(Some(status));
        }
        if process.has_exited()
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
        forward_next_signal(process);
    }
    let terminated_at = Instant::now();
    process.send_signal(SIGTERM);
    // Limit the wait, since `kv` may lack the permission to signal another user's process.
    while process.poll_exit_status()?.is_none() && !(process.has_exited() && terminated_at.elapsed() > 2 * grace) {
        if terminated_at.elapsed() >= grace {
            process.kill();
        }
        forward_next_signal(process);
    }
    Ok(None)
}
