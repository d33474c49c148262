//! `agreement`: model-checks that Paxos chooses at most one value in a slot, or opens that model in
//! stateright's UI.

use paxos_agreement::scopes::{SCOPES, Scope};
use paxos_agreement::search::{Options, Verdict, search, serve};
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::process::ExitCode;
use std::sync::Once;
use std::time::Duration;

const USAGE: &str = "\
Checks that Paxos chooses at most one value in a slot, in stateright's own ActorModel.

Usage: agreement                  visit every state, and print the result
       agreement explore [SCOPE]  step through the states in stateright's UI

Exit status: 0 if agreement holds, 1 if the check fails, 2 for a wrong argument or a search that
did not finish.";

const REPORT_INTRODUCTION: &str = "\
Searching every state of the production replica code, in stateright's own ActorModel. Messages are
reordered or lost. \"2+1+0 ballots\" means that node 0 may try to lead twice, and node 1 once.
";

const REPORT_CONCLUSION: &str = "
Shown: within these bounds, no two replicas decide different values in a slot. At most one value is
chosen there, that is, accepted by a majority in one ballot, and a replica decides only that value.
The result is not vacuous: each scope has runs in which rival leaders propose different values, and
runs in which a value is chosen in two ballots. In the first and the last scope, replicas decide.
The model and its properties are in spec/agreement/src/actor_model.rs.

Not shown: the responses to clients. `cargo run --bin check` adds that, with longer logs,
duplicated messages, linearizable reads and writes, progress, snapshots, membership changes, lost
disks, storage and the key-value store.

Next: step through it in a browser: cargo run --bin agreement explore
      break a rule, see it caught:  in model/consensus/src/replica/paxos/acceptor.rs, remove the
                                    first `if` of `on_accept`, and run this again
";

/// The time limit for searching all states of one scope (a bounded configuration of the model). A
/// search normally takes seconds, but a bug in the replica can make the number of states infinite.
const SEARCH_TIME_LIMIT: Duration = Duration::from_secs(60);
/// The preferred port of stateright's web UI. Stateright's examples use 3000, but the sample
/// cluster in `conf/kvstore.json` has that port. This port is next to that of the project's own
/// state explorer.
const UI_PORT: u16 = 8301;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()).collect();
    let out = &mut io::stdout();
    let status = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => check_default_scopes(out),
        [.., "-h" | "--help"] | ["help"] => writeln!(out, "{USAGE}").map(|()| 0),
        ["explore"] => serve_explorer(SCOPES[0].name, out),
        ["explore", scope] => serve_explorer(scope, out),
        _ => Err(io::Error::other(format!(
            "unexpected arguments {:?}; `agreement --help` shows the usage",
            arguments.join(" ")
        ))),
    };
    ExitCode::from(status.unwrap_or_else(|error| {
        eprintln!("agreement: {error}");
        2
    }))
}

/// Model-checks each default scope (a bounded configuration of the model), and stops at the first
/// failure. Returns the exit status.
fn check_default_scopes(out: &mut dyn Write) -> io::Result<u8> {
    // Print only the first panic: the search triggers it several times to find the steps that lead
    // to it.
    let print_panic = std::panic::take_hook();
    let first = Once::new();
    std::panic::set_hook(Box::new(move |panic| first.call_once(|| print_panic(panic))));

    writeln!(out, "{REPORT_INTRODUCTION}")?;
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let options = Options { threads, time_limit: Some(SEARCH_TIME_LIMIT), ..Options::default() };
    let mut states = 0;
    for Scope { name, summary, bounds, .. } in SCOPES.into_iter().filter(|scope| scope.default) {
        writeln!(out, "{name}\n  {summary}")?;
        let outcome = search(bounds, &options);
        states += outcome.unique_states;
        match outcome.verdict {
            Verdict::Holds => writeln!(out, "  agreement holds in all {} states", outcome.unique_states)?,
            Verdict::Violated { mut steps, mut reason } => {
                // The properties count majorities. A protocol with other quorums may still be safe.
                if bounds.delivers_votes {
                    let harm = search(bounds, &Options { seeks_split: true, in_flight: Vec::new(), ..options });
                    match harm.verdict {
                        Verdict::Violated { steps: to_split, reason: split } => (steps, reason) = (to_split, split),
                        Verdict::Holds => reason += &format!("; no split log in {} states", harm.unique_states),
                        Verdict::NotWitnessed(_) | Verdict::OutOfTime => {}
                    }
                }
                writeln!(out, "\nA counterexample, in which ballot 1.0 is round 1 of node 0:\n")?;
                for (number, step) in (1..).zip(steps) {
                    writeln!(out, "{number:3}. {step}")?;
                }
                writeln!(out, "\nTo step through this scope: cargo run --bin agreement explore {name}")?;
                return writeln!(out, "\nFAILED: {reason}.").map(|()| 1);
            }
            Verdict::NotWitnessed(event) => {
                return writeln!(out, "\nFAILED: there is no run in which {event}, so the search proves nothing.")
                    .map(|()| 1);
            }
            Verdict::OutOfTime => {
                let seconds = SEARCH_TIME_LIMIT.as_secs();
                let longer = format!("cargo run --bin check {name}");
                return writeln!(out, "\nINCOMPLETE after {seconds} s. `{longer}` searches for longer.").map(|()| 2);
            }
        }
    }
    writeln!(out, "{REPORT_CONCLUSION}\nPASSED: agreement holds in all {states} states.").map(|()| 0)
}

#[allow(clippy::disallowed_types, reason = "the UI is served over a socket")]
fn serve_explorer(name: &str, out: &mut dyn Write) -> io::Result<u8> {
    let Some(scope) = SCOPES.iter().find(|scope| scope.name == name) else {
        let known = SCOPES.map(|scope| scope.name).join(", ");
        return Err(io::Error::other(format!("there is no scope {name:?}; the scopes are {known}")));
    };
    // Find a free port first, because stateright binds its own socket and panics if the port is in
    // use.
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let address = bind(UI_PORT).or_else(|_| bind(0))?.local_addr()?;
    let server = std::thread::spawn(move || serve(scope.bounds, address));
    // Stateright does not report when it is listening, so try to connect until it is.
    while !server.is_finished() {
        if std::net::TcpStream::connect(address).is_ok() {
            writeln!(out, "Stateright's UI shows {name} at http://{address}/ until Ctrl-C.")?;
            break;
        }
        std::thread::yield_now();
    }
    server.join().map(|()| 0).map_err(|_| io::Error::other(format!("stateright's server at {address} has failed")))
}
