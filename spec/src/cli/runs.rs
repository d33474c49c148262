//! Runs scopes and shows their progress.
//!
//! The small scopes run side by side, each on one thread, since several threads in a small scope
//! would mostly wait for one another. Then the larger ones run one after the other, each on all
//! threads.

use super::catalogue::{Catalogue, RunOptions, ScopeRun};
use super::console::Console;
use crate::engine;
use crate::report::{
    ScopeReport,
    bar::Bar,
    files,
    progress::{Progress, ProgressLine},
    table,
    violations::Violation,
};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// The time that a scope gets even if the time of all scopes is up.
const SHARE_MIN: Duration = Duration::from_millis(10);

/// A scope to be run.
pub(super) struct Task {
    /// Its name.
    pub(super) name: String,
    /// How to run it.
    pub(super) options: RunOptions,
    /// Whether it may run at the same time as others.
    pub(super) small: bool,
    /// Its share of a time that is divided among the scopes, relative to the others.
    pub(super) weight: u32,
}

/// When to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Until {
    /// Once every scope has run.
    AllEnded,
    /// Once a scope has broken a rule, or after about this time if it is given.
    FirstViolation(Option<Duration>),
}

/// The results of the scopes that ran, in the order of their tasks.
#[derive(Default)]
pub(super) struct Results {
    /// Counts and verdicts.
    pub(super) reports: Vec<ScopeReport>,
    /// The counterexamples, which are in their files already.
    pub(super) violations: Vec<Violation>,
}

type Ended = (ScopeReport, Vec<Violation>);

enum Event {
    Progress(Progress),
    Ended(Box<ScopeRun>),
}

/// Runs the scopes of `tasks`, and writes the counterexamples of each as it ends.
pub(super) fn run_all(
    catalogue: &dyn Catalogue,
    tasks: &[Task],
    until: Until,
    console: &Console<'_>,
) -> Result<Results, String> {
    let mut ended: Vec<Option<Ended>> = tasks.iter().map(|_| None).collect();
    // If only the first violation is wanted, the scopes run one after the other. That way the same
    // scope fails first in every run, and its violation is printed at once.
    let side_by_side = |task: &Task| task.small && until == Until::AllEnded;
    let began = engine::now();
    let mut bar = Bar::new(console.err_is_terminal, tasks.len());
    let small: Vec<usize> = (0..tasks.len()).filter(|index| side_by_side(&tasks[*index])).collect();
    let workers = small.first().map_or(0, |index| tasks[*index].options.threads.min(small.len()));
    if workers > 1 {
        run_side_by_side(catalogue, tasks, (&small, workers), console, &mut bar, &mut ended)?;
    }
    for (index, task) in tasks.iter().enumerate() {
        if ended[index].is_some() {
            continue;
        }
        let mut show = |progress| bar.show(&task.name, progress);
        show(Progress::default());
        let run = if let Until::FirstViolation(Some(time)) = until {
            // Time that a scope does not use is divided among the remaining scopes.
            let left = time.saturating_sub(began.elapsed());
            let weights: u32 = tasks[index..].iter().map(|task| task.weight).sum();
            let share = (left / weights * task.weight).max(SHARE_MIN);
            catalogue.run_for(&task.name, &task.options, share, &mut show)
        } else {
            Some(catalogue.run(&task.name, &task.options, &mut show))
        };
        bar.end(&task.name, run.as_ref().map(|run| &run.report));
        let Some(run) = run else { continue };
        let (report, violations) = write(catalogue, console, run)?;
        let is_last = until != Until::AllEnded && !violations.is_empty();
        ended[index] = Some((report, violations));
        if is_last {
            break;
        }
    }
    let mut results = Results::default();
    for (report, violations) in ended.into_iter().flatten() {
        results.reports.push(report);
        results.violations.extend(violations);
    }
    Ok(results)
}

/// Writes the counterexamples of a scope to their files, and removes those that earlier runs wrote
/// for rules that the scope no longer breaks.
pub(super) fn write(catalogue: &dyn Catalogue, console: &Console<'_>, run: ScopeRun) -> Result<Ended, String> {
    files::remove_stale(console.directory, &run.report);
    let written = run.counterexamples.iter().map(|example| catalogue.violation(console.directory, example));
    Ok((run.report, written.collect::<Result<_, String>>()?))
}

fn run_side_by_side(
    catalogue: &dyn Catalogue,
    tasks: &[Task],
    (small, workers): (&[usize], usize),
    console: &Console<'_>,
    bar: &mut Bar,
    ended: &mut [Option<Ended>],
) -> Result<(), String> {
    let next = AtomicUsize::new(0);
    let (sender, events) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..workers {
            let (sender, next) = (sender.clone(), &next);
            scope.spawn(move || {
                while let Some(index) = small.get(next.fetch_add(1, Ordering::Relaxed)).copied() {
                    let options = RunOptions { threads: 1, ..tasks[index].options.clone() };
                    // `heard` stays true while sends succeed. The thread that spawned the workers
                    // drops the channel's receiver if it cannot write a counterexample to a file.
                    // Sending then fails, and this worker skips the remaining scopes.
                    let mut heard = sender.send((index, Event::Progress(Progress::default()))).is_ok();
                    let run = catalogue.run(&tasks[index].name, &options, &mut |progress| {
                        heard &= sender.send((index, Event::Progress(progress))).is_ok();
                    });
                    if !heard || sender.send((index, Event::Ended(Box::new(run)))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for (index, event) in events {
            match event {
                Event::Progress(progress) => bar.show(&tasks[index].name, progress),
                Event::Ended(run) => {
                    bar.end(&tasks[index].name, Some(&run.report));
                    ended[index] = Some(write(catalogue, console, *run)?);
                }
            }
        }
        Ok(())
    })
}

fn outcome(run: &ScopeRun) -> String {
    let (states, seconds) = (table::thousands(run.report.unique_states), table::duration(run.report.seconds));
    format!("{states} states, {seconds}: {}", table::verdict(&run.report))
}

/// Calls `work` to run scope `name`, and shows a progress line. The scope is the `number`-th of
/// `count`.
pub(super) fn with_progress(
    console: &mut Console<'_>,
    name: &str,
    (number, count): (usize, usize),
    work: impl FnOnce(&mut dyn FnMut(Progress)) -> ScopeRun,
) -> ScopeRun {
    let mut line = ProgressLine::new(&mut *console.err, console.err_is_terminal, name, number, count);
    let run = work(&mut |progress| line.show(progress));
    line.finish(&outcome(&run));
    run
}
