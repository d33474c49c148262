//! Mutation testing: shows that the model checker finds each known bug. A check that never fails
//! would prove nothing. The table of results is called the *kill matrix*.
//!
//! A *mutant* is an entry of a table in `spec/mutants/`, or a patch, that puts one known bug into
//! the sources. It names the property that the bug violates, and the scope (a bounded system to
//! check) in which the violation must be found. Or else it names a test that must fail. For each
//! mutant:
//!
//! 1. Its edits are applied to a copy of the workspace, and the checker is built there
//!    (`build_directory.rs`). To save build time, mutants that change only function bodies are
//!    compiled into one program and selected at run time (`joined.rs`).
//! 2. The checker runs on the named scope. It must exit with status 1 and report the named property
//!    as violated. A patch that names neither must violate any property in a default scope.
//! 3. If the scope is small, step 2 is repeated with the state-space reductions turned off. If only
//!    that run finds the bug, a reduction hides violations.
//!
//! A mutant may also name tests of running nodes that must find it (`running.rs`). The mutants in
//! `tests/faults/mutants/`, which change the runtime or the service, name only such tests.
//!
//! The run fails if a mutant goes undetected or violates only other properties. It also fails if a
//! mutant does not apply or build, or if a check times out. It changes nothing outside of
//! `target/`, except the matrix in `spec/tables/mutants.md` when asked to.

mod build_directory;
mod matrix;
mod mutant;
mod patch;
mod programs;
pub(crate) mod running;
pub(crate) mod simulated;

pub use matrix::{BEGIN, END, Row, Seconds};
pub use mutant::{DIRECTORY, Method, Mutant};

use crate::{
    cli::{catalogue::Catalogue, console::Console, nearest::unknown_name_error, runs::in_parallel},
    engine::now,
    report::{RunReport, Verdict, files, properties_with},
};
use build_directory::{BuildDirectory, Program};
use std::{collections::BTreeMap, fs, path::Path, sync::mpsc::Sender};

/// The maximum number of mutants that are checked in parallel. Each check takes memory, and most
/// checks end before they use all processors.
const CHECKS_MAX: usize = 4;

/// Runs the named mutants, or all if `names` is empty, and returns the exit status. If the run
/// cannot begin, returns the reason as a one-line error.
pub(crate) fn run(
    catalogue: &dyn Catalogue,
    names: &[String],
    methods: &[Method],
    seconds: u64,
    write: bool,
    agreement_in: Option<String>,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    let scopes = catalogue.scopes();
    let mut mutants = mutant::select(catalogue, names, methods, console)?;
    if let Some(scope) = agreement_in {
        catalogue.ensure_judged("agreement", &crate::cli::check::find(&scopes, &scope)?.name, true)?;
        for it in &mut mutants {
            (it.scope, it.property, it.test, it.alone) = (scope.clone(), "agreement".into(), None, true);
        }
    }
    let chosen: Vec<&Mutant> = mutants.iter().collect();
    let page = console.root.join(matrix::PAGE);
    if write {
        // Check now that the table can be written, so that this cannot fail after the long run.
        matrix::replaced(&read(&page)?, "")?;
        files::ensure_writable(&page)?;
    }
    let small: Vec<&str> = scopes.iter().filter(|scope| scope.small).map(|scope| scope.name.as_str()).collect();
    let control = control(&chosen, &small).ok_or("no scope is small: binaries without a mutant cannot be checked")?;
    let build_directory = BuildDirectory::open(console.root)?;
    let began = now();
    let mut rows = Vec::new();
    for group in chosen.chunk_by(|a, b| a.method == b.method) {
        let built = programs::build(&build_directory, group, &control, console)?;
        build_directory.close()?;
        let is_check = group[0].method == Method::Check;
        // A test of running nodes uses all processors.
        let threads_max = if is_check { CHECKS_MAX.min(group.len()) } else { 1 };
        let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(threads_max));
        let work = |place: usize, ended: &Sender<_>| {
            let (mutant, built) = group.get(place).zip(built.get(place))?;
            let mut row = Row::new(mutant);
            row.seconds.build = built.seconds;
            let refuted = built.program.as_ref().map_err(String::clone).and_then(|program| {
                if is_check {
                    return refute(&build_directory, program, mutant, small.contains(&mutant.scope.as_str()), &mut row);
                }
                let began = now();
                let found = running::refute(&build_directory, program, mutant, seconds);
                row.seconds.reduced = began.elapsed().as_secs_f64();
                found.map(|found| row.found = Some(found))
            });
            ended.send((place, Row { failure: refuted.err(), ..row })).ok()
        };
        let mut ended_rows = BTreeMap::new();
        in_parallel(threads, work, |ended| {
            for (place, row) in ended {
                let count = rows.len() + ended_rows.len() + 1;
                let _ = writeln!(console.err, "[{count}/{}] {}: {}", chosen.len(), row.mutant, row.outcome());
                ended_rows.insert(place, row);
            }
        });
        rows.extend(ended_rows.into_values());
    }
    console.say(&matrix::text(&rows, began.elapsed().as_secs_f64()));
    let survived = rows.iter().any(|row| row.failure.is_some());
    if write {
        if survived {
            console.say(&format!("{} is left as it was, since not every mutant was refuted", matrix::PAGE));
        } else {
            files::write(&page, &matrix::replaced(&read(&page)?, &matrix::markdown(&rows))?)?;
        }
    }
    Ok(u8::from(survived))
}

fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", matrix::PAGE).replace('\n', " "))
}

/// Picks the scopes that a program combining several mutants must pass with no mutant selected: the
/// first scope in `small`, and every other one there that a mutant names. Returns `None` if
/// `small` is empty.
fn control<'a>(mutants: &[&Mutant], small: &[&'a str]) -> Option<Vec<&'a str>> {
    let (first, others) = small.split_first()?;
    let named = others.iter().filter(|name| mutants.iter().any(|mutant| mutant.scope == **name));
    Some(std::iter::once(first).chain(named).copied().collect())
}

/// Runs `program`, the checker built with `mutant`, on the mutant's scope. Records in `row` the
/// time taken, the length of the counterexample and the number of states. If the scope is `small`,
/// runs the checker again without state-space reductions. Fails with the reason unless each run
/// detects the mutant's bug.
fn refute(
    build_directory: &BuildDirectory,
    program: &Program,
    mutant: &Mutant,
    small: bool,
    row: &mut Row,
) -> Result<(), String> {
    if let Some(test) = &mutant.test {
        let began = now();
        let passes = build_directory.passes_tests(program, &[test]);
        row.seconds.reduced = began.elapsed().as_secs_f64();
        return if passes? { Err("survived: its test passes".into()) } else { Ok(()) };
    }
    if mutant.scope.is_empty() {
        let began = now();
        let run = build_directory.check(program, &[], None, true);
        row.seconds.reduced = began.elapsed().as_secs_f64();
        return first_violation(&run?, row);
    }
    let timed_check = |reductions| {
        let began = now();
        let run =
            build_directory.check(program, &[&mutant.scope], mutant.alone.then_some(&mutant.property), reductions);
        (run.and_then(|run| ensure_refuted(&run, mutant)), began.elapsed().as_secs_f64())
    };
    let reduced;
    (reduced, row.seconds.reduced) = timed_check(true);
    Refutation { steps: row.steps, states: row.states } = reduced?;
    if small {
        let unreduced;
        (unreduced, row.seconds.unreduced) = timed_check(false);
        let Refutation { states, .. } = unreduced.map_err(|error| format!("without reductions, {error}"))?;
        row.states_without_reductions = Some(states);
    }
    Ok(())
}

/// Records in `row` the first violation that `run`, a search of the default scopes, has found.
fn first_violation(run: &RunReport, row: &mut Row) -> Result<(), String> {
    let Some(example) = run.counterexamples.first() else {
        return Err(match run.exit_status {
            0 => "survived: the default scopes were exhausted, and everything holds",
            1 => "survived: no property is violated, though a witness or a coverage point is not reached",
            _ => "survived: incomplete, a default scope was not exhausted",
        }
        .into());
    };
    row.scope = example.scope.clone();
    row.property = example.property.clone();
    row.steps = example.steps;
    row.states = run.scopes.iter().find(|scope| scope.name == example.scope).map_or(0, |scope| scope.unique_states);
    Ok(())
}

/// The size of the search that refuted a mutant.
#[derive(Debug, PartialEq, Eq)]
struct Refutation {
    /// The number of steps in the counterexample.
    steps: usize,
    /// The number of distinct states visited.
    states: u64,
}

/// Checks that `run` found a violation of the property that the mutant names.
fn ensure_refuted(run: &RunReport, mutant: &Mutant) -> Result<Refutation, String> {
    let Some(scope) = run.scopes.iter().find(|scope| scope.name == mutant.scope) else {
        return Err(format!("the report has no scope `{}`", mutant.scope));
    };
    let violated: Vec<&str> = properties_with(scope, Verdict::Violated).collect();
    if violated.contains(&mutant.property.as_str()) && run.exit_status == 1 {
        let example = run.counterexamples.iter().find(|example| example.property == mutant.property);
        return Ok(Refutation { steps: example.map_or(0, |example| example.steps), states: scope.unique_states });
    }
    let names: Vec<&str> = scope.properties.iter().map(|property| property.name.as_str()).collect();
    Err(if !names.contains(&mutant.property.as_str()) {
        unknown_name_error("property", &mutant.property, &names, "its scope's report")
    } else if !violated.is_empty() {
        format!("survived: refuted by {} only, not by the property that it names", violated.join(", "))
    } else if !scope.exhausted {
        format!("survived: incomplete, {}", scope.why_incomplete.as_deref().unwrap_or("not exhausted"))
    } else {
        "survived: its scope was exhausted, and everything holds".into()
    })
}

#[cfg(test)]
mod tests;
