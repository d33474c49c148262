//! Answers that are read page by page: those of reads, of abridged replies, and of watches.

use super::capacity::leased_keys;
use super::requests::{call, call_by, delete, first_token, keys, put, put_leased, set_user, txn};
use super::{Case, Check, raised};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_spec::rules::{ensure, same};
use paxos_store::dispatcher::{EVENTS_PER_PAGE_MAX, Poll};
use paxos_store::{
    Caller, Error, KeyRange, Mvcc, Range, Read, Reply, Request, Response, SortOrder, TokenChange, Txn, TxnResponse,
};

pub(super) const CASES: [Case; 3] = [
    ("a range is read in pages, in both orders", ranges),
    ("a revision has more events than a page", events),
    ("the records of a reply are found again", replies),
];

/// More pages than any case needs. Endless paging then causes a violation, and not an endless loop.
const PAGES_MAX: usize = 9;

fn ranges() -> Check {
    let mut store = raised();
    store.apply(&txn(["a", "b", "c", "d", "e"].map(|key| put(key, ""))));
    store.apply(&txn([put("f", ""), put("g", "")]));
    store.apply(&txn([delete("f", "")]));
    same!([keys("a", "g"), keys("f", "")].map(|keys| store.count(&keys)), [5, 0], "the numbers of keys");
    for (sort_order, wanted) in [(SortOrder::None, ["ab", "cd", "e"]), (SortOrder::Descend, ["ed", "cb", "a"])] {
        let read = Read::Range(Range { sort_order, ..Range::of(keys("a", "g")) });
        let mut listing = store.read_with_paged_listings(&Caller::Anonymous, &read).1.remove(0);
        listing.load_and_sort_if_needed();
        same!(
            (listing.remaining_records(), listing.sort_memory_bytes()),
            (5, 0),
            "what is left, and the memory for another sort"
        );
        let pages = std::iter::from_fn(|| listing.next_page(2)).take(PAGES_MAX);
        let pages = Vec::from_iter(pages.map(|page| String::from_iter(page.iter().map(|it| char::from(it.key[0])))));
        same!(pages, wanted, "the keys of each page, with the order {sort_order:?}");
    }
    same!(Read::Get("".into()).validate(), Err::<(), _>(Error::EmptyKey), "the refusal of a read without a key");
    Ok(())
}

fn events() -> Check {
    let mut store = leased_keys(raised(), EVENTS_PER_PAGE_MAX + 4);
    store.apply(&call(Request::Revoke(1)));
    let cursor = store.watch(KeyRange::all(), store.revision());
    let state = Executor { machine: store.clone(), ..Executor::default() }.into();
    let mut batch =
        Poll { state, earlier: None, caller: Caller::Anonymous, cursor }.run(0).map_err(|error| error.to_string())?;
    let mut lengths = vec![batch.events.len()];
    while batch.rest.is_some() && lengths.len() < PAGES_MAX {
        store.next_events_page(&mut batch, 2);
        lengths.push(batch.events.len());
    }
    same!(lengths, [EVENTS_PER_PAGE_MAX, 2, 1], "the numbers of events in each page");
    Ok(())
}

fn replies() -> Check {
    let mut store = raised();
    let writer = Caller::Token("t".into());
    let user = set_user("t", &["write:a"], TokenChange::Replace("t".into()));
    for command in [first_token("one", true), call_by("r", user), call_by("t", Request::Grant { id: 1, ttl: 5 })] {
        store.apply(&command);
    }
    let asked = Txn::of(vec![put_leased("a", "v", 1)]);
    let Reply::Returned(reply) = store.apply(&call_by("t", Request::Txn(asked.clone()))) else {
        return Err("the write is outdated".into());
    };
    let Ok(Response::Txn(response)) = &reply.result else { return Err(format!("the write gets {reply:?}")) };
    let refusal = |store: &Mvcc, caller: &Caller, txn: &Txn| {
        store.read_omitted_records(caller, txn, reply.revision, &mut TxnResponse::clone(response)).err()
    };
    store.apply(&call_by("r", Request::Txn(Txn::of(vec![put_leased("z", "v", 1)]))));
    same!(refusal(&store, &writer, &asked), None::<Error>, "the refusal once its lease has another's key");
    let longer = Txn::of(vec![put_leased("a", "v", 1), put("aa", "v")]);
    same!(refusal(&store, &writer, &longer), Some(Error::IdempotencyKeyReused), "the refusal of a longer request");
    let foreign = Txn::of(vec![put("z", "v")]);
    ensure!(refusal(&store, &writer, &foreign).is_some(), "a user gets the records of another's key");
    Ok(())
}
