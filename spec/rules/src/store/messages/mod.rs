//! Runs the store on three real replicas in the engine, one message at a time.
//!
//! Each feature has two commands that conflict, and a read that shows their order. There is one
//! scope for each pair of a feature and a fault, with a witness from `faults.rs`. In all of them,
//! messages may also be lost, duplicated and reordered. All properties of consensus apply, and
//! `linearizable` compares the answers with the reference store. The two commands race only in the
//! scope with batches; elsewhere one follows the other. Time is not modelled: an expiry is a
//! command like any other.

mod faults;
mod machine;

pub use machine::{Question, RaisedStore};

use super::standalone::requests::{call, call_by, delete, first_token, get, if_exists, put, put_leased, set_user, txn};
use crate::properties::audit::Tagged;
use crate::properties::participants::{ClientOf, ItemOf, WantOf};
use crate::scopes::blocks::{elect, elect_without, item, options, quiet};
use crate::scopes::prefix::SetupStep;
use crate::scopes::run::Search;
use crate::scopes::witness::Witness::{CommandDone, Installed, ReadAnswered, Recovered, RetryAnswered};
use crate::scopes::{Losses, ScopeOf};
use paxos_consensus::replica::Options;
use paxos_store::{Caller, Command, Expiry, KeyRange, Maintenance, Range, Read, Request, TokenChange, Txn};

type Scope = ScopeOf<RaisedStore>;
type Item = ItemOf<RaisedStore>;

/// The number of the first client. Clients are numbered after the replicas.
const CLIENT: usize = 3;
/// The tags of the commands.
const FIRST: u8 = 1;
const SECOND: u8 = 2;
const LAST_OF_SETUP: u8 = 3;
const FIRST_OF_SETUP: u8 = 4;

struct Feature {
    /// The names of this feature's scopes.
    names: [&'static str; 9],
    /// Commands that are completed before the search begins.
    setup: [Command; 2],
    /// A read between the two setup commands. It goes to a different node than `question`.
    earlier_question: Option<Question>,
    commands: [Command; 2],
    question: Question,
}

macro_rules! names {
    ($feature:literal) => {
        [
            concat!($feature, "-new-leader"),
            concat!($feature, "-restart"),
            concat!($feature, "-snapshot"),
            concat!($feature, "-batch"),
            concat!($feature, "-loss"),
            concat!($feature, "-duplicate"),
            concat!($feature, "-reordering"),
            concat!($feature, "-new-leader-all-links"),
            concat!($feature, "-restart-all-links"),
        ]
    };
}

fn features() -> [Feature; 4] {
    let all = || Read::Range(Range::of(KeyRange::all()));
    let toggle = |value| {
        let moved = vec![delete("a", ""), put("b", value), get(KeyRange::all(), 0)];
        call(Request::Txn(if_exists("a", moved, vec![put("a", value)])))
    };
    let permit = |permission| call_by("r", set_user("u", &[permission], TokenChange::KeepOr("t".into())));
    [
        Feature {
            names: names!("transactions"),
            setup: [txn([put("b", "0")]), toggle("0")],
            earlier_question: None,
            commands: [toggle("1"), toggle("2")],
            question: Question::Read(Caller::Anonymous, all()),
        },
        Feature {
            names: names!("watches"),
            setup: [txn([put("a", "0")]), txn([delete("a", ""), put("b", "1")])],
            earlier_question: Some(Question::Watch(1)),
            commands: [call(Request::Compact(3)), txn([put("a", "2"), delete("b", "")])],
            // The watch resumes: its first poll has shown revision 2.
            question: Question::Watch(3),
        },
        Feature {
            names: names!("leases"),
            setup: [call(Request::Grant { id: 1, ttl: 5 }), txn([put_leased("a", "0", 1)])],
            earlier_question: None,
            commands: [call(Request::Renew(vec![1])), Maintenance::Expire(vec![Expiry { lease: 1, serial: 1 }]).into()],
            question: Question::Read(Caller::Anonymous, Read::Lease { id: 1, keys: true }),
        },
        Feature {
            names: names!("permissions"),
            setup: [first_token("one", true), permit("write:")],
            earlier_question: None,
            commands: [permit("read:b"), call_by("t", Request::Txn(Txn::of(vec![put("a", "1")])))],
            question: Question::Read(Caller::Token("t".into()), all()),
        },
    ]
}

fn tagged(tag: u8, command: &Command, nodes: &[usize]) -> Item {
    item(WantOf::Command(Tagged { tag, command: command.clone() }), nodes)
}

impl Feature {
    fn first(&self, nodes: &[usize]) -> Item {
        tagged(FIRST, &self.commands[0], nodes)
    }

    fn second(&self, node: usize) -> Item {
        tagged(SECOND, &self.commands[1], &[node])
    }

    /// The script that opens a session and runs the setup. Its last command goes to node `last`.
    fn setup(&self, reader: usize, last: usize) -> Vec<Item> {
        let mut items = vec![item(WantOf::Session, &[0]), tagged(FIRST_OF_SETUP, &self.setup[0], &[0])];
        let other = usize::from(reader == 0);
        items.extend(self.earlier_question.clone().map(|question| item(WantOf::Read(question), &[other])));
        items.push(tagged(LAST_OF_SETUP, &self.setup[1], &[last]));
        items
    }

    /// A scope in which node 0 leads. A client has completed the setup, sends `commands`, and then
    /// reads at `reader`.
    fn scope(&self, index: usize, description: &'static str, commands: Vec<Item>, reader: usize) -> Scope {
        let setup = self.setup(reader, 0);
        let read = item(WantOf::Read(self.question.clone()), &[reader]);
        Scope {
            elections: vec![0, 0, 0],
            rounds: 1 + u64::from(self.earlier_question.is_some()),
            // Two sessions, four commands, and one slot to spare.
            slots: 7,
            prefix: [vec![elect()], vec![SetupStep::Admit(CLIENT); setup.len()]].concat(),
            clients: vec![ClientOf::Script([setup, commands, vec![read]].concat())],
            witnesses: vec![CommandDone, ReadAnswered],
            ..quiet(self.names[index], description)
        }
    }

    /// Like [`Feature::scope`], with both commands at the leader.
    fn at_leader(&self, index: usize, description: &'static str, reader: usize) -> Scope {
        self.scope(index, description, vec![self.first(&[0]), self.second(0)], reader)
    }

    fn new_leader(&self) -> Scope {
        let description = "The store gets a retry, a command and a read at a new leader, cut off from the old one.";
        Scope {
            elections: vec![0, 0, 1],
            losses: Losses::Chain,
            witnesses: vec![Recovered, RetryAnswered, ReadAnswered],
            ..self.scope(0, description, vec![self.first(&[0, 2]), self.second(2)], 2)
        }
    }

    /// Leaves out the second command, with which this scope would have tens of millions of states.
    fn new_leader_beside_old(&self) -> Scope {
        let description = "The store gets a retry and a read at a new leader, and every message may arrive.";
        let Scope { elections, witnesses, .. } = self.new_leader();
        let scope = self.scope(7, description, vec![self.first(&[0, 2])], 2);
        Scope { default: false, slots: 6, losses: Losses::None, elections, witnesses, ..scope }
    }

    fn restart(&self) -> Scope {
        let description = "The store gets two commands and a read, and the follower that answers may restart.";
        Scope { losses: Losses::HeartbeatsToThird, ..self.at_leader(1, description, 1).with_restart(&[1]) }
    }

    fn snapshot(&self) -> Scope {
        let description = "A follower receives the store in chunks, may restart, and answers a read from it.";
        let missed = vec![SetupStep::AdmitWithout(CLIENT, vec![2]); self.setup(2, 0).len() + 1];
        Scope {
            options: Options { snapshot_every: 1, bytes_max: 400, ..options() },
            prefix: [vec![elect_without(0, &[2])], missed, vec![SetupStep::AdmitUnheard(CLIENT, vec![2])]].concat(),
            witnesses: vec![Installed, ReadAnswered],
            ..self.at_leader(2, description, 2).with_restart(&[2])
        }
    }

    fn batch(&self) -> Scope {
        let description = "The store gets the commands of two clients in either order, also within one entry.";
        let mut scope = self.scope(3, description, vec![self.first(&[0])], 0);
        scope.clients.push(ClientOf::Script(vec![self.second(0)]));
        Scope { options: Options { batch_max: 2, ..options() }, losses: Losses::HeartbeatsToThird, ..scope }
    }

    fn loss(&self) -> Scope {
        let description = "A follower has lost all messages about one command of the store, and answers a read.";
        let mut scope = self.at_leader(4, description, 1);
        scope.prefix.push(SetupStep::AdmitWithout(CLIENT, vec![1]));
        Scope { losses: Losses::HeartbeatsToThird, ..scope }
    }

    /// The first command undoes the last command of the setup, so the read shows whether that one
    /// is applied twice.
    fn duplicate(&self) -> Scope {
        let description = "A follower forwards a command of the store, and a copy arrives after the next command.";
        let mut scope = self.scope(5, description, Vec::new(), 0);
        let read = item(WantOf::Read(self.question.clone()), &[0]);
        scope.clients = vec![ClientOf::Script([self.setup(0, 1), vec![self.first(&[0]), read]].concat())];
        scope.prefix.pop();
        Scope { losses: Losses::Third, ..scope }
    }

    fn reordering(&self) -> Scope {
        let description = "A follower gets the messages about two commands of the store in any order, and a read.";
        let mut scope = self.at_leader(6, description, 1);
        scope.prefix.extend(vec![SetupStep::AdmitUnheard(CLIENT, vec![1]); 2]);
        Scope { losses: Losses::HeartbeatsToThird, ..scope }
    }
}

/// All scopes that run the store one message at a time.
pub fn scopes() -> Vec<ScopeOf<RaisedStore>> {
    let description = "As the scope without \"-all-links\", where every message may arrive.";
    let larger = |name, scope| Scope { name, description, default: false, losses: Losses::None, ..scope };
    let of_feature = |feature: &Feature| {
        [
            (feature.loss(), faults::LOSS),
            (feature.duplicate(), faults::DUPLICATE),
            (feature.reordering(), faults::REORDERING),
            (feature.new_leader(), faults::NEW_LEADER),
            (feature.restart(), faults::RESTART),
            (feature.snapshot(), faults::SNAPSHOT),
            (feature.batch(), faults::BATCH),
            (feature.new_leader_beside_old(), faults::NEW_LEADER),
            (larger(feature.names[8], feature.restart()), faults::RESTART),
        ]
    };
    let witnessed = |(scope, fault): (Scope, _)| ScopeOf { machine_witnesses: faults::witnesses(fault), ..scope };
    features().iter().flat_map(of_feature).map(witnessed).collect()
}

/// Like [`crate::scopes::run::compiled`], for these scopes.
#[inline(never)]
pub fn compiled(scope: &ScopeOf<RaisedStore>) -> &dyn Search {
    scope
}
