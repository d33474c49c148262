//! Runs scopes and shows their progress.
//!
//! The small scopes run side by side, each on one thread, since several threads in a small scope
//! would mostly wait for one another. Then the larger ones run one after the other, each on all
//! threads.

use super::catalogue::{Catalogue, RunOptions, ScopeRun};
use super::console::Console;
use crate::engine;
use crate::report::{
    OWN, ScopeReport,
    bar::Bar,
    files,
    progress::{Progress, ProgressLine},
    table,
    violations::Violation,
};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

/// The minimum time for a scope, even after the total time has run out.
const SHARE_MIN: Duration = Duration::from_millis(10);

/// How long the search of a user-defined scope runs before `check` says that it keeps growing.
const GROWING_AFTER: Duration = Duration::from_secs(3);

/// A scope to be run.
pub(super) struct Task {
    /// Its name.
    pub(super) name: String,
    /// How to run it.
    pub(super) options: RunOptions,
    /// Whether it may run at the same time as others.
    pub(super) small: bool,
    /// Its share of `--total-seconds`, relative to the weights of the other scopes.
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

type Ended = (ScopeReport, Vec<Violation>);

enum Event {
    Progress(Progress),
    Ended(Box<ScopeRun>),
}

/// Runs the scopes of `tasks`, and writes the counterexamples of each as it ends. Returns the
/// results of those that ran, in the order of their tasks.
pub(super) fn run_all(
    catalogue: &dyn Catalogue,
    tasks: &[Task],
    until: Until,
    console: &mut Console<'_>,
) -> Result<(Vec<ScopeReport>, Vec<Violation>), String> {
    let mut ended: Vec<Option<Ended>> = tasks.iter().map(|_| None).collect();
    // If only the first violation is wanted, the scopes run one after the other. That way the same
    // scope fails first in every run, and its violation is printed at once.
    let side_by_side = |task: &Task| task.small && until == Until::AllEnded;
    let began = engine::now();
    let mut bar = Bar::new(console.err_is_terminal, tasks.len());
    let small: Vec<usize> = (0..tasks.len()).filter(|index| side_by_side(&tasks[*index])).collect();
    let workers = small.first().map_or(0, |index| tasks[*index].options.threads.min(small.len()));
    if workers > 1 {
        // The receiver is dropped if a counterexample cannot be written to a file. Sending then
        // fails, and the workers skip the remaining scopes.
        let work = |number: usize, events: &Sender<_>| {
            let index = *small.get(number)?;
            let send = |event| events.send((index, event)).ok();
            send(Event::Progress(Progress::default()))?;
            let options = RunOptions { threads: 1, ..tasks[index].options.clone() };
            let run = catalogue.run(&tasks[index].name, &options, &mut |progress| _ = send(Event::Progress(progress)));
            send(Event::Ended(Box::new(run)))
        };
        in_parallel(workers, work, |events| {
            for (index, event) in events {
                match event {
                    Event::Progress(progress) => bar.show(&tasks[index].name, progress),
                    Event::Ended(run) => {
                        bar.end(&tasks[index].name, Some(&run.report));
                        ended[index] = Some(write(catalogue, console, *run)?);
                    }
                }
            }
            Ok::<_, String>(())
        })?;
    }
    for (index, task) in tasks.iter().enumerate() {
        if ended[index].is_some() {
            continue;
        }
        bar.show(&task.name, Progress::default());
        let run = if let Until::FirstViolation(Some(time)) = until {
            // Time that a scope does not use is divided among the remaining scopes.
            let left = time.saturating_sub(began.elapsed());
            let weights: u32 = tasks[index..].iter().map(|task| task.weight).sum();
            let share = (left / weights * task.weight).max(SHARE_MIN);
            catalogue.run_for(&task.name, &task.options, share, &mut |progress| bar.show(&task.name, progress))
        } else if task.name == OWN {
            run_own(catalogue, task, &mut bar, console)
        } else {
            Some(catalogue.run(&task.name, &task.options, &mut |progress| bar.show(&task.name, progress)))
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
    let (reports, violations): (_, Vec<_>) = ended.into_iter().flatten().unzip();
    Ok((reports, violations.concat()))
}

/// Runs a user-defined scope, which may be too large to ever end. If it has not ended after
/// [`GROWING_AFTER`], says so and names the options that make it smaller.
fn run_own(catalogue: &dyn Catalogue, task: &Task, bar: &mut Bar, console: &mut Console<'_>) -> Option<ScopeRun> {
    // Some searches report no progress, so this thread keeps the time.
    let work = |_, events: &Sender<Event>| {
        let run = catalogue.run(&task.name, &task.options, &mut |progress| _ = events.send(Event::Progress(progress)));
        _ = events.send(Event::Ended(Box::new(run)));
        None
    };
    let began = engine::now();
    in_parallel(1, work, |events| {
        let mut states = 0;
        let mut has_warned = false;
        let hints = catalogue.hints(&task.name);
        // A scope that cannot be made smaller takes a few seconds on a busy machine.
        let warns_after = if hints.is_empty() { 5 * GROWING_AFTER } else { GROWING_AFTER };
        loop {
            match events.recv_timeout(GROWING_AFTER / 10) {
                Ok(Event::Ended(run)) => return Some(*run),
                Ok(Event::Progress(progress)) => {
                    states = progress.unique_states;
                    bar.show(&task.name, progress);
                }
                Err(RecvTimeoutError::Timeout) => {}
                // The search has panicked, and `in_parallel` passes that on.
                Err(RecvTimeoutError::Disconnected) => return None,
            }
            if !has_warned && began.elapsed() >= warns_after {
                has_warned = true;
                let warning = growth_warning(states, &hints);
                bar.suspend(|| _ = writeln!(console.err, "{warning}"));
            }
        }
    })
}

fn growth_warning(states: u64, hints: &[String]) -> String {
    let so_far = if states > 0 { format!(" ({} states so far)", table::thousands(states)) } else { String::new() };
    let mut lines = vec![
        format!("The search keeps growing{so_far}, and its size is unknown until it ends."),
        "It may take minutes, or run out of time or memory. --seconds N stops it, without a pass.".into(),
    ];
    if !hints.is_empty() {
        lines.push("It ends sooner with one or more of these:".into());
        lines.extend(hints.iter().map(|hint| format!("  {hint}")));
    }
    lines.join("\n")
}

/// Writes the counterexamples of a scope to their files, and removes those that earlier runs wrote
/// for rules that the scope no longer breaks.
pub(super) fn write(catalogue: &dyn Catalogue, console: &Console<'_>, run: ScopeRun) -> Result<Ended, String> {
    files::remove_stale(console.directory, &run.report);
    let written = run.counterexamples.iter().map(|example| catalogue.violation(console.directory, example));
    Ok((run.report, written.collect::<Result<_, String>>()?))
}

/// Calls `work` with 0, 1, 2 and so on, on several `threads`. A thread stops when `work` returns
/// `None`. Meanwhile, `receive` runs on the calling thread and gets what the calls send.
pub(crate) fn in_parallel<E: Send, T>(
    threads: usize,
    work: impl Fn(usize, &Sender<E>) -> Option<()> + Sync,
    receive: impl FnOnce(Receiver<E>) -> T,
) -> T {
    let next = &AtomicUsize::new(0);
    let work = &work;
    let (sender, events) = mpsc::channel();
    thread::scope(|scope| {
        for sender in vec![sender; threads] {
            scope.spawn(move || while work(next.fetch_add(1, Ordering::Relaxed), &sender).is_some() {});
        }
        receive(events)
    })
}

fn outcome(run: &ScopeRun) -> String {
    let states = table::thousands(run.report.unique_states);
    let seconds = table::duration(run.report.seconds);
    format!("{states} states, {seconds}: {}", table::verdict(&run.report))
}

/// Calls `work` to run scope `name`, and shows a progress line. The scope is the `number`-th of
/// `count`.
pub(super) fn with_progress(
    console: &mut Console<'_>,
    name: &str,
    number: usize,
    count: usize,
    work: impl FnOnce(&mut dyn FnMut(Progress)) -> ScopeRun,
) -> ScopeRun {
    let mut line = ProgressLine::new(&mut *console.err, console.err_is_terminal, name, number, count);
    let run = work(&mut |progress| line.show(progress));
    line.finish(&outcome(&run));
    run
}
