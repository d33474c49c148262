//! The interface through which the command line runs the scopes.
//!
//! `catalogues` implements it. The tests of the command line have scopes of their own.

use super::Events;
use super::nearest::unknown_name_error;
pub use crate::gallery::Site;
pub use crate::path_file::Step;
use crate::report::{Counterexample, files, progress::Observer, violations::Violation};
use crate::rules::bounds::Bounds;
pub use crate::rules::scopes::run::{RunOptions, SimulateOptions};
pub use crate::rules::verdict::ScopeRun;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// The maximum number of scopes that an error message lists.
const NAMED_MAX: usize = 5;

/// The entry of a scope in `check --list`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopeInfo {
    /// Its name: lower-case words with hyphens, none of [`super::SUBCOMMANDS`].
    pub name: String,
    /// The purpose of the scope, in one line.
    pub description: String,
    /// Whether the scope runs when no scope is named.
    pub default: bool,
    /// Whether the scope is small enough to visit every state even without state-space reductions.
    /// A mutant that names this scope must then be detected both with and without reductions.
    pub small: bool,
}

/// A scope with a protocol that is known to be wrong, and the property that it must violate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exhibit {
    /// A name that [`Catalogue::run`] takes; it need not be among [`Catalogue::scopes`].
    pub scope: String,
    /// The property that must be found violated.
    pub property: String,
    /// The claim that the violation demonstrates, in one line.
    pub claim: String,
}

/// The scopes and how to run them.
pub trait Catalogue: Sync {
    /// Every scope, in the order in which they are listed.
    fn scopes(&self) -> Vec<ScopeInfo>;

    /// Visits every state of scope `name`. The name comes from [`Self::scopes`], or from
    /// [`Self::exhibits`], which lists scopes whose protocol is known to be wrong. Calls `progress`
    /// at most a few times per second.
    fn run(&self, name: &str, options: &RunOptions, progress: Observer<'_>) -> ScopeRun;

    /// Like [`Self::run`], with the time limit `time`. If the scope's search cannot be stopped
    /// early, returns `None` and does not run it.
    fn run_for(&self, name: &str, options: &RunOptions, time: Duration, progress: Observer<'_>) -> Option<ScopeRun> {
        let seconds = time.as_secs_f64().ceil() as u64;
        let seconds = Some(options.seconds.map_or(seconds, |max| max.min(seconds)));
        Some(self.run(name, &RunOptions { seconds, ..options.clone() }, progress))
    }

    /// Follows random runs of scope `name`. A property that none of them breaks gets the verdict
    /// [`crate::report::Verdict::Incomplete`], since an untried run might still break it. The
    /// default implementation runs a full search instead.
    fn simulate(&self, name: &str, _options: &SimulateOptions, progress: Observer<'_>) -> ScopeRun {
        self.run(name, &RunOptions::default(), progress)
    }

    /// Writes a counterexample to files below `directory`, and returns their paths. An error is a
    /// one-line message.
    fn write(&self, directory: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        files::write_with_replay(directory, example, None::<()>)
    }

    /// Like [`Self::write`], and also returns the counterexample in the form that its text file
    /// has.
    fn violation(&self, directory: &Path, example: &Counterexample) -> Result<Violation, String> {
        Ok(Violation { files: self.write(directory, example)?, example: example.clone() })
    }

    /// The names of the properties that scope `name` checks and that can be violated there.
    /// `dead-stays-dead` checks that a state-space reduction is sound, so it is among them only if
    /// `reductions` is true.
    fn properties(&self, name: &str, reductions: bool) -> Vec<String>;

    /// Returns a one-line error unless scope `name` checks `property`. The error lists scopes that
    /// do check it or, if there are none, properties with similar names.
    fn ensure_judged(&self, property: &str, name: &str, reductions: bool) -> Result<(), String> {
        if self.properties(name, reductions).iter().any(|checked| checked == property) {
            return Ok(());
        }
        let mut checking_scopes = Vec::new();
        let mut known = BTreeSet::new();
        for scope in self.scopes() {
            let checked = self.properties(&scope.name, reductions);
            if checked.iter().any(|checked| checked == property) {
                checking_scopes.push(format!("`{}`", scope.name));
            }
            known.extend(checked);
        }
        if checking_scopes.is_empty() {
            let known: Vec<&str> = known.iter().map(String::as_str).collect();
            return Err(unknown_name_error("property", property, &known, "spec/README.md"));
        }
        let others = checking_scopes.len().saturating_sub(NAMED_MAX);
        checking_scopes.truncate(NAMED_MAX);
        let others = if others > 0 { format!(" and {others} others") } else { String::new() };
        Err(format!("scope `{name}` does not check `{property}`; these do: {}{others}", checking_scopes.join(", ")))
    }

    /// Checks that scope `name` can be explored. If it cannot, returns the reason in one line: for
    /// example, that the scripted steps before the search already break a rule.
    fn begin(&self, _name: &str) -> Result<(), String> {
        Ok(())
    }

    /// Serves the Explorer on scope `name` until the process ends. The error is one line.
    fn explore(&self, name: &str, address: SocketAddr, site: &Site<'_>) -> Result<(), String> {
        site.serve(&*self.source(name)?, address)
    }

    /// Builds a catalogue whose only scope is `name`, with `steps` at the end of its script. An
    /// error is a message for the user.
    fn with_script(&self, name: &str, _steps: &[Step]) -> Result<Box<dyn Catalogue>, String> {
        Err(format!("scope `{name}` has no single messages between replicas, so it takes no script"))
    }

    /// Whether there is a scope `name`, even if [`Self::scopes`] does not list it.
    fn has(&self, name: &str) -> bool {
        self.scopes().iter().any(|scope| scope.name == name) || self.exhibits().iter().any(|it| it.scope == name)
    }

    /// Returns the data source of the Explorer's page for scope `name`. An error is a one-line
    /// message.
    fn source(&self, _name: &str) -> Result<Box<dyn crate::explorer::source::Source>, String> {
        Err("it has no page in the Explorer".into())
    }

    /// Describes the bounds of scope `name` in one line: the replicas, slots and ballots, the
    /// scripted steps that run before the search, and the messages that the network always loses.
    /// Empty if the bounds are not known.
    fn bounds(&self, _name: &str) -> String {
        String::new()
    }

    /// Short hints on how to make scope `name` smaller, the most effective first.
    fn hints(&self, _name: &str) -> Vec<String> {
        Vec::new()
    }

    /// Builds a catalogue whose only scope has the given bounds and is called
    /// [`OWN`](crate::report::OWN). An error is a one-line message.
    fn own(&self, _bounds: &Bounds) -> Result<Box<dyn Catalogue>, String> {
        Err("this catalogue does not support user-defined scopes".into())
    }

    /// Like [`Self::own`], for a scope in which the members change or a disk is wiped.
    fn own_with(&self, bounds: &Bounds, events: &Events) -> Result<Box<dyn Catalogue>, String> {
        if *events != Events::default() {
            return Err("this catalogue does not support membership changes or wiped disks".into());
        }
        self.own(bounds)
    }

    /// Whether `spec/record.json` holds the results of this catalogue's scopes. If so, the scopes
    /// must also reach every coverage point in the replica's code.
    fn is_recorded(&self) -> bool {
        true
    }

    /// The scopes of the Go original, which `check original` refutes.
    fn exhibits(&self) -> Vec<Exhibit> {
        Vec::new()
    }

    /// The replica's coverage points: for each its name, its description, and whether a scope has
    /// reached it in this process.
    fn marks(&self) -> Vec<(String, String, bool)> {
        Vec::new()
    }
}
