//! `kv watch`: prints an entry whenever it changes, or every event of some keys.

use super::output::{self, ErrorExit, PrintOutcome};
use super::records;
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use paxos_client::watch::{Polled, Poller};
use paxos_client::{Error, HistoryError, Keys, Store};
use std::thread;
use std::time::Duration;

/// The pause after a response without a change. It prevents a busy loop if a proxy answers
/// immediately.
const PAUSE_AFTER_UNCHANGED_POLL: Duration = Duration::from_millis(20);
/// The longest pause while no node answers.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Prints the current entry of `key`. Prints it again whenever it changes, and after the cluster
/// has been restored from a backup. Returns when the reader of the standard output has closed the
/// pipe.
pub(crate) fn watch_entry(client: &Client, key: &str) -> Result<(), Failure> {
    let mut poller = Poller::new(key);
    // Do not retry the first poll: if no node answers it, the endpoints are probably wrong.
    let mut polled = Ok(poller.poll(client)?);
    let mut pause = PAUSE_AFTER_UNCHANGED_POLL;
    loop {
        match polled {
            Ok(Polled::Changed(entry)) => {
                if let PrintOutcome::PipeClosed = output::print(&entry.to_string())? {
                    return Ok(());
                }
                pause = PAUSE_AFTER_UNCHANGED_POLL;
                polled = poller.poll(client);
                continue;
            }
            Ok(Polled::Restored(why)) => {
                output::print_to_stderr(&format!("{why}; the watch continues by printing the key's current entry"));
                pause = PAUSE_AFTER_UNCHANGED_POLL;
            }
            Ok(_) => pause = PAUSE_AFTER_UNCHANGED_POLL,
            Err(Failure::Refused(why) | Failure::Unknown(why) | Failure::SessionLost(why)) => {
                if pause == PAUSE_AFTER_UNCHANGED_POLL {
                    output::print_to_stderr(&format!("no node answers, retrying the watch: {why}"));
                }
                pause = (2 * pause).min(RETRY_PAUSE_MAX);
            }
            Err(other @ (Failure::Declined(_) | Failure::Usage(_) | Failure::Conflict(_))) => return Err(other),
        }
        // Check for a closed pipe now, since the next change may not come for a long time.
        if output::is_stdout_closed() {
            return Ok(());
        }
        thread::park_timeout(pause);
        polled = poller.poll(client);
    }
}

/// Prints every change of `keys` from `revision` on. With `previous`, each event includes the key's
/// previous record. Returns when the reader of the standard output has closed the pipe.
pub(crate) fn watch_events(store: &Store, keys: &Keys, revision: i64, previous: bool) -> Result<(), ErrorExit> {
    let mut changes = store.watch_keys(keys, revision, previous)?;
    let mut is_waiting = false;
    while !output::is_stdout_closed() {
        match changes.poll() {
            Ok(change) => {
                is_waiting = false;
                let events = change.iter().flat_map(|change| &change.events);
                let lines: Vec<String> = events.map(|event| records::event_to_json(event).to_string()).collect();
                output::print_lines(lines.iter().map(String::as_str))?;
            }
            Err(HistoryError::Failed(Error::NotDone(why))) => {
                if !std::mem::replace(&mut is_waiting, true) {
                    output::print_to_stderr(&format!("no node answers, retrying the watch: {why}"));
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
