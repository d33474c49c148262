//! An example of a custom replicated state machine: a queue from which workers take jobs.
//!
//! ```bash
//! cargo run -p work-queue                          # three processes that run it
//! cargo test -p work-queue                         # does it keep the laws of a state machine?
//! cargo run -p work-queue --bin check_work_queue   # every state of its replicas, in some scopes
//! ```
//!
//! `main.rs` starts a node, and `service.rs` serves its clients. `docs/library.md` is the guide.

#[cfg(feature = "check")]
mod check;

use paxos_embed::{Hosted, Json, StateMachine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The jobs that are not finished, by their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WorkQueue {
    jobs: BTreeMap<u64, Json<Job>>,
    added: u64,
}

/// A job. It is stored as [`Json`], so a later version can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Job {
    /// What is to be done.
    pub text: String,
    /// The worker that does it.
    pub worker: Option<String>,
}

/// What a client asks of the queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Command {
    /// Adds a job with this text.
    Add(String),
    /// Gives a worker the first job that nobody has.
    Take {
        /// The worker.
        worker: String,
    },
    /// Removes the job with this number.
    Finish(u64),
}

/// The key of an [`Item`] in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ItemKey {
    /// The number of jobs that were ever added.
    Added,
    /// The job with this number.
    Job(u64),
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Item {
    /// The number of jobs that were ever added.
    Added(u64),
    /// A job.
    Job(Json<Job>),
}

impl StateMachine for WorkQueue {
    type Command = Command;
    /// The job that was added, taken or finished.
    type Reply = Option<(u64, Json<Job>)>;
    /// Asks how many jobs wait.
    type Query = ();
    type Answer = u64;
    type Place = ItemKey;
    type Item = Item;

    fn apply(&mut self, command: &Command) -> Self::Reply {
        match command {
            Command::Add(text) => {
                self.added += 1;
                let job = Json(Job { text: text.clone(), ..Job::default() });
                self.jobs.insert(self.added, job.clone());
                Some((self.added, job))
            }
            Command::Take { worker } => {
                let (number, job) = self.jobs.iter_mut().find(|(_, job)| job.worker.is_none())?;
                job.worker = Some(worker.clone());
                Some((*number, job.clone()))
            }
            Command::Finish(number) => self.jobs.remove(number).map(|job| (*number, job)),
        }
    }

    fn query(&self, (): &()) -> u64 {
        self.jobs.values().filter(|job| job.worker.is_none()).count() as u64
    }

    fn items(&self, after: Option<&ItemKey>) -> impl Iterator<Item = (ItemKey, Item)> {
        let added = (after.is_none() && self.added > 0).then_some((ItemKey::Added, Item::Added(self.added)));
        let first = if let Some(ItemKey::Job(number)) = after { number + 1 } else { 0 };
        let jobs = self.jobs.range(first..).map(|(number, job)| (ItemKey::Job(*number), Item::Job(job.clone())));
        added.into_iter().chain(jobs)
    }

    fn put(&mut self, key: ItemKey, item: Item) {
        match (key, item) {
            (ItemKey::Job(number), Item::Job(job)) => drop(self.jobs.insert(number, job)),
            (_, Item::Added(added)) => self.added = added,
            (ItemKey::Added, Item::Job(_)) => {}
        }
    }
}

impl Hosted for WorkQueue {
    const NAME: &'static str = "work-queue";

    fn probe() {}
}
