//! Measures the cost of handling a request, excluding the cost of replicating it in the log. It
//! sends local reads to a single node whose store is in memory. Local reads need no log slot, but
//! go through the same queues and steps as other requests.

use crate::{Failure, load};
use paxos::model::kv::Query;
use paxos::model::replica::Options;
use paxos::model::replica::configuration::Configuration;
use paxos::node::{self, Peers, Settings};
use paxos::storage::memory::MemoryStore;
use paxos::{Msg, Request};
use stateright::actor::Id;
use std::sync::Arc;
use std::time::Duration;

/// How many requests are under way at a time.
const REQUESTS: usize = 64;

struct Nobody;

impl Peers for Nobody {
    fn send(&self, _: Id, _: Msg) {}
}

/// The processor time of a request in seconds, for the client and the node together.
pub(crate) fn measure(time: Duration) -> Result<f64, Failure> {
    let settings = Settings {
        id: Id::from(0),
        configuration: Configuration::of_voters(1),
        options: Options::default(),
        inputs_max: 2 * REQUESTS,
    };
    let (node, thread) = node::start(settings, MemoryStore::new("scaling", 0), Arc::new(Nobody), None)?;
    let read = || Request::LocalRead(Query::Get("k".into()));
    // A node answers local reads only once it knows a leader. Here that is the node itself.
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(node.status().wait_for(|status| status.role == "leader"))?;
    let load = load::run(&node, REQUESTS, read, time / 10, time);
    node.stop();
    thread.join().map_err(|_| "the node panicked")??;
    let load = load?;
    Ok(load.processors / load.rate)
}
