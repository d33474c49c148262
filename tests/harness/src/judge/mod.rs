//! Checks that clients saw only what the store guarantees. The tests with real nodes and the
//! simulation both record a [`History`] and pass it to this module.

pub mod history;
pub mod linearizable;
mod promises;
pub mod revisions;

use history::{Act, Entry, History, Operation, Outcome};
use promises::{Keys, Known, judge_cuts, judge_listings, judge_local};

/// The description of a guarantee, and the result of checking it.
pub type Verdict = (&'static str, Result<(), String>);

/// Returns one message for each guarantee that was violated.
pub fn broken(verdicts: &[Verdict]) -> Vec<String> {
    let broken = verdicts.iter().filter_map(|(what, verdict)| Some((what, verdict.as_ref().err()?)));
    broken.map(|(what, why)| format!("violated: {what}: {why}")).collect()
}

/// Checks a history against each guarantee of the store. Set `floor` if the cluster forgets deleted
/// keys: the version of an absent key may then rise without a write.
pub fn check_history(history: &History, floor: bool) -> Vec<Verdict> {
    let mut full = History { keys: history.keys.clone(), ..History::default() };
    // A backup counts as a read of every key.
    for cut in &history.cuts {
        for key in history.keys.keys() {
            let entry = cut.entries.get(key).copied().unwrap_or(Entry { val: 0, ver: cut.floor });
            let outcome = Outcome::Seen(entry);
            full.push(key, Operation { node: cut.node, begin: cut.begin, end: cut.end, act: Act::Read, outcome });
        }
    }
    let keys = full.keys.iter().try_for_each(|(key, operations)| {
        linearizable::check_key(operations, floor).map_err(|why| format!("{key}: {why}"))
    });
    let known: Keys = full.keys.iter().map(|(key, operations)| (key.clone(), Known::of(operations))).collect();
    vec![
        ("each key is linearizable, exactly once, its versions never go back", keys),
        ("local reads never go back at a node", judge_local(&full, &known)),
        ("listings show what there is", judge_listings(&history.listings, &known)),
        ("backups are cuts, the same at each slot, and pairs stay together", judge_cuts(&history.cuts)),
    ]
}
