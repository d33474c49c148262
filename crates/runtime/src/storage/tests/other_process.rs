//! Tests a store that is shared between processes. One process writes it, while another reads it,
//! opens it or dies.
//!
//! The other process runs this test binary again. Environment variables select its role.

use super::{STORE_LIMIT, entry, open, value};
use crate::storage::disk::{self, DiskStore};
use crate::storage::lmdb::file_names::READER_TABLE_FILE;
use crate::storage::lmdb::map::open_environment_with_raw_error;
use crate::storage::{OpenError, Store};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::durable::Durable;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const ROLE_VARIABLE: &str = "PAXOS_TEST_BESIDE";
const PATH_VARIABLE: &str = "PAXOS_TEST_BESIDE_IN";
/// The prefix of the lines that the other process prints for the test. It distinguishes them from
/// the test runner's own output.
const OUTPUT_PREFIX: &str = "beside: ";

/// A child process, which is killed when this value is dropped.
pub(super) struct OtherProcess {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl OtherProcess {
    pub(super) fn new(role: &str, path: &Path) -> OtherProcess {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", "storage::tests::other_process::another_process", "--nocapture"])
            .env(ROLE_VARIABLE, role)
            .env(PATH_VARIABLE, path);
        OtherProcess::run(command)
    }

    fn run(mut command: Command) -> OtherProcess {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let input = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        OtherProcess { child, input, output }
    }

    pub(super) fn read_report(&mut self) -> String {
        loop {
            let mut line = String::new();
            assert!(self.output.read_line(&mut line).unwrap() > 0, "the other process ended");
            // The test runner may have printed the beginning of the line.
            if let Some((_, message)) = line.split_once(OUTPUT_PREFIX) {
                return message.trim_end().into();
            }
        }
    }

    fn request_peek(&mut self) -> String {
        writeln!(self.input, "again").unwrap();
        self.read_report()
    }
}

impl Drop for OtherProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The entry point of the other process. As an ordinary test it does nothing.
#[test]
fn another_process() {
    let Ok(role) = std::env::var(ROLE_VARIABLE) else { return };
    let path = PathBuf::from(std::env::var_os(PATH_VARIABLE).unwrap());
    let report = |message: &str| {
        println!("{OUTPUT_PREFIX}{message}");
        std::io::stdout().flush().unwrap();
    };
    let wait = || std::io::stdin().read_line(&mut String::new()).unwrap() > 0;
    match role.as_str() {
        "peeks" => {
            while wait() {
                report(&match disk::peek(&path) {
                    Ok((_, Some(found))) if *found == state_of_commit(found.incarnation) => {
                        found.incarnation.to_string()
                    }
                    Ok((_, found)) => format!("never committed: {found:?}"),
                    Err(error) => error.to_string(),
                });
            }
        }
        "maps" => {
            let env = open_environment_with_raw_error(&path, None).unwrap();
            drop(env.read_txn().unwrap());
            report("here");
            wait();
        }
        "reads" => {
            let env = open_environment_with_raw_error(&path, None).unwrap();
            let _txn = env.read_txn().unwrap();
            report("here");
            wait();
        }
        "opens" => {
            let _store = open(&path);
            report("here");
            wait();
        }
        "dies in a commit" => {
            let env = open_environment_with_raw_error(&path, Some(STORE_LIMIT)).unwrap();
            let _txn = env.write_txn().unwrap();
            // Simulate a commit that is interrupted at its very end. The file `later` is LMDB's
            // file as it is after the commit. Copying it puts all pages of the commit in place, but
            // does not update the last transaction number that LMDB keeps in shared memory.
            fs::write(path.join("data.mdb"), fs::read(path.join("later")).unwrap()).unwrap();
            report("here");
            wait();
        }
        role => panic!("{role}"),
    }
}

/// Returns the durable state to save in commit number `number`. Every sixteenth commit changes the
/// snapshot; the others change only votes.
fn state_of_commit(number: u64) -> Durable<Kv> {
    let mut value = value(number / 16, number);
    value.snapshot.applied = number / 16;
    value.log.insert(number / 16, entry(number, (number * 37 % 9000) as usize));
    value
}

#[test]
fn a_reader_sees_the_last_commit_of_a_store_that_is_being_written() {
    const COMMITS: u64 = 2000;
    const PEEKS: u64 = 40;
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    store.load().unwrap();
    store.commit(&Arc::new(state_of_commit(0))).unwrap();
    let committed = AtomicU64::new(0);
    let should_stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 1.. {
                if should_stop.load(Ordering::SeqCst) {
                    return;
                }
                store.commit(&Arc::new(state_of_commit(number))).unwrap();
                committed.store(number, Ordering::SeqCst);
            }
        });
        let _stop_on_drop = StopOnDrop(&should_stop);
        let mut reader = OtherProcess::new("peeks", directory.path());
        let mut peeks = 0;
        while !writer.is_finished() && (peeks < PEEKS || committed.load(Ordering::SeqCst) < COMMITS) {
            let before = committed.load(Ordering::SeqCst);
            let message = reader.request_peek();
            // The writer may have finished one more commit without having counted it yet.
            let after = committed.load(Ordering::SeqCst) + 1;
            let found: u64 = message.parse().unwrap_or_else(|_| panic!("{message}"));
            assert!((before..=after).contains(&found), "read commit {found}, expected {before} to {after}");
            peeks += 1;
        }
    });
}

/// A guard that sets the writer thread's stop flag on drop, even if the test panics. Otherwise that
/// thread would run for ever.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// LMDB keeps all pages that a registered reader may need, so the writer must unregister dead
/// readers.
#[test]
fn a_killed_reader_does_not_make_a_store_grow_for_ever() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let mut store = open(path);
    store.load().unwrap();
    let mut commit_some = || {
        (0..100).for_each(|number| store.commit(&Arc::new(state_of_commit(16 + number % 2 * 16))).unwrap());
        fs::metadata(path.join("data.mdb")).unwrap().len()
    };
    commit_some();
    let mut reader = OtherProcess::new("reads", path);
    assert_eq!(reader.read_report(), "here");
    let before = commit_some();
    drop(reader);
    assert_eq!(commit_some(), before);
}

/// LMDB keeps the number of the last transaction in shared memory for as long as any process reads
/// the store. If the writer crashes during a commit, that number can be too low. Opening the store
/// must still find the last commit.
#[test]
fn a_store_opens_with_its_last_commit_while_another_process_reads_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let commit = |number| {
        let mut store = open(path);
        store.load().unwrap();
        store.commit(&Arc::new(state_of_commit(number))).unwrap();
    };
    commit(16);
    let file = path.join("data.mdb");
    let copy = path.join("later");
    let before = fs::read(&file).unwrap();
    commit(32);
    let last = state_of_commit(32);
    fs::rename(&file, &copy).unwrap();
    fs::write(&file, before).unwrap();
    let mut reader = OtherProcess::new("maps", path);
    assert_eq!(reader.read_report(), "here");
    let mut crashing_writer = OtherProcess::new("dies in a commit", path);
    assert_eq!(crashing_writer.read_report(), "here");
    drop(crashing_writer);
    let mut store = <DiskStore>::open(path, "c", 1, STORE_LIMIT).unwrap();
    assert!(store.load().unwrap().as_deref() == Some(&last));
    drop(reader);
}

/// LMDB identifies readers by their process IDs. Two processes in different containers may have the
/// same ID. If another reader has this process's ID, opening the store must report it as in use,
/// not as damaged.
#[test]
fn a_store_is_in_use_and_not_damaged_if_another_reader_has_the_same_pid() {
    const HOLD_LOCK_SCRIPT: &str = include_str!("hold_reader_lock.py");
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    drop(open(path));
    let mut command = Command::new("python3");
    command.args(["-c", HOLD_LOCK_SCRIPT]).arg(path.join(READER_TABLE_FILE)).arg(std::process::id().to_string());
    let mut lock_holder = OtherProcess::run(command);
    assert_eq!(lock_holder.read_report(), "here");
    let in_use = Some(OpenError::InUse(path.into()));
    assert_eq!(disk::peek(path).err(), in_use);
    assert_eq!(<DiskStore>::open(path, "c", 1, STORE_LIMIT).err(), in_use);
    drop(lock_holder);
    assert!(disk::peek(path).is_ok());
    drop(open(path));
}
