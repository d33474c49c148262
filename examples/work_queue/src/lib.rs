//! An example of a custom replicated state machine: a queue from which workers take jobs.
//!
//! ```bash
//! cargo run -p work-queue                          # three nodes that run it, on disk and sockets
//! cargo test -p work-queue                         # does it keep the laws of a state machine?
//! cargo run -p work-queue --bin check_work_queue   # every state of its replicas, in some scopes
//! ```
//!
//! To begin a project of your own, copy `examples/work_queue`. `main.rs` starts the nodes.

use paxos::machine::Hosted;
use paxos::model::machine::StateMachine;
use paxos_spec::Checkable;
use paxos_spec::cli::{Ballots, Bounds};
use paxos_spec::scopes::ScopeOf;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The jobs that are not finished, by their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WorkQueue {
    jobs: BTreeMap<u64, Job>,
    added: u64,
}

/// A job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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
    Job(Job),
}

impl StateMachine for WorkQueue {
    type Command = Command;
    /// The job that was added, taken or finished.
    type Reply = Option<(u64, Job)>;
    /// Asks how many jobs wait.
    type Query = ();
    type Answer = u64;
    type Place = ItemKey;
    type Item = Item;

    fn apply(&mut self, command: &Command) -> Option<(u64, Job)> {
        match command {
            Command::Add(text) => {
                self.added += 1;
                let job = Job { text: text.clone(), worker: None };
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

    fn size(command: &Command) -> usize {
        match command {
            Command::Add(text) | Command::Take { worker: text } => text.len() + 8,
            Command::Finish(_) => 8,
        }
    }

    fn reply_size(reply: &Option<(u64, Job)>) -> usize {
        reply.as_ref().map_or(1, |(_, job)| size_of_job(job))
    }

    fn item_size(_: &ItemKey, item: &Item) -> usize {
        if let Item::Job(job) = item { size_of_job(job) } else { 16 }
    }
}

fn size_of_job(job: &Job) -> usize {
    job.text.len() + job.worker.as_ref().map_or(0, String::len) + 24
}

impl Hosted for WorkQueue {
    const NAME: &'static str = "work-queue";

    fn probe() {}
}

/// What the check tries: see the test below, and `bin/check_work_queue.rs`.
impl Checkable for WorkQueue {
    fn commands() -> Vec<Command> {
        let take = |worker: &str| Command::Take { worker: worker.into() };
        vec![Command::Add("a poster".into()), take("printer 1"), take("printer 2"), Command::Finish(1)]
    }

    fn queries() -> Vec<()> {
        vec![()]
    }

    fn scopes() -> Vec<ScopeOf<WorkQueue>> {
        let bounds = Bounds {
            clients: Some(2),
            slots: Some(4),
            ballots: Some(Ballots(vec![1])),
            lose: Some("heartbeats".into()),
            ..Bounds::default()
        };
        let scope = ScopeOf::own(&bounds).expect("these bounds fit together");
        let description = "One client adds a job while another one, at another node, asks for one.";
        vec![ScopeOf { name: "add-and-take", description, ..scope }]
    }

    fn mode_of_scopes() -> paxos::model::replica::Mode {
        paxos::model::replica::Mode::CURRENT
    }
}

#[cfg(test)]
mod tests {
    use super::WorkQueue;
    use paxos_spec::Checkable;

    #[test]
    fn the_queue_keeps_the_laws_of_a_state_machine() {
        assert_eq!(paxos_spec::broken_law::<WorkQueue>(), None);
        assert_eq!(paxos::machine::broken_law::<WorkQueue>(&WorkQueue::commands()), None);
    }
}
