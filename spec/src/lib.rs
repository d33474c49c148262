//! The model check: its scopes, command line and reports, the Explorer, trace replay and the mutant
//! runner. The properties and the scopes are in [`rules`].
//!
//! `cargo run --bin check` visits the scopes of the key-value store. To check the replicas of a
//! state machine of your own, name some of its commands and queries:
//!
//! ```ignore
//! impl paxos_spec::Checkable for WorkQueue {
//!     fn commands() -> Vec<Command> {
//!         vec![Command::Add("a poster".into()), Command::Take { worker: "printer 1".into() }]
//!     }
//!     fn queries() -> Vec<()> {
//!         vec![()]
//!     }
//! }
//! ```
//!
//! A test can then call [`broken_law`] to check the machine alone. A program that calls
//! [`fn@check`] gets the command line of `check` for the machine, with every rule and the Explorer.
//! It refuses `mutants`, `original`, `--record` and `--verify`, which apply only to the key-value
//! store. `examples/work_queue` has both a test and a program.

#![forbid(unsafe_code)]

mod catalogues;
pub mod cli;
pub mod explorer;
mod gallery;
pub mod mutants;
pub mod original;
mod path_file;
mod question;
pub mod record;
pub mod replay;
pub mod report;
pub mod rules;
pub mod scopes;

/// The model checker, which knows nothing of this protocol.
pub use paxos_engine as engine;
pub use properties::specified::Checkable;
pub use rules::{display, properties, refinement};
pub use scopes::laws::broken_law;

/// Runs the `check` command line for your own state machine, with the arguments of this process.
///
/// Without arguments, it visits every state of a few small, bounded systems (*scopes*). It checks
/// all rules of the protocol, and the laws that the machine must obey, such as determinism. The
/// subcommands `run`, `explore` and `simulate` work as well.
///
/// Build it with optimisation: the search is generic, so it is compiled as part of your crate.
pub fn check<M: Checkable>() -> std::process::ExitCode {
    if let Some(name) = scopes::any_machine::ScopesOf::<M>::name_of_two() {
        eprintln!("check: two scopes are called `{name}`; give each a name of its own");
        return std::process::ExitCode::from(2);
    }
    cli::main(&scopes::any_machine::ScopesOf::<M>::default())
}
