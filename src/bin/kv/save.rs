//! `kv save`: writes keys and values as JSON lines, all at one revision.

use super::destination::{self, OutputDestination};
use super::json_lines::{self, LineFormatter};
use super::output::ErrorExit;
use super::pages::{PageReader, RangeQuery};
use clap::Args;
use paxos_client::HistoryError;
use paxos_client::nodes::Client;
use serde_json::{Value, json};
use std::io::Write;
use std::path::PathBuf;

#[derive(Args)]
pub(crate) struct SaveArgs {
    /// The output file, or `-` for the standard output. The file appears only when it is complete,
    /// and only its owner may read it.
    file: PathBuf,
    /// Saves only keys that begin with this prefix.
    #[arg(long, default_value = "")]
    prefix: String,
    /// Saves the keys as they were at this revision.
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
    revision: Option<i64>,
    /// Overwrites the file if it exists.
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(client: &Client, task: &SaveArgs) -> Result<(), ErrorExit> {
    let summary = match OutputDestination::open(&task.file, task.force, "save")? {
        OutputDestination::Stream(mut stream) => write_keys(client, task, &mut stream)?,
        OutputDestination::File(mut staged) => {
            let summary = write_keys(client, task, staged.file())?;
            staged.commit()?;
            summary
        }
    };
    Ok(destination::print_summary(&task.file, "save", &summary)?)
}

/// Fetches the keys page by page, writes each page to `file`, and returns a summary of the save.
fn write_keys(client: &Client, task: &SaveArgs, file: &mut dyn Write) -> Result<Value, ErrorExit> {
    let is_standard_output = destination::is_standard_output(&task.file);
    let name = if is_standard_output { "the standard output".into() } else { task.file.display().to_string() };
    let mut pages =
        PageReader::new(client, RangeQuery { revision: task.revision, ..RangeQuery::for_prefix(&task.prefix) });
    let mut write_lines = |lines: Vec<String>| {
        let text: String = lines.iter().flat_map(|line| [line, "\n"]).collect();
        let written = file.write_all(text.as_bytes()).and_then(|()| file.flush());
        written.map_err(|error| ErrorExit::new(1, format!("the save is incomplete: cannot write to {name}: {error}")))
    };
    let mut formatter = LineFormatter::default();
    let mut saved = 0;
    let mut leased = 0;
    while let Some(page) = pages.next_page().map_err(|error| interruption_error(error, saved))? {
        write_lines(formatter.push(page.iter().map(json_lines::entry_to_json)))?;
        saved += page.len();
        leased += page.iter().filter(|entry| entry.lease != 0).count();
    }
    // A save of no keys has a line too, because a load takes an empty input for a failed save.
    write_lines(vec![formatter.finish().unwrap_or_else(|| json!({"revision": pages.revision()}).to_string())])?;
    Ok(json!({"saved": saved, "leased": leased, "revision": pages.revision()}))
}

fn interruption_error(error: HistoryError, saved: usize) -> ErrorExit {
    let mut exit = ErrorExit::from(error);
    if saved > 0 {
        exit.why =
            exit.why.map(|why| format!("the save was interrupted after {saved} keys, so run the command again: {why}"));
    }
    exit
}
