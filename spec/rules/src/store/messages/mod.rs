//! Runs the store on three real replicas in the engine, one message at a time.
//!
//! Each feature has two commands that conflict, and a read that shows their order. Each feature
//! meets each set of faults. All properties of consensus apply, and `linearizable` compares the
//! answers with the reference store. The two commands race only in the scope with batches, and
//! elsewhere follow each other. These scopes have no time: an expiry is a command like any other.

mod machine;

pub use machine::{Question, RaisedStore};

use super::standalone::requests::{call, call_by, delete, first_token, get, if_exists, put, put_leased, set_user, txn};
use crate::properties::audit::Tagged;
use crate::properties::participants::{ClientOf, ItemOf, WantOf};
use crate::scopes::catalogue::{base, elect, item, options};
use crate::scopes::prefix::Play;
use crate::scopes::run::Search;
use crate::scopes::witness::Witness::{CommandDone, Installed, ReadAnswered, Recovered, RetryAnswered};
use crate::scopes::{Losses, ScopeOf};
use paxos_model::mvcc::{Caller, Command, Expiry, KeyRange, Maintenance, Range, Read, Request, TokenChange, Txn};
use paxos_model::replica::{Options, Timer};

type Scope = ScopeOf<RaisedStore>;
type Item = ItemOf<RaisedStore>;

/// The first client, which follows the replicas.
const CLIENT: usize = 3;

struct Feature {
    /// The names of its scopes.
    names: [&'static str; 6],
    /// These are done before the search.
    setup: Vec<Command>,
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
            setup: vec![txn([put("a", "0")])],
            commands: [toggle("1"), toggle("2")],
            question: Question::Read(Caller::Anonymous, all()),
        },
        Feature {
            names: names!("watches"),
            setup: vec![txn([put("a", "0")])],
            commands: [txn([delete("a", ""), put("b", "1")]), call(Request::Compact(3))],
            question: Question::Watch(3),
        },
        Feature {
            names: names!("leases"),
            setup: vec![call(Request::Grant { id: 1, ttl: 5 }), txn([put_leased("a", "0", 1)])],
            commands: [call(Request::Renew(vec![1])), Maintenance::Expire(vec![Expiry { lease: 1, serial: 1 }]).into()],
            question: Question::Read(Caller::Anonymous, Read::Lease { id: 1, keys: true }),
        },
        Feature {
            names: names!("permissions"),
            setup: vec![first_token("one", true), permit("write:")],
            commands: [permit("read:b"), call_by("t", Request::Txn(Txn::of(vec![put("a", "1")])))],
            question: Question::Read(Caller::Token("t".into()), all()),
        },
    ]
}

fn tagged(tag: u8, command: &Command, nodes: &[usize]) -> Item {
    item(WantOf::Command(Tagged { tag, command: command.clone() }), nodes)
}

impl Feature {
    fn command(&self, index: u8, nodes: &[usize]) -> Item {
        tagged(index + 1, &self.commands[usize::from(index)], nodes)
    }

    fn read(&self, node: usize) -> Item {
        item(WantOf::Read(self.question.clone()), &[node])
    }

    /// Node 0 leads. A client has opened a session and done the setup, and goes on with `script`.
    fn scope(&self, index: usize, description: &'static str, script: Vec<Item>) -> Scope {
        let setup = (10..).zip(&self.setup).map(|(tag, command)| tagged(tag, command, &[0]));
        let done = Vec::from_iter([item(WantOf::Session, &[0])].into_iter().chain(setup));
        Scope {
            elections: vec![0, 0, 0],
            restarts: Some(0),
            restarting: Vec::new(),
            rounds: 1,
            slots: done.len() as u64 + 4,
            prefix: [vec![elect()], vec![Play::Admit(CLIENT); done.len()]].concat(),
            clients: vec![ClientOf::Script([done, script].concat())],
            witnesses: vec![CommandDone, ReadAnswered],
            ..base(self.names[index], description)
        }
    }

    fn new_leader(&self) -> Scope {
        let description = "The store gets a retry, a command and a read at a new leader, cut off from the old one.";
        Scope {
            elections: vec![0, 0, 1],
            losses: Losses::Chain,
            witnesses: vec![Recovered, RetryAnswered, ReadAnswered],
            ..self.scope(0, description, vec![self.command(0, &[0, 2]), self.command(1, &[2]), self.read(2)])
        }
    }

    fn restart(&self) -> Scope {
        let description = "The store gets two commands and a read, and the follower that answers may restart.";
        Scope {
            restarts: Some(1),
            restarting: vec![1],
            losses: Losses::HeartbeatsToThird,
            ..self.scope(1, description, vec![self.command(0, &[0]), self.command(1, &[0]), self.read(1)])
        }
    }

    fn snapshot(&self) -> Scope {
        let description = "A follower receives the store in chunks, may restart, and answers a read from it.";
        let missed = vec![Play::AdmitWithout(CLIENT, vec![2]); self.setup.len() + 2];
        Scope {
            restarts: Some(1),
            restarting: vec![2],
            options: Options { snapshot_every: 1, bytes_max: 400, ..options() },
            prefix: [
                vec![Play::FireWithout(0, Timer::Election, vec![2])],
                missed,
                vec![Play::AdmitUnheard(CLIENT, vec![2])],
            ]
            .concat(),
            witnesses: vec![Installed, ReadAnswered],
            ..self.scope(2, description, vec![self.command(0, &[0]), self.command(1, &[0]), self.read(2)])
        }
    }

    fn batch(&self) -> Scope {
        let description = "The store gets the commands of two clients in either order, also within one entry.";
        let mut scope = self.scope(3, description, vec![self.command(0, &[0]), self.read(0)]);
        scope.clients.push(ClientOf::Script(vec![self.command(1, &[0])]));
        Scope { options: Options { batch_max: 2, ..options() }, losses: Losses::HeartbeatsToThird, ..scope }
    }
}

/// All scopes of this kind.
pub fn scopes() -> Vec<Scope> {
    let description = "As the scope without \"-all-links\", where every message may arrive.";
    let larger = |name, scope| Scope { name, description, default: false, losses: Losses::None, ..scope };
    let of_feature = |it: &Feature| {
        let larger = [larger(it.names[4], it.new_leader()), larger(it.names[5], it.restart())];
        [it.new_leader(), it.restart(), it.snapshot(), it.batch()].into_iter().chain(larger)
    };
    features().iter().flat_map(of_feature).collect()
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<Scope> {
    scopes().into_iter().find(|scope| scope.name == name)
}

/// Like [`crate::scopes::run::compiled`], for these scopes.
#[inline(never)]
pub fn compiled(scope: &Scope) -> &dyn Search {
    scope
}
