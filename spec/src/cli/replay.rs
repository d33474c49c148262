//! The command `check replay`: replays and checks the steps that deployed nodes recorded.

use super::console::Console;
use super::explore::listen;
use crate::engine::now;
use crate::explorer::page_with;
use crate::record;
use crate::replay::{NAME, Playback, Replayed, replay, replay_for_page};
use crate::report::progress::ProgressLine;
use crate::report::table::{duration, thousands};
use crate::report::{files, story};
use std::path::PathBuf;

/// Replays the traces in `paths`. With an address, it then serves the last steps to a browser.
pub(super) fn run(paths: &[PathBuf], address: Option<&str>, console: &mut Console<'_>) -> Result<u8, String> {
    let bound = address.map(listen).transpose()?;
    files::prepare(console.directory)?;
    let begin = now();
    let mut line = ProgressLine::new(console.err, console.err_is_terminal, NAME, 1, 1);
    let replay = if address.is_some() { replay_for_page } else { replay };
    let replayed = replay(paths, &mut |steps| {
        line.say(begin.elapsed().as_secs_f64(), || format!("{} steps", thousands(steps)));
    });
    drop(line);
    let replayed = replayed?;
    console.say(&summary(&replayed, begin.elapsed().as_secs_f64()));
    match record::built::digests() {
        Ok(built) if built.fingerprint.protocol == replayed.protocol => (),
        Ok(_) => console.say(&format!(
            "The nodes were built from other sources of the protocol than this binary, or are of another release.{}",
            if replayed.broken.is_empty() { "" } else { " That may be why steps differ." }
        )),
        Err(why) => console
            .say(&format!("Cannot determine whether the nodes were built from the same protocol sources: {why}.")),
    }
    files::remove(console.directory, NAME)?;
    if let Some(example) = replayed.counterexample() {
        let mut written = files::write_with_replay(console.directory, &example, None::<()>)?;
        let page = page_with(&Playback::data(&replayed));
        written.insert(1, files::write_page(console.directory, &example, &page)?);
        console.say(&format!("\n{}\n{}", story::story(&example), written.join(" ")));
    }
    if let Some((listener, address)) = bound {
        let playback = Playback::new(&replayed);
        console.say(&format!("Explorer of the steps: http://{address}/walk (Ctrl-C ends it)"));
        playback.serve_on(&replayed, listener).map_err(|error| format!("the Explorer on {address} failed: {error}"))?;
    }
    Ok(u8::from(!replayed.broken.is_empty()))
}

/// Formats the totals of the replay, its timeline, and the verdict on each rule.
fn summary(replayed: &Replayed, seconds: f64) -> String {
    let mut lines = vec![format!(
        "cluster {}: {} nodes, {} incarnations, {} steps replayed, {} commits, {} slots chosen, {}",
        replayed.cluster,
        replayed.nodes,
        replayed.lives,
        thousands(replayed.steps),
        thousands(replayed.commits),
        thousands(replayed.chosen as u64),
        duration(seconds),
    )];
    lines.push(format!("\n{}\n", replayed.timeline_text()));
    if replayed.nowhere > 0 {
        lines.push(format!("{} messages have no sender in the traces", thousands(replayed.nowhere)));
    }
    for rule in &replayed.rules {
        let broken = replayed.broken.iter().any(|(name, _)| name == rule.name);
        let verdict = if broken {
            "VIOLATED"
        } else if replayed.was_asked(rule.name) {
            "holds"
        } else {
            "not exercised"
        };
        let limited = rule.limited.map(|why| format!("  ({why})")).unwrap_or_default();
        lines.push(format!("{verdict:<13}  {}{limited}", rule.name));
    }
    if !replayed.broken.is_empty() {
        lines.push("The replay stopped at the violation.".into());
    }
    lines.join("\n")
}
