//! Records what happens in a run: faults, the operator's steps, the nodes' logs, counts and
//! violations.

use super::rules::Violation;
use super::system;
use parking_lot::{Mutex, MutexGuard};
use paxos_runtime::host;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::{io, panic};
use tracing_subscriber::EnvFilter;

/// Longer lines are cut off, because a state can take megabytes.
const LINE_CHARS_MAX: usize = 6000;

/// A process has one run, and its log and its panic hook are global too.
static JOURNAL: Mutex<Journal> = Mutex::new(Journal::new());

pub(super) struct Journal {
    pub(super) lines: Vec<String>,
    pub(super) counts: BTreeMap<String, u64>,
    pub(super) violations: Vec<Violation>,
    /// How many lines there were at the first violation.
    pub(super) failed_at_line: Option<usize>,
}

impl Journal {
    const fn new() -> Journal {
        Journal { lines: Vec::new(), counts: BTreeMap::new(), violations: Vec::new(), failed_at_line: None }
    }
}

fn journal() -> MutexGuard<'static, Journal> {
    JOURNAL.lock()
}

pub(super) fn take() -> Journal {
    std::mem::replace(&mut journal(), Journal::new())
}

/// Adds a line to the history.
pub(super) fn note(what: impl Display) {
    let line = format!("{:9.3} s  {:.LINE_CHARS_MAX$}", system::elapsed_in_run().as_secs_f64(), what.to_string());
    journal().lines.push(line);
}

pub(super) fn count(what: &str) {
    add(what, 1);
}

pub(super) fn add(what: &str, count: u64) {
    *journal().counts.entry(what.into()).or_default() += count;
}

/// Records that `rule` is broken. Only the first such case is kept.
pub(super) fn violate(rule: &str, why: impl Display) {
    if journal().violations.iter().any(|known| known.rule == rule) {
        return;
    }
    let why = format!("{:.LINE_CHARS_MAX$}", why.to_string());
    let violation = Violation { rule: rule.into(), why };
    note(&violation);
    let mut journal = journal();
    journal.violations.push(violation);
    if journal.failed_at_line.is_none() {
        journal.failed_at_line = Some(journal.lines.len());
    }
}

/// Returns the first line of the history that contains `phrase`.
pub(super) fn find_line(phrase: &str) -> Option<String> {
    journal().lines.iter().find(|line| line.contains(phrase)).cloned()
}

pub(super) fn line_count() -> usize {
    journal().lines.len()
}

/// Whether a node on `machine` has logged `phrase` after the first `count` lines of the history.
pub(super) fn has_logged_since(count: usize, machine: usize, phrase: &str) -> bool {
    journal().lines[count..].iter().any(|line| line.contains(phrase) && line.contains(&format!(" s  m{machine} ")))
}

pub(super) fn has_failed() -> bool {
    journal().failed_at_line.is_some()
}

/// Writes the log of the current simulated machine into the history.
struct NodeLog;

impl io::Write for NodeLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let address = host::simulated().map(|host| host.address());
        let name = if let Some(IpAddr::V4(address)) = address { address.octets()[3] - 1 } else { u8::MAX };
        note(format_args!("m{name} {}", String::from_utf8_lossy(line).trim()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends the nodes' logs to the history, and makes every panic a violation.
pub(super) fn capture_logs_and_panics() {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,paxos::audit=off"));
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| NodeLog);
    subscriber.without_time().with_target(false).with_ansi(false).init();
    panic::set_hook(Box::new(|panic| violate(super::rules::STAYS_UP, panic.to_string().replace('\n', " "))));
}
