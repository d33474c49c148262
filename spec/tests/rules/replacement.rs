//! Shows that the scopes of replacement need their assumption that a reply to a lost store never
//! reaches its successor. A datagram identifies its receiver only by node number, which is why
//! promises are never sent in datagrams.

use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::{Role, State, Timer};
use paxos_spec::rules::properties::audit::Audit;
use paxos_spec::rules::scopes::coarse::Coarse;
use paxos_spec::rules::scopes::identity::replacement::Step::{Call, Deliver, Fire, Open, Stray, Write};
use paxos_spec::rules::scopes::identity::replacement::{Cluster, Step};
use paxos_spec::rules::scopes::identity::{Action, Bootstrap, HostConfig};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const LOST: usize = 1;
const LAGGING: usize = 4;
const SUCCESSOR: usize = 5;

struct Run {
    cluster: Cluster,
    violated: BTreeMap<&'static str, String>,
}

impl Run {
    fn take(&mut self, steps: impl IntoIterator<Item = Step>) {
        for step in steps {
            for (property, why) in self.cluster.apply(&step).violated {
                self.violated.entry(property).or_insert(why);
            }
        }
    }

    fn state(&self, host: usize) -> &State<Audit> {
        self.cluster.world().seen(host).and_then(|seen| seen.running).expect("the host runs").0
    }

    /// Takes steps that are allowed and lead to a new state, until `is_done` holds.
    fn until(&mut self, is_allowed: impl Fn(&Step) -> bool, is_done: impl Fn(&Run) -> bool) {
        let mut seen = BTreeSet::new();
        while !is_done(self) {
            let is_new = |step: &Step| {
                let mut next = self.cluster.clone();
                next.apply(step);
                seen.insert(next.fingerprint())
            };
            let step = self.cluster.free_steps().into_iter().filter(&is_allowed).find(is_new);
            self.take([step.expect("some step is left")]);
        }
    }
}

#[test]
fn promises_to_the_lost_store_that_reach_its_successor_break_agreement() {
    let mut identities = HostConfig::old_disks(5, 5);
    identities.push(identities[LOST].clone());
    let mut run = Run { cluster: Cluster::new(&identities), violated: BTreeMap::new() };
    let all = Vec::from_iter(0..5);
    run.take(all.iter().map(|host| Step::Coarse(Action::Empty(*host, Bootstrap::Implicit))));
    run.take([Action::Listen, Action::Run(all.clone())].map(Step::Coarse));
    run.take([Step::Raise { horizon: 1, snapshot_every: 0 }, Step::Coarse(Action::AllBackgroundTasks(all))]);

    // The store that will be lost leads. Only one node votes for its proposal. Copies of three
    // promises stay in the network.
    run.take([Fire(LOST, Timer::Election)]);
    run.take([0, 2, 3].map(|host| Deliver(LOST, host, "Prepare")));
    let promises = [0, 2, 3].map(|host| Deliver(host, LOST, "Promise"));
    let copies = promises.clone().map(|step| Arc::new(run.cluster.message(&step).expect("it is sent").clone()));
    run.take(promises);
    run.take([Write(LOST), Fire(LOST, Timer::Flush), Deliver(LOST, LAGGING, "Accept")]);
    let ballot = run.state(LOST).durable.promised;
    let slot = run.state(LAGGING).durable.decided;
    assert_eq!(run.state(LAGGING).durable.accepted.get(&slot), Some(&ballot));

    // Three others decide another entry there, and replace the store. The successor learns of its
    // promotion, but has neither promised nor voted.
    let others = vec![0, 2, 3, SUCCESSOR];
    let declared =
        [Action::Empty(SUCCESSOR, Bootstrap::RequireInit), Action::Replace(0, LOST), Action::Run(others.clone())];
    run.take(declared.map(Step::Coarse));
    run.take([Open { hosts: others, slots: 20 }]);
    let is_promoted = |run: &Run| {
        let Executor { settings, applied, .. } = &run.state(SUCCESSOR).executor;
        settings
            .as_ref()
            .is_some_and(|all| all.latest().is_voter(LOST.into()) && (1..=*applied).contains(&all.complete_at()))
    };
    run.until(|step| !matches!(step, Deliver(_, SUCCESSOR, "Prepare" | "Accept") | Deliver(LOST, ..)), is_promoted);
    assert!(run.violated.is_empty(), "{:?}", run.violated);

    // It begins the same ballot, leads by the old promises, and clears its floor by its own vote.
    run.take([0, 2, 3].map(|host| Call(SUCCESSOR, host)));
    run.take(vec![Fire(SUCCESSOR, Timer::Election); ballot.round as usize]);
    run.take([0, 2, 3].into_iter().zip(copies).map(|(host, promise)| Stray(host, SUCCESSOR, promise)));
    assert!(matches!(&run.state(SUCCESSOR).role, Role::Leading(leader) if leader.ballot == ballot));
    assert_eq!(run.violated["counted-by-store"], format!("host 5 leads in ballot {ballot}, in which host 1 has led"));
    run.take([Write(SUCCESSOR), Fire(SUCCESSOR, Timer::Flush), Deliver(SUCCESSOR, SUCCESSOR, "Accept")]);

    // Its heartbeat makes the lagging node decide the lost store's proposal.
    run.take([Open { hosts: vec![LAGGING, SUCCESSOR], slots: 1 }, Call(SUCCESSOR, LAGGING)]);
    run.take([Fire(SUCCESSOR, Timer::Resend), Deliver(SUCCESSOR, LAGGING, "Heartbeat")]);
    assert!(run.state(LAGGING).durable.decided > slot);
    assert_ne!(run.state(LAGGING).durable.log[&slot], run.state(0).durable.log[&slot]);
}
