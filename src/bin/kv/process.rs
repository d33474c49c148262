//! Runs the command of `kv lock` as a child of the [guardian](super::guardian), and forwards
//! signals to it.
//!
//! The command gets its own process group, so that a signal also reaches its descendants. But if
//! `kv` runs in the foreground of a terminal, the command stays in the group of `kv`, since another
//! group could not read from the terminal. Each descendant is then signalled separately, once its
//! parent has exited.
//!
//! The other commands of `kv` only print their [`InterruptMessageGuard`] when a signal ends them.

#![allow(unsafe_code, reason = "the standard library sends no signal other than SIGKILL")]

use libc::{SIGCHLD, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, c_int, pid_t};
use paxos_runtime::platform;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::sync::OnceLock;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{future, mem, ptr, thread};
use tokio::signal::unix::{SignalKind, signal};

const FORWARDED_SIGNALS: [c_int; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];
/// How often [`kill_descendants`] looks for processes that are left, and the pause before it does.
/// A process that waits for a device outlives SIGKILL, but runs no more code.
const KILL_ROUNDS_MAX: usize = 200;
const KILL_ROUND_PAUSE: Duration = Duration::from_millis(5);

fn is_signal_ignored(signal: c_int) -> bool {
    // SAFETY: all zeros are a valid `sigaction` struct. With a null pointer as the new action,
    // `libc::sigaction` only writes the current action into `action`.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(signal, ptr::null(), &mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Catches SIGCHLD and the [`FORWARDED_SIGNALS`], and returns a channel that receives their
/// numbers. A signal that `kv` was started to ignore, as under `nohup`, is not caught, so the
/// command ignores it, too.
pub(crate) fn catch_signals() -> io::Result<Receiver<c_int>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    // Remove the handler of `exit_on_termination_signals` first, or `tokio` would call it, too.
    set_termination_handler(libc::SIG_DFL);
    let (sender, receiver) = mpsc::sync_channel(64);
    for number in FORWARDED_SIGNALS.into_iter().filter(|number| !is_signal_ignored(*number)).chain([SIGCHLD]) {
        let _entered = runtime.enter();
        let mut arrivals = signal(SignalKind::from_raw(number))?;
        let sender = sender.clone();
        runtime.spawn(async move { while arrivals.recv().await.is_some() && sender.send(number).is_ok() {} });
    }
    thread::Builder::new().spawn(move || runtime.block_on(future::pending::<()>()))?;
    Ok(receiver)
}

/// Keeps the [`FORWARDED_SIGNALS`] from ending this process, without making its children ignore
/// them. They and SIGCHLD then only interrupt a read that has a timeout.
pub(crate) fn survive_forwarded_signals() {
    extern "C" fn do_nothing(_: c_int) {}
    for number in FORWARDED_SIGNALS.into_iter().filter(|number| !is_signal_ignored(*number)).chain([SIGCHLD]) {
        // SAFETY: an empty function is async-signal-safe.
        unsafe { libc::signal(number, do_nothing as extern "C" fn(c_int) as libc::sighandler_t) };
    }
}

/// Kills every descendant of this process that it may signal, whatever its group or session.
pub(crate) fn kill_descendants() {
    for _ in 0..KILL_ROUNDS_MAX {
        // Parents come first, so that no script goes on to its next command.
        if platform::descendants().into_iter().filter(|id| send_signal_to(*id, SIGKILL)).count() == 0 {
            return;
        }
        thread::park_timeout(KILL_ROUND_PAUSE);
        // SAFETY: `waitpid` accepts a null pointer for the status.
        while unsafe { libc::waitpid(-1, ptr::null_mut(), libc::WNOHANG) } > 0 {}
    }
}

/// Sends `signal` to a process, or to a group if `id` is negative. Returns whether any process
/// received it.
pub(crate) fn send_signal_to(id: pid_t, signal: c_int) -> bool {
    // SAFETY: `kill` takes no pointers, and touches no memory of this process.
    unsafe { libc::kill(id, signal) == 0 }
}

/// The running command of `kv lock`, together with its descendants.
pub(crate) struct SupervisedProcess {
    id: pid_t,
    status: Option<ExitStatus>,
    has_own_group: bool,
    /// The session in which the command was started.
    session: pid_t,
    /// The most recent signal that asked the command to terminate.
    termination_signal: Option<c_int>,
    /// The command's orphaned descendants that are still running outside its process group.
    orphans: Vec<pid_t>,
}

impl SupervisedProcess {
    /// Starts the command, and takes this process out of the group of `kv`, so that it survives a
    /// SIGKILL to that group. On Linux the command is killed if the calling thread ends.
    pub(crate) fn spawn(mut command: Command) -> io::Result<SupervisedProcess> {
        // SAFETY: `tcgetpgrp` and `getpgrp` take no pointers, and only read the state of the
        // process.
        let has_own_group = (0..3).all(|descriptor| unsafe { libc::tcgetpgrp(descriptor) != libc::getpgrp() });
        if has_own_group {
            command.process_group(0);
        }
        platform::kill_with_parent(&mut command);
        // Become the parent of the command's orphaned descendants, to find and to reap them.
        // Otherwise process 1 would inherit them, and if it did not reap them, a zombie would stay
        // in the command's process group forever.
        platform::adopt_orphans();
        let id = command.spawn()?.id() as pid_t;
        // A parent in another group of the same session would let the terminal stop the group of
        // `kv`, even if there is no shell to continue it. So leave the session in that case.
        // SAFETY: the calls take no pointers, and touch no memory of this process.
        let session = unsafe {
            let session = libc::getsid(0);
            _ = if has_own_group { libc::setpgid(0, 0) } else { libc::setsid() };
            session
        };
        Ok(SupervisedProcess {
            id,
            status: None,
            has_own_group,
            session,
            termination_signal: None,
            orphans: Vec::new(),
        })
    }

    /// Sends `signal` to the command, or to its process group if it has its own, and to its known
    /// orphaned descendants.
    pub(crate) fn send_signal(&mut self, signal: c_int) {
        self.termination_signal = matches!(signal, SIGHUP | SIGINT | SIGQUIT | SIGTERM | SIGKILL)
            .then_some(signal)
            .or(self.termination_signal);
        let own = if self.has_own_group { Some(-self.id) } else { self.status.is_none().then_some(self.id) };
        own.iter().chain(&self.orphans).for_each(|id| _ = send_signal_to(*id, signal));
    }

    /// Forwards a signal that `kv` received. A terminal sends SIGINT and SIGQUIT to the command
    /// directly, so those are not sent twice.
    pub(crate) fn forward_signal(&mut self, signal: c_int) {
        if self.has_own_group || !matches!(signal, SIGINT | SIGQUIT) {
            self.send_signal(signal);
        } else {
            self.termination_signal = Some(signal);
        }
    }

    fn reap(&mut self) -> io::Result<()> {
        loop {
            let mut status = 0;
            // SAFETY: `waitpid` writes only to `status`, which is a valid integer.
            match unsafe { libc::waitpid(-1, &mut status, libc::WNOHANG) } {
                -1 if self.status.is_none() => return Err(io::Error::last_os_error()),
                ..=0 => return Ok(()),
                id if id == self.id => _ = self.status.get_or_insert(ExitStatus::from_raw(status)),
                id => self.orphans.retain(|orphan| *orphan != id),
            }
        }
    }

    /// Returns the command's exit status, or `None` while it runs. If the command was asked to
    /// terminate, or died from a signal, this also returns `None` until all its descendants have
    /// exited: a script dies at once, but a service that it started may take longer.
    pub(crate) fn poll_exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.reap()?;
        let Some(signal) = self.status.and_then(|status| self.termination_signal.or(status.signal())) else {
            return Ok(self.status);
        };
        let has_group = self.has_own_group && send_signal_to(-self.id, 0);
        let known = mem::replace(
            &mut self.orphans,
            platform::children_outside_group(self.session, if self.has_own_group { self.id } else { -1 }),
        );
        if matches!(signal, SIGHUP | SIGTERM | SIGKILL) || self.has_own_group && self.termination_signal.is_some() {
            self.orphans.iter().filter(|id| !known.contains(id)).for_each(|id| _ = send_signal_to(*id, signal));
        }
        Ok(self.status.filter(|_| !has_group && self.orphans.is_empty()))
    }

    /// Returns whether the command itself has exited, regardless of its descendants.
    pub(crate) fn has_exited(&self) -> bool {
        self.status.is_some()
    }

    /// Kills the command and its remaining descendants.
    pub(crate) fn kill(&mut self) {
        self.send_signal(SIGKILL);
        if self.status.is_none() {
            // Also kill the command by its own process ID, since it may have left its process
            // group.
            send_signal_to(self.id, SIGKILL);
        }
    }
}

const TERMINATION_SIGNALS: [c_int; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
static INTERRUPT_MESSAGE: OnceLock<String> = OnceLock::new();

/// Ends the process as `signal` does by default.
extern "C" fn exit_by_signal(signal: c_int) {
    // SAFETY: `getpid`, `_exit`, `signal` and `raise` are async-signal-safe.
    unsafe {
        if libc::getpid() == 1 {
            libc::_exit(128 + signal);
        }
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

/// Makes termination signals end this process even if it is process 1 of a container. The kernel
/// drops signals for which process 1 has no handler.
pub(crate) fn exit_on_termination_signals() {
    let is_process_1 = std::process::id() == 1;
    set_termination_handler(if is_process_1 {
        exit_by_signal as extern "C" fn(c_int) as libc::sighandler_t
    } else {
        libc::SIG_DFL
    });
}

/// A guard that makes a termination signal print a message before it ends the process.
pub(crate) struct InterruptMessageGuard;

impl InterruptMessageGuard {
    /// Installs signal handlers that print `line` and then end the process. The line can be set
    /// only once: later calls keep the `line` of the first call.
    pub(crate) fn install(line: String) -> InterruptMessageGuard {
        extern "C" fn print_and_exit(signal: c_int) {
            let line = INTERRUPT_MESSAGE.get().map_or("", String::as_str);
            // SAFETY: `write` is async-signal-safe, and `line` is static, so it is never freed.
            unsafe { libc::write(2, line.as_ptr().cast(), line.len()) };
            exit_by_signal(signal);
        }
        INTERRUPT_MESSAGE.get_or_init(|| line);
        set_termination_handler(print_and_exit as extern "C" fn(c_int) as libc::sighandler_t);
        InterruptMessageGuard
    }
}

impl Drop for InterruptMessageGuard {
    fn drop(&mut self) {
        exit_on_termination_signals();
    }
}

fn set_termination_handler(handler: libc::sighandler_t) {
    for signal in TERMINATION_SIGNALS.into_iter().filter(|signal| !is_signal_ignored(*signal)) {
        // SAFETY: every caller passes `SIG_DFL` or an async-signal-safe function as `handler`.
        unsafe { libc::signal(signal, handler) };
    }
}
