//! An example of a custom replicated state machine: a queue from which workers take jobs.
//!
//! ```bash
//! cargo run -p work-queue                          # runs the queue on three nodes
//! cargo test -p work-queue                         # tests that it is a valid state machine
//! cargo run -p work-queue --bin check_work_queue   # model-checks small clusters of it
//! ```
//!
//! `main.rs` starts a node, and `service.rs` serves its clients. `docs/library.md` is the guide.

#[cfg(feature = "check")]
mod check;

use paxos_embed::{Hosted, Json, StateMachine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The replicated state: a queue of unfinished jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WorkQueue {
    /// The unfinished jobs, by job number.
    jobs: BTreeMap<u64, Json<Job>>,
    /// The number of jobs that were ever added, which is also the number of the newest job.
    added: u64,
}

/// A job. It is stored as [`Json`], so a later version can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Job {
    /// A description of the work.
    pub text: String,
    /// The worker that has taken the job, or `None` while the job waits.
    pub worker: Option<String>,
}

/// A request that changes the queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Command {
    /// Adds a job with this text.
    Add(String),
    /// Assigns the oldest waiting job to a worker.
    Take {
        /// The worker's name.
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

/// One item of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Item {
    /// The number of jobs that were ever added.
    Added(u64),
    /// A job.
    Job(Json<Job>),
}

impl StateMachine for WorkQueue {
    type Command = Command;
    /// The number and the contents of the job that was added, taken or finished.
    type Reply = Option<(u64, Json<Job>)>;
    /// The only query asks how many jobs are waiting.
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
}
