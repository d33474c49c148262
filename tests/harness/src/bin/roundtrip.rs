//! Replays a counterexample from the model checker, `check`, on the event loops of real nodes, over
//! an in-memory network.
//!
//! ```bash
//! # If a rule is broken, the check writes target/check/SCOPE-PROPERTY.json.
//! cargo run --bin check -- one-slot-three-owners
//! cargo roundtrip target/check/one-slot-three-owners-promises-kept.json
//! ```
//!
//! The input of each step in the file is given to a node. Then the node's messages, saves, state
//! and timers are compared with those in the file. The exit status reports the outcome:
//!
//! - 0: the nodes take the same steps to the end, so they break the property too.
//! - 1: the nodes act differently in some step.
//! - 2: the file cannot be replayed. Or the nodes take the same steps, but that proves nothing,
//!   because the property depends on something that the replay does not compare.

use clap::Parser;
use paxos_harness::replay::{self, Verdict};
use std::path::PathBuf;
use std::process::ExitCode;

/// Replays a counterexample of `check` on the event loops of real nodes.
#[derive(Parser)]
struct Cli {
    /// A file that `check` wrote below `target/check/`.
    file: PathBuf,
    /// Print each step.
    #[arg(long)]
    steps: bool,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let unusable = |why: String| {
        eprintln!("roundtrip: {}: {why}", cli.file.display());
        ExitCode::from(2)
    };
    let read = std::fs::read_to_string(&cli.file).map_err(|error| error.to_string());
    let example = match read.and_then(|text| replay::file::read(&text)) {
        Ok(example) => example,
        Err(why) => return unusable(why),
    };
    println!("`{}` does not hold in scope `{}`: {}", example.property, example.scope, example.explanation);
    if cli.steps {
        for (number, step) in (1..).zip(&example.replay.steps) {
            let scripted = if number <= example.replay.beginning { " (scripted)" } else { "" };
            println!("{number:4}.{scripted} {}", replay::describe_step(step));
        }
    }
    match replay::run_replay(&example) {
        Ok(replayed) => {
            println!("{replayed}");
            match replayed.verdict() {
                Verdict::Violated => ExitCode::SUCCESS,
                Verdict::Differs => ExitCode::FAILURE,
                Verdict::Inconclusive => ExitCode::from(2),
            }
        }
        Err(why) => unusable(why),
    }
}
