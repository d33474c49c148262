//! Rewrites the patches in `spec/mutants/` and `tests/fire/mutants/` that `git apply` refuses after
//! a change of the sources. Each keeps its header and makes the same mutant.
//!
//! The exit status is 0 if all patches apply afterwards, 1 if one must be rewritten by hand, and 2
//! for wrong usage or sources that cannot be read.

use mutant_patch::Stale;
use std::{fs, path::Path, process::ExitCode};

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn main() -> ExitCode {
    if std::env::args_os().len() > 1 {
        eprintln!("usage: cargo run --bin refresh-mutants\nRewrites the mutants' patches that `git apply` refuses.");
        return ExitCode::from(2);
    }
    let root = Path::new(WORKSPACE);
    let stale = match mutant_patch::stale(root) {
        Ok(stale) => stale,
        Err(why) => {
            eprintln!("refresh-mutants: {why}");
            return ExitCode::from(2);
        }
    };
    let (mut written, mut failed) = (0, 0);
    for Stale { file, refreshed, .. } in stale {
        let write = |patch| fs::write(root.join(&file), patch).map_err(|error| format!("cannot write it: {error}"));
        match refreshed.and_then(write) {
            Ok(()) => {
                println!("refreshed {}", file.display());
                written += 1;
            }
            Err(why) => {
                eprintln!("{}: {why}", file.display());
                failed += 1;
            }
        }
    }
    if written > 0 {
        println!("{written} refreshed: commit them with the change of the sources");
    }
    if failed > 0 {
        eprintln!("{failed} not refreshed: put each bug into the sources again, and save `git diff` below its header");
        return ExitCode::FAILURE;
    }
    println!("all patches apply with `git apply`");
    ExitCode::SUCCESS
}
