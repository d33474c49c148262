//! The guardian: a second process of `kv lock`, which ends the command if `kv` is killed.
//!
//! A killed process can do nothing, and the kernel would kill only its direct child. So the
//! guardian runs the command, and adopts every descendant that loses its parent. It takes its
//! orders from `kv` over a socket. If the socket closes without [`Order::Leave`], it kills all its
//! descendants. If the guardian is killed instead, `kv` inherits them and does the same.

#![allow(unsafe_code, reason = "the standard library cannot fork")]

use super::process::{self, SupervisedProcess};
use libc::{SIGCHLD, c_int, pid_t};
use paxos_runtime::platform;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::mem;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::time::Duration;

/// How often the guardian looks for processes that have ended, if no signal tells it.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A message from `kv` to its guardian.
#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    /// Start the command with these additional environment variables.
    Start(Vec<(String, String)>),
    /// Pass on this signal, which `kv` has received.
    Forward(c_int),
    /// Send SIGTERM to the command.
    Terminate,
    /// Send SIGKILL to the command.
    Kill,
    /// The command has ended under the lock. What it has left in the background may go on.
    Leave,
}

/// A message from the guardian to `kv`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Report {
    /// The command runs, or is about to.
    Runs,
    /// The command could not be started.
    CannotRun { is_missing: bool, why: String },
    /// The command has exited, but the lock must be held for its descendants.
    Lingers,
    /// The command has ended with this status of `waitpid`.
    Ended(c_int),
}

/// One end of the socket. Each message is a line of JSON.
struct Channel {
    socket: BufReader<UnixStream>,
    /// The part of the next message that has arrived.
    line: Vec<u8>,
}

impl Channel {
    fn new(socket: UnixStream) -> Channel {
        Channel { socket: BufReader::new(socket), line: Vec::new() }
    }

    fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        self.socket.get_mut().write_all(&line)
    }

    /// Returns `None` if no whole message arrives in time, or a signal arrives first. Fails once
    /// the other process has ended.
    fn receive<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let mut arrived = match self.socket.fill_buf() {
            Ok([]) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "its guardian process has ended")),
            Ok(arrived) => arrived,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return Ok(None),
            Err(error) => return Err(error),
        };
        let length = arrived.read_until(b'\n', &mut self.line)?;
        self.socket.consume(length);
        if !self.line.ends_with(b"\n") {
            return Ok(None);
        }
        Ok(Some(serde_json::from_slice(&mem::take(&mut self.line))?))
    }
}

/// The handle by which `kv` controls its guardian. Dropping it kills what is left of the command,
/// unless [`Order::Leave`] was sent.
pub(crate) struct Guardian {
    id: pid_t,
    channel: Channel,
    latest: Report,
    has_started: bool,
}

impl Guardian {
    /// Creates the guardian of `command`, which waits for [`Order::Start`].
    ///
    /// # Safety
    ///
    /// This process must have only one thread.
    pub(crate) unsafe fn fork(command: &[OsString]) -> io::Result<Guardian> {
        let (own, other) = UnixStream::pair()?;
        own.set_nonblocking(true)?;
        other.set_read_timeout(Some(POLL_INTERVAL))?;
        platform::adopt_orphans();
        let parent = std::process::id() as pid_t;
        // SAFETY: no other thread can hold a lock, so the child may run any code.
        match unsafe { libc::fork() } {
            -1 => Err(io::Error::last_os_error()),
            0 => {
                drop(own);
                if guard(command, &mut Channel::new(other), parent).is_err() {
                    process::kill_descendants();
                }
                std::process::exit(0)
            }
            id => Ok(Guardian { id, channel: Channel::new(own), latest: Report::Runs, has_started: false }),
        }
    }

    /// Sends an order. If the guardian has ended, the next [`Guardian::poll`] says so.
    pub(crate) fn order(&mut self, order: &Order) {
        self.has_started |= matches!(order, Order::Start(_));
        // A long message may not fit into the socket's buffer at once.
        let _ = self.channel.socket.get_ref().set_nonblocking(false);
        let _ = self.channel.send(order);
        let _ = self.channel.socket.get_ref().set_nonblocking(true);
    }

    /// Returns the latest report without waiting. SIGCHLD announces a new one.
    pub(crate) fn poll(&mut self) -> io::Result<&Report> {
        while let Some(report) = self.channel.receive()? {
            self.latest = report;
        }
        Ok(&self.latest)
    }
}

impl Drop for Guardian {
    fn drop(&mut self) {
        let _ = self.channel.socket.get_ref().shutdown(std::net::Shutdown::Both);
        let mut status = 0;
        // SAFETY: `waitpid` writes only to `status`, which is a valid integer.
        while unsafe { libc::waitpid(self.id, &mut status, 0) } == -1
            && io::Error::last_os_error().kind() == ErrorKind::Interrupted
        {}
        if self.has_started && !ExitStatus::from_raw(status).success() {
            process::kill_descendants();
        }
    }
}

/// The life of the guardian. Fails if `kv` ends without [`Order::Leave`].
fn guard(words: &[OsString], channel: &mut Channel, kv: pid_t) -> io::Result<()> {
    process::survive_forwarded_signals();
    platform::set_process_name(c"lock-guardian");
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    loop {
        if let Some(Order::Start(variables)) = channel.receive()? {
            command.envs(variables);
            break;
        }
    }
    let tell = |channel: &mut Channel, report: &Report| {
        channel.send(report).map(|()| _ = process::send_signal_to(kv, SIGCHLD))
    };
    let mut job = match SupervisedProcess::spawn(command) {
        Ok(job) => job,
        Err(error) => {
            let is_missing = error.kind() == ErrorKind::NotFound;
            tell(channel, &Report::CannotRun { is_missing, why: error.to_string() })?;
            // Stay until `kv` has read the report, and closes the socket.
            loop {
                channel.receive::<Order>()?;
            }
        }
    };
    let mut reported = Report::Runs;
    let mut supervise = || loop {
        match channel.receive()? {
            Some(Order::Forward(signal)) => job.forward_signal(signal),
            Some(Order::Terminate) => job.send_signal(libc::SIGTERM),
            Some(Order::Kill) => job.kill(),
            Some(Order::Leave) => return Ok(()),
            Some(Order::Start(_)) | None => {}
        }
        if matches!(reported, Report::Ended(_)) {
            continue;
        }
        let report = match job.poll_exit_status()? {
            Some(status) => Report::Ended(status.into_raw()),
            None if job.has_exited() => Report::Lingers,
            None => Report::Runs,
        };
        if report != reported {
            tell(channel, &report)?;
            reported = report;
        }
    };
    let ended: io::Result<()> = supervise();
    if ended.is_err() && !matches!(reported, Report::Ended(_)) {
        // The command's process group goes first, all at once.
        job.kill();
    }
    ended
}
