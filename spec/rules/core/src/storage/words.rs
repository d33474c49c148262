//! The steps of storage in words.

use super::disk::Action;
use super::saves::Save;
use super::world::Step;
use crate::display::{listed, lower};

/// A step, with what the disk does in it.
pub(super) fn step(step: Step, actions: &[Action]) -> String {
    let what = match step {
        Step::Commit(Save::Votes(0)) => "the replica commits its decisions".into(),
        Step::Commit(Save::Votes(1)) => "the replica commits its decisions and a vote".into(),
        Step::Commit(Save::Votes(count)) => format!("the replica commits its decisions and {count} votes"),
        Step::Commit(Save::Snapshot(tail)) => format!("the replica commits a snapshot, keeping {tail} of its entries"),
        Step::Commit(save) => format!("the replica commits its {}", lower(&save)),
        Step::Offer => "the replica offers its applied state".into(),
        Step::Idle => "the process is idle".into(),
        Step::Measure(room) => format!("free space is measured ({})", lower(&room)),
        Step::Raise(format) => format!("the journal needs the {} format from now on", lower(&format)),
        Step::Kill => "the process is killed".into(),
        Step::PowerCut => "the power fails".into(),
        Step::FlipBit(sector) => format!("a bit flips in sector {sector}"),
        Step::Zero(sector) => format!("sector {sector} turns to zeros"),
        Step::RunRelease => "an earlier release uses the journal".into(),
        Step::Start => "the process starts and recovers".into(),
    };
    if actions.is_empty() { what } else { format!("{what}: {}", listed(actions, action)) }
}

fn action(action: &Action) -> String {
    match *action {
        Action::Write(first, 1) => format!("write sector {first}"),
        Action::Write(first, count) => format!("write {count} sectors from sector {first}"),
        Action::Truncate(sectors) => format!("truncate the journal to {sectors} sectors"),
        Action::Commit(slot, first) => format!("write the database (snapshot of slot {slot}, log from slot {first})"),
        Action::BeginCheckpoint(slot, first) => {
            format!("begin checkpoint (snapshot of slot {slot}, log from slot {first})")
        }
        Action::Sync | Action::EndCheckpoint | Action::Reopen => lower(action),
        Action::NoSpace => "which finds no space".into(),
        Action::IoError => "which ends in an I/O error".into(),
        Action::Loses(sector) => format!("sector {sector} loses an unsynced write"),
        Action::KeepsTransaction => "the transaction in doubt is on the disk".into(),
        Action::Note(event) => format!("note \"{}\"", lower(&event)),
    }
}
