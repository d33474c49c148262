//! Compares the machine with the reference store.

use super::reference::{Reference, adds_data, has, level_of, sizes, weight};
use super::{Check, brief, snapshot};
use crate::scopes::fields;
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_store::{
    Answer, Caller, Command, Cursor, Error, Item, ItemKey, KeyRange, Listing, Maintenance, Mvcc, Operation,
    OperationResponse, Query, Range, RangeResponse, Read, Record, Reply, Request, Required, Response, Returned,
    Revision, TableItem, Txn, TxnResponse, Waiting,
};
use serde_json::json;

/// The byte budgets for a watch's batch: none, one that ends after the second small record, and an
/// unlimited one.
const BUDGETS: [usize; 3] = [0, 150, usize::MAX];

/// The machine from feature level 2 on, and the reference store after the same commands.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pair {
    /// The store under test.
    pub machine: Mvcc,
    reference: Reference,
    at_level_3: Shadow,
}

/// A second machine that gets the same commands. It adds nothing to a state's fingerprint.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Shadow(Option<Mvcc>);

impl std::hash::Hash for Shadow {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

/// The reads and watches that are compared in each state.
#[derive(Clone, Debug)]
pub struct Questions {
    /// The callers. Each of them sends every read and watch.
    pub callers: Vec<Caller>,
    /// The key ranges that are read at every revision, and watched from every revision.
    pub ranges: Vec<KeyRange>,
    /// Further reads.
    pub reads: Vec<Read>,
}

impl Default for Questions {
    fn default() -> Questions {
        Questions { callers: vec![Caller::Anonymous], ranges: vec![KeyRange::all()], reads: Vec::new() }
    }
}

/// The callers who try to see another caller's reply: an anonymous one, and a user who has some
/// roles in most scopes.
fn other_callers() -> [Caller; 2] {
    [Caller::Anonymous, Caller::Certificate("v".into())]
}

/// Returns the command that has the same reply at level 3.
fn without_marking(command: &Command) -> Command {
    match command {
        Command::Call(call) => match &call.request {
            Request::RenewAndMark(ids) => {
                paxos_store::Call { request: Request::Renew(ids.clone()), ..paxos_store::Call::clone(call) }.into()
            }
            _ => command.clone(),
        },
        _ => command.clone(),
    }
}

fn compare_size(returned: &Returned) -> Check {
    if let Ok(response) = &returned.result {
        same!(response.size(), sizes::response(response), "the size of `{}`", brief(response));
    }
    Ok(())
}

fn without_records(mut txn: TxnResponse) -> TxnResponse {
    for response in &mut txn.responses {
        match response {
            OperationResponse::Range(range) => {
                *range = RangeResponse { revision: range.revision, ..Default::default() }
            }
            OperationResponse::Put { previous, .. } => *previous = None,
            OperationResponse::Delete { previous, .. } => previous.clear(),
            OperationResponse::Txn(nested) => *nested = without_records(std::mem::take(nested)),
            _ => {}
        }
    }
    txn
}

/// All records of the next listing in `listings`, read in pages of `visits` keys.
fn all_of(listings: &mut impl Iterator<Item = Listing>, visits: usize) -> Vec<Record> {
    let mut listing = listings.next().unwrap_or_default();
    std::iter::from_fn(|| listing.next_page(visits)).flatten().collect()
}

/// Fills the records of `listings` into `txn`.
pub fn filled(mut txn: TxnResponse, listings: &mut impl Iterator<Item = Listing>, visits: usize) -> TxnResponse {
    for response in &mut txn.responses {
        match response {
            OperationResponse::Range(RangeResponse { records, .. })
            | OperationResponse::Delete { previous: records, .. } => records.extend(all_of(listings, visits)),
            OperationResponse::Txn(nested) => *nested = filled(std::mem::take(nested), listings, visits),
            _ => {}
        }
    }
    txn
}

impl Pair {
    /// Raises `base` to the newest level. [`Pair::apply`] also checks that level 3 gives the same
    /// replies.
    pub fn raised(base: &Kv) -> Result<Pair, String> {
        Pair::raised_to(paxos_store::NEWEST_LEVEL, base)
    }

    pub fn raised_to(level: u32, base: &Kv) -> Result<Pair, String> {
        let before = Mvcc::from(base.clone());
        let mut machine = before.clone();
        let mut reference = Reference::raised(base);
        (paxos_store::migration::FEATURE_LEVEL_2..=level).for_each(|level| machine.raise_level(level));
        reference.level = level;
        if level < 3 {
            reference.history_bytes_max = paxos_store::limits::HISTORY_BYTES;
        }
        reference.adopt(&machine, true)?;
        snapshot::check(&before, &machine)?;
        let rewritten =
            machine.changes(&before).find(|(place, _)| matches!(place, ItemKey::Key(key) if !key.is_empty()));
        ensure!(rewritten.is_none(), "the raise rewrites `{}`", brief(&rewritten));
        ensure!(machine.permissions().0 > before.permissions().0, "the raise keeps the version of the users");
        same!([machine.level(), Mvcc::highest_level()], [level, 5], "the level, and the highest one");
        same!(Mvcc::lowest_level(), 5, "the lowest level that serves");
        let mut raised_twice = machine.clone();
        raised_twice.raise_level(paxos_store::migration::FEATURE_LEVEL_2);
        ensure!(raised_twice == machine, "a second raise changes the machine");
        raised_twice.set_cluster_id(u64::MAX);
        same!(
            raised_twice.last_serial(),
            if level == 4 { (1 << 46) - 1 } else { 0 },
            "the serial number after the seed"
        );
        let mut at_level_3 = (level > paxos_store::migration::FEATURE_LEVEL_3).then_some(before);
        at_level_3.iter_mut().for_each(|older| older.raise_level(paxos_store::migration::FEATURE_LEVEL_3));
        Ok(Pair { machine, reference, at_level_3: Shadow(at_level_3) })
    }

    /// Applies `command` to both stores. Compares the replies, the present keys and the new events.
    pub fn apply(&mut self, command: &Command) -> Result<Reply, String> {
        let before = self.machine.clone();
        let users = self.reference.users.clone();
        let reply = self.machine.apply(command);
        if let Some(older) = &mut self.at_level_3.0 {
            ensure!(
                older.apply(&without_marking(command)) == reply,
                "level 3 gives another reply than the newest level"
            );
            // Comparing a large store after each command would take too long.
            let has_marks = self.machine.leases().any(|(id, _)| self.machine.marked_lease(id).is_some());
            if older.data_memory_bytes() + older.history_bytes() < 1 << 14 && !has_marks {
                let mut raised = older.clone();
                raised.raise_level(self.machine.level());
                ensure!(raised == self.machine, "a raise from level 3 would now give another state");
                let mut seeded = older.clone();
                for level in 4..=paxos_store::NEWEST_LEVEL {
                    seeded.raise_level(level);
                    seeded.set_cluster_id(5);
                }
                same!(seeded.last_serial(), older.last_serial().saturating_add(5), "the serial number after a seed");
            }
        }
        let wanted = self.reference.apply(command);
        fields::note("Command", || command);
        let needs = match command {
            Command::Maintain(work) if matches!(**work, Maintenance::Ages(_) | Maintenance::Declare(..)) => 3,
            Command::Maintain(work) if matches!(**work, Maintenance::Label(_)) => 3,
            Command::Call(record) if matches!(record.caller, Caller::Login(..) | Caller::InitialMember) => {
                level_of(&record.request).max(3)
            }
            Command::Call(record) => level_of(&record.request),
            _ => 2 * u32::from(command.to_kv().is_none()),
        };
        same!(Mvcc::command_level(command), needs, "the feature level that the command needs");
        let mut is_done = reply != Reply::Outdated;
        if let (Command::Call(call), Reply::Returned(found), Reply::Returned(wanted)) = (command, &reply, &wanted) {
            if found != wanted {
                same!(self.normalised(&call.caller, found), self.normalised(&call.caller, wanted), "the reply");
            }
            is_done = !found.repeated
                && !matches!(found.result, Err(_) | Ok(Response::Conflict(_) | Response::ConditionFailed(_)));
            for caller in other_callers().iter().chain([&call.caller]).filter(|_| call.attempt != 0) {
                let allowed = self.reference.authorize(caller, &wanted.required).is_ok();
                same!(self.machine.may_show(caller, found).is_ok(), allowed, "whether {caller:?} sees the kept reply");
            }
            same!(call.request.size(), sizes::request(&call.request), "the size of the request");
            same!(call.request.adds_data(), adds_data(&call.request), "whether a full disk refuses the request");
            compare_size(found)?;
            if let (Err(Error::LeaseOfAnotherUser(name, _)), 0) = (&found.result, call.attempt) {
                same!(Mvcc::reply_size(&reply), 48 + name.len(), "the size of the refusal");
            }
            let is_from_other_attempt = [0, 1, 1 << 40].map(|bit| found.is_from_other_attempt(call.attempt ^ bit));
            same!(
                is_from_other_attempt,
                [false, true, true],
                "whether this attempt and two others take the reply for a kept one"
            );
            if let (Request::Txn(txn), Ok(Response::Txn(response)), false) =
                (&call.request, &found.result, found.repeated)
            {
                self.compare_expansion(&call.caller, (txn, found.revision), response)?;
            }
        } else {
            same!(reply, wanted, "the reply");
        }
        // Legacy replies have only an estimated size.
        snapshot::check_round_trip(
            &reply,
            if reply.to_kv().is_some() { usize::MAX } else { Mvcc::reply_size(&reply) },
        )?;
        same!(Mvcc::is_final(&reply), reply != Reply::Outdated, "whether a session keeps the reply");
        ensure!(is_done || self.machine == before, "a request that was not done has changed the machine");
        self.reference.adopt(&self.machine, users != self.reference.users || before.users() != self.machine.users())?;
        if is_done {
            let sweeps = match command {
                Command::Maintain(work) => matches!(**work, Maintenance::Sweep | Maintenance::Trim(_)),
                Command::Call(call) => matches!(call.request, Request::Compact(_)),
                _ => false,
            };
            ensure!(!sweeps || !self.machine.needs_sweep(), "the sweep of a short history does not end");
            self.compare_present(&before)?;
        }
        Ok(reply)
    }

    /// Checks that the records of `response` can be rebuilt from the history, as they are when a
    /// response is too large to keep.
    fn compare_expansion(&self, caller: &Caller, done: (&Txn, Revision), response: &TxnResponse) -> Check {
        let mut found = without_records(response.clone());
        for other in other_callers().iter().filter(|_| self.machine.users().are_enforced()) {
            let is_shown = matches!(
                self.machine.read_omitted_records(other, done.0, done.1, &mut found.clone()),
                Ok(_) | Err(Error::Compacted(_))
            );
            same!(is_shown, self.reference.may_expand(other, done.0), "whether {other:?} is shown the reply's records");
        }
        match self.machine.read_omitted_records(caller, done.0, done.1, &mut found) {
            Ok(listings) => same!(filled(found, &mut listings.into_iter(), 1), *response, "the reply from the history"),
            // The write itself may have compacted a revision that it has read.
            Err(error) => {
                let is_gone = |operation: &_| matches!(operation, Operation::Range(range) if (1..self.machine.compacted()).contains(&range.revision));
                ensure!(done.0.all_operations().any(is_gone), "the reply cannot be had from the history: {error}");
            }
        }
        Ok(())
    }

    /// Like [`Pair::apply`]. Also checks that `restarted`, which was loaded from a snapshot, does
    /// the same, and that another restart keeps the result.
    pub(super) fn apply_between_restarts(&mut self, mut restarted: Mvcc, command: &Command) -> Check {
        // Any command that a node may propose must survive serialization. Legacy commands have only
        // an estimated size.
        if !matches!(command, Command::Call(call) if call.request.validate().is_err()) {
            snapshot::check_round_trip(command, command.to_kv().map_or(Mvcc::size(command), |_| usize::MAX))?;
        }
        let before = self.machine.clone();
        same!(restarted.apply(command), self.apply(command)?, "after a restart, the reply");
        ensure!(restarted == self.machine, "after a restart, the command leaves another state");
        if self.machine != before {
            ensure!(snapshot::reloaded(&self.machine) == self.machine, "a restart after the command changes the state");
            if matches!(command, Command::Call(call) if call.idempotency_key.is_some()) {
                self.clone().apply(command).map_err(|why| format!("when it is sent again, {why}"))?;
            }
        }
        Ok(())
    }

    /// Normalises what the specification leaves open: the order of the required permissions, and
    /// which missing one a refusal names.
    fn normalised(&self, caller: &Caller, returned: &Returned) -> Returned {
        let mut returned = returned.clone();
        returned.required.sort();
        if let Err(Error::Denied(_, named)) = &mut returned.result
            && self.reference.authorize(caller, std::slice::from_ref(named)).is_err()
        {
            *named = Required::User;
        }
        returned
    }

    fn compare_present(&self, before: &Mvcc) -> Check {
        let Pair { machine, reference, .. } = self;
        same!(machine.revision(), reference.revision, "the revision");
        same!(machine.compacted(), reference.compacted, "the compacted revision");
        same!(machine.history_bytes_max(), reference.history_bytes_max, "the limit of the history");
        same!(machine.last_serial(), reference.last_serial, "the last serial number");
        same!(machine.is_restoring(), reference.is_restoring, "whether a restore is unfinished");
        same!(
            machine.request_limits(),
            (reference.level >= 3).then_some(reference.request_limits),
            "the limits of requests"
        );
        for (node, declaration) in &reference.declared {
            same!(machine.declared_node_limits(*node), *declaration, "the declaration of node {node}");
        }
        for ((node, kind), text) in &reference.labels {
            same!(machine.label(*node, *kind), Some(text), "the label {kind:?} of node {node}");
        }
        if machine.last_serial() > 0 {
            reference.compare_stored(machine)?;
        }
        same!(machine.alarms(), &reference.alarms[..], "the alarms");
        same!(machine.floor(), reference.floor, "the floor");
        same!(machine.tombstones(), reference.deleted.len(), "the number of tombstones");
        same!(machine.oldest_remembered(), reference.oldest_remembered(), "the oldest idempotency key");
        same!(Vec::from_iter(machine.leases()), Vec::from_iter(reference.leases.clone()), "the leases");
        let marked = machine.leases().map(|(id, _)| id).filter(|id| machine.marked_lease(*id).is_some());
        same!(Vec::from_iter(marked), Vec::from_iter(reference.marked.iter().copied()), "the marked leases");
        let all = KeyRange::all();
        let keys = Vec::from_iter(reference.keys.values().cloned());
        same!(Vec::from_iter(machine.records(&all)), keys, "the keys");
        for key in reference.keys.keys().chain(reference.deleted.keys()) {
            same!(machine.get(key), reference.get(key), "key {key:?}");
        }
        for id in before.leases().chain(machine.leases()).map(|(id, _)| id) {
            same!(machine.keys_of(id), reference.keys_of(id), "the keys of lease {id}");
        }
        if machine.users() != before.users() {
            ensure!(machine.permissions().0 > before.permissions().0, "the users change, but not their version");
        }
        if machine.revision() == before.revision() {
            return Ok(());
        }
        self.compare_watch(&Caller::Certificate("root".into()), &all, before.revision() + 1, usize::MAX)
    }

    /// Compares all that `questions` ask, and checks snapshots. `before` is an earlier state.
    pub fn inspect(&self, before: &Pair, questions: &Questions) -> Check {
        let Pair { machine, reference, .. } = self;
        self.compare_present(&before.machine)?;
        reference.compare_access(machine, std::ptr::eq(self, before) || machine.users() != before.machine.users())?;
        let old = (reference.compacted - 1).max(1)..=reference.revision + 2;
        for caller in &questions.callers {
            for keys in &questions.ranges {
                for revision in [0].into_iter().chain(old.clone()) {
                    self.compare_read(caller, &Read::Range(Range { revision, ..Range::of(keys.clone()) }))?;
                    BUDGETS.into_iter().try_for_each(|budget| self.compare_watch(caller, keys, revision, budget))?;
                }
            }
            questions.reads.iter().try_for_each(|read| self.compare_read(caller, read))?;
            for required in [Required::Health, Required::WriteAny, Required::Admin, Required::ReadLease(1)] {
                let wanted = reference.authorize(caller, std::slice::from_ref(&required));
                same!(machine.authorize(caller, &required), wanted, "the refusal of {required:?} to {caller:?}");
            }
            let answer = machine.query(&Query::Read((caller.clone(), Read::Leases).into()));
            same!(answer, Answer::Returned(reference.read(caller, &Read::Leases).into()), "the answer to a query");
        }
        for keys in &questions.ranges {
            self.check_waiting(&before.machine, keys)?;
            same!(Vec::from_iter(machine.records_with_deleted(keys)), reference.backup(keys), "a backup of {keys}");
        }
        snapshot::check(&before.machine, machine)?;
        self.check_history_size()
    }

    /// Compares the answers to a read.
    pub fn compare_read(&self, caller: &Caller, read: &Read) -> Check {
        let found = self.machine.read(caller, read);
        let wanted = self.reference.read(caller, read);
        fields::note("Read", || read);
        compare_size(&found)?;
        let (mut lazy, listings) = self.machine.read_with_paged_listings(caller, read);
        match &mut lazy.result {
            Ok(Response::Range(range)) => range.records.extend(all_of(&mut listings.into_iter(), 2)),
            Ok(Response::Txn(txn)) => *txn = filled(std::mem::take(txn), &mut listings.into_iter(), 1),
            _ => {}
        }
        same!(lazy, found, "in pages, the read {}", brief(read));
        let few = self.machine.read_with_visit_limit(caller, read, 2);
        same!(*few.as_ref().unwrap_or(&found), found, "as one of few keys, the read {}", brief(read));
        if found != wanted {
            let found = self.normalised(caller, &found);
            let wanted = self.normalised(caller, &wanted);
            same!(found, wanted, "the read {} by {}", brief(read), brief(caller));
        }
        Ok(())
    }

    /// Checks one batch of a watch. The next batch is the first one for a later `start`, so this
    /// covers whole watches.
    fn compare_watch(&self, caller: &Caller, keys: &KeyRange, start: Revision, budget: usize) -> Check {
        let mut cursor = self.machine.watch(keys.clone(), start);
        ensure!(cursor.keys == *keys && cursor.wants_previous, "a new watch of {keys} has {cursor:?}");
        self.compare_batch(caller, &cursor, start, budget)?;
        if budget == usize::MAX {
            self.compare_pages(caller, &cursor)?;
        }
        cursor.wants_previous = false;
        self.compare_batch(caller, &cursor, start, budget)
    }

    /// Checks that a batch which is read in pages of one event has the events of whole revisions.
    fn compare_pages(&self, caller: &Caller, cursor: &Cursor) -> Check {
        let Ok(mut batch) = self.machine.poll_with_event_limit(caller, cursor, usize::MAX, 1) else { return Ok(()) };
        let mut events = batch.events.clone();
        ensure!(events.len() <= 1, "a page of one event has {}", events.len());
        while batch.rest.is_some() {
            self.machine.next_events_page(&mut batch, 1);
            events.append(&mut batch.events);
        }
        let next = batch.cursor.next;
        let revision = self.reference.revision;
        let wanted = self
            .reference
            .events(cursor.next)
            .filter(|(new, _)| new.mod_revision < next && has(&cursor.keys, &new.key));
        let events = Vec::from_iter(events.iter().map(|event| (&event.record, event.previous.as_ref())));
        same!(events, Vec::from_iter(wanted), "in pages, the events of {} below revision {next}", cursor.keys);
        same!(batch.progress, (next == revision + 1).then_some(revision), "the progress after those pages");
        Ok(())
    }

    fn compare_batch(&self, caller: &Caller, cursor: &Cursor, start: Revision, budget: usize) -> Check {
        let &Reference { revision, compacted, .. } = &self.reference;
        let Cursor { keys, wants_previous, .. } = cursor;
        fields::note("Watch", || json!({"keys": keys, "start": start, "budget": budget, "previous": wants_previous}));
        let kind = if *wants_previous { "a watch" } else { "a watch without previous records" };
        let watch = || format!("{kind} of {keys} from revision {start} with a budget of {budget} bytes");
        let first = if start > 0 { start } else { revision + 1 };
        let allowed = self.reference.authorize(caller, &[Required::Read(keys.clone())]);
        let refusal = allowed.err().or((first < compacted).then_some(Error::Compacted(compacted)));
        let refusal = refusal.or(self.reference.refuse_while_restoring().err());
        let batch = self.machine.poll(caller, cursor, budget);
        same!(batch.as_ref().err(), refusal.as_ref(), "the refusal of {}", watch());
        let Ok(batch) = batch else { return Ok(()) };
        let next = batch.cursor.next;
        let end = first.max(revision + 1);
        let least = if budget == usize::MAX { end } else { end.min(first.saturating_add(1)) };
        ensure!(batch.cursor.keys == *keys && (least..=end).contains(&next), "{} goes on at {next}", watch());
        let wanted = self.reference.events(first).filter(|(new, _)| new.mod_revision < next && has(keys, &new.key));
        let wanted = wanted.map(|(new, old)| (new, old.filter(|_| *wants_previous)));
        same!(batch.cursor.wants_previous, *wants_previous, "whether {} goes on with previous records", watch());
        let events = Vec::from_iter(batch.events.iter().map(|event| (&event.record, event.previous.as_ref())));
        same!(events, Vec::from_iter(wanted), "the events below revision {next} of {}", watch());
        same!(batch.progress, (next == revision + 1).then_some(revision), "the progress of {}", watch());
        let last = events.last().map(|(new, _)| new.mod_revision);
        let earlier = events.iter().filter(|(new, _)| Some(new.mod_revision) != last);
        let bytes: usize = earlier.map(|(new, old)| new.size() + old.map_or(0, Record::size)).sum();
        ensure!(bytes < budget.max(1), "{} goes on after {bytes} bytes", watch());
        Ok(())
    }

    /// Checks that a watch which has waited since `before` is woken exactly if it has an event or
    /// may have missed one.
    fn check_waiting(&self, before: &Mvcc, keys: &KeyRange) -> Check {
        let mut waiting = Waiting::default();
        let first = before.revision() + 1;
        waiting.advance(before);
        ensure!(waiting.insert(1, before.watch(keys.clone(), 0)).is_ok(), "a watch that is up to date cannot wait");
        let woken = waiting.advance(&self.machine).pop().map(|(_, cursor)| cursor.next);
        let is_due =
            first < self.reference.compacted || self.reference.events(first).any(|(record, _)| has(keys, &record.key));
        let found = (woken, waiting.remove(1).map(|cursor| cursor.next));
        let wanted = if is_due { (Some(first), None) } else { (None, Some(self.reference.revision + 1)) };
        same!(found, wanted, "where a watch of {keys} is woken, or waits");
        Ok(())
    }

    /// Checks that the machine counts exactly the old records that it stores. Once the sweep has
    /// ended, only those that a readable revision needs may remain. They must fit the limit, unless
    /// they belong to the newest revision.
    fn check_history_size(&self) -> Check {
        let Pair { machine, reference, .. } = self;
        let stored = machine.items(None).map(|item| match item {
            (_, Item::Table(TableItem::Record(record))) => weight(&record),
            (ItemKey::Key(key), Item::Base(item)) if !item.val.is_empty() => {
                weight(&Record { key: key.into(), value: item.val.into(), ..Record::default() })
            }
            _ => 0,
        });
        let bytes = machine.history_bytes();
        let present = reference.keys.values().map(weight).sum::<u64>();
        same!(bytes + present, stored.sum::<u64>(), "the size of all records");
        let present = Vec::from_iter(machine.items(None).filter_map(|item| match item {
            (_, Item::Table(TableItem::Record(record))) if reference.keys.get(&record.key) == Some(&record) => {
                Some(record)
            }
            _ => None,
        }));
        let of_keys: usize = present.iter().map(|record| 6 * (record.key.len().max(32) - 32)).sum();
        let memory =
            present.iter().map(|record| weight(record)).sum::<u64>() * 5 / 4 + 448 * reference.leases.len() as u64;
        same!(machine.data_memory_bytes(), memory, "the memory of the data");
        same!(
            machine.memory_footprint().deletion,
            (of_keys + 448 * present.len()) as u64,
            "the memory of its deletion"
        );
        if !machine.needs_sweep() {
            same!(bytes, reference.history_bytes(reference.compacted), "the size of the history after the sweep");
            let most = reference.history_bytes_max.max(reference.history_bytes(reference.revision));
            ensure!(
                reference.limited_bytes(reference.compacted) <= most,
                "the sweep ends with a history of {bytes} bytes"
            );
        }
        Ok(())
    }
}
