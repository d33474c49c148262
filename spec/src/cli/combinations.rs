//! The command `check simulate` without a scope: walks random combinations of features.

use super::catalogue::SimulateOptions;
use super::console::Console;
use super::runs::in_parallel;
use crate::engine;
use crate::report::{Counterexample, files, story::story, table};
use crate::rules::scopes::combinations::{self, COMBINATIONS, Walked};
use paxos_rules::store::nodes;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;

/// How many steps of a counterexample are printed. Its file has all steps.
const STEPS_SHOWN: usize = 8;

/// Follows run `number` of bare replicas or hosts, and then that of whole nodes.
fn walk(seed: u64, number: u64) -> Walked {
    let mut walked = combinations::walk(seed, number);
    if walked.counterexample.is_none() {
        let mut of_nodes = nodes::walk(seed, number);
        walked.steps += of_nodes.steps;
        walked.witnessed.append(&mut of_nodes.witnessed);
        walked.counterexample = of_nodes.counterexample;
    }
    walked
}

fn witnesses() -> impl Iterator<Item = &'static str> {
    combinations::witnesses().chain(nodes::WITNESSES)
}

/// Follows random runs until the time is up or a run violates a property. With `only`, follows just
/// the run with that number. The exit status is 2 if some witness was not reached in any run.
pub(super) fn run(options: &SimulateOptions, only: Option<u64>, console: &mut Console<'_>) -> Result<u8, String> {
    files::prepare(console.directory)?;
    let SimulateOptions { seconds, seed, threads } = *options;
    let began = engine::now();
    let found = AtomicBool::new(false);
    let mut runs = 0;
    let mut steps = 0;
    let mut witnessed = BTreeMap::<&str, u64>::new();
    let mut violations = BTreeMap::new();
    let work = |index: usize, ended: &Sender<(u64, Walked)>| {
        if began.elapsed().as_secs() >= seconds || found.load(Ordering::Relaxed) || only.is_some() && index > 0 {
            return None;
        }
        let number = only.unwrap_or(index as u64);
        let walked = walk(seed, number);
        found.fetch_or(walked.counterexample.is_some(), Ordering::Relaxed);
        ended.send((number, walked)).ok()
    };
    in_parallel(threads, work, |ended| {
        for (number, walked) in ended {
            runs += 1;
            steps += walked.steps as u64;
            walked.witnessed.into_iter().for_each(|witness| *witnessed.entry(witness).or_default() += 1);
            violations.extend(walked.counterexample.map(|example| (number, example)));
        }
    });
    let time = table::duration(began.elapsed().as_secs_f64());
    let summary = format!("{runs} runs of seed {seed}, {} steps, {time}", table::thousands(steps));
    if let Some((number, example)) = violations.pop_first() {
        let file = format!("{}/{COMBINATIONS}.txt", files::DIRECTORY);
        files::write(&console.directory.join(&file), &story(&example))?;
        let last = example.steps[example.steps.len().saturating_sub(STEPS_SHOWN)..].to_vec();
        let property = example.property.clone();
        console.say(&story(&Counterexample { steps: last, ..example }));
        console
            .say(&format!("All steps: {file}\nAgain: cargo run --bin check -- simulate --seed {seed} --run {number}"));
        console.say(&format!("{summary}: `{property}` is violated"));
        return Ok(1);
    }
    for witness in witnesses() {
        console.say(&format!("{:>7} runs: {witness}", witnessed.get(witness).unwrap_or(&0)));
    }
    let is_incomplete = only.is_none() && witnesses().any(|witness| !witnessed.contains_key(witness));
    let lack = if is_incomplete { ", but a witness was not reached in any run (see --seconds)" } else { "" };
    console.say(&format!("{summary}: no violation{lack}\nRandom runs can find a violation, but not rule one out."));
    Ok(if is_incomplete { 2 } else { 0 })
}
