//! Fixed test cases for what the searches do not check: which of several safe actions storage
//! takes, the exact bytes of a sector, and damage other than a sector that fails its checksum.

use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::{Configuration, Configurations};
use paxos_consensus::replica::durable::Durable;
use paxos_spec::rules::scopes::standalone::Found;
use paxos_spec::rules::storage::catalogue::PLAIN;
use paxos_spec::rules::storage::disk::{Action, Choices, Codec, DiskRun, Files, FreeSpace, SECTOR};
use paxos_spec::rules::storage::saves::Save::{Chunk, LosingVote, PeerSnapshot, Promise, Snapshot, Votes};
use paxos_spec::rules::storage::saves::{Value, applied, chosen, is_equivalent};
use paxos_spec::rules::storage::search::{Scope, State, take};
use paxos_spec::rules::storage::world::StorageStep::{
    self, Commit, FlipBit, Idle, Kill, Measure, Offer, OldFormat, PowerCut, RaiseLevel, Start, Zero,
};
use paxos_spec::rules::storage::world::{Check, SECTORS, STORE};
use paxos_storage::equivalence::starts_alike;
use paxos_storage::recovery::{JournalScan, check_durable_state, replay};
use paxos_storage::sector::is_unused;
use paxos_storage::{Disk, Fault, Limits, Storage};

/// A list of steps, each with the disk's choices and the expected disk actions.
type Script = &'static [(StorageStep, &'static [usize], &'static str)];

const SCRIPTS: &[(&str, Scope, Script)] = &[
    (
        "commits go on during a checkpoint, and wait for it when the ring is full",
        PLAIN,
        &[
            (Commit(Votes(1)), &[], "Write(0, 2) Sync Appended WantsApplied(true)"),
            (Idle, &[], ""),
            (Commit(Promise), &[], "Write(2, 1) Sync Appended BeginCheckpoint(0, 0)"),
            (Idle, &[], ""),
            (Commit(Votes(1)), &[], "Write(3, 2) Sync Appended"),
            (Commit(Promise), &[], "Write(5, 1) Sync Wrapped Appended"),
            (Commit(Votes(1)), &[], "EndCheckpoint Checkpointed Write(0, 2) Sync Appended BeginCheckpoint(0, 0)"),
            (Commit(Promise), &[1], "EndCheckpoint Checkpointed Write(2, 1) Sync Appended"),
            (Commit(Votes(2)), &[], "Write(3, 3) Sync Wrapped Appended BeginCheckpoint(0, 0)"),
            (Commit(Votes(1)), &[], "EndCheckpoint Checkpointed Write(0, 2) Sync Appended"),
            (Commit(Votes(5)), &[], "Commit(0, 0)"),
        ],
    ),
    (
        "a ring that is half full grows, as far as the store's limit and reserve allow",
        Scope { sectors: (4, 16), ..PLAIN },
        &[
            (Commit(Promise), &[], "Write(0, 1) Sync Appended"),
            (Commit(Promise), &[], "LongCommit Write(4, 4) Sync Grown Commit(0, 0)"),
            (Measure(FreeSpace::NoReserve), &[], ""),
            (Commit(Votes(3)), &[], "Write(0, 4) Sync Appended BeginCheckpoint(0, 0) WantsApplied(true)"),
            (Commit(Votes(4)), &[], "EndCheckpoint Checkpointed Commit(0, 0)"),
            (Measure(FreeSpace::Ample), &[], ""),
            (Commit(Votes(3)), &[], "LongCommit Write(8, 4) Sync Grown Commit(0, 0)"),
            (Kill, &[], "WantsApplied(false)"),
            (Start, &[], "Write(0, 12) Sync"),
            (Commit(Votes(4)), &[], "Write(0, 5) Sync Appended WantsApplied(true)"),
            (Measure(FreeSpace::Scarce), &[], "WantsApplied(false)"),
            (Commit(Promise), &[], "LongCommit Commit(0, 0)"),
            (Commit(Votes(3)), &[], "Write(0, 4) Sync Appended"),
            (Commit(Promise), &[], "Commit(0, 0)"),
            (Measure(FreeSpace::Ample), &[], "WantsApplied(true)"),
            (Commit(Votes(6)), &[], "Write(0, 7) Sync Appended BeginCheckpoint(0, 0)"),
        ],
    ),
    (
        "growth that finds no space is undone",
        Scope { sectors: (4, 6), faults: 2, ..PLAIN },
        &[
            (Commit(Votes(1)), &[1, 1], "LongCommit Write(4, 2) NoSpace Truncate(4) Commit(0, 0)"),
            (Commit(Votes(1)), &[2], "LongCommit Write(4, 2) IoError Truncate(4)"),
        ],
    ),
    (
        "a checkpoint stores own and offered snapshots, with a short tail",
        Scope { sectors: (24, 24), ..PLAIN },
        &[
            (Commit(Votes(3)), &[], "Write(0, 4) Sync Appended WantsApplied(true)"),
            (Commit(Votes(1)), &[], "Write(4, 2) Sync Appended"),
            (Commit(Snapshot(3)), &[], "Write(6, 1) Sync Appended BeginCheckpoint(3, 2) WantsApplied(false)"),
            (Commit(Promise), &[], "Write(7, 1) Sync Appended"),
            (Commit(Promise), &[], "Write(8, 1) Sync Appended WantsApplied(true)"),
            (Offer, &[], "WantsApplied(false)"),
            (Commit(Votes(1)), &[], "Write(9, 2) Sync Appended WantsApplied(true)"),
            (Idle, &[1], "EndCheckpoint Checkpointed BeginCheckpoint(4, 3)"),
            (Offer, &[], "WantsApplied(false)"),
            (Measure(FreeSpace::Scarce), &[], ""),
            (Commit(Votes(1)), &[1], "EndCheckpoint Checkpointed Write(11, 2) Sync Appended"),
            (Measure(FreeSpace::Ample), &[], "WantsApplied(true)"),
            (Commit(Snapshot(0)), &[], "Write(13, 1) Sync Appended BeginCheckpoint(5, 5) WantsApplied(false)"),
            (Commit(Votes(1)), &[], "Write(14, 2) Sync Appended WantsApplied(true)"),
            (Commit(Snapshot(0)), &[], "Write(16, 1) Sync Appended WantsApplied(false)"),
            (Commit(Chunk), &[], "EndCheckpoint Checkpointed LongCommit Commit(6, 6)"),
            (Commit(PeerSnapshot), &[], "Commit(8, 8)"),
        ],
    ),
    (
        "without space for checkpoints, a large snapshot is written in parts",
        PLAIN,
        &[
            (Measure(FreeSpace::Scarce), &[], ""),
            (Commit(Votes(3)), &[], "Write(0, 4) Sync Appended"),
            (Commit(Votes(1)), &[], "Commit(0, 0)"),
            (Commit(Snapshot(0)), &[], "Write(0, 1) Sync Appended"),
            (Commit(Chunk), &[], "Commit(1, 0)"),
            (Commit(Chunk), &[], "Commit(2, 1)"),
            (Commit(Votes(5)), &[], "Commit(3, 2)"),
            (Commit(Snapshot(1)), &[], "Commit(4, 3)"),
            (Commit(Votes(1)), &[], "Commit(4, 3)"),
            (Measure(FreeSpace::NearlyFull), &[], ""),
            (Commit(Snapshot(0)), &[], "Commit(9, 9)"),
            (Commit(Votes(3)), &[], "Commit(9, 9)"),
            (Measure(FreeSpace::Tight), &[], ""),
            (Commit(Votes(5)), &[], "Commit(10, 10)"),
            (Commit(Snapshot(0)), &[], "Write(0, 1) Sync Appended"),
        ],
    ),
    (
        "a full store compacts in growing steps, and then falls back on its journal",
        Scope { faults: 20, ..PLAIN },
        &[
            (Measure(FreeSpace::NearlyFull), &[], ""),
            (Commit(Votes(1)), &[1, 0], "Commit(0, 0) NoSpace Write(0, 6) Sync"),
            (Commit(Votes(2)), &[1, 0], "Commit(0, 0) NoSpace Write(0, 3) Sync Appended"),
            (Commit(Votes(5)), &[], "Commit(0, 0)"),
            (Commit(Votes(3)), &[], "Commit(0, 0)"),
            (
                Commit(Promise),
                &[1, 0],
                "Commit(0, 0) NoSpace Commit(0, 0) Commit(1, 1) Commit(3, 3) Commit(7, 7) Commit(7, 7)",
            ),
            (Commit(Votes(1)), &[], "Commit(7, 7)"),
            (
                Commit(Promise),
                &[1, 0, 0, 1, 0, 0, 1, 0, 1, 0],
                "Commit(7, 7) NoSpace Commit(7, 7) Commit(8, 8) NoSpace Commit(7, 7) Commit(8, 8) NoSpace Commit(10, 10) NoSpace Write(0, 1) Sync Appended",
            ),
            (
                Commit(Promise),
                &[1, 0, 1, 0, 0, 0, 1, 0, 0],
                "Commit(7, 7) NoSpace Commit(7, 7) NoSpace Commit(7, 7) Commit(8, 8) Commit(9, 9) NoSpace Commit(8, 8) Commit(9, 9) Commit(10, 10) Commit(10, 10)",
            ),
        ],
    ),
    (
        "a full store skips the states in between if the next one does not fit",
        Scope { faults: 20, ..PLAIN },
        &[
            (Measure(FreeSpace::NearlyFull), &[], ""),
            (Commit(Votes(3)), &[], "Commit(0, 0)"),
            (Commit(Votes(1)), &[], "Commit(0, 0)"),
            (
                Commit(Promise),
                &[1, 0, 0, 1, 0, 0, 1, 0],
                "Commit(0, 0) NoSpace Commit(0, 0) Commit(1, 1) NoSpace Commit(0, 0) Commit(1, 1) NoSpace Commit(3, 3) Commit(3, 3)",
            ),
        ],
    ),
    (
        "a lack of space closes the journal until the next base",
        Scope { faults: 20, ..PLAIN },
        &[
            (Commit(Votes(2)), &[], "Write(0, 3) Sync Appended BeginCheckpoint(0, 0) WantsApplied(true)"),
            (Commit(Promise), &[1, 1, 0], "EndCheckpoint NoSpace Commit(0, 0)"),
            (Commit(Promise), &[1], "Write(0, 1) NoSpace Commit(0, 0)"),
            (Commit(Promise), &[], "Write(0, 1) Sync Appended"),
            (Commit(Promise), &[1, 1, 0, 1], "Write(1, 1) NoSpace Commit(0, 0) NoSpace Write(0, 6) NoSpace Sync"),
            (Commit(Promise), &[], "Commit(0, 0)"),
            (Kill, &[], "WantsApplied(false)"),
            (Start, &[1], "Write(0, 6) NoSpace Sync"),
            (Commit(Promise), &[], "Commit(0, 0)"),
            (Commit(Promise), &[0, 1, 1], "Write(0, 1) Sync NoSpace SyncFull(3) Reopen NoSpace"),
            (Commit(Promise), &[], "Reopen Write(0, 6) Sync Settled Write(0, 6) Sync"),
            (Commit(Promise), &[], "Write(1, 1) Sync Appended"),
        ],
    ),
    (
        "a conversion keeps the records, and changes the format last",
        Scope { script: &[Commit(Votes(1)), Kill, OldFormat { has_zeros: true }], faults: 1, ..PLAIN },
        &[
            (Start, &[0, 0, 0, 0, 1], "Write(0, 6) Sync Write(2, 1) Sync Write(0, 6) NoSpace"),
            (Start, &[], "Write(0, 6) Sync Write(2, 1) Sync Write(0, 6) Sync CommitFormat Write(0, 6) Sync"),
            (Commit(LosingVote), &[], "Write(2, 2) Sync Appended BeginCheckpoint(0, 0) WantsApplied(true)"),
        ],
    ),
    (
        "a conversion writes nothing to a damaged journal",
        Scope { script: &[Commit(Votes(1)), Kill, OldFormat { has_zeros: true }], ..PLAIN },
        &[(FlipBit(1), &[], ""), (Start, &[], "Refused")],
    ),
    (
        "a higher feature level goes to the database first",
        PLAIN,
        &[
            (RaiseLevel, &[], ""),
            (Commit(Promise), &[], "Commit(0, 0)"),
            (Commit(Promise), &[], "Write(0, 1) Sync Appended"),
        ],
    ),
    (
        "checkpoints are taken only while space is ample",
        Scope { sectors: (24, 24), ..PLAIN },
        &[
            (Commit(Votes(3)), &[], "Write(0, 4) Sync Appended WantsApplied(true)"),
            (Commit(Votes(1)), &[], "Write(4, 2) Sync Appended"),
            (Commit(Snapshot(3)), &[], "Write(6, 1) Sync Appended BeginCheckpoint(3, 2) WantsApplied(false)"),
            (Idle, &[1], "EndCheckpoint Checkpointed"),
            (Measure(FreeSpace::TwoRecords), &[], ""),
            (Commit(Promise), &[], "Write(7, 1) Sync Appended"),
            (Commit(Votes(1)), &[], "Write(8, 2) Sync Appended WantsApplied(true)"),
            (Commit(Promise), &[], "Commit(3, 2)"),
            (Measure(FreeSpace::Scarce), &[], "WantsApplied(false)"),
            (Commit(Snapshot(4)), &[], "Commit(4, 2)"),
        ],
    ),
    (
        "storage that may not compact keeps the whole tail, and wants no applied state",
        Scope { compacts: false, script: &[Commit(Votes(3)), Commit(Votes(1)), Commit(Snapshot(3))], ..PLAIN },
        &[(Commit(Votes(2)), &[], "Write(0, 3) Sync Appended BeginCheckpoint(3, 0)")],
    ),
    (
        "an intact older sector proves that a record is torn",
        Scope { faults: 1, ..PLAIN },
        &[
            (Commit(Votes(2)), &[0, 2], "Write(0, 3) Sync IoError"),
            (Kill, &[], ""),
            (PowerCut, &[0, 0, 1], "Loses(2)"),
            (FlipBit(1), &[], ""),
            (Start, &[], "Torn DeadSector Write(0, 6) Sync"),
            (Kill, &[], ""),
            (Zero(0), &[], ""),
            (Start, &[], "Refused"),
        ],
    ),
];

pub(super) fn cases() -> Found {
    let scripts = SCRIPTS.iter().map(|(story, scope, script)| (*story, follow(scope, script)));
    let others = [
        ("files are altered", altered_files()),
        ("a new store gets its ring", first_ring().unwrap_or_else(|fault| Err(format!("{fault:?}")))),
        ("storage is loaded again", later_loads().unwrap_or_else(|fault| Err(format!("{fault:?}")))),
        ("space is needed", needed_space().unwrap_or_else(|fault| Err(format!("{fault:?}")))),
        ("a full node catches up", caught_up().unwrap_or_else(|fault| Err(format!("{fault:?}")))),
        ("values are impossible", impossible_values()),
        ("values are compared", compared_values()),
    ];
    let results: Vec<_> = scripts.chain(others).collect();
    let found = Found { unique: results.len(), generated: results.len(), depth: 1, broken: None };
    Found { broken: results.into_iter().find_map(|(story, result)| Some((vec![story.into()], result.err()?))), ..found }
}

fn follow(scope: &Scope, script: Script) -> Check {
    let mut codec = Codec::default();
    let mut wants = false;
    let State { mut node, mut files, .. } = scope.begin(&mut codec)?;
    for (number, (step, choices, expected)) in script.iter().enumerate() {
        let mut run = DiskRun::new(files, Choices::of(choices), &mut codec);
        let is_refused = take(&mut node, *step, &mut run)?;
        let describe = |action: &Action| {
            if let Action::Note(event) = action { format!("{event:?}") } else { format!("{action:?}") }
        };
        let mut taken: Vec<String> = run.actions.iter().map(describe).collect();
        taken.extend(is_refused.then(|| "Refused".into()));
        let wants_now = node.process.as_ref().is_some_and(|(storage, _)| storage.wants_applied(&run));
        if std::mem::replace(&mut wants, wants_now) != wants_now {
            taken.push(format!("WantsApplied({wants})"));
        }
        if taken.join(" ") != *expected {
            let step = paxos_spec::rules::storage::words::step(*step, &[]);
            let taken = taken.join(" ");
            return Err(format!("in step {number} {step}, and storage does `{taken}` instead of `{expected}`"));
        }
        files = run.files;
    }
    Ok(())
}

/// Checks recovery from altered files. Sectors 0 and 1 hold record 0, sector 2 holds record 1, and
/// sectors 3 and 4 hold record 2.
fn altered_files() -> Check {
    let scope = Scope { script: &[Commit(Votes(1)), Commit(Promise), Commit(Votes(1))], sectors: (12, 12), ..PLAIN };
    let mut codec = Codec::default();
    let empty = Scope { script: &[], ..scope }.begin(&mut Codec::default())?.files;
    let sound = scope.begin(&mut codec)?.files;
    let hex = |at: usize| sound.journal[at].cached.map(|byte| format!("{byte:02x}")).concat();
    let legacy_bytes = [
        "989235caffffffff000000000200000001000000020000000300000021000000",
        "4e34f3a500000000000000000000000000000000010000000000000000000000",
    ];
    if [hex(4), hex(5)] != legacy_bytes {
        return Err(format!("sectors 4 and 5 have other bytes than releases read: {} and {}", hex(4), hex(5)));
    }
    if !SECTORS.is_intact(4, &sound.journal[4].cached) || SECTORS.is_intact(3, &sound.journal[4].cached) {
        return Err("a sector is intact elsewhere than at its place".into());
    }
    let with_byte = |at: usize| is_unused(&Vec::from_iter((0..SECTOR).map(|index| u8::from(index == at))));
    if !is_unused(&sound.journal[5].cached) || [3, 4, 11, 12].map(with_byte) != [true, false, false, true] {
        return Err("other bytes than those of its base decide whether a sector is unused".into());
    }
    let mut zeros = [0; SECTOR];
    zeros[..4].copy_from_slice(&0x9376_f423_u32.to_le_bytes());
    if SECTORS.is_intact(0, &zeros) {
        return Err("zeros are intact because their checksum matches".into());
    }
    let lose = |files: &mut Files, at: usize| files.journal[at] = empty.journal[at].clone();
    type Alter<'a> = &'a dyn Fn(&mut Files);
    let cases: [(Alter<'_>, &str); 11] = [
        (&|_| (), "3 records"),
        (&|files| files.journal.truncate(11), "the journal file has 352 bytes"),
        (&|files| files.database.start.sectors = 11, "3 records"),
        (&|files| files.database.start.sector = 12, "the journal's first record should begin in sector 12"),
        (&|files| files.database.start.base -= 1, "a journal record is newer than the database"),
        (&|files| files.database.start.sector = 2, "sector 2 belongs to record 1"),
        (&|files| files.database.start.sector = 1, "sector 1 belongs to record 0"),
        (&|files| files.journal.swap(2, 3), "the checksum of sector 2"),
        (&|files| files.journal[4].cached.fill(0), "later, the checksum of sector 4"),
        (&|files| lose(files, 1), "later, sector 2 belongs to record 1"),
        (&|files| lose(files, 2), "later, sector 3 belongs to record 2"),
    ];
    cases.iter().try_for_each(|(alter, expected)| {
        let mut run = DiskRun::new(sound.clone(), Choices::default(), &mut codec);
        alter(&mut run.files);
        let file = run.read().expect("no read fails");
        let found =
            JournalScan::from_file(&file, SECTORS, run.start()).map(|scan| match scan.check_remaining_sectors() {
                Ok(()) => format!("{} records", scan.records.len()),
                Err(why) => format!("later, {why}"),
            });
        let (Ok(found) | Err(found)) = found;
        if found.starts_with(expected) {
            Ok(())
        } else {
            Err(format!("recovery finds `{found}` instead of `{expected}`"))
        }
    })?;
    let mut run = DiskRun::new(sound, Choices::default(), &mut codec);
    let file = run.read().expect("no read fails");
    let records = JournalScan::from_file(&file, SECTORS, run.start())?.records;
    let ahead = PeerSnapshot.after(&Durable::default());
    match replay(Some(ahead), &records, |record| run.decode(record)) {
        Ok(_) => Err("records are applied to a database that they do not continue".into()),
        Err(_) => Ok(()),
    }
}

/// Checks `Storage::should_compact_to_free_space`, with calls in an order that no step of a search
/// has. The outer error is an unexpected fault.
fn needed_space() -> Result<Check, Fault> {
    let mut codec = Codec::default();
    let files = Scope { sectors: (24, 24), ..PLAIN }.begin(&mut codec).map_err(Fault::Failed)?.files;
    let mut run = DiskRun::new(files, Choices::default(), &mut codec);
    let mut storage = Storage::open(&mut run, STORE, PLAIN.limits())?;
    let mut value = Durable::default();
    let mut can_free_space = Vec::new();
    for (decided, compacts, free_space) in [
        (0, false, FreeSpace::NearlyFull),
        (1, false, FreeSpace::NearlyFull),
        (1, true, FreeSpace::Scarce),
        (1, true, FreeSpace::NearlyFull),
        (0, true, FreeSpace::NearlyFull),
    ] {
        value = Durable {
            decided,
            log: (0..decided).map(|slot| (slot, paxos_consensus::replica::message::Entry::Noop)).collect(),
            ..value
        };
        run.files.free_space = free_space;
        if decided == 0 {
            storage = Storage::open(&mut run, STORE, PLAIN.limits())?;
        }
        storage.commit(&mut run, &value.clone().into())?;
        if compacts {
            storage.allow_compaction(Configurations::new(Configuration::of_voters(3)));
        }
        can_free_space.push(storage.should_compact_to_free_space(&run));
    }
    let is_right = can_free_space == [false, false, false, true, false];
    Ok(if is_right { Ok(()) } else { Err(format!("whether another commit frees space: {can_free_space:?}")) })
}

fn caught_up() -> Result<Check, Fault> {
    let mut codec = Codec::default();
    let files = Scope { sectors: (24, 24), ..PLAIN }.begin(&mut codec).map_err(Fault::Failed)?.files;
    let mut run = DiskRun::new(files, Choices::default(), &mut codec);
    let mut storage = Storage::open(&mut run, STORE, PLAIN.limits())?;
    storage.allow_compaction(Configurations::new(Configuration::of_voters(3)));
    run.files.free_space = FreeSpace::NearlyFull;
    run.log_max = 1;
    let mut results = Vec::new();
    for (decided, end) in [(0, 1), (2, 3), (2, 5)] {
        let log = (0..end).map(|slot| (slot, paxos_consensus::replica::message::Entry::Noop)).collect();
        let accepted = (decided..end).map(|slot| (slot, paxos_consensus::replica::ballot::Ballot::default())).collect();
        let value = Durable { decided, log, accepted, ..Durable::default() }.into();
        let (_, lean) = storage.space_class_and_smallest_state(&run, &value);
        results.push((
            lean.log.len(),
            storage.commit(&mut run, &value).is_ok() && storage.committed_state() == Some(&lean),
        ));
    }
    let is_right = results == [(1, true), (1, true), (3, false)];
    Ok(if is_right { Ok(()) } else { Err(format!("the least entries, and whether they are stored: {results:?}")) })
}

fn first_ring() -> Result<Check, Fault> {
    let mut codec = Codec::default();
    let files = Files::new(paxos_storage::Start::after(1, 24));
    let mut run = DiskRun::new(files, Choices::default(), &mut codec);
    let mut sizes = Vec::new();
    for sectors in [20, 16] {
        let mut storage = Storage::open(&mut run, STORE, Limits { ring: sectors * SECTOR, ..PLAIN.limits() })?;
        let value = Promise.after(&storage.load(&mut run)?.unwrap_or_default());
        run.files.is_level_rising = true;
        storage.commit(&mut run, &value)?;
        sizes.push(run.start().sectors);
    }
    Ok(if sizes == [20, 20] { Ok(()) } else { Err(format!("the ring's sectors after two starts: {sizes:?}")) })
}

fn later_loads() -> Result<Check, Fault> {
    let scope = Scope { script: &[Commit(Votes(1))], sectors: (24, 24), faults: 2, ..PLAIN };
    let mut codec = Codec::default();
    let files = scope.begin(&mut codec).map_err(Fault::Failed)?.files;
    let mut run = DiskRun::new(files, Choices::default(), &mut codec);
    let mut storage = Storage::open(&mut run, STORE, scope.limits())?;
    let value = Votes(1).after(&Votes(1).after(&Durable::default()));
    storage.commit(&mut run, &value)?;
    if storage.load(&mut run)?.as_ref() != Some(&value) {
        return Ok(Err("a commit before the first load keeps the records that the journal had".into()));
    }
    // The sync of a vote fails, and yet the vote is stored. Then the entry before it is decided.
    storage.allow_compaction(Configurations::new(Configuration::of_voters(3)));
    run.files.free_space = FreeSpace::Tight;
    run.choices = Choices::of(&[0, 1]);
    let is_refused = storage.commit(&mut run, &LosingVote.after(&value)).is_err();
    let decided = Snapshot(2).after(&Votes(0).after(&storage.load(&mut run)?.unwrap_or_default()));
    storage.commit(&mut run, &decided)?;
    if !is_refused || !storage.committed_state().is_some_and(|stored| is_equivalent(stored, &decided)) {
        return Ok(Err("the entry of a failed commit stays in a decided slot".into()));
    }
    run.choices = Choices::of(&[0, 1]);
    Ok(storage.load(&mut run).err().map(drop).ok_or("a load hides that its sync has failed".into()))
}

/// A valid durable state. It has a snapshot of slot 1, three decided slots, a vote, and a part of a
/// peer's snapshot.
fn sound_value() -> Value {
    [Votes(1), Votes(2), Snapshot(0), Votes(1), Chunk].iter().fold(Value::default(), |value, save| save.after(&value))
}

type Change = fn(&mut Durable<Kv>);

fn compared_values() -> Check {
    let saved = sound_value();
    let file = Configurations::new(Configuration::of_voters(3));
    let changes: [(Change, bool); 6] = [
        (|_| (), true),
        (|value| value.incarnation += 1, false),
        (|value| _ = value.log.insert(2, chosen(9)), false),
        (|value| _ = value.log.insert(3, chosen(9)), false),
        (|value| value.snapshot.sessions.clear(), false),
        (|value| value.snapshot = applied(0).clone(), false),
    ];
    for (number, (change, is_alike)) in changes.iter().enumerate() {
        let mut found = Durable::clone(&Snapshot(1).after(&saved));
        change(&mut found);
        if [starts_alike(&found, &saved, &file), starts_alike(&saved, &found, &file)] != [*is_alike; 2] {
            return Err(format!("changed value {number} is compared wrongly"));
        }
    }
    Ok(())
}

fn impossible_values() -> Check {
    let sound = sound_value();
    let changes: [Change; 6] = [
        |value| value.snapshot = applied(4).clone(),
        |value| _ = value.log.remove(&1),
        |value| _ = value.log.remove(&2),
        |value| _ = value.log.remove(&3),
        |value| _ = value.accepted.insert(2, value.promised),
        |value| value.arriving.iter_mut().for_each(|arriving| arriving.executor.applied = 3),
    ];
    for (number, change) in changes.iter().enumerate() {
        let mut value = Durable::clone(&sound);
        change(&mut value);
        check_durable_state(&value).err().ok_or(format!("impossible value {number} is taken"))?;
    }
    check_durable_state(&sound)
}
