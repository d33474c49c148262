//! The command `check mutants --simulate`: random combinations of features must find each mutant.
//! The scope and the property that the mutant names are not used.

use super::build_directory::BuildDirectory;
use super::{Method, mutant, now};
use crate::cli::{catalogue::Catalogue, console::Console};

/// How long the runs may take to find a mutant.
const SECONDS: u64 = 300;

/// Builds and runs the named mutants one after the other, and returns the exit status.
pub(crate) fn run(catalogue: &dyn Catalogue, names: &[String], console: &mut Console<'_>) -> Result<u8, String> {
    let mutants = mutant::select(catalogue, names, &[Method::Check], console)?;
    let build_directory = BuildDirectory::open(console.root)?;
    let mut survived = false;
    for mutant in &mutants {
        let program = build_directory.make(mutant, 0)?;
        build_directory.close()?;
        let began = now();
        let is_found = build_directory.simulate(&program, SECONDS)?;
        let outcome = if is_found { "found by random runs after" } else { "SURVIVED random runs for" };
        console.say(&format!("{}: {outcome} {:.1} s", mutant.name, began.elapsed().as_secs_f64()));
        survived |= !is_found;
    }
    Ok(u8::from(survived))
}
