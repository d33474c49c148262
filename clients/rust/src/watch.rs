//! Follows one key, poll by poll, and notices if another cluster has taken the place of the first.
//!
//! Each poll is a linearizable read, so within one cluster a version never falls and never gets
//! another value. A cluster that was restored or rebuilt can do both. From feature level 1 on it
//! also has another ID, which tells even if its entry happens to fit.

use crate::answer::Failure;
use crate::nodes::Client;
use serde_json::Value;

/// How long a node may wait for a change, in milliseconds. It also bounds the wait for a hung node.
const POLL_MS: u32 = 2000;

/// What one poll has found.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Polled {
    /// The first entry, or a later one.
    Changed(Value),
    /// The time was up without a change.
    Unchanged,
    /// The cluster was restored or rebuilt; the text says what shows it. The next poll returns the
    /// present entry.
    Restored(String),
}

/// What a watcher of one key has seen.
#[derive(Debug)]
pub struct Poller {
    key: String,
    /// The entry that was returned last.
    seen: Option<Value>,
    /// The ID of the cluster, once a node has told it.
    cluster: Option<String>,
}

impl Poller {
    /// Begins to follow `key`.
    pub fn new(key: &str) -> Poller {
        Poller { key: key.into(), seen: None, cluster: None }
    }

    /// Reads the entry. Unless this is the first poll, the node waits a while for a change.
    pub fn poll(&mut self, client: &Client) -> Result<Polled, Failure> {
        let mut request = client.key_request("GET", &self.key);
        if let Some(seen) = &self.seen {
            request.add_parameter(&format!("wait_ver_gt={}", seen["ver"]));
            request.timeout_ms = client.timeout_ms.min(POLL_MS);
        }
        let (entry, cluster) = client.read_with_cluster(request, self.seen.is_some())?;
        let Some(seen) = self.seen.take() else {
            (self.seen, self.cluster) = (Some(entry.clone()), cluster);
            return Ok(Polled::Changed(entry));
        };
        let sign = match (&self.cluster, &cluster) {
            (Some(before), Some(now)) if before != now => Some(format!("its ID was {before}, and is {now}")),
            _ => contradiction(&seen, &entry),
        };
        if let Some(sign) = sign {
            return Ok(Polled::Restored(format!("the cluster was restored or rebuilt: {sign}")));
        }
        // A node of a release tells no ID.
        self.cluster = cluster.or(self.cluster.take());
        self.seen = Some(entry.clone());
        Ok(if entry == seen { Polled::Unchanged } else { Polled::Changed(entry) })
    }
}

/// Why `entry` cannot follow `seen` in one cluster.
fn contradiction(seen: &Value, entry: &Value) -> Option<String> {
    /// A key with this version keeps it when it is deleted.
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
