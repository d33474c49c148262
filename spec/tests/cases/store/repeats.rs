//! The laws of a command that is applied twice, with or without another command in between.

use paxos_spec::rules::scopes::law::{Law, check_laws};
use paxos_spec::rules::scopes::probe::{Broken, Tally};
use paxos_spec::rules::store::standalone::generator::all_commands;
use paxos_spec::rules::store::standalone::laws::{Applied, State};
use paxos_store::delegation::is_safe_to_submit_twice;
use paxos_store::{Call, Command, IdempotencyKey, ItemKey, Maintenance, Mvcc, Reply, Response};
use std::rc::Rc;

const LAWS: &[Law<Repeat>] = &[
    ("the second copy of a command that may be submitted twice does no more than renew leases", |it| {
        is_safe_to_submit_twice(&it.first.command).then(|| has_only_renewed(&it.second.before.store, &it.second.after))
    }),
    ("both copies of such a command give the same result if nothing comes between them", |it| {
        (is_safe_to_submit_twice(&it.first.command) && it.between.is_none())
            .then(|| it.first.result() == it.second.result())
    }),
    ("a request with an idempotency key takes effect once, while the key and its user exist", |it| {
        it.first.call()?.idempotency_key?;
        let is_done = !matches!(it.first.result()?, Err(_) | Ok(Response::Conflict(_) | Response::ConditionFailed(_)));
        let is_forgotten = it.between.as_ref().is_some_and(
            |between| matches!(&between.command, Command::Maintain(work) if matches!(**work, Maintenance::Forget(_))),
        );
        let has_lost_user = it.second.before.store.users().all().len() < it.first.after.users().all().len();
        let is_repeated = matches!(&it.second.reply, Reply::Returned(returned) if returned.repeated);
        (is_done && !is_forgotten && !has_lost_user)
            .then(|| !it.second.has_changed() && (is_repeated || it.second.error().is_some()))
    }),
    ("the second copy of an expiry changes nothing, unless its lease has only just got that serial number", |it| {
        let Command::Maintain(work) = &it.first.command else { return None };
        let Maintenance::Expire(expiries) = &**work else { return None };
        let is_known = expiries.iter().all(|expiry| expiry.serial <= it.first.before.store.last_serial());
        is_known.then(|| !it.second.has_changed())
    }),
];

/// Two applications of one command.
struct Repeat {
    first: Rc<Applied>,
    between: Option<Rc<Applied>>,
    second: Rc<Applied>,
}

impl Repeat {
    fn story(&self) -> Vec<String> {
        self.second.story()
    }
}

/// Applies each command twice that may reach the log twice. Every other command that changes the
/// store comes in between.
fn all(start: &State) -> impl Iterator<Item = Repeat> {
    let is_expiry =
        |command: &_| matches!(command, Command::Maintain(work) if matches!(**work, Maintenance::Expire(_)));
    let generated = |distance| all_commands(&start.store, start.callers, distance).into_iter();
    let unusual = generated(2).filter(is_safe_to_submit_twice).map(|command| (command, 0));
    let usual = generated(0).filter(move |it| is_safe_to_submit_twice(it) || is_expiry(it)).map(|command| (command, 1));
    let keyed = generated(0).filter_map(with_idempotency_key).map(|command| (command, 0));
    unusual.chain(usual).chain(keyed).flat_map(|(command, distance_between)| {
        let first = start.apply(command);
        let others = State::after(&first).apply_each(distance_between).filter(|between| between.has_changed());
        [None].into_iter().chain(others.map(Some)).map(move |between| {
            let second = State::after(between.as_ref().unwrap_or(&first)).apply(first.command.clone());
            Repeat { first: first.clone(), between, second }
        })
    })
}

fn with_idempotency_key(command: Command) -> Option<Command> {
    let Command::Call(call) = command else { return None };
    let idempotency_key = Some(IdempotencyKey { name: (9, 9), checksum: 9 });
    Some(Call { idempotency_key, ..Call::clone(&call) }.into())
}

/// Whether `new` differs from `old` only in that some leases were renewed.
fn has_only_renewed(old: &Mvcc, new: &Mvcc) -> bool {
    let is_bookkeeping = |key| {
        matches!(
            key,
            ItemKey::Head
                | ItemKey::Lease(_)
                | ItemKey::MarkedLease(_)
                | ItemKey::Ownership(_)
                | ItemKey::Remembered(_)
        )
    };
    let head = |store: &Mvcc| (store.revision(), store.compacted(), store.history_bytes_max(), store.is_restoring());
    new.changes(old).all(|(key, _)| is_bookkeeping(key))
        && head(old) == head(new)
        && old.leases().len() == new.leases().len()
        && old.leases().all(|(id, was)| new.lease(id).is_some_and(|is| is.ttl == was.ttl && is.serial >= was.serial))
}

pub(super) fn cases(tally: &Tally) -> Result<(), Broken> {
    check_laws(tally, LAWS, State::populated().iter().flat_map(all), Repeat::story)
}
