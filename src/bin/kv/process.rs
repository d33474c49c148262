//! The command of `kv lock` as a child process, and the signals that are passed on to it.
//!
//! The command gets a process group of its own, so that a signal also reaches what it has started.
//! In the foreground of a terminal it stays in the group of `kv`: another group could not read
//! from the terminal. There, what the command has started gets a signal once its parent has ended.
//!
//! Other commands of `kv` only say their [`LastWords`] when a signal ends them.

#![allow(unsafe_code, reason = "the standard library sends no signal other than SIGKILL")]

use libc::{SIGCHLD, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, c_int, pid_t};
use paxos_runtime::platform;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::sync::OnceLock;
use std::sync::mpsc::{self, Receiver};
use std::{future, mem, ptr, thread};
use tokio::signal::unix::{SignalKind, signal};

const PASSED_ON: [c_int; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];

fn is_ignored(signal: c_int) -> bool {
    // SAFETY: zeros are a valid `sigaction`, and without a new action the call only fills it in.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(signal, ptr::null(), &mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Catches SIGCHLD and the signals that are passed on. One that is ignored, as under `nohup`, stays
/// ignored for the command, too.
pub(crate) fn signals() -> io::Result<Receiver<c_int>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    // `tokio` would call the handler of `end_on_signals`, too.
    handle_endings(libc::SIG_DFL);
    let (sender, receiver) = mpsc::sync_channel(64);
    for number in PASSED_ON.into_iter().filter(|number| !is_ignored(*number)).chain([SIGCHLD]) {
        let _entered = runtime.enter();
        let mut arrivals = signal(SignalKind::from_raw(number))?;
        let sender = sender.clone();
        runtime.spawn(async move { while arrivals.recv().await.is_some() && sender.send(number).is_ok() {} });
    }
    thread::Builder::new().spawn(move || runtime.block_on(future::pending::<()>()))?;
    Ok(receiver)
}

/// Returns whether any process got the signal.
fn send(id: pid_t, signal: c_int) -> bool {
    // SAFETY: the call touches no memory.
    unsafe { libc::kill(id, signal) == 0 }
}

pub(crate) struct Process {
    id: pid_t,
    status: Option<ExitStatus>,
    has_own_group: bool,
    /// The last signal that has asked the command to end.
    ending: Option<c_int>,
    /// The processes that the command has left outside its own group, and that still run.
    orphans: Vec<pid_t>,
}

impl Process {
    /// Starts the command. On Linux it is killed if the calling thread ends.
    pub(crate) fn spawn(mut command: Command) -> io::Result<Process> {
        // SAFETY: these calls only read the state of the process.
        let has_own_group = (0..3).all(|descriptor| unsafe { libc::tcgetpgrp(descriptor) != libc::getpgrp() });
        if has_own_group {
            command.process_group(0);
        }
        platform::kill_with_parent(&mut command);
        // A zombie would stay in the group for good where the first process reaps none.
        platform::adopt_orphans();
        let id = command.spawn()?.id() as pid_t;
        Ok(Process { id, status: None, has_own_group, ending: None, orphans: Vec::new() })
    }

    /// Sends a signal to the command, or to its group.
    pub(crate) fn signal(&mut self, signal: c_int) {
        self.ending = matches!(signal, SIGHUP | SIGINT | SIGQUIT | SIGTERM | SIGKILL).then_some(signal).or(self.ending);
        let own = if self.has_own_group { Some(-self.id) } else { self.status.is_none().then_some(self.id) };
        own.iter().chain(&self.orphans).for_each(|id| _ = send(*id, signal));
    }

    /// Passes on a signal that `kv` got. A terminal sends those of its keys to the command itself.
    pub(crate) fn pass_on(&mut self, signal: c_int) {
        if self.has_own_group || !matches!(signal, SIGINT | SIGQUIT) {
            self.signal(signal);
        } else {
            self.ending = Some(signal);
        }
    }

    fn reap(&mut self) -> io::Result<()> {
        loop {
            let mut status = 0;
            // SAFETY: the call writes one integer.
            match unsafe { libc::waitpid(-1, &mut status, libc::WNOHANG) } {
                -1 if self.status.is_none() => return Err(io::Error::last_os_error()),
                ..=0 => return Ok(()),
                id if id == self.id => _ = self.status.get_or_insert(ExitStatus::from_raw(status)),
                id => self.orphans.retain(|orphan| *orphan != id),
            }
        }
    }

    /// The exit status, once the command has ended. If a signal has ended it, all that it has
    /// started must have ended, too: a script dies at once, and its service may take its time.
    pub(crate) fn status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.reap()?;
        let Some(signal) = self.status.and_then(|status| self.ending.or(status.signal())) else {
            return Ok(self.status);
        };
        let has_group = self.has_own_group && send(-self.id, 0);
        let known = mem::replace(&mut self.orphans, platform::children(if self.has_own_group { self.id } else { -1 }));
        if matches!(signal, SIGHUP | SIGTERM | SIGKILL) || self.has_own_group && self.ending.is_some() {
            self.orphans.iter().filter(|id| !known.contains(id)).for_each(|id| _ = send(*id, signal));
        }
        Ok(self.status.filter(|_| !has_group && self.orphans.is_empty()))
    }

    /// Whether the command itself has ended.
    pub(crate) fn has_exited(&self) -> bool {
        self.status.is_some()
    }

    /// Kills what is left.
    pub(crate) fn kill(&mut self) {
        self.signal(SIGKILL);
        if self.status.is_none() {
            // The command may have left its group.
            send(self.id, SIGKILL);
        }
    }
}

const ENDING: [c_int; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];
static LAST_WORDS: OnceLock<String> = OnceLock::new();

/// Ends the process as `signal` does by default.
extern "C" fn end(signal: c_int) {
    // SAFETY: a signal handler may make these calls.
    unsafe {
        if libc::getpid() == 1 {
            libc::_exit(128 + signal);
        }
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

/// Lets a signal end this process also if it is the first of a container. The kernel drops those
/// for which that has no handler.
pub(crate) fn end_on_signals() {
    let is_first = std::process::id() == 1;
    handle_endings(if is_first { end as extern "C" fn(c_int) as libc::sighandler_t } else { libc::SIG_DFL });
}

/// While it exists, a signal that ends the process first prints a line.
pub(crate) struct LastWords;

impl LastWords {
    /// Only the first `line` of a process counts.
    pub(crate) fn are(line: String) -> LastWords {
        extern "C" fn say(signal: c_int) {
            let line = LAST_WORDS.get().map_or("", String::as_str);
            // SAFETY: a signal handler may make this call, and the line is never freed.
            unsafe { libc::write(2, line.as_ptr().cast(), line.len()) };
            end(signal);
        }
        LAST_WORDS.get_or_init(|| line);
        handle_endings(say as extern "C" fn(c_int) as libc::sighandler_t);
        LastWords
    }
}

impl Drop for LastWords {
    fn drop(&mut self) {
        end_on_signals();
    }
}

fn handle_endings(handler: libc::sighandler_t) {
    for signal in ENDING.into_iter().filter(|signal| !is_ignored(*signal)) {
        // SAFETY: the handler is the default, or a function that is safe in a signal.
        unsafe { libc::signal(signal, handler) };
    }
}
