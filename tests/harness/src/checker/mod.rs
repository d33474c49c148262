//! Checks that clients saw only what the store guarantees. The tests with real nodes and the
//! simulation both record a [`History`] and pass it to this module.

mod guarantees;
pub mod history;
pub mod linearizable;
pub mod revisions;

use guarantees::{KeyTimeline, Timelines, check_backups, check_listings, check_local_reads};
use history::{Act, Entry, History, Operation, Outcome};

/// The description of a guarantee, and the result of checking it.
pub type Verdict = (&'static str, Result<(), String>);

/// Returns one message for each guarantee that was violated.
pub fn violations(verdicts: &[Verdict]) -> Vec<String> {
    let violations = verdicts.iter().filter_map(|(what, verdict)| Some((what, verdict.as_ref().err()?)));
    violations.map(|(what, why)| format!("violated: {what}: {why}")).collect()
}

/// Checks a history against each guarantee of the store. Set `floor` if the cluster forgets deleted
/// keys: the version of an absent key may then rise without a write.
pub fn check_history(history: &History, floor: bool) -> Vec<Verdict> {
    let mut full = History { keys: history.keys.clone(), ..History::default() };
    // A backup counts as a read of every key.
    for backup in &history.backups {
        for key in history.keys.keys() {
            let entry = backup.entries.get(key).copied().unwrap_or(Entry { val: 0, ver: backup.floor });
            let outcome = Outcome::Seen(entry);
            full.push(
                key,
                Operation { node: backup.node, begin: backup.begin, end: backup.end, act: Act::Read, outcome },
            );
        }
    }
    let keys = full.keys.iter().try_for_each(|(key, operations)| {
        linearizable::check_key(operations, floor).map_err(|why| format!("{key}: {why}"))
    });
    let known: Timelines =
        full.keys.iter().map(|(key, operations)| (key.clone(), KeyTimeline::new(operations))).collect();
    vec![
        ("each key is linearizable, exactly once, its versions never go back", keys),
        ("local reads never go back at a node", check_local_reads(&full, &known)),
        ("listings show what there is", check_listings(&history.listings, &known)),
        ("backups are cuts, the same at each slot, and pairs stay together", check_backups(&history.backups)),
    ]
}
