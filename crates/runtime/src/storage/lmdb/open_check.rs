//! Checks a store before LMDB opens its file: which node owns it, and whether its last commit is
//! complete.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::codec::decode;
use super::file_names::DATA_FILE;
use super::layout::{self, DataFileCheckResult, FileReader, MetaPageLocations};
use super::schema::{
    self, IDENTITY_KEY, JOURNAL_START_KEY, LEVEL_KEY, REPLICA_METADATA_KEY, SETTINGS_KEY, TRANSACTION_NUMBER_KEY,
};
use super::verify::{self, CommitSummary, LastCommits, UnnumberedCommit};
use crate::machine::RuntimeMachine;
use crate::storage::OpenError;
use crate::storage::identity::{FORMAT, Identity, is_known_disk_format};
use crate::storage::migration::{is_unreleased_format, level_of_format};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A data directory whose pages have all been verified.
pub(crate) struct VerifiedStore {
    pub(crate) identity: Identity,
    /// The number of the last transaction.
    pub(crate) last_transaction: u64,
}

/// Verifies every page of the store in `path`. Returns its identity, and the number of its last
/// transaction. The file is only read, and is not memory-mapped.
pub(crate) fn verify_store(path: &Path) -> Result<VerifiedStore, OpenError> {
    let file =
        fs::File::open(path.join(DATA_FILE)).map_err(|error| OpenError::Directory(path.into(), error.to_string()))?;
    verify_file(path, &file)
}

/// Like [`verify`], for a data file that is already open.
pub(crate) fn verify_file(path: &Path, file: &dyn FileReader) -> Result<VerifiedStore, OpenError> {
    validate_last_commits(path, verify::verify_newest_commit(file))
        .map(|(identity, newest)| VerifiedStore { identity, last_transaction: newest.transaction })
}

/// Verifies only the few pages that describe the last two commits. Returns the store's identity and
/// the newest commit.
pub(crate) fn verify_commit_headers(
    path: &Path,
    file: &dyn FileReader,
) -> Result<(Identity, CommitSummary), OpenError> {
    validate_last_commits(path, verify::read_commit_summaries(file))
}

fn validate_last_commits(
    path: &Path,
    commits: DataFileCheckResult<LastCommits>,
) -> Result<(Identity, CommitSummary), OpenError> {
    let damaged = |why: String| OpenError::Damaged(path.into(), format!("{DATA_FILE}: {why}"));
    let LastCommits { newest, previous } = commits.map_err(damaged)?;
    for summary in [&newest, &previous] {
        validated_store_identity(path, summary)?;
    }
    let identity = validated_store_identity(path, &newest)?;
    let known = |key: &[u8]| {
        [IDENTITY_KEY, JOURNAL_START_KEY, LEVEL_KEY, REPLICA_METADATA_KEY, SETTINGS_KEY, TRANSACTION_NUMBER_KEY]
            .contains(&key)
    };
    if is_known_disk_format(identity.format) && !newest.meta.keys().all(|key| known(key)) {
        return Err(damaged("the meta table has a record with an unknown key".into()));
    }
    Ok((identity, newest))
}

/// Like [`verify`], for a store that another process may be writing. Returns `None` if the file
/// seemed damaged but its meta pages changed during the check: the writer may have reused pages
/// while they were being read. The writer itself verified the store when it opened it.
///
/// If the meta pages did not change, the damage is real, because LMDB never overwrites the pages of
/// the two commits that they point to.
pub(crate) fn verify_despite_concurrent_writer(path: &Path) -> Result<Option<VerifiedStore>, OpenError> {
    let read_meta_pages = || read_meta_pages(&fs::File::open(path.join(DATA_FILE)).ok()?).ok();
    let before = read_meta_pages();
    match verify_store(path) {
        Err(OpenError::Damaged(..)) if read_meta_pages() != before => Ok(None),
        verified => verified.map(Some),
    }
}

/// Returns the store identity that is recorded in a commit. Fails if the transaction number stored
/// inside the commit (its *stamp*) differs from the one in its meta page, or if the commit's tables
/// do not match its format version.
fn validated_store_identity(path: &Path, summary: &CommitSummary) -> Result<Identity, OpenError> {
    let damaged = |why: String| OpenError::Damaged(path.into(), format!("{DATA_FILE}: {why}"));
    let record = summary
        .meta
        .get(TRANSACTION_NUMBER_KEY)
        .ok_or_else(|| damaged("the record that holds a commit's transaction number is missing".into()))?;
    let stamp: u64 = decode(TRANSACTION_NUMBER_KEY, record)
        .map_err(|why| damaged(format!("cannot decode the record with a commit's transaction number: {why}")))?;
    if stamp != summary.transaction {
        return Err(damaged(format!(
            "a meta page has transaction number {}, but the commit that it points to has transaction number {stamp}",
            summary.transaction
        )));
    }
    let record = |key: &[u8]| summary.meta.get(key).map(Vec::as_slice);
    let identity = decode_identity(path, record(IDENTITY_KEY), record(LEVEL_KEY))?;
    if is_known_disk_format(identity.format) && summary.trees != schema::table_names() {
        let names = schema::table_names();
        return Err(damaged(format!(
            "the database has the tables {:?}, but its format requires {names:?}",
            summary.trees
        )));
    }
    Ok(identity)
}

/// Checks whether the last commit is complete except for its transaction number, as happens when
/// LMDB fails to write a meta page. If so, returns that commit and the store's identity.
pub(crate) fn find_unnumbered_commit(path: &Path) -> Option<(UnnumberedCommit, Identity)> {
    let commit = verify::find_unnumbered_commit(&fs::File::open(path.join(DATA_FILE)).ok()?).ok()?;
    let LastCommits { newest, previous } = &commit.summaries;
    validated_store_identity(path, newest).ok()?;
    let owner = validated_store_identity(path, previous).ok()?;
    Some((commit, owner))
}

/// Repairs a store whose last commit failed while LMDB was writing the meta page. All data of that
/// commit is in the file, and only its transaction number is missing. This function writes the
/// number, so the commit takes effect.
///
/// That is safe although the writer saw the commit fail. The writer made no further commits, so
/// nothing depends on the failure. The result is the same as a successful commit whose
/// acknowledgement was lost.
pub(crate) fn complete_unnumbered_commit(path: &Path, commit: &UnnumberedCommit) -> std::io::Result<()> {
    let transaction = commit.summaries.newest.transaction;
    tracing::warn!(commit = transaction, "completing a commit whose meta page could not be written");
    let file = fs::File::options().write(true).open(path.join(DATA_FILE))?;
    file.write_all_at(&commit.bytes, commit.at)?;
    file.sync_all()
}

/// Syncs the data file before it is used, because the previous process may have crashed before it
/// synced its last commit, or that sync may have failed.
///
/// LMDB syncs all other pages of a commit before it writes a meta page, so only the two meta pages
/// can be missing from the disk. Syncing alone is not enough: after a failed sync the kernel may
/// consider them clean and skip them. So this function first rewrites both with their current
/// content.
pub(crate) fn sync_data_file_at_open(path: &Path) -> Result<(), OpenError> {
    let unusable = |error| OpenError::from_io(path, &error);
    let unreadable =
        |error| OpenError::Damaged(path.into(), format!("{DATA_FILE}: a meta page cannot be read: {error}"));
    let file = fs::File::options().read(true).write(true).open(path.join(DATA_FILE)).map_err(unusable)?;
    for RawMetaPage { offset, bytes: meta } in read_meta_pages(&file).map_err(unreadable)? {
        file.write_all_at(&meta, offset).map_err(unusable)?;
    }
    file.sync_all().map_err(unusable)
}

/// The raw bytes of a meta page.
#[derive(PartialEq)]
struct RawMetaPage {
    /// The page's offset in the file.
    offset: u64,
    bytes: Vec<u8>,
}

/// Reads the raw bytes of the two meta pages in `file`, each with its file offset. Returns an empty
/// list if the pages cannot be located, in which case [`verify`] refuses the file.
fn read_meta_pages(file: &fs::File) -> std::io::Result<Vec<RawMetaPage>> {
    let Ok(MetaPageLocations { offsets, bytes }) = layout::locate_meta_pages(file) else { return Ok(Vec::new()) };
    let read = |offset| {
        let mut meta = vec![0; bytes];
        let read = file.read_at(&mut meta, offset)?;
        meta.truncate(read);
        Ok(RawMetaPage { offset, bytes: meta })
    };
    offsets.into_iter().map(read).collect()
}

/// Decodes the records `identity` and `level` of the `meta` table.
pub(crate) fn decode_identity(path: &Path, record: Option<&[u8]>, level: Option<&[u8]>) -> Result<Identity, OpenError> {
    let damaged = |why: &str| OpenError::Damaged(path.into(), format!("its identity: {why}"));
    let identity: Identity =
        decode(IDENTITY_KEY, record.ok_or_else(|| damaged("it has none"))?).map_err(|why| damaged(&why))?;
    let level = if identity.format == FORMAT {
        decode(LEVEL_KEY, level.ok_or_else(|| damaged("it has no feature level"))?).map_err(|why| damaged(&why))?
    } else {
        level_of_format(identity.format)
    };
    Ok(Identity { level, ..identity })
}

impl Identity {
    fn check_format_is_known(&self, path: &Path) -> Result<(), OpenError> {
        if is_unreleased_format(self.format) {
            let why = format!(
                "a development version wrote the data directory in format {}, which no release reads: run that \
                 version, and move its data by a backup",
                self.format
            );
            return Err(OpenError::Foreign { path: path.into(), why });
        }
        is_known_disk_format(self.format).ok_or_else(|| OpenError::Newer { path: path.into(), found: self.format })
    }

    /// Fails if the store's format is unknown, or if the state machine `M` does not support its
    /// feature level.
    pub(crate) fn check_format_supported<M: RuntimeMachine>(&self, path: &Path) -> Result<(), OpenError> {
        self.check_format_is_known(path)?;
        if self.level > M::highest_level() {
            return Err(OpenError::HigherLevel { path: path.into(), found: self.level, supported: M::highest_level() });
        }
        Ok(())
    }

    /// Fails unless node `node` of `cluster` may open the store with this identity. `path` is the
    /// directory of the store, for the error.
    pub fn check(&self, path: &Path, cluster: &str, node: u64) -> Result<(), OpenError> {
        self.check_format_is_known(path)?;
        if self.cluster != cluster {
            let why = format!(
                "the data directory belongs to cluster {:?}, but this node is configured for cluster {cluster:?}",
                self.cluster
            );
            return Err(OpenError::Foreign { path: path.into(), why });
        }
        if self.node != node {
            let why = format!("the data directory belongs to node {}, and this is node {node}", self.node);
            return Err(OpenError::Foreign { path: path.into(), why });
        }
        Ok(())
    }
}
