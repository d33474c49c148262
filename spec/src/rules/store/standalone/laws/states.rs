//! The laws of the summaries of a state, and of reads.

use super::commands::{covers, shown_records};
use super::{State, records};
use crate::rules::scopes::law::Law;
use crate::rules::store::standalone::brief;
use crate::rules::store::standalone::generator::all_reads;
use crate::rules::store::standalone::reference::has;
use crate::rules::store::standalone::requests::keys;
use paxos_consensus::machine::StateMachine;
use paxos_store::{
    Caller, Maintenance, MemoryFootprint, Mvcc, Range, RangeResponse, Read, Response, Returned, Revision,
    extra_memory_to_delete_key,
};

pub(super) const LAWS: &[Law<State>] = &[
    ("the count of a range is the number of its keys", |State { store, .. }| {
        let all = records(store);
        let ranges = [keys("a", ""), keys("a", "b"), keys("ab", "d"), keys("b", "\0"), keys("c", "a")];
        Some(ranges.iter().all(|keys| store.count(keys) == all.iter().filter(|it| has(keys, &it.key)).count()))
    }),
    ("the memory of a store is that of its records and leases", |State { store, .. }| {
        let all = records(store);
        let mut sum = MemoryFootprint::default();
        sum.add_memory_of_leases(store.leases().len());
        if sum.data != 448 * store.leases().len() as u64 {
            return Some(false);
        }
        all.iter().for_each(|record| sum.add_memory_of_record(record));
        let found = store.memory_footprint();
        let deletion: u64 = all.iter().map(|record| 448 + extra_memory_to_delete_key(&record.key)).sum();
        // The memory of each record is rounded down.
        let is_close = (sum.data..=sum.data + all.len() as u64).contains(&found.data);
        Some(is_close && [sum.deletion, found.deletion] == [deletion; 2])
    }),
    (
        "the data is at its limit in any smaller quota than it requires, and in no larger one",
        |State { store, .. }| {
            let footprint = store.memory_footprint();
            let required = footprint.required_memory_quota();
            // Two bytes are lost in rounding.
            let smaller = required.checked_sub(3)?;
            Some(
                [0, smaller / 2, smaller].iter().all(|quota| footprint.is_at_data_memory_limit(*quota))
                    && ![required + 3, 2 * required, u64::MAX]
                        .iter()
                        .any(|quota| footprint.is_at_data_memory_limit(*quota)),
            )
        },
    ),
    ("a sweep changes the store exactly if it is needed", |State { store, .. }| {
        let mut swept = store.clone();
        swept.apply(&Maintenance::Sweep.into());
        Some(store.needs_sweep() == (swept != *store))
    }),
    ("the unreadable bytes are those that a trim of the oldest revision frees", |State { store, .. }| {
        (!store.needs_sweep())
            .then(|| store.unreadable_bytes_at_compacted_revision() == freed_by_trim(store, store.compacted()))
    }),
    ("the revision to trim is the first one that frees enough bytes", |State { store, .. }| {
        (!store.needs_sweep() && store.history_bytes() > 0).then(|| trims_just_enough(store))
    }),
    ("the largest request is the largest that the cluster or a node accepts", |State { store, .. }| {
        let declared = [0, 1, 2, u64::MAX].map(|node| store.declared_node_limits(node).request_bytes.unwrap_or(0));
        Some(store.request_bytes_max() == declared.into_iter().fold(store.request_limits()?.bytes, usize::max))
    }),
];

pub(super) const READ_LAWS: &[Law<Answered>] = &[
    ("a read requires a permission for each record that it shows", |it| {
        let shown = shown_records(it.returned.result.as_ref().ok()?);
        (!shown.is_empty()).then(|| covers(&it.read.required(), &shown))
    }),
    ("a range has at most its maximum of records, and as many if there are more", |it| {
        let (range, response) = it.range()?;
        let most = range.result_records_max();
        Some(if response.more { response.records.len() == most } else { response.records.len() <= most })
    }),
    ("a range that is said to be in the order of keys is", |it| {
        let (range, response) = it.range()?;
        range.is_in_key_order().then(|| response.records.is_sorted_by(|a, b| a.key < b.key))
    }),
    ("a listing knows how many records remain, and needs memory only if it is sorted", |it| {
        let (range, response) = it.range()?;
        let mut listing = it.state.store.read_with_paged_listings(&it.caller, &it.read).1.pop()?;
        let mut is_right = !range.is_in_key_order() || listing.sort_memory_bytes() == 0;
        let mut left = response.records.len();
        is_right &= listing.remaining_records() == left;
        while let Some(page) = listing.next_page(1) {
            left = left.saturating_sub(page.len());
            is_right &= listing.remaining_records() == left && listing.sort_memory_bytes() == 0;
        }
        Some(is_right && left == 0)
    }),
    ("a read with a limit on its work gives the whole answer or none, and a higher limit does not hurt", |it| {
        let answers = [0, 1, 3, 1000].map(|visits| it.state.store.read_with_visit_limit(&it.caller, &it.read, visits));
        let is_whole = answers.iter().flatten().all(|answer| *answer == it.returned);
        Some(is_whole && answers.is_sorted_by_key(Option::is_some) && answers[3].is_some())
    }),
];

fn freed_by_trim(store: &Mvcc, revision: Revision) -> u64 {
    let mut trimmed = store.clone();
    trimmed.apply(&Maintenance::Trim(revision).into());
    store.history_bytes() - trimmed.history_bytes()
}

/// Asks for as many bytes as each of the oldest revisions frees, and for one more.
fn trims_just_enough(store: &Mvcc) -> bool {
    let revisions = (store.compacted().max(1)..=store.revision()).take(5);
    let freed = Vec::from_iter(revisions.map(|revision| (revision, freed_by_trim(store, revision))));
    let mut wanted = freed.iter().flat_map(|(_, bytes)| [(*bytes).max(1), bytes + 1]);
    wanted.all(|wanted| {
        let enough = freed.iter().find(|(_, bytes)| *bytes >= wanted).map_or(Revision::MAX, |(revision, _)| *revision);
        freed.iter().all(|(last, _)| store.compaction_revision_for_bytes(wanted, *last) == enough.min(*last))
    })
}

/// A read that was answered.
pub(super) struct Answered {
    state: State,
    caller: Caller,
    read: Read,
    returned: Returned,
}

impl Answered {
    pub(super) fn story(&self) -> Vec<String> {
        let step = format!("the read {} gives {}", brief(&self.read), brief(&self.returned));
        self.state.story().into_iter().chain([step]).collect()
    }

    fn range(&self) -> Option<(&Range, &RangeResponse)> {
        match (&self.read, &self.returned.result) {
            (Read::Range(range), Ok(Response::Range(response))) => Some((range, response)),
            _ => None,
        }
    }
}

/// Answers each generated read of an administrator. Ranges have most fields, and so go further.
pub(super) fn all_answers(state: &State) -> impl Iterator<Item = Answered> {
    let is_range = |read: &Read| matches!(read, Read::Range(_));
    let ranges = all_reads(&state.store, 3).into_iter().filter(is_range);
    ranges.chain(all_reads(&state.store, 1)).map(|read| {
        let caller = Caller::Certificate("root".into());
        let returned = state.store.read(&caller, &read);
        Answered { state: state.clone(), caller, read, returned }
    })
}
