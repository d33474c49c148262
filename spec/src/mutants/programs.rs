//! Builds the mutants. A mutant shares a program with others if it can be [joined](super::joined)
//! with them; otherwise it gets its own.

use super::{
    Method, Mutant,
    build_directory::{BuildDirectory, Program},
    now,
};
use crate::cli::console::Console;
use mutant_patch::joined::{Bodies, join};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

/// A mutant's program, or the reason why there is none, in one line.
pub(super) struct BuildResult {
    pub(super) program: Result<Program, String>,
    /// The mutant's share of the time for building.
    pub(super) seconds: f64,
}

/// Builds `mutants`, which have one method, and returns the result for each, in order.
///
/// Where possible, mutants share one program that selects the mutant at run time (`joined.rs`). To
/// show that joining introduced no bug, that program must pass the scopes in `control` with no
/// mutant selected.
///
/// If a mutant does not apply or build, its own result says so. The function returns `Err`, with a
/// one-line message, only if the sources without any mutant also fail to build or to pass
/// `control`.
pub(super) fn build(
    build_directory: &BuildDirectory,
    mutants: &[&Mutant],
    control: &[&str],
    console: &mut Console<'_>,
) -> Result<Vec<BuildResult>, String> {
    let method = mutants.first().map_or(Method::Check, |mutant| mutant.method);
    let mut built: BTreeMap<usize, BuildResult> = BTreeMap::new();
    let mut bodies: BTreeMap<usize, Vec<Bodies>> = BTreeMap::new();
    for (place, mutant) in mutants.iter().enumerate() {
        let began = now();
        let changes = build_directory.changes(mutant);
        match changes.map(|changes| changes.into_iter().map(Bodies::of).collect::<Option<Vec<_>>>()) {
            Ok(Some(changed)) => drop(bodies.insert(place, changed)),
            Ok(None) => (),
            Err(error) => {
                let failed = BuildResult { program: Err(error), seconds: began.elapsed().as_secs_f64() };
                built.insert(place, failed);
            }
        }
    }
    // Builds the checker without any mutant and runs it on `control`. This happens lazily, the
    // first time that a build with mutants fails. If the unchanged sources fail too, no mutant is
    // at fault.
    let original = LazyCell::new(|| {
        let program = build_directory.make_joined(&BTreeMap::new(), 0, method, false);
        let right = program.and_then(|program| ensure_passes(build_directory, &program, method, control));
        right.map_err(|error| format!("no mutant is at fault: {error}"))
    });
    let mut groups = vec![bodies.keys().copied().collect::<Vec<_>>()];
    while let Some(group) = groups.pop() {
        // A single mutant of the check is built by itself, below. The other methods compare a run
        // with one in which the mutant is switched off.
        if group.len() < if method == Method::Check { 2 } else { 1 } {
            continue;
        }
        let began = now();
        let tests = BTreeSet::from_iter(group.iter().filter_map(|place| mutants[*place].test.as_deref()));
        let tests = Vec::from_iter(tests.into_iter().filter(|_| method == Method::Check));
        match build_joined(build_directory, &group, &bodies, method, control, &tests) {
            Ok(program) => {
                let seconds = began.elapsed().as_secs_f64();
                let _ = writeln!(console.err, "{} mutants are one binary, built in {seconds:.1} s", group.len());
                let seconds = seconds / group.len() as f64;
                let of =
                    |place| BuildResult { program: Ok(Program { number: number(place), ..program.clone() }), seconds };
                built.extend(group.into_iter().map(|place| (place, of(place))));
            }
            // One of the mutants does not build, alone or combined with the others. Split the
            // group, and try each half separately.
            Err(error) => {
                original.clone()?;
                let _ = writeln!(console.err, "{} mutants cannot share one binary: {error}", group.len());
                let (first, second) = group.split_at(group.len() / 2);
                groups.extend([first.to_vec(), second.to_vec()].into_iter().filter(|_| group.len() > 1));
            }
        }
    }
    for (place, mutant) in mutants.iter().enumerate() {
        if built.contains_key(&place) {
            continue;
        }
        let began = now();
        let program = build_directory.make(mutant, number(place));
        let seconds = began.elapsed().as_secs_f64();
        if program.is_err() {
            original.clone()?;
        }
        built.insert(place, BuildResult { program, seconds });
    }
    Ok(built.into_values().collect())
}

/// The number that selects the mutant at `place`. The number 0 selects none.
fn number(place: usize) -> usize {
    place + 1
}

/// Builds one program with all mutants of `group`, which name these `tests`.
fn build_joined(
    build_directory: &BuildDirectory,
    group: &[usize],
    bodies: &BTreeMap<usize, Vec<Bodies>>,
    method: Method,
    control: &[&str],
    tests: &[&str],
) -> Result<Program, String> {
    let members: Vec<(usize, &[Bodies])> =
        group.iter().map(|place| (number(*place), bodies[place].as_slice())).collect();
    let files = join(&members, |file| build_directory.read(file))?;
    let program = build_directory.make_joined(&files, number(group[0]), method, !tests.is_empty())?;
    let original = Program { number: 0, ..program.clone() };
    ensure_passes(build_directory, &original, method, control)?;
    if !tests.is_empty() && !build_directory.passes_tests(&original, tests)? {
        return Err("without a mutant, a test that they name fails".into());
    }
    Ok(program)
}

/// Fails unless a program finds nothing wrong in the scopes `control` while no mutant is selected.
fn ensure_passes(
    build_directory: &BuildDirectory,
    program: &Program,
    method: Method,
    control: &[&str],
) -> Result<(), String> {
    if method != Method::Check {
        return Ok(());
    }
    let failed = |error| format!("without a mutant, {error}");
    match build_directory.check(program, control, None, true).map_err(failed)?.exit_status {
        0 => Ok(()),
        status => Err(failed(format!("`check {}` exits with status {status}", control.join(" ")))),
    }
}
