//! The one progress bar of a run of scopes, on standard error. It vanishes when it is dropped.
//!
//! The bar fills by the scopes that have ended. Nobody knows how many states a scope has before its
//! search ends, so a single scope gets only a spinner and its count of states.

use super::progress::Progress;
use super::table::thousands;
use super::{ScopeReport, is_violated};
use indicatif::{ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::time::Duration;

/// The progress of all scopes of a run.
pub(crate) struct Bar {
    bar: ProgressBar,
    scopes: usize,
    ended: usize,
    violating: usize,
    /// The states of the scopes that have ended.
    states: u64,
    running: BTreeMap<String, Progress>,
}

impl Bar {
    /// A bar for this many `scopes`. It shows nothing unless standard error is a `terminal`.
    pub(crate) fn new(terminal: bool, scopes: usize) -> Bar {
        let bar = if terminal { ProgressBar::new(scopes as u64) } else { ProgressBar::hidden() };
        if terminal {
            let gauge = if scopes > 1 { "[{bar:20}]" } else { "{spinner}" };
            let style = ProgressStyle::with_template(&format!("{gauge} {{elapsed:>3}} {{wide_msg}}"));
            bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> "));
            // Some scopes report nothing until they end.
            bar.enable_steady_tick(Duration::from_millis(250));
        }
        Bar { bar, scopes, ended: 0, violating: 0, states: 0, running: BTreeMap::new() }
    }

    /// Notes how far scope `name` has come.
    pub(crate) fn show(&mut self, name: &str, progress: Progress) {
        self.running.insert(name.into(), progress);
        self.draw();
    }

    /// Notes that scope `name` has ended, with `report` unless it was left out.
    pub(crate) fn end(&mut self, name: &str, report: Option<&ScopeReport>) {
        self.running.remove(name);
        self.ended += 1;
        if let Some(report) = report {
            self.states += report.unique_states;
            self.violating += usize::from(is_violated(report));
        }
        self.draw();
    }

    /// Hides the bar while `print` writes to standard error.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    fn draw(&self) {
        self.bar.set_position(self.ended as u64);
        self.bar.set_message(self.message());
    }

    fn message(&self) -> String {
        let states = self.states + self.running.values().map(|now| now.unique_states).sum::<u64>();
        let mut message = format!("{}/{} scopes, {} states", self.ended, self.scopes, thousands(states));
        if self.violating > 0 {
            message += &format!(", {} VIOLATED", self.violating);
        }
        let names: Vec<&str> = self.running.keys().map(String::as_str).collect();
        if names.is_empty() { message } else { format!("{message}: {}", names.join(", ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::{Bar, Progress};
    use crate::report::{Verdict, samples};

    #[test]
    fn the_bar_counts_the_states_of_all_scopes_and_shows_no_estimate() {
        let mut bar = Bar::new(false, 2);
        bar.show("a", Progress { unique_states: 5, ..Progress::default() });
        bar.show("b", Progress { unique_states: 100, queue: Some(300), ..Progress::default() });
        assert_eq!((bar.message().as_str(), bar.bar.position()), ("0/2 scopes, 105 states: a, b", 0));
        let mut report = samples::report("a");
        report.properties[0].verdict = Verdict::Violated;
        bar.end("a", Some(&report));
        assert_eq!(bar.message(), "1/2 scopes, 4,508 states, 1 VIOLATED: b");
        assert_eq!(bar.bar.position(), 1);
    }
}
