//! `kv watch`: prints an entry whenever it changes, for as long as it runs.

use super::output::{self, Printed};
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use serde_json::Value;
use std::thread;
use std::time::Duration;

/// The long-poll timeout, in milliseconds. It also bounds the wait for a hung node.
const POLL_MS: u32 = 2000;
/// The pause after a response without a change. It prevents a busy loop if a proxy answers
/// immediately.
const PAUSE: Duration = Duration::from_millis(20);
/// The longest pause while no node answers.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Prints the entry of a key now, and whenever its version rises. Each poll is a linearizable read,
/// so it returns the newest entry whichever node answers. Returns when the reader of the standard
/// output has closed it.
pub(crate) fn watch(client: &Client, key: &str) -> Result<(), Failure> {
    let mut entry = client.read(client.key_request("GET", key))?;
    let mut pause = PAUSE;
    loop {
        if let Printed::NobodyReads = output::print(&entry.to_string())? {
            return Ok(());
        }
        let ver = entry["ver"].as_u64().unwrap_or_default();
        entry = loop {
            let mut request = client.key_request("GET", key);
            request.add_parameter(&format!("wait_ver_gt={ver}"));
            request.timeout_ms = client.timeout_ms.min(POLL_MS);
            match client.poll(request) {
                Ok(next) if is_later(&next, ver) => break next,
                Ok(_) => pause = PAUSE,
                Err(Failure::Refused(why) | Failure::Unknown(why) | Failure::SessionLost(why)) => {
                    if pause == PAUSE {
                        output::note(&format!("no node answers, trying on: {why}"));
                    }
                    pause = (2 * pause).min(PAUSE_MAX);
                }
                Err(other @ (Failure::Declined(_) | Failure::Usage(_) | Failure::Conflict(_))) => return Err(other),
            }
            // The next change may be far away.
            if output::nobody_reads() {
                return Ok(());
            }
            thread::park_timeout(pause);
        };
        pause = PAUSE;
    }
}

fn is_later(entry: &Value, ver: u64) -> bool {
    entry["ver"].as_u64().is_some_and(|later| later > ver)
}
