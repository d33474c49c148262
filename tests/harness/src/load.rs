//! Clients that write without a pause to a [`Cluster`] and remember which writes were acknowledged.
//! [`Load::check_writes`] then checks that the cluster still has all of them.

use crate::{Cluster, until};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::Scope;

/// A group of writing clients, and the record of their writes.
///
/// Each client writes to one key of its own, one write after the other, and without a version. Such
/// a write raises the version of its key by one when it is applied. So the version of a key is the
/// number of writes applied to it.
pub struct Load {
    name: String,
    stop: AtomicBool,
    clients: AtomicUsize,
    done: AtomicUsize,
    keys: Mutex<BTreeMap<String, WriteCounts>>,
}

/// The writes of one client to its key.
#[derive(Clone, Copy, Debug, Default)]
struct WriteCounts {
    /// Writes that were acknowledged.
    done: u64,
    /// Writes with an unknown outcome: each was applied once or not at all.
    unknown: u64,
    /// The version that the last acknowledgement named.
    ver: u64,
    /// The value of the last acknowledged write. A client numbers its writes from 1, and uses that
    /// number as the value.
    number: u64,
}

impl Load {
    pub fn new(name: &str) -> Load {
        Load {
            name: name.into(),
            stop: AtomicBool::new(false),
            clients: AtomicUsize::new(0),
            done: AtomicUsize::new(0),
            keys: Mutex::default(),
        }
    }

    /// Starts `count` clients. A client whose node refuses a write, or does not answer, turns to
    /// the next node.
    pub fn begin<'scope, 'env>(&'env self, scope: &'scope Scope<'scope, 'env>, cluster: &'scope Cluster, count: usize) {
        self.stop.store(false, Ordering::Relaxed);
        for _ in 0..count {
            let client = self.clients.fetch_add(1, Ordering::Relaxed);
            scope.spawn(move || self.write(cluster, client));
        }
    }

    fn write(&self, cluster: &Cluster, client: usize) {
        let key = format!("{}-{client}", self.name);
        let path = format!("/kvstore/{key}?timeout_ms=1000");
        let mut written = WriteCounts::default();
        let mut node = client;
        let mut number = 0;
        while !self.stop.load(Ordering::Relaxed) {
            number += 1;
            let body = json!({"val": number.to_string()});
            match cluster.ask(node % cluster.http_addresses.len(), "PUT", &path, Some(body)) {
                Some(answer) if answer.status == 200 => {
                    let ver = answer.body["ver"].as_u64().expect("a version");
                    let least = written.done + 1;
                    let most = written.done + written.unknown + 1;
                    assert!(
                        (least..=most).contains(&ver) && ver > written.ver,
                        "{key}: version {ver} after {written:?}"
                    );
                    written.done += 1;
                    written.ver = ver;
                    written.number = number;
                    self.done.fetch_add(1, Ordering::Relaxed);
                }
                Some(answer) => {
                    assert!(matches!(answer.status, 503 | 504), "{answer:?}");
                    written.unknown += u64::from(answer.status == 504);
                    node += 1;
                }
                None => {
                    written.unknown += 1;
                    node += 1;
                }
            }
        }
        self.keys.lock().expect("no client panicked").insert(key, written);
    }

    /// Stops each client after its current write.
    pub fn end(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// The number of writes that have been acknowledged so far.
    pub fn acknowledged(&self) -> usize {
        self.done.load(Ordering::Relaxed)
    }

    /// Reads every written key at `node`. Panics if an acknowledged write is lost, or if a write
    /// was applied twice.
    pub fn check_writes(&self, cluster: &Cluster, node: usize) {
        for (key, written) in self.keys.lock().expect("no client panicked").iter() {
            let read = until("a read", || cluster.get(node, key).filter(|answer| answer.status == 200));
            let ver = read.body["ver"].as_u64().expect("a version");
            let most = written.done + written.unknown;
            assert!(ver >= written.ver, "{key}: an acknowledged write is lost: version {ver}, {written:?}");
            assert!((written.done..=most).contains(&ver), "{key}: applied {ver} times, {written:?}");
            // Check the value only if the key is at the last acknowledged version. A higher version
            // comes from a write of unknown outcome, which the client may have sent at any earlier
            // time, so the test cannot tell which value to expect.
            let val = read.body["val"].as_str().expect("a value");
            let last = if written.done == 0 { String::new() } else { written.number.to_string() };
            assert!(ver > written.ver || val == last, "{key}: another value: {val}, {written:?}");
        }
    }
}
