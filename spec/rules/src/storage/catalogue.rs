//! The scopes that check the journal, checkpoints and recovery.

use super::disk::FreeSpace;
use super::saves::Save::{Chunk, DecisionsAndSnapshot, LosingVote, PeerSnapshot, Promise, Snapshot, Votes};
use super::search::Scope;
use super::search::Witness::{CrashInCheckpoint, Noted, PeerSnapshotInCheckpoint, Refused, TornInOldFormat};
use super::world::StorageStep::{Commit, Kill, Measure, Offer, OldFormat};
use crate::scopes::standalone::{Method, StandaloneScope};
use paxos_storage::Event::{Checkpointed, DeadSector, Grown, Settled, Torn, Wrapped};

pub const PLAIN: Scope = Scope {
    sectors: (6, 6),
    compacts: true,
    record: 0,
    script: &[],
    steps: &[Commit(Promise), Commit(Votes(1)), Commit(LosingVote)],
    depth: 0,
    crashes: 0,
    faults: 0,
    damages: 0,
    witnesses: &[],
};

const RING: Scope = Scope {
    script: &[Commit(Votes(1))],
    steps: &[Commit(Promise), Commit(Votes(1)), Commit(Votes(2)), Commit(LosingVote)],
    witnesses: &[Noted(Wrapped), Noted(Torn), Noted(Checkpointed), CrashInCheckpoint],
    ..PLAIN
};
const FAULTS: Scope = Scope { script: &[Commit(Votes(1)), Commit(Promise)], witnesses: &[Noted(Settled)], ..PLAIN };
const DAMAGE: Scope = Scope { witnesses: &[Noted(Wrapped), Noted(Torn), Noted(DeadSector), Refused], ..RING };
const GROWTH: Scope =
    Scope { steps: &[Commit(Promise), Commit(Votes(1))], witnesses: &[Noted(Grown), Noted(Checkpointed)], ..PLAIN };
const SNAPSHOTS: Scope = Scope {
    script: &[Commit(Votes(2)), Commit(Votes(1))],
    steps: &[
        Commit(Votes(1)),
        Commit(LosingVote),
        Commit(Snapshot(0)),
        Commit(Snapshot(2)),
        Commit(DecisionsAndSnapshot),
        Commit(Chunk),
        Commit(PeerSnapshot),
        Offer,
    ],
    witnesses: &[CrashInCheckpoint, PeerSnapshotInCheckpoint],
    ..PLAIN
};
const COMPACTION: Scope = Scope {
    steps: &[
        Commit(Votes(1)),
        Commit(Snapshot(0)),
        Commit(PeerSnapshot),
        Measure(FreeSpace::Scarce),
        Measure(FreeSpace::Tight),
        Measure(FreeSpace::NearlyFull),
    ],
    witnesses: &[],
    ..SNAPSHOTS
};
const EXACT: Scope = Scope { compacts: false, witnesses: &[], ..SNAPSHOTS };
const CONVERSION: Scope = Scope {
    steps: &[Commit(Votes(1)), Commit(Votes(2)), OldFormat { has_zeros: true }],
    witnesses: &[TornInOldFormat],
    ..PLAIN
};
const CONVERSION_DAMAGE: Scope = Scope {
    script: &[Commit(Votes(1)), Kill, OldFormat { has_zeros: false }],
    witnesses: &[Refused, Noted(DeadSector)],
    ..PLAIN
};
const FULL_RING: Scope = Scope { script: &[Commit(Votes(1)), Commit(Promise), Commit(Votes(1))], ..RING };
const LAGGING: Scope =
    Scope { script: &[Commit(Votes(2)), Offer, Commit(Votes(1))], witnesses: &[CrashInCheckpoint], ..COMPACTION };
const NUMBERS: Scope = Scope { record: u32::MAX - 2, ..PLAIN };

/// Defines a scope. The same numbers go into its search and into the description of its bounds.
macro_rules! scope {
    ($name:literal, $default:literal, $description:literal, $scope:expr, sectors $first:literal to $most:literal,
        steps $depth:literal, crashes $crashes:literal, faults $faults:literal, damages $damages:literal) => {
        StandaloneScope {
            name: $name,
            description: $description,
            bounds: concat!(
                "one disk, a ring of ",
                $first,
                " to ",
                $most,
                " sectors, ",
                $depth,
                " steps after a script; within them crashes: ",
                $crashes,
                ", failed actions: ",
                $faults,
                ", damaged sectors: ",
                $damages
            ),
            method: Method::SingleSteps,
            default: $default,
            property: "commit-survives",
            explore: || {
                let sectors = ($first, $most);
                Scope { sectors, depth: $depth, crashes: $crashes, faults: $faults, damages: $damages, ..$scope }
                    .search()
            },
        }
    };
}

pub static SCOPES: &[StandaloneScope] = &[
    scope!("storage-power-cuts", true, "Power fails at every action, also during recovery, and keeps any unsynced sectors.",
        RING, sectors 6 to 6, steps 3, crashes 3, faults 0, damages 0),
    scope!("storage-failed-syncs", true, "Any write, sync or transaction finds no space, or fails.",
        FAULTS, sectors 6 to 6, steps 2, crashes 1, faults 2, damages 0),
    scope!("storage-damage", true, "A sector is zeroed or has a flipped bit, also beside a torn record.",
        DAMAGE, sectors 6 to 6, steps 3, crashes 1, faults 0, damages 1),
    scope!("storage-growth", true, "The ring grows twice, while actions fail and power is cut.",
        GROWTH, sectors 2 to 6, steps 4, crashes 1, faults 1, damages 0),
    scope!("storage-snapshots", true, "Own, offered and arriving snapshots meet checkpoints.",
        SNAPSHOTS, sectors 8 to 8, steps 3, crashes 1, faults 0, damages 0),
    scope!("storage-compaction", true, "Space runs short, and storage applies its log to its snapshot.",
        COMPACTION, sectors 6 to 6, steps 3, crashes 0, faults 1, damages 0),
    scope!("storage-exact", true, "Storage that may not compact gives back exactly what was saved.",
        EXACT, sectors 6 to 6, steps 2, crashes 1, faults 0, damages 0),
    scope!("storage-conversion", true, "A journal with zeros, left by any crash, is converted amid crashes and faults.",
        CONVERSION, sectors 5 to 5, steps 2, crashes 2, faults 1, damages 0),
    scope!("storage-full-ring", true, "The ring fills up while one checkpoint follows another.",
        FULL_RING, sectors 6 to 6, steps 2, crashes 1, faults 0, damages 0),
    scope!("storage-lagging", true, "Space runs short while the database still has an older snapshot.",
        LAGGING, sectors 12 to 12, steps 2, crashes 1, faults 0, damages 0),
    scope!("storage-conversion-damage", true, "A conversion hides no damage in a journal that has erased sectors.",
        CONVERSION_DAMAGE, sectors 6 to 6, steps 1, crashes 1, faults 0, damages 1),
    scope!("storage-last-record", true, "The numbers of records run out.",
        NUMBERS, sectors 6 to 6, steps 3, crashes 1, faults 0, damages 0),
    scope!("storage-power-cuts-longer", false, "As storage-power-cuts, twice around the ring.",
        RING, sectors 6 to 6, steps 5, crashes 3, faults 0, damages 0),
    scope!("storage-failed-syncs-longer", false, "As storage-failed-syncs, with more steps and faults.",
        FAULTS, sectors 6 to 6, steps 3, crashes 2, faults 3, damages 0),
    scope!("storage-damage-twice", false, "As storage-damage, with two damaged sectors.",
        DAMAGE, sectors 6 to 6, steps 3, crashes 2, faults 0, damages 2),
    scope!("storage-all-faults", false, "Snapshots and growth meet a crash, a failed action and a damaged sector.",
        SNAPSHOTS, sectors 3 to 7, steps 3, crashes 1, faults 1, damages 1),
];
