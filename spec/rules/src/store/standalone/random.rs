//! Long seeded runs against the reference store. They mix all commands, on more keys than a search
//! of every sequence can have.

use super::generator::{Choices, Generator, kinds};
use super::requests::{call, credentials, end_of_restore, put, txn};
use super::search::populate;
use super::{Check, Found, Pair, Questions, Step, snapshot, time_is_up};
use crate::collections::VecSet;
use paxos_consensus::kv::{self, Kv};
use paxos_consensus::machine::StateMachine;
use paxos_store::{Call, Command, KeyRange, Maintenance, Reply, Request, Restore};

const STEPS: usize = 300;
/// In a wide run, the machine is reloaded from its snapshot after this many commands.
const RESTART_EVERY: usize = 16;
const CALLERS: &[&str] = &["root", "root", "root", "root", "u", "v", "alice", "bob"];

/// Performs one run. Appends its commands to `commands`, and the kinds of their results to
/// `result_kinds`.
fn run(seed: u64, is_wide: bool, commands: &mut Vec<Command>, result_kinds: &mut VecSet<String>) -> Check {
    // With many keys, the machine's trees have several nodes.
    let keys = if seed.is_multiple_of(8) { 200 } else { 4 };
    let mut choose = Choices::seeded(seed);
    let mut base = Kv::default();
    let puts = Vec::from_iter((0..choose.below(2 * keys, 0)).map(|_| {
        let key = format!("a{}", choose.below(keys, 0)).into();
        kv::Put { key, val: choose.any(&["", "x", "y"]).into(), ver: None }
    }));
    base.apply(&kv::Command::Write { puts, atomic: false });
    let mut pair = Pair::raised(&base)?;
    pair.apply(&txn(Vec::from_iter((0..keys / 2).map(|n| put(&format!("a{}", 2 * n), "x")))))?;
    if is_wide {
        // Choose the clock so that revisions and serial numbers cross this power of two during the
        // run.
        let clock = (1 << choose.any(&[31, 32, 33, 51])) - 20;
        commands.push(call(Request::Restore(Restore::Begin { revision: 0, clock })));
    }
    commands.extend(populate(seed % 2 == 1));
    commands.iter().try_for_each(|command| pair.apply(command).map(drop))?;
    let kinds = [kinds(), ["Txn", "Txn", "Txn", "Txn", "Write", "Write", "Restore", "Roles"].repeat(3)].concat();
    let mut before = pair.clone();
    let mut command = Maintenance::Sweep.into();
    for _ in 0..STEPS {
        if is_wide && commands.len().is_multiple_of(RESTART_EVERY) {
            pair.machine = snapshot::reloaded(&pair.machine);
        }
        let store = pair.machine.clone();
        let kind = choose.any(&kinds);
        let recovers = choose.sometimes();
        let repeats = choose.rarely();
        let inspects = choose.below(if keys > 4 { 50 } else { 10 }, 0) == 0;
        let mut generator = Generator::new(&mut choose, &store, CALLERS);
        generator.more_keys = keys;
        generator.is_wide = is_wide;
        // A restore or an alarm would refuse most commands for the rest of the run.
        command = match store.alarms() {
            &[alarm, ..] if recovers => {
                Call::new(credentials(&store, "root"), Request::Alarm { alarm, is_raised: false }).into()
            }
            _ if recovers && store.is_restoring() => end_of_restore(),
            _ if repeats => command,
            _ => generator.command(kind),
        };
        commands.push(command.clone());
        if let Reply::Returned(returned) = pair.apply(&command)? {
            let text =
                returned.result.as_ref().map_or_else(|error| format!("{error:?}"), |response| format!("{response:?}"));
            result_kinds.extend(text.split(['(', ' ']).next().map(String::from));
            result_kinds.extend(returned.repeated.then(|| "repeated".into()));
        }
        if inspects {
            let callers = vec![generator.caller()];
            let reads = (0..20).map(|_| generator.read()).collect();
            let ranges = vec![if recovers { KeyRange::all() } else { generator.keys() }];
            pair.inspect(&before, &Questions { callers, ranges, reads })?;
            before = pair.clone();
        }
    }
    Ok(())
}

/// Makes a run of 300 commands with each seed. A few runs together must see every usual result.
pub fn seeded_runs(seeds: std::ops::Range<u64>) -> Found {
    runs(seeds, false)
}

/// Like [`seeded_runs`], with restarts, similar names, longer lists and larger numbers.
pub fn wide_runs(seeds: std::ops::Range<u64>) -> Found {
    runs(seeds, true)
}

fn runs(seeds: std::ops::Range<u64>, is_wide: bool) -> Found {
    let mut found = Found { depth: STEPS, ..Found::default() };
    let mut result_kinds = VecSet::new();
    for seed in seeds {
        if time_is_up() {
            return found;
        }
        let mut commands = Vec::new();
        let result = run(seed, is_wide, &mut commands, &mut result_kinds);
        found.unique += commands.len() + 1;
        found.generated += commands.len();
        if let Err(why) = result {
            let restarts =
                if is_wide { format!("; a restart follows every {RESTART_EVERY} commands") } else { "".into() };
            let story = [format!("the keys of seed {seed} are written, and the level is raised to 2{restarts}")];
            return Found {
                broken: Some((story.into_iter().chain(commands.iter().map(Step::describe)).collect(), why)),
                ..found
            };
        }
    }
    let wanted = "Written Conflict ConditionFailed Txn Granted Renewed User Restored repeated Denied Compacted \
                  FutureRevision DuplicateKey KeyNotFound LeaseNotFound IdempotencyKeyReused InvalidBackup";
    let missing = wanted.split(' ').find(|kind| !result_kinds.iter().any(|result| result == kind));
    Found { broken: missing.map(|kind| (vec!["all runs end".into()], format!("no run has seen `{kind}`"))), ..found }
}
