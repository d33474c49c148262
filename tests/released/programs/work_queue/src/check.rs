//! Configures the model check of the queue: the commands to try, the properties that must hold, and
//! a scope with two clients.

use crate::{Command, WorkQueue};
use paxos_spec::cli::{Ballots, Bounds};
use paxos_spec::scopes::ScopeOf;
use paxos_spec::Checkable;

impl Checkable for WorkQueue {
    fn commands() -> Vec<Command> {
        let take = |worker: &str| Command::Take { worker: worker.into() };
        vec![Command::Add("a poster".into()), take("printer 1"), take("printer 2"), Command::Finish(1)]
    }

    fn queries() -> Vec<()> {
        vec![()]
    }

    fn invariant(&self) -> Result<(), String> {
        match self.jobs.keys().find(|number| **number > self.added) {
            Some(number) => Err(format!("job {number} was never added")),
            None => Ok(()),
        }
    }

    fn postcondition(&self, before: &Self, _: &Command, _: &Self::Reply) -> Result<(), String> {
        for (number, job) in &self.jobs {
            if before.jobs.get(number).is_some_and(|old| old.worker.is_some() && old.worker != job.worker) {
                return Err(format!("job {number} was given to a second worker"));
            }
        }
        Ok(())
    }

    fn scopes() -> Vec<ScopeOf<WorkQueue>> {
        let bounds = Bounds {
            clients: Some(2),
            slots: Some(4),
            ballots: Some(Ballots(vec![1])),
            lose: Some("heartbeats".into()),
            ..Bounds::default()
        };
        let scope = ScopeOf::own(&bounds).expect("the bounds are consistent");
        let description = "One client adds a job while another one, at another node, asks for one.";
        vec![ScopeOf { name: "add-and-take", description, ..scope }]
    }
}

#[cfg(test)]
mod tests {
    use crate::WorkQueue;
    use paxos_spec::Checkable;

    #[test]
    fn the_queue_obeys_the_laws_of_a_state_machine() {
        assert_eq!(paxos_spec::broken_law::<WorkQueue>(), None);
        assert_eq!(paxos_embed::broken_law::<WorkQueue>(&WorkQueue::commands()), None);
    }
}
