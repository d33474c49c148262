//! Watches one key by long polling, and detects when the cluster was restored or rebuilt.
//!
//! Each poll is a linearizable read. So within one cluster, a key's version never decreases, and
//! the same version always has the same value. A restored or rebuilt cluster can break both rules.
//! From feature level 1 on, such a cluster also has a different ID, which reveals it even if the
//! key's entry breaks neither rule.

use crate::answer::Failure;
use crate::nodes::{Answer, Client};
use serde_json::Value;

/// How long a node may wait for a change, in milliseconds. This also limits how long the client
/// waits for a hung node.
const POLL_TIMEOUT_MS: u32 = 2000;

/// The result of one poll.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Polled {
    /// The key's entry, from the first poll or after a change.
    Changed(Value),
    /// The poll timed out without a change.
    Unchanged,
    /// The cluster was restored or rebuilt; the text describes the evidence. The next poll returns
    /// the key's current entry.
    Restored(String),
}

/// Polls one key for changes, and remembers what it has seen.
#[derive(Debug)]
pub struct Poller {
    key: String,
    /// The entry that was returned last.
    seen: Option<Value>,
    /// The cluster's ID, once a node has reported it.
    cluster: Option<String>,
}

impl Poller {
    /// Creates a poller for `key`.
    pub fn new(key: &str) -> Poller {
        Poller { key: key.into(), seen: None, cluster: None }
    }

    /// Reads the entry. Unless this is the first poll, the node waits a while for a change.
    pub fn poll(&mut self, client: &Client) -> Result<Polled, Failure> {
        let mut request = client.key_request("GET", &self.key);
        if let Some(seen) = &self.seen {
            request.add_parameter(&format!("wait_ver_gt={}", seen["ver"]));
            request.timeout_ms = client.timeout_ms.min(POLL_TIMEOUT_MS);
        }
        let Answer { body: entry, cluster } = client.read_with_cluster(request, self.seen.is_some())?;
        let Some(seen) = self.seen.take() else {
            self.seen = Some(entry.clone());
            self.cluster = cluster;
            return Ok(Polled::Changed(entry));
        };
        let evidence = match (&self.cluster, &cluster) {
            (Some(before), Some(now)) if before != now => Some(format!("its ID was {before}, and is {now}")),
            _ => find_contradiction(&seen, &entry),
        };
        if let Some(evidence) = evidence {
            return Ok(Polled::Restored(format!("the cluster was restored or rebuilt: {evidence}")));
        }
        // A proxy may drop the header with the ID, so keep the known one.
        self.cluster = cluster.or(self.cluster.take());
        self.seen = Some(entry.clone());
        Ok(if entry == seen { Polled::Unchanged } else { Polled::Changed(entry) })
    }
}

/// Explains why `entry` cannot follow `seen` within one cluster. Returns `None` if it can.
fn find_contradiction(seen: &Value, entry: &Value) -> Option<String> {
    /// The highest version. Deleting a key that has this version does not change the version.
    const VERSION_MAX: u64 = (1 << 53) - 1;
    let before = seen["ver"].as_u64()?;
    let now = entry["ver"].as_u64()?;
    if now < before {
        return Some(format!("the version of the key fell from {before} to {now}"));
    }
    let is_last_delete = now == VERSION_MAX && entry["val"] == "";
    (now == before && entry["val"] != seen["val"] && !is_last_delete)
        .then(|| format!("version {now} of the key has another value"))
}
