//! Checks the store's guarantees that concern more than one key. A node's local reads never go back
//! to an earlier state. A listing or a backup shows the state of one moment. Two keys that clients
//! always write in one command (a *pair*) change together.

use super::history::{Act, Backup, Entry, History, Listing, Operation, Outcome, Time, Val};
use std::collections::BTreeMap;

/// The known states of one key.
#[derive(Default)]
pub(super) struct KeyTimeline {
    /// Maps each version that a client read or wrote to the start time of the write that made it (0
    /// if unknown), and to the value written.
    writes_by_version: BTreeMap<u64, (Time, Val)>,
    /// The end times of all operations except local reads, in ascending order. Each is paired with
    /// the highest version that any client had seen by then.
    highest_by_end_time: Vec<(Time, u64)>,
    /// The writes of unknown outcome, by start time.
    unknown: Vec<UnknownWrite>,
}

/// A write of unknown outcome. Such writes sort by their start.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct UnknownWrite {
    begin: Time,
    val: Val,
    /// The version that the write asked for.
    ver: Option<u64>,
}

/// The states that a key may have had at some moment of an interval.
struct Presence {
    may_exist: bool,
    may_be_absent: bool,
}

/// `presence` starts from the highest version of a key that a client had been answered with, and
/// examines at most this many later versions. This assumes that no more than this many writes to
/// the key are concurrent.
const LOOKAHEAD_MAX: usize = 64;

impl KeyTimeline {
    pub(super) fn new(operations: &[Operation]) -> KeyTimeline {
        let mut known = KeyTimeline::default();
        let unknown = |operation: &&Operation| operation.outcome == Outcome::Unknown;
        for operation in operations.iter().filter(unknown) {
            if let Act::Write { val, ver } = operation.act {
                known.unknown.push(UnknownWrite { begin: operation.begin, val, ver });
            }
        }
        known.unknown.sort_unstable();
        let begins: BTreeMap<Val, Time> = known.unknown.iter().map(|write| (write.val, write.begin)).collect();
        for Operation { begin, end, act, outcome, .. } in operations {
            let ver = match (act, outcome) {
                (Act::Write { val, .. }, Outcome::Applied(ver)) => {
                    known.writes_by_version.insert(*ver, (*begin, *val));
                    *ver
                }
                (_, Outcome::Seen(Entry { val, ver })) => {
                    // Look up the start time of the write by its value. All deletes have the value
                    // 0, so for an absent key the write cannot be identified, and the time is left
                    // at 0.
                    let begin = begins.get(val).filter(|_| *val != 0).copied().unwrap_or(0);
                    known.writes_by_version.entry(*ver).or_insert((begin, *val));
                    *ver
                }
                _ => continue,
            };
            if *act != Act::Local {
                known.highest_by_end_time.push((*end, ver));
            }
        }
        known.highest_by_end_time.sort_unstable();
        let mut highest = 0;
        for (_, ver) in &mut known.highest_by_end_time {
            highest = highest.max(*ver);
            *ver = highest;
        }
        known
    }

    /// The highest version that some client had been answered with before `time`.
    fn answered_before(&self, time: Time) -> u64 {
        let count = self.highest_by_end_time.partition_point(|(end, _)| *end < time);
        count.checked_sub(1).map_or(0, |index| self.highest_by_end_time[index].1)
    }

    /// Returns which states the key may have had between `begin` and `end`.
    fn presence(&self, begin: Time, end: Time) -> Presence {
        let least = self.answered_before(begin);
        let initial_val = self.writes_by_version.get(&least).map_or(0, |(_, val)| *val);
        let later =
            self.writes_by_version.range(least + 1..).take(LOOKAHEAD_MAX).filter(|(_, (begun, _))| *begun <= end);
        // Skip the writes of unknown outcome that can no longer take effect at `begin`: the key has
        // already reached the version that the write names, or has already had the write's value.
        let seen =
            |val: Val| val != 0 && self.writes_by_version.range(..=least).any(|(_, (_, written))| *written == val);
        let open = |write: &&UnknownWrite| write.ver.is_none_or(|ver| ver > least) && !seen(write.val);
        let unknown = self.unknown.iter().take_while(|write| write.begin <= end).filter(open).map(|write| write.val);
        let vals = [initial_val].into_iter().chain(later.map(|(_, (_, val))| *val)).chain(unknown);
        let mut presence = Presence { may_exist: false, may_be_absent: false };
        for val in vals {
            presence.may_exist |= val != 0;
            presence.may_be_absent |= val == 0;
        }
        presence
    }
}

pub(super) type Timelines = BTreeMap<String, KeyTimeline>;

/// Checks that a local read is at least as recent as every earlier answer of the same node, across
/// keys and restarts.
pub(super) fn check_local_reads(history: &History, known: &Timelines) -> Result<(), String> {
    let mut nodes: BTreeMap<usize, Vec<(Time, bool, &str, &Operation)>> = BTreeMap::new();
    for (key, operations) in &history.keys {
        let reads = |operation: &&Operation| matches!(operation.act, Act::Read | Act::Local);
        for operation in operations.iter().filter(reads) {
            let events = nodes.entry(operation.node).or_default();
            // At equal times, starts come before ends. So an operation that begins when another one
            // ends counts as simultaneous.
            events.push((operation.begin, false, key, operation));
            events.push((operation.end, true, key, operation));
        }
    }
    for (node, mut events) in nodes {
        events.sort_by_key(|(time, ended, ..)| (*time, *ended));
        let mut highest: BTreeMap<&str, u64> = BTreeMap::new();
        // `begun` is the start time of the most recently started write whose value this node has
        // returned to a reader. Any write that was answered before `begun` precedes that write in
        // the log, so the node must have applied it too.
        let mut begun = 0;
        let mut needed: BTreeMap<(&str, Time, Time), u64> = BTreeMap::new();
        for (_, ended, key, operation) in events {
            let Outcome::Seen(entry) = operation.outcome else { continue };
            let name = (key, operation.begin, operation.end);
            if !ended {
                if operation.act == Act::Local {
                    let returned = highest.get(key).copied().unwrap_or(0);
                    needed.insert(name, returned.max(known.get(key).map_or(0, |known| known.answered_before(begun))));
                }
                continue;
            }
            if let Some(least) = needed.remove(&name)
                && entry.ver < least
            {
                return Err(format!(
                    "a local read of {key} at node {node} went back behind version {least}: {operation:?}"
                ));
            }
            let returned = highest.entry(key).or_default();
            *returned = entry.ver.max(*returned);
            let write = known.get(key).and_then(|known| known.writes_by_version.get(&entry.ver));
            begun = begun.max(write.map_or(0, |(begin, _)| *begin));
        }
    }
    Ok(())
}

/// Checks each listing. A listed key must possibly have had a value at some moment during the
/// request, and an omitted key with the prefix must possibly have been absent. Of two keys that are
/// always written together (see `partner`), both or neither must be listed.
pub(super) fn check_listings(listings: &[Listing], known: &Timelines) -> Result<(), String> {
    for listing in listings {
        if let Some(unwritten) = listing.keys.iter().find(|key| !known.contains_key(*key)) {
            return Err(format!("{unwritten:?} was listed, and nobody wrote it: {listing:?}"));
        }
        if !listing.keys.is_sorted() {
            return Err(format!("a listing out of order: {listing:?}"));
        }
        for (key, known) in known.iter().filter(|(key, _)| key.starts_with(listing.prefix)) {
            let listed = listing.keys.contains(key);
            let Presence { may_exist, may_be_absent } = known.presence(listing.begin, listing.end);
            let is_possible = if listed { may_exist } else { may_be_absent };
            if !is_possible {
                return Err(format!("{key} cannot have been {}: {listing:?}", if listed { "there" } else { "absent" }));
            }
            if let Some(other) = partner(key)
                && listing.keys.contains(&other) != listed
            {
                return Err(format!("{key} and {other} are written together, and one is listed: {listing:?}"));
            }
        }
    }
    Ok(())
}

/// The other key of a pair, if `key` belongs to one. Every command that writes one key of a pair
/// writes both.
pub(super) fn partner(key: &str) -> Option<String> {
    let name = key.strip_prefix("pair-")?;
    let name = name
        .strip_suffix("-a")
        .map(|name| format!("{name}-b"))
        .or_else(|| Some(format!("{}-a", name.strip_suffix("-b")?)));
    name.map(|name| format!("pair-{name}"))
}

/// Checks that backups taken at the same slot are equal, and that versions never fall as the slot
/// rises. Also checks that a backup taken later never shows an earlier slot.
pub(super) fn check_backups(backups: &[Backup]) -> Result<(), String> {
    let describe = |backup: &Backup| {
        format!("the backup of node {} at slot {}, {}–{} µs", backup.node, backup.slot, backup.begin, backup.end)
    };
    let mut by_slot: Vec<&Backup> = backups.iter().collect();
    by_slot.sort_by_key(|backup| backup.slot);
    for pair in by_slot.windows(2) {
        let earlier = pair[0];
        let later = pair[1];
        let describe_both = || format!("{}, and {}", describe(earlier), describe(later));
        if earlier.slot == later.slot && earlier.checksum != later.checksum {
            return Err(format!("nodes have different states at one slot: {}", describe_both()));
        }
        if earlier.floor > later.floor {
            return Err(format!("the floor fell: {}", describe_both()));
        }
        let fell =
            |(key, entry): (&String, &Entry)| later.entries.get(key).map_or(later.floor, |now| now.ver) < entry.ver;
        if let Some((key, _)) = earlier.entries.iter().find(|(key, entry)| fell((key, entry))) {
            return Err(format!("the version of {key} fell: {}", describe_both()));
        }
    }
    let mut latest: Option<(&Backup, Time)> = None;
    let mut by_begin: Vec<&Backup> = backups.iter().collect();
    by_begin.sort_by_key(|backup| backup.begin);
    let mut by_end = by_begin.clone();
    by_end.sort_by_key(|backup| backup.end);
    let mut ended = by_end.into_iter().peekable();
    for backup in by_begin {
        while let Some(before) = ended.next_if(|before| before.end < backup.begin) {
            if latest.is_none_or(|(highest, _)| highest.slot < before.slot) {
                latest = Some((before, before.end));
            }
        }
        if let Some((before, _)) = latest.filter(|(before, _)| before.slot > backup.slot) {
            return Err(format!("a backup went back: {}, then {}", describe(before), describe(backup)));
        }
        for (key, entry) in &backup.entries {
            if let Some(other) = partner(key)
                && backup.entries.get(&other) != Some(entry)
            {
                return Err(format!("{key} and {other} are written together, and differ: {}", describe(backup)));
            }
        }
    }
    Ok(())
}
