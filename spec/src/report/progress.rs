//! Shows the progress of a scope on standard error. On a terminal, one line is rewritten in place.
//! Otherwise a new line is printed every 10 seconds.

pub use crate::rules::scopes::run::Progress;

use super::table::{duration, thousands};
use indicatif::{ProgressBar, ProgressStyle};
use std::io::Write;

/// A callback that receives the progress of a search.
pub(crate) type Observer<'a> = &'a mut dyn FnMut(Progress);

/// Seconds between two lines if standard error is no terminal.
const LINE_EVERY_SECONDS: f64 = 10.0;

/// Shows the progress of one scope. When it is dropped, the rewritten line on a terminal vanishes;
/// lines printed elsewhere stay.
pub struct ProgressLine<'a> {
    bar: Option<ProgressBar>,
    lines: &'a mut dyn Write,
    title: String,
    last_line_seconds: f64,
}

impl<'a> ProgressLine<'a> {
    /// Begins to show scope `name`, the `number`-th of `count`. `lines` is standard error, and
    /// `terminal` says whether it is a terminal.
    pub fn new(lines: &'a mut dyn Write, terminal: bool, name: &str, number: usize, count: usize) -> Self {
        let title = format!("[{number}/{count}] {name}");
        let bar = terminal.then(|| {
            let style = ProgressStyle::with_template("{spinner} {prefix}: {wide_msg}")
                .unwrap_or_else(|_| ProgressStyle::default_spinner());
            ProgressBar::new_spinner().with_style(style).with_prefix(title.clone()).with_message("begins")
        });
        bar.iter().for_each(ProgressBar::tick);
        ProgressLine { bar, lines, title, last_line_seconds: 0.0 }
    }

    /// Shows `progress`. Without a terminal most calls print nothing.
    pub fn show(&mut self, progress: Progress) {
        self.say(progress.seconds, || described(&progress));
    }

    /// Shows the text that `how_far` returns as the progress, `seconds` after the start. Without a
    /// terminal, a line is printed at most every 10 seconds, and other calls do nothing.
    pub fn say(&mut self, seconds: f64, how_far: impl FnOnce() -> String) {
        if let Some(bar) = &self.bar {
            bar.set_message(how_far());
            bar.tick();
        } else if seconds - self.last_line_seconds >= LINE_EVERY_SECONDS {
            self.last_line_seconds = seconds;
            let _ = writeln!(self.lines, "{}: {}", self.title, how_far());
        }
    }

    /// Ends the scope with a line that stays.
    pub fn finish(self, outcome: &str) {
        drop(self.bar);
        let _ = writeln!(self.lines, "{}: {outcome}", self.title);
    }
}

fn described(progress: &Progress) -> String {
    let rate = if progress.seconds > 0.0 { progress.generated_states as f64 / progress.seconds } else { 0.0 };
    format!(
        "{} states, {} transitions ({} k/s), longest path {}, {}",
        thousands(progress.unique_states),
        thousands(progress.generated_states),
        thousands((rate / 1000.0) as u64),
        progress.depth,
        duration(progress.seconds),
    )
}

#[cfg(test)]
mod tests {
    use super::{Progress, ProgressLine};

    #[test]
    fn without_a_terminal_there_is_a_line_every_ten_seconds() {
        let mut lines = Vec::new();
        let mut line = ProgressLine::new(&mut lines, false, "one-slot", 2, 5);
        for second in 0..=25 {
            let generated_states = second * 50_000;
            line.show(Progress {
                unique_states: 7,
                generated_states,
                depth: 3,
                queue: (second > 10).then_some(1234),
                seconds: second as f64,
            });
        }
        line.finish("ok: 2 properties hold");
        let expected = "\
[2/5] one-slot: 7 states, 500,000 transitions (50 k/s), longest path 3, 10.0 s
[2/5] one-slot: 7 states, 1,000,000 transitions (50 k/s), longest path 3, 20.0 s
[2/5] one-slot: ok: 2 properties hold
";
        assert_eq!(String::from_utf8(lines).unwrap(), expected);
    }
}
