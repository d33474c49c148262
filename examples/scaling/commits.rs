//! Measures the cost of a commit to disk. The input is the sequence of durable states that a
//! follower saved, one for each slot. They are committed in order to one store, or concurrently to
//! several stores on the same disk.

use crate::{Failure, cpu};
use paxos::Stored;
use paxos::storage::Store;
use paxos::storage::disk::DiskStore;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Barrier;
use std::thread;
use std::time::Instant;

/// The largest size of a store, in bytes.
pub(crate) const ROOM: usize = 4 << 30;
/// The approximate number of bytes that a measurement writes to each store. It writes more if the
/// slots are large, because it always times at least `COMMITS_MIN` commits.
const BYTES: usize = 24 << 20;
const COMMITS_MIN: usize = 24;

/// The cost of a commit, in seconds: the mean elapsed time and processor time, and the median and
/// longest elapsed time. Times vary because some commits write to LMDB as well as to the journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Commit {
    pub(crate) time: f64,
    pub(crate) cpu: f64,
    pub(crate) median: f64,
    pub(crate) longest: f64,
}

/// How many of a follower's saved states `measure` needs, if each slot has `slot_bytes` bytes. The
/// count includes the first state, which only initialises the store and is not timed.
pub(crate) fn kept(slot_bytes: usize) -> usize {
    (BYTES / slot_bytes).max(COMMITS_MIN) + 1
}

/// Commits the saved values to `stores` new stores in `directory`, all at the same time.
pub(crate) fn measure(directory: &Path, stores: usize, saved: &VecDeque<Stored>) -> Result<Commit, Failure> {
    let directory = tempfile::tempdir_in(directory)?;
    let mut opened = Vec::new();
    for node in 0..stores {
        let mut store = DiskStore::open(&directory.path().join(node.to_string()), "scaling", node as u64, ROOM)?;
        store.load()?;
        // The first value holds everything before the measurement. It is large, and goes to LMDB.
        store.commit(&saved[0])?;
        opened.push(store);
    }
    let begin = Barrier::new(stores);
    let times = thread::scope(|scope| {
        let works: Vec<_> = opened.iter_mut().map(|store| scope.spawn(|| commit_all(store, saved, &begin))).collect();
        let ended = works.into_iter().map(|work| work.join().map_err(|_| "a store panicked")?);
        ended.collect::<Result<Vec<_>, Failure>>()
    })?;
    let (times, cpu): (Vec<_>, Vec<_>) = times.into_iter().unzip();
    let mut times = times.concat();
    times.sort_by(f64::total_cmp);
    let count = times.len() as f64;
    Ok(Commit {
        time: times.iter().sum::<f64>() / count,
        cpu: cpu.iter().sum::<f64>() / count,
        median: times[times.len() / 2],
        longest: times[times.len() - 1],
    })
}

/// Commits the `saved` states in order, except for the first, which the store already holds.
/// Returns the time of each commit, and the processor time of all of them together.
fn commit_all(store: &mut DiskStore, saved: &VecDeque<Stored>, begin: &Barrier) -> Result<(Vec<f64>, f64), Failure> {
    begin.wait();
    let before = cpu::of_thread()?;
    let mut times = Vec::with_capacity(saved.len());
    for value in saved.iter().skip(1) {
        let begin = Instant::now();
        store.commit(value)?;
        times.push(begin.elapsed().as_secs_f64());
    }
    Ok((times, cpu::of_thread()? - before))
}
