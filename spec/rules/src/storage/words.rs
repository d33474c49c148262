//! Describes the steps of storage for counterexamples.

use super::disk::Action;
use super::saves::Save;
use super::world::StorageStep;
use crate::display::{listed, lower};

/// Describes a step, and the disk's actions during it.
pub fn step(step: StorageStep, actions: &[Action]) -> String {
    let what = match step {
        StorageStep::Commit(Save::Votes(0)) => "the replica commits its decisions".into(),
        StorageStep::Commit(Save::Votes(1)) => "the replica commits its decisions and a vote".into(),
        StorageStep::Commit(Save::Votes(count)) => format!("the replica commits its decisions and {count} votes"),
        StorageStep::Commit(Save::Snapshot(tail)) => {
            format!("the replica commits a snapshot, keeping {tail} of its entries")
        }
        StorageStep::Commit(save) => format!("the replica commits its {}", lower(&save)),
        StorageStep::Offer => "the replica offers its applied state".into(),
        StorageStep::Idle => "the process is idle".into(),
        StorageStep::Measure(free_space) => format!("free space is measured ({})", lower(&free_space)),
        StorageStep::RaiseLevel => "the feature level rises".into(),
        StorageStep::Kill => "the process is killed".into(),
        StorageStep::PowerCut => "the power fails".into(),
        StorageStep::FlipBit(sector) => format!("a bit flips in sector {sector}"),
        StorageStep::Zero(sector) => format!("sector {sector} turns to zeros"),
        StorageStep::OldFormat { has_zeros: true } => "the store has an earlier format, and zeros".into(),
        StorageStep::OldFormat { has_zeros: false } => "the store has an earlier format".into(),
        StorageStep::Start => "the process starts and recovers".into(),
    };
    if actions.is_empty() { what } else { format!("{what}: {}", listed(actions, action)) }
}

fn action(action: &Action) -> String {
    match *action {
        Action::Write(first, 1) => format!("write sector {first}"),
        Action::Write(first, count) => format!("write {count} sectors from sector {first}"),
        Action::Truncate(sectors) => format!("truncate the journal to {sectors} sectors"),
        Action::Commit(slot, first) => format!("write the database (snapshot of slot {slot}, log from slot {first})"),
        Action::CommitFormat => "write the present format to the database".into(),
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
