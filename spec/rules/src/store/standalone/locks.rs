//! Checks the lock recipe. Three calls run it one transaction at a time, in every order. They may
//! give up at any point, and their leases may end.
//!
//! The checker relies on what clients are answered: a client holds the lock from its answer until
//! it resigns or its lease ends. Calls with the same lease belong to one client.

use super::requests::{call, put, txn};
use super::{Check, Commands, Found, Step, raised};
use crate::collections::VecSet;
use crate::scopes::standalone::scope::note_event;
use paxos_consensus::machine::StateMachine;
use paxos_store::lock::{self, LockStatus};
use paxos_store::{
    Bytes, Caller, KeyRange, LeaseId, Maintenance, Mvcc, Read, Record, Reply, Request, Response, Revision, Txn,
    TxnResponse,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const NAME: &[u8] = b"l";

#[derive(Clone, Copy)]
enum LockAction {
    Enter,
    Look,
    GiveUp,
    Proclaim,
    Resign,
    Expire,
}

/// One action of one call for the lock.
#[derive(Clone, Copy)]
struct LockStep {
    /// The index of the call in [`LockWorld::calls`].
    number: usize,
    action: LockAction,
}

impl Step for LockStep {
    fn describe(&self) -> String {
        let what = match self.action {
            LockAction::Enter => "puts its key",
            LockAction::Look => "looks whether it is first",
            LockAction::GiveUp => "gives up, and withdraws",
            LockAction::Proclaim => "has won, and proclaims a value",
            LockAction::Resign => "has won, and resigns",
            LockAction::Expire => "loses its lease",
        };
        format!("call {} {what}", self.number)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum CallStage {
    New,
    /// The call may check its turn at any time, whether or not it was woken.
    Contending(Record),
    /// The call may resign any number of times, because a request can be repeated much later.
    Won(Record),
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LockWorld {
    store: Mvcc,
    calls: [(LeaseId, CallStage); 3],
    /// The lease and the token of each client that holds the lock.
    holders: VecSet<(LeaseId, Revision)>,
    /// The token of each grant of the lock, in order.
    tokens: Vec<Revision>,
}

impl LockWorld {
    fn transact(&mut self, txn: Txn) -> Option<TxnResponse> {
        let Reply::Returned(returned) = self.store.apply(&call(Request::Txn(txn))) else { return None };
        if let Ok(Response::Txn(response)) = &returned.result { Some(response.clone()) } else { None }
    }

    /// The keys of the contenders, the oldest first.
    fn queue(&self) -> Vec<Record> {
        let mut all =
            Vec::from_iter(self.store.records(&KeyRange::all()).filter(|action| action.key.starts_with(b"l/")));
        all.sort_by_key(|record| record.create_revision);
        all
    }

    fn look(&mut self, lease: LeaseId, own: Record) -> Result<CallStage, String> {
        let queue = self.queue();
        let position = queue.iter().position(|record| record.create_revision == own.create_revision);
        Ok(
            match lock::status_from_response(
                &own,
                self.transact(lock::read_predecessor_txn(NAME, &own)).ok_or("the store refuses a look")?,
            ) {
                LockStatus::Won => {
                    self.tokens
                        .extend(self.holders.insert((lease, own.create_revision)).then_some(own.create_revision));
                    CallStage::Won(own)
                }
                LockStatus::Lost => {
                    ensure!(position.is_none(), "the call fails, although its key exists");
                    CallStage::Failed
                }
                LockStatus::Wait(keys) => {
                    let before = position.and_then(|at| queue.get(at.checked_sub(1)?)).map(|record| record.key.clone());
                    same!(keys.map(Some), [before, Some(own.key.clone())], "the keys on which the call waits");
                    CallStage::Contending(own)
                }
            },
        )
    }

    fn apply(&mut self, &LockStep { number, action }: &LockStep) -> Check {
        let (lease, stage) = self.calls[number].clone();
        let observed = self.queue().into_iter().next();
        let observed_at = self.store.revision();
        match (action, stage) {
            (LockAction::Enter, CallStage::New) => {
                let own = self
                    .transact(lock::join_lock_queue_txn(NAME, lease, "v".into()))
                    .and_then(lock::first_record_of_last_range);
                // etcd's clients name their keys in this way.
                let key = Bytes::from(format!("l/{lease}").replace("26", "1a").as_str());
                let wanted = self.store.lease(lease).map(|_| (key, Bytes::from("v"), lease));
                same!(
                    own.clone().map(|record| (record.key, record.value, record.lease)),
                    wanted,
                    "the key, its value and its lease"
                );
                self.calls[number].1 = own.map_or(CallStage::Failed, CallStage::Contending);
            }
            (LockAction::Look, CallStage::Contending(own)) => self.calls[number].1 = self.look(lease, own)?,
            (LockAction::GiveUp, CallStage::Contending(own)) => {
                self.transact(lock::leave_lock_queue_txn(NAME, &own));
                self.calls[number].1 = CallStage::Failed;
                let may_be_held = own.version > 1 && self.queue().first() == Some(&own);
                ensure!(may_be_held || self.store.get(&own.key) != own, "the key of a failed call blocks the queue");
            }
            (LockAction::Proclaim, CallStage::Won(own)) => {
                let done = self.transact(lock::proclaim_txn(&own.key, own.create_revision, lease, "new".into()));
                let found =
                    [done.is_some_and(|response| response.succeeded), *self.store.get(&own.key).value == *b"new"];
                let holds = self.holders.contains(&(lease, own.create_revision));
                same!(found, [holds; 2], "whether a write with its token succeeds, and takes effect");
            }
            (LockAction::Resign, CallStage::Won(own)) => {
                self.transact(lock::resign_txn(&own.key, own.create_revision));
                self.holders.remove(&(lease, own.create_revision));
                ensure!(self.store.get(&own.key).create_revision != own.create_revision, "the lock is not released");
            }
            (LockAction::Expire, CallStage::Contending(..) | CallStage::Won(_)) => {
                self.store.apply(&call(Request::Revoke(lease)));
                self.holders.retain(|(holder, _)| *holder != lease);
            }
            _ => {}
        }
        self.check_observer(observed, observed_at)?;
        // No later step reads the history, and without it more runs reach the same state.
        self.store.apply(&Maintenance::Trim(self.store.revision() - 1).into());
        Ok(())
    }

    /// An observer that has read `holder` at `read_at` must read again exactly if it has changed.
    /// Its watch may repeat the events of that revision.
    fn check_observer(&self, holder: Option<Record>, read_at: Revision) -> Check {
        let cursor = self.store.watch(lock::contender_keys(NAME), read_at);
        let events =
            self.store.poll(&Caller::Anonymous, &cursor, usize::MAX).map_err(|error| error.to_string())?.events;
        let reads_again = events.iter().any(|event| lock::may_change_holder(holder.as_ref(), read_at, &event.record));
        same!(reads_again, self.queue().first() != holder.as_ref(), "whether an observer reads the holder again");
        Ok(())
    }

    fn has_one_holder(&self) -> Check {
        ensure!(self.holders.len() <= 1, "these leases hold the lock, with their tokens: {:?}", self.holders);
        let Some(holder) = self.holders.first() else { return Ok(()) };
        let shown = match self.store.read(&Caller::Anonymous, &Read::Range(lock::lock_holder_query(NAME))).result {
            Ok(Response::Range(found)) => {
                Vec::from_iter(found.records.iter().map(|record| (record.lease, record.create_revision)))
            }
            _ => Vec::new(),
        };
        same!(shown, [*holder], "the lease and the token of the holder");
        Ok(())
    }

    fn tokens_rise(&self) -> Check {
        ensure!(self.tokens.is_sorted_by(|a, b| a < b), "the lock is granted with the tokens {:?}", self.tokens);
        Ok(())
    }
}

fn explore(property: fn(&LockWorld) -> Check) -> Found {
    let start = |leases: [LeaseId; 3]| {
        let mut store = raised();
        // These keys are older than the contenders' keys, and must not count as contenders.
        store.apply(&txn([put("l", ""), put("l0", ""), put("ll/1", "")]));
        leases.into_iter().for_each(|id| drop(store.apply(&call(Request::Grant { id, ttl: 5 }))));
        let calls = leases.map(|lease| (lease, CallStage::New));
        let world = LockWorld { store, calls, holders: VecSet::new(), tokens: Vec::new() };
        (vec![format!("three calls have the leases {leases:?}")], Ok(world))
    };
    let by_each = |actions: &[LockAction]| {
        actions.iter().flat_map(|action| [0, 1, 2].map(|number| LockStep { number, action: *action })).collect()
    };
    let steps =
        by_each(&[LockAction::Enter, LockAction::Look, LockAction::GiveUp, LockAction::Resign, LockAction::Expire]);
    let commands = Commands { steps, depth: usize::MAX, last: by_each(&[LockAction::Proclaim]) };
    let was_contended = Arc::new(AtomicBool::new(false));
    let is_contended = Arc::clone(&was_contended);
    let inspect = move |_: &LockWorld, world: &LockWorld| {
        is_contended.fetch_or(!world.holders.is_empty() && world.queue().len() > 1, Ordering::Relaxed);
        property(world)
    };
    let found = commands.search([[1, 1, 1], [1, 1, 26], [1, -1, 26]].map(start).into(), LockWorld::apply, inspect);
    note_event(was_contended.load(Ordering::Relaxed));
    found
}

pub fn one_holder() -> Found {
    explore(LockWorld::has_one_holder)
}

pub fn tokens_rise() -> Found {
    explore(LockWorld::tokens_rise)
}
