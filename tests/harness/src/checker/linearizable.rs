//! Decides whether the operations on one key are linearizable: whether they could have happened one
//! after the other, each between its start and its end.
//!
//! The versions of a key only rise. So they give the order of all states that clients saw. The
//! checker therefore needs no search over possible orders, and checks *n* operations in *n* log *n*
//! steps. A history is linearizable if and only if all of this holds:
//!
//! 1. All operations that saw one version saw the same value, and that state has a source. The
//!    source is a write that was answered with this version, a write of unknown outcome, or the
//!    start of the run. An absent key may also show the *floor*, the version that all absent keys
//!    share. The floor rises without a write when the cluster forgets deleted keys.
//! 2. The order of versions agrees with real time. If operation A ended before operation B began,
//!    then B saw or wrote a version at least as high as A's.
//! 3. If a write named no version and was given version *v*, then version *v* - 1 existed. If no
//!    client saw *v* - 1, that is a gap, which a write of unknown outcome must fill. Each such
//!    write can fill only one gap, at any time after its start. So the checker fills the gaps
//!    greedily, in the order of versions.
//!
//! A local read may be stale: it can show any state that existed before the read ended. It is
//! therefore treated as if it began at the start of the run.
//!
//! The checker requires that each written value is unique and that deletes have a version, and
//! returns an error otherwise. Its tests compare it with a checker that tries all orders.

use super::history::{Act, Entry, NEVER, Operation, Outcome, Time, Val};
use std::collections::{BTreeMap, BTreeSet};

/// The write that produced a state of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SourceWrite {
    begin: Time,
    /// Whether the write had no version, and so follows directly on the version before.
    is_unversioned: bool,
}

/// A state of the key that a client saw or made.
#[derive(Clone, Debug)]
struct ObservedState {
    val: Val,
    source: Option<SourceWrite>,
    /// The latest start and the earliest end of all operations that saw or made this state.
    begin: Time,
    end: Time,
}

/// Writes of unknown outcome.
#[derive(Default)]
struct UnknownWrites {
    /// Writes of a value: for each value, the version asked for and the start.
    puts: BTreeMap<Val, (Option<u64>, Time)>,
    /// Deletes: for each version asked for, the earliest start.
    deletes: BTreeMap<u64, Time>,
}

/// Checks all operations on one key. Set `floor` if the version of an absent key may rise without a
/// write.
pub fn check_key(operations: &[Operation], floor: bool) -> Result<(), String> {
    let (mut states, mut unknown) = collect_states(operations)?;
    // For each state, the earliest end of an operation that saw this state or a later one.
    let mut ends = Vec::with_capacity(states.len());
    let mut earliest = NEVER;
    for state in states.values().rev() {
        earliest = earliest.min(state.end);
        ends.push(earliest);
    }
    ends.reverse();
    assign_sources(&mut states, &mut unknown, &ends, floor)?;
    check_real_time_order(&states, &ends)?;
    fill_gaps(&states, &unknown, &ends, floor)
}

/// Collects the states that were seen or made, by version, and the writes of unknown outcome.
fn collect_states(operations: &[Operation]) -> Result<(BTreeMap<u64, ObservedState>, UnknownWrites), String> {
    let mut states: BTreeMap<u64, ObservedState> = BTreeMap::new();
    let mut unknown = UnknownWrites::default();
    for operation in operations {
        let Operation { begin, end, act, outcome, .. } = *operation;
        let (entry, source) = match (act, outcome) {
            (_, Outcome::Refused) | (Act::Read | Act::Local, Outcome::Unknown) => continue,
            (Act::Write { val: 0, ver: None }, _) => return Err(format!("a delete without a version: {operation:?}")),
            (Act::Write { val, ver }, Outcome::Applied(applied_ver)) => {
                if ver.is_some_and(|ver| ver != applied_ver) {
                    return Err(format!("done at another version than its own: {operation:?}"));
                }
                (Entry { val, ver: applied_ver }, Some(SourceWrite { begin, is_unversioned: ver.is_none() }))
            }
            (Act::Write { ver, .. }, Outcome::Seen(entry)) => {
                if ver.is_none_or(|ver| ver > entry.ver) {
                    return Err(format!("a conflict with what is no greater: {operation:?}"));
                }
                (entry, None)
            }
            (Act::Write { val: 0, ver: Some(ver) }, Outcome::Unknown) => {
                let earliest = unknown.deletes.entry(ver).or_insert(begin);
                *earliest = begin.min(*earliest);
                continue;
            }
            (Act::Write { val, ver }, Outcome::Unknown) => {
                if unknown.puts.insert(val, (ver, begin)).is_some() {
                    return Err(format!("two writes of one value: {operation:?}"));
                }
                continue;
            }
            (Act::Read | Act::Local, Outcome::Seen(entry)) => (entry, None),
            (Act::Read | Act::Local, Outcome::Applied(_)) => return Err(format!("a read that wrote: {operation:?}")),
        };
        let begin = if act == Act::Local { 0 } else { begin };
        let state = states.entry(entry.ver).or_insert(ObservedState { val: entry.val, source: None, begin, end });
        if state.val != entry.val {
            return Err(format!("version {} has the values {} and {}: {operation:?}", entry.ver, state.val, entry.val));
        }
        if source.is_some() && state.source.is_some() {
            return Err(format!("two writes made version {}: {operation:?}", entry.ver));
        }
        state.source = state.source.or(source);
        state.begin = state.begin.max(begin);
        state.end = state.end.min(end);
    }
    let mut values = BTreeMap::new();
    for (ver, state) in &states {
        if state.val != 0
            && let Some(other) = values.insert(state.val, ver)
        {
            return Err(format!("value {} was applied at version {other} and again at {ver}", state.val));
        }
    }
    Ok((states, unknown))
}

/// Finds a source for each observed state of the key that no acknowledged write produced. The
/// source is a write of unknown outcome, the start of the run, or a rise of the floor. A write of a
/// value explains only one state, so it is then removed from `unknown`.
fn assign_sources(
    states: &mut BTreeMap<u64, ObservedState>,
    unknown: &mut UnknownWrites,
    ends: &[Time],
    floor: bool,
) -> Result<(), String> {
    let mut previous_ver = 0;
    let mut previous_val = 0;
    for ((ver, state), end) in states.iter_mut().zip(ends) {
        if state.source.is_none() {
            state.source = Some(if state.val != 0 {
                let Some((requested_ver, begin)) = unknown.puts.remove(&state.val) else {
                    return Err(format!("nobody wrote value {}, which was seen at version {ver}", state.val));
                };
                if requested_ver.is_some_and(|requested_ver| requested_ver != *ver) {
                    return Err(format!("value {} was seen at version {ver}, and was not written there", state.val));
                }
                SourceWrite { begin, is_unversioned: requested_ver.is_none() }
            } else if *ver == 0 {
                SourceWrite { begin: 0, is_unversioned: false }
            } else if let Some(begin) = unknown.deletes.get(ver).filter(|begin| *begin <= end) {
                SourceWrite { begin: *begin, is_unversioned: false }
            } else if floor && (previous_val == 0 || deleted_between(unknown, previous_ver, *ver, *end)) {
                SourceWrite { begin: 0, is_unversioned: false }
            } else {
                return Err(format!("the key is absent at version {ver}, where nobody deleted it"));
            });
        }
        if let Some(source) = state.source {
            if source.begin > state.end {
                return Err(format!("version {ver} was seen before its write began"));
            }
            state.begin = state.begin.max(source.begin);
        }
        previous_ver = *ver;
        previous_val = state.val;
    }
    Ok(())
}

/// Returns whether a delete of unknown outcome may have been applied by the time `end`, at a
/// version strictly between `above` and `below`.
fn deleted_between(unknown: &UnknownWrites, above: u64, below: u64, end: Time) -> bool {
    above + 1 < below && unknown.deletes.range(above + 1..below).any(|(_, begin)| *begin <= end)
}

/// Checks that the order of versions agrees with real time.
fn check_real_time_order(states: &BTreeMap<u64, ObservedState>, ends: &[Time]) -> Result<(), String> {
    // The latest start of an operation that saw a lower version, and that version.
    let mut latest_start = 0;
    let mut latest_start_ver = 0;
    for ((ver, state), end) in states.iter().zip(ends) {
        if *end < latest_start {
            return Err(format!(
                "version {ver} or a later one was there by {end} µs, and version {} still at {} µs: an old state was shown, or a \
                 version went back",
                latest_start_ver, latest_start
            ));
        }
        if state.begin > latest_start {
            latest_start = state.begin;
            latest_start_ver = *ver;
        }
    }
    Ok(())
}

/// Checks that writes of unknown outcome can explain the versions that no client saw.
fn fill_gaps(
    states: &BTreeMap<u64, ObservedState>,
    unknown: &UnknownWrites,
    ends: &[Time],
    floor: bool,
) -> Result<(), String> {
    // A gap is a version that must have existed but that no client saw, so a write of unknown
    // outcome must have made it. Such a write can fill any gap after its start if it names no
    // version (`anywhere`). A write or delete that names a version can only fill the gap at that
    // version (`fixed`).
    let mut anywhere: Vec<Time> =
        unknown.puts.values().filter(|(ver, _)| ver.is_none()).map(|(_, begin)| *begin).collect();
    anywhere.sort_unstable();
    let fixed: BTreeSet<(u64, Time)> = unknown
        .puts
        .values()
        .filter_map(|(ver, begin)| Some(((*ver)?, *begin)))
        .chain(unknown.deletes.iter().map(|(ver, begin)| (*ver, *begin)))
        .collect();
    let mut used = 0;
    let mut before = (0, 0);
    for ((ver, state), end) in states.iter().zip(ends) {
        let (last, val) = before;
        before = (*ver, state.val);
        if state.source.is_none_or(|source| !source.is_unversioned) || *ver == last + 1 {
            continue;
        }
        if *ver == 0 {
            return Err("a write without a version made version 0".into());
        }
        if floor && (val == 0 || deleted_between(unknown, last, *ver, *end)) {
            continue;
        }
        let between = fixed.range((last + 1, 0)..(*ver, 0)).rev();
        let reached = between.into_iter().find(|(_, begin)| begin <= end).map_or(last, |(ver, _)| *ver);
        used += ver - 1 - reached;
        let available = anywhere.partition_point(|begin| begin <= end) as u64;
        if used > available {
            return Err(format!(
                "version {ver} is the next one after {}, which nobody wrote: something was applied twice, or what was refused",
                ver - 1
            ));
        }
    }
    Ok(())
}
