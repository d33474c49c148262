//! The arguments of `check`: each option with its help text and its parser.

use super::subject::ScopeOptions;
use crate::explorer::ADDRESS;
use crate::mutants::{Method, running::SEARCH_SECONDS};
use clap::{Args, Parser, Subcommand};
use std::path::PathBuf;

/// Model checks the replica: visits every reachable state of bounded clusters (scopes)
#[derive(Debug, Parser)]
#[command(name = "check", version, args_conflicts_with_subcommands = true, max_term_width = 120)]
#[command(
    after_help = "Exit status: 0 if every property holds; 1 after a violation; 2 if an argument is wrong or a scope was not \
                  exhausted."
)]
pub(super) struct Arguments {
    #[command(flatten)]
    pub(super) check: CheckArguments,
    #[command(subcommand)]
    pub(super) command: Option<Command>,
}

#[derive(Args, Clone, Debug, Default)]
pub(super) struct CheckArguments {
    /// Scopes to run, or one file with a path to take [default: all default scopes]
    #[arg(value_name = "SCOPE")]
    pub(super) scopes: Vec<String>,
    /// List the scopes and run nothing
    #[arg(long)]
    pub(super) list: bool,
    /// Run the larger scopes too
    #[arg(long, conflicts_with = "scopes")]
    pub(super) full: bool,
    /// Stop at the first scope that violates a property, and print its shortest counterexample; the
    /// scopes that matter most for the changed lines of the model come first
    #[arg(long, conflicts_with_all = ["record", "verify", "list"])]
    pub(super) first: bool,
    /// With --first: the total search time in seconds, which is divided among the scopes
    #[arg(long, value_name = "N", requires = "first", overrides_with = "total_seconds")]
    #[arg(allow_negative_numbers = true, value_parser = at_least_one)]
    pub(super) total_seconds: Option<u64>,
    /// Worker threads, 1 to 256 [default: the number of cores]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = threads)]
    pub(super) threads: Option<usize>,
    /// Print a row for each scope, with its bounds and counts, before the verdict
    #[arg(long)]
    pub(super) table: bool,
    /// Write the report to FILE as JSON; with `-`, print the JSON and nothing else
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    /// Write spec/record.json if every property holds in every scope; if larger scopes are named,
    /// add them to the existing record
    #[arg(long, conflicts_with_all = ["no_reductions", "salt", "list"])]
    pub(super) record: bool,
    /// Fail unless the sources and the state counts match spec/record.json
    #[arg(long, conflicts_with_all = ["no_reductions", "list", "record"])]
    pub(super) verify: bool,
    /// Time limit of each scope in seconds; a scope that reaches it is incomplete [default: 300, or
    /// 1500 for the larger scopes]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = at_least_one)]
    pub(super) seconds: Option<u64>,
    /// Memory limit of the process in MiB; a scope that reaches it is incomplete [default: 6144, or
    /// 12288 for the larger scopes]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = at_least_one)]
    pub(super) memory_mib: Option<u64>,
    /// How many seconds to search for a shorter counterexample
    #[arg(long, value_name = "N", hide = true)]
    pub(super) shortening_seconds: Option<u64>,
    /// How many seconds to search for harm after a step has differed from the proved protocol; 0
    /// for not at all [default: --total-seconds, or 60]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = whole_number)]
    pub(super) harm_seconds: Option<u64>,
    /// Print the digest of the rules that spec/proof/run compares with the proof, and run nothing
    #[arg(long, hide = true, exclusive = true)]
    pub(super) digest_of_rules: bool,
    /// Check only this property, and ignore violations of others except `no-panic`
    #[arg(long, value_name = "NAME", requires = "scopes", conflicts_with_all = ["record", "verify", "list"])]
    pub(super) property: Option<String>,
    /// Also visit the states that the state space reductions skip
    #[arg(long)]
    pub(super) no_reductions: bool,
    /// Search breadth first, with stateright's own checker: slower, with the same numbers of states
    #[arg(long)]
    pub(super) breadth_first: bool,
    /// Mix this number (the salt) into the hash of each state; if runs with two different salts
    /// count equally many states, no state was lost to a hash collision
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = whole_number)]
    pub(super) salt: Option<u64>,
    /// Whether the state machine is a user's own. `check run` sets this, because the single-scope
    /// catalogue that it builds does not know
    #[arg(skip)]
    pub(super) is_other_machine: bool,
    /// The lines with which a path file chooses the scope of `check run`
    #[arg(skip)]
    pub(super) header: Option<String>,
}

/// The arguments of `check run`.
#[derive(Args, Clone, Debug)]
pub(super) struct CustomScopeArguments {
    /// A file with one bound per line, as in `replicas = 4`; command-line options override it. If
    /// it has steps, the search begins after them
    pub(super) file: Option<PathBuf>,
    /// Print a shortest path to a state in which EXPR is true, as in
    /// 'nodes.filter(n, n.leads).size() >= 2'; a wrong EXPR lists the fields
    #[arg(long, value_name = "EXPR", conflicts_with_all = ["never", "explore", "property", "json", "table"])]
    pub(super) find: Option<String>,
    /// Check that EXPR is true in no state
    #[arg(long, value_name = "EXPR", conflicts_with_all = ["explore", "property", "json", "table"])]
    pub(super) never: Option<String>,
    /// Explore the states in a browser instead of checking them
    #[arg(long)]
    pub(super) explore: bool,
    /// Address to listen on
    #[arg(long, value_name = "HOST:PORT", default_value = ADDRESS, requires = "explore")]
    pub(super) address: String,
    /// Worker threads, 1 to 256 [default: the number of cores]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = threads)]
    pub(super) threads: Option<usize>,
    /// Time limit in seconds [default: 1500]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = at_least_one)]
    pub(super) seconds: Option<u64>,
    /// Memory limit of the process in MiB [default: 12288]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = at_least_one)]
    pub(super) memory_mib: Option<u64>,
    /// How many seconds to search for harm after a step has differed from the proved protocol; 0
    /// for not at all [default: 60]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = whole_number)]
    pub(super) harm_seconds: Option<u64>,
    /// Search for a violation of this property alone
    #[arg(long, value_name = "NAME")]
    pub(super) property: Option<String>,
    /// Print the scope's row, with its bounds and counts, before the verdict
    #[arg(long)]
    pub(super) table: bool,
    /// Write the report to FILE as JSON; with `-`, print the JSON and nothing else
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    #[command(flatten)]
    scope: ScopeOptions,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    /// See Paxos step by step in a browser: stories, or the states of any scope
    Explore {
        /// The scope or the path file to walk through; without one, the gallery
        scope: Option<String>,
        /// Address to listen on [default: 127.0.0.1:8300, or a free port if that one is taken]
        #[arg(long, value_name = "HOST:PORT")]
        address: Option<String>,
        /// Write the stories to DIRECTORY as pages that need no server, and serve nothing
        #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["scope", "address"])]
        write: Option<PathBuf>,
    },
    /// Follow long random runs of a scope, or of random combinations of features
    Simulate {
        /// The scope to run; without one, each run picks random nodes, options, changes and faults
        scope: Option<String>,
        /// How many seconds to run
        #[arg(long, value_name = "N", default_value_t = 60, allow_negative_numbers = true, value_parser = at_least_one)]
        seconds: u64,
        /// Seed of the random choices
        #[arg(long, value_name = "S", default_value_t = 0, allow_negative_numbers = true, value_parser = whole_number)]
        seed: u64,
        /// Without a scope: follow only the run with this number
        #[arg(long, value_name = "N", conflicts_with = "scope", allow_negative_numbers = true, value_parser = whole_number)]
        run: Option<u64>,
        /// Worker threads, 1 to 256 [default: the number of cores]
        #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = threads)]
        threads: Option<usize>,
    },
    /// Replay and check the steps that deployed nodes recorded with `node --trace`
    Replay {
        /// Trace files of one cluster, or directories of such files
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// Walk through the last steps in a browser
        #[arg(long)]
        explore: bool,
        /// Address to listen on
        #[arg(long, value_name = "HOST:PORT", default_value = ADDRESS, requires = "explore")]
        address: String,
    },
    /// Check a custom scope, with bounds from options or from a file
    Run(Box<CustomScopeArguments>),
    /// Print the shortest counterexamples for this project's original Go implementation
    Original,
    /// Put each known bug into a copy of the sources, and fail unless it is found
    Mutants {
        /// Names of mutants, or paths of patch files [default: all mutants]. A patch without a
        /// header is checked in the default scopes
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// The tests that must find the mutants [default: check, or the cheapest test of each named
        /// mutant]
        #[arg(long, value_name = "TEST", value_delimiter = ',', conflicts_with_all = ["write", "simulate", "agreement_in"])]
        by: Vec<Method>,
        /// How long a test of running nodes searches for each mutant
        #[arg(long, value_name = "N", default_value_t = SEARCH_SECONDS, allow_negative_numbers = true, value_parser = at_least_one)]
        seconds: u64,
        /// Write the table of results to spec/tables/mutants.md
        #[arg(long, conflicts_with = "names")]
        write: bool,
        /// Search with random combinations of features, not in the scope that the mutant names
        #[arg(long, requires = "names")]
        simulate: bool,
        /// Require that `agreement` is violated in this scope, instead of the property and scope
        /// that the mutant names
        #[arg(long, value_name = "SCOPE", requires = "names", conflicts_with = "simulate")]
        agreement_in: Option<String>,
    },
}

/// The names of the subcommands. No scope may have one of them.
pub const SUBCOMMANDS: [&str; 7] = ["explore", "simulate", "replay", "run", "original", "mutants", "help"];

fn threads(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number @ 1..=256) => Ok(number),
        _ => Err("give a number of threads from 1 to 256".into()),
    }
}

fn whole_number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| "give a whole number from 0 to 2^64 - 1".into())
}

fn at_least_one(text: &str) -> Result<u64, String> {
    text.parse().ok().filter(|number| *number > 0).ok_or_else(|| "give a whole number of at least 1".into())
}
