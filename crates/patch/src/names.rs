//! Maps the file paths and identifiers of earlier releases to the current ones, so that a patch
//! written for an earlier release still applies.

use std::path::{Path, PathBuf};

/// The files that were renamed after the first release, as pairs of old and new path. Both paths
/// date from before the model was split into two crates: [`CRATE_SPLIT_MOVES`] is applied
/// afterwards.
pub(super) const RENAMED_FILES: [(&str, &str); 4] = [
    ("model/src/mark.rs", "model/src/coverage.rs"),
    ("model/src/replica/gateway.rs", "model/src/replica/client_requests.rs"),
    ("model/src/replica/handing.rs", "model/src/replica/forwarding.rs"),
    ("model/src/replica/pieces.rs", "model/src/replica/snapshot_items.rs"),
];

/// The files and directories that moved when `paxos-model` was split into the crates
/// `model/consensus` and `model/store`: the old path, and the current path. The first entry that
/// matches a file applies.
const CRATE_SPLIT_MOVES: [(&str, &str); 5] = [
    ("model/src/identity/calling.rs", "model/consensus/src/identity/dialing.rs"),
    ("model/src/identity/greeting.rs", "model/consensus/src/identity/handshake.rs"),
    ("model/src/mvcc/mod.rs", "model/store/src/lib.rs"),
    ("model/src/mvcc/", "model/store/src/"),
    ("model/src/", "model/consensus/src/"),
];

/// The directory of the replica's sources. Up to release 0.4.0 it had no subdirectories.
const REPLICA_DIRECTORY: &str = "model/consensus/src/replica";

/// Code in the replica's files that has changed since release 0.4.0, when those files were all
/// directly in [`REPLICA_DIRECTORY`]: the old text, and the current text.
const REPLICA_CODE_REWRITES: [(&str, &str); 8] = [
    ("pub(super) fn", "pub(crate) fn"),
    ("super::IMMEDIATELY", "crate::replica::IMMEDIATELY"),
    ("allowance.takes_shortcuts", "mode.takes_shortcuts"),
    ("self.replica.allowance.flow", "self.flow()"),
    ("self.replica.allowance.window", "self.replica.window()"),
    ("allowance.flow", "self.flow()"),
    ("allowance", "measured"),
    ("Allowance", "Measurements"),
];

/// The module paths in the store's code that changed when the store became a crate of its own: the
/// old prefix, and the current prefix.
const STORE_MODULE_PATHS: [(&str, &str); 4] = [
    ("crate::mvcc::", "crate::"),
    ("crate::kv", "paxos_consensus::kv"),
    ("crate::machine", "paxos_consensus::machine"),
    ("crate::replica", "paxos_consensus::replica"),
];

/// Renamed identifiers of the model: the old name, and the current name. The type `Place` is not
/// listed, since its new name depends on the file: see [`current_name_of_place_type`].
pub(super) const RENAMED_IDENTIFIERS: [(&str, &str); 18] = [
    ("Gateway", "ClientRequests"),
    ("Mark", "CoveragePoint"),
    ("Piece", "SnapshotItem"),
    ("PieceOf", "SnapshotItemOf"),
    ("PlaceOf", "SnapshotKeyOf"),
    ("Serving", "OutgoingTransfer"),
    ("ask", "send_fetch"),
    ("fall_behind", "add_entry_to_transfer_backlogs"),
    ("fetch_on", "fetch_more_entries"),
    ("flush_gateway", "flush_requests"),
    ("hand_to", "forward_requests_to_peer"),
    ("hand_to_myself", "enqueue_local_client_requests"),
    ("leave_far_behind", "end_transfers_far_behind"),
    ("newest", "first_retained_slot"),
    ("on_part", "on_snapshot_chunk"),
    ("resend_gateway", "resend_requests"),
    ("send_part", "send_snapshot_chunk"),
    ("settle", "answer_writes_in_snapshot"),
];

/// Source expressions in the model that have changed since an earlier release, as pairs of the old
/// text and the text that replaces it in a patch.
const REWRITTEN_EXPRESSIONS: [(&str, &str); 3] = [
    ("message::fitting", "operation::fitting"),
    // Rewrites the call that applies a log entry, so that it passes the configuration that the
    // replica was started with.
    (
        "apply(slot, &entry, self.all_configurations().at(slot))",
        "apply(slot, &entry, self.replica.configurations.at(slot))",
    ),
    // Rewrites the slot range in the check that a quorum has confirmed the leader before a read.
    ("leader.next..leader.next, &confirmed", "*slot..*slot, &confirmed"),
];

/// Source expressions that read a replicated setting, as pairs of the text in the first release and
/// the text that replaces it in a patch.
const SETTING_EXPRESSIONS: [(&str, &str); 10] = [
    ("self.replica.configurations.at(slot)", "self.all_configurations().at(slot)"),
    ("self.replica.configurations.at(*slot)", "self.all_configurations().at(*slot)"),
    ("self.replica.configurations.at(decided)", "self.all_configurations().at(decided)"),
    ("self.replica.configurations.at(leader.next)", "self.all_configurations().at(leader.next)"),
    ("self.replica.configurations.at(self.state", "self.all_configurations().at(self.state"),
    ("self.replica.configurations.is_quorum_over", "self.all_configurations().is_quorum_over"),
    ("heard_quorum(self.id, &self.replica.configurations", "heard_quorum(self.id, &self.all_configurations()"),
    ("self.replica.options.window", "self.state.executor.window(&self.replica.options)"),
    ("self.replica.options.horizon", "self.state.executor.horizon(&self.replica.options)"),
    ("self.replica.options.snapshot_every", "self.state.executor.snapshot_every(&self.replica.options)"),
];

/// Replaces each old expression of `SETTING_EXPRESSIONS` in `line` with the expression that reads
/// the same setting now. A match must not end inside a name: `window` does not match
/// `window_bytes_max`.
fn with_current_setting_expressions(line: &str) -> String {
    let is_part_of_word = |character: char| character.is_alphanumeric() || character == '_';
    SETTING_EXPRESSIONS.iter().fold(line.to_string(), |line, (old, new)| {
        let mut parts = line.split(old);
        let first = parts.next().unwrap_or_default().to_string();
        parts.fold(first, |line, rest| line + if rest.starts_with(is_part_of_word) { old } else { new } + rest)
    })
}

/// Translates `file`, a path in a patch, to the file's current path in the workspace at `root`. The
/// moves in [`CRATE_SPLIT_MOVES`] are applied only if the workspace has the directory
/// `model/consensus`, and the file no longer exists at its old path.
pub(super) fn current_path(file: &Path, root: &Path) -> PathBuf {
    let file = renamed_file(file);
    if root.join(&file).exists() || !root.join("model/consensus").is_dir() {
        return file;
    }
    let moved =
        CRATE_SPLIT_MOVES.iter().find_map(|(old, new)| Some(format!("{new}{}", file.to_str()?.strip_prefix(old)?)));
    let file = moved.map_or(file, PathBuf::from);
    let sorted =
        |folder: &str| Some(Path::new(REPLICA_DIRECTORY).join(folder).join(file.strip_prefix(REPLICA_DIRECTORY).ok()?));
    let mut places = ["", "paxos", "log", "membership", "clients"].into_iter().filter_map(sorted);
    places.find(|place| root.join(place).exists()).unwrap_or(file)
}

/// Returns the new path of `file` if [`RENAMED_FILES`] lists it as renamed, or else `file` itself.
pub(super) fn renamed_file(file: &Path) -> PathBuf {
    let renamed = RENAMED_FILES.iter().find(|(old, _)| file == Path::new(old));
    renamed.map_or(file, |(_, new)| Path::new(new)).to_path_buf()
}

/// Returns `line`, a line of a patch for `file`, with outdated names replaced by the current ones.
/// The path `file` shows how old the patch is: only a path of an earlier release, such as
/// `model/src/…`, causes replacements.
pub(super) fn line_with_current_names(line: &str, file: &Path) -> String {
    let line = update_names_from_before_crate_split(line, file);
    if ![REPLICA_DIRECTORY, "model/src/replica"].iter().any(|folder| file.parent() == Some(Path::new(folder))) {
        return line;
    }
    REPLICA_CODE_REWRITES.iter().fold(line, |line, (old, new)| line.replace(old, new))
}

/// Replaces the outdated names in `line` if `file` is below `model/src`, where the model was before
/// it was split into two crates.
fn update_names_from_before_crate_split(line: &str, file: &Path) -> String {
    // Do not rename identifiers in the MVCC store. It never had the old names, and uses some of the
    // same words for other things.
    if file.starts_with("model/src/mvcc") {
        return STORE_MODULE_PATHS.iter().fold(line.to_string(), |line, (old, new)| line.replace(old, new));
    }
    if !file.starts_with("model/src") {
        return line.to_string();
    }
    let is_part_of_word = |character: char| character.is_alphanumeric() || character == '_';
    let line = REWRITTEN_EXPRESSIONS
        .iter()
        .fold(with_current_setting_expressions(line), |line, (old, new)| line.replace(old, new));
    let mut present = String::with_capacity(line.len());
    let mut rest = line.as_str();
    while let Some(start) = rest.find(is_part_of_word) {
        present += &rest[..start];
        let end = rest[start..].find(|c| !is_part_of_word(c)).map_or(rest.len(), |length| start + length);
        let word = &rest[start..end];
        rest = &rest[end..];
        present += if rest.starts_with("::") { current_module_name(word) } else { None }
            .or_else(|| current_name_of_place_type(word, &present, file))
            .or_else(|| RENAMED_IDENTIFIERS.iter().find(|(old, _)| *old == word).map(|(_, new)| *new))
            .unwrap_or(word);
    }
    present + rest
}

/// Returns the current name of the module `word`, if its file was renamed.
fn current_module_name(word: &str) -> Option<&'static str> {
    let stem = |file: &'static str| Path::new(file).file_stem().and_then(|stem| stem.to_str());
    RENAMED_FILES.iter().find(|(old, _)| stem(old) == Some(word)).and_then(|(_, new)| stem(new))
}

/// If `word` names the former type `Place`, returns the name that this type now has in `file`.
/// Associated types called `Place` were not renamed. They are recognised by `before`, the text that
/// precedes the word.
fn current_name_of_place_type(word: &str, before: &str, file: &Path) -> Option<&'static str> {
    let is_associated = before.ends_with("::") || before.ends_with("type ");
    let name = if file.ends_with("kv.rs") { "StoreKey" } else { "SnapshotKey" };
    (word == "Place" && !is_associated).then_some(name)
}
