//! `kv load`: writes the keys of a file of JSON lines into a cluster that may be in use.
//!
//! The keys go in batches, in the order of the file. Each batch is one transaction, which also
//! finds out which of its keys exist. So a key that another client has just written is never
//! replaced without `--overwrite`.

use super::json_lines::{self, CheckedInput, KeyValueLine};
use super::lock_guard::{GuardedFailure, LockGuards};
use super::output::{self, ErrorExit};
use super::process::InterruptMessageGuard;
use super::refusals::RejectionReason;
use clap::Args;
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, Request, to_base64};
use paxos_store::limits::OPERATIONS_MAX;
use serde_json::{Value, json};
use std::io;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

/// The maximum number of keys in a batch. Each key counts as one operation (a nested transaction)
/// towards the cluster's limit on operations. Two more are reserved for the operations inside a
/// nested transaction.
const BATCH_KEYS_MAX: usize = OPERATIONS_MAX - 2;
/// The maximum size of a batch, in bytes. It is well below the default request limit, so that other
/// clients are not starved.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// The maximum number of attempts to send a batch. Together with the pauses between them, the
/// attempts take longer than a leader election.
const BATCH_SEND_ATTEMPTS_MAX: u32 = 10;
const BATCH_RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct LoadArgs {
    /// The file, with lines such as {"key": "a", "val": "1"}. `-` is the standard input.
    file: PathBuf,
    /// Replaces the values of keys that exist, and detaches them from their leases. Deletes a key
    /// if its line says that it was absent. By default, such keys are kept as they are.
    #[arg(long)]
    overwrite: bool,
    /// Also loads the keys that had a lease, as keys that never expire. By default, they are
    /// skipped.
    #[arg(long)]
    ignore_leases: bool,
}

/// How many keys the load has created, overwritten or left unchanged.
#[derive(Default)]
struct LoadCounts {
    created: u64,
    overwritten: u64,
    /// Keys that were left unchanged, because they already existed.
    kept: u64,
    /// Overwritten keys that had a lease in the cluster.
    detached: u64,
    /// Overwritten keys that were deleted, because the file says that they were absent.
    deleted: u64,
    /// Keys that are absent both in the file and in the cluster.
    absent: u64,
    /// Keys that have a lease in the file.
    leased: u64,
}

pub(crate) fn run(client: &Client, guards: &LockGuards, task: &LoadArgs) -> Result<(), ErrorExit> {
    let input = json_lines::check_file(&task.file)?;

    let _interrupt_message = InterruptMessageGuard::install(output::format_stderr_message(
        "the load was interrupted. Run `kv load` again to load the remaining keys",
    ));
    let mut loader = Loader {
        client,
        guards,
        session: client.open_session()?,
        sequence: 0,
        overwrite: task.overwrite,
        ignore_leases: task.ignore_leases,
        batch_key_limit: BATCH_KEYS_MAX,
        batch_byte_limit: BATCH_BYTES_MAX,
        counts: LoadCounts::default(),
    };
    let loaded = loader.load_lines(input, &json_lines::display_name(&task.file));
    client.end_session(&loader.session);
    loaded?;

    let LoadCounts { created, overwritten, kept, detached, deleted, absent, leased } = loader.counts;
    let skipped = if task.ignore_leases { 0 } else { leased };
    output::print_write_result(
        &json!({"created": created, "overwritten": overwritten, "kept": kept, "skipped": skipped + absent}),
    );
    for (count, what) in [
        (kept, "kept, because they exist (--overwrite replaces them)"),
        (skipped, "skipped, because they had a lease (--ignore-leases loads them)"),
        (leased - skipped, "loaded without the lease that they had in the file"),
        (detached, "overwritten and detached from their leases, so that they no longer expire"),
        (absent, "skipped, because the file says that they were absent"),
        (deleted, "deleted, because the file says that they were absent"),
    ] {
        if count > 0 {
            output::print_to_stderr(&format!("keys {what}: {count}"));
        }
    }
    Ok(())
}

/// Writes the lines of a file to the cluster in batches, all in one session.
struct Loader<'a> {
    client: &'a Client,
    guards: &'a LockGuards,
    session: String,
    sequence: u64,
    overwrite: bool,
    ignore_leases: bool,
    batch_key_limit: usize,
    batch_byte_limit: usize,
    counts: LoadCounts,
}

/// Estimates how many bytes `line` adds to a request. The key counts twice, because the request
/// both checks and writes it.
fn estimate_request_bytes(line: &KeyValueLine) -> usize {
    2 * line.key.len() + line.val.as_ref().map_or(0, Vec::len)
}

fn build_get_operation(line: &KeyValueLine) -> Value {
    json!({"get": {"key": to_base64(&line.key), "keys_only": true}})
}

fn build_write_operation(line: &KeyValueLine) -> Value {
    match &line.val {
        Some(val) => json!({"put": {"key": to_base64(&line.key), "val": to_base64(val)}}),
        None => json!({"delete": {"key": to_base64(&line.key)}}),
    }
}

impl Loader<'_> {
    fn load_lines(&mut self, mut input: CheckedInput, file_name: &str) -> Result<(), ErrorExit> {
        let mut unwritten = Vec::new();
        loop {
            self.read_ahead(&mut input, &mut unwritten).map_err(|error| {
                Failure::Refused(format!(
                    "the temporary copy of {file_name} cannot be read: {error}. It is safe to run the load again"
                ))
            })?;
            if unwritten.is_empty() {
                return Ok(());
            }
            let batch = self.next_batch(&unwritten);
            match self.write_batch(batch) {
                Ok(()) => drop(unwritten.drain(..batch.len())),
                // The node rejected the batch, so retry with half of it. `kv` cannot look up the
                // request limits: they may differ between nodes, and not every user may read them.
                // Halving finds a size that fits, and also isolates a single line that is invalid.
                Err(GuardedFailure::Request(Failure::Usage(why)))
                    if batch.len() > 1 && RejectionReason::TooLarge.matches_error_message(&why) =>
                {
                    self.batch_byte_limit = batch.iter().map(estimate_request_bytes).sum::<usize>() / 2;
                }
                Err(GuardedFailure::Request(Failure::Usage(_))) if batch.len() > 1 => {
                    self.batch_key_limit = batch.len() / 2
                }
                Err(failure) => return Err(self.interruption_error(failure, file_name, batch)),
            }
        }
    }

    /// Adds lines to `unwritten` until it has enough for a batch, or the input ends.
    fn read_ahead(&mut self, input: &mut CheckedInput, unwritten: &mut Vec<KeyValueLine>) -> io::Result<()> {
        let mut bytes: usize = unwritten.iter().map(estimate_request_bytes).sum();
        while unwritten.len() < BATCH_KEYS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(line) = input.next_key_line()?
        {
            self.counts.leased += u64::from(line.has_lease);
            // Skip leased keys by default. Such a key is typically a lock or a service
            // registration, and its copy would have no lease, so it would never expire.
            if self.ignore_leases || !line.has_lease {
                bytes += estimate_request_bytes(&line);
                unwritten.push(line);
            }
        }
        Ok(())
    }

    fn next_batch<'a>(&self, rest: &'a [KeyValueLine]) -> &'a [KeyValueLine] {
        let mut bytes = 0;
        let fitting = rest.iter().take(self.batch_key_limit).take_while(|line| {
            bytes += estimate_request_bytes(line);
            bytes <= self.batch_byte_limit
        });
        &rest[..fitting.count().max(1)]
    }

    /// Builds the error that says at which line the load stopped, and what was written before.
    fn interruption_error(&self, failure: GuardedFailure, file_name: &str, batch: &[KeyValueLine]) -> ErrorExit {
        let ErrorExit { status, why } = failure.into();
        let place = match batch {
            [first, .., last] => format!("lines {} to {}", first.number, last.number),
            _ => format!("line {}", batch[0].number),
        };
        let LoadCounts { created, overwritten, kept, .. } = self.counts;
        let why = why.unwrap_or_default();
        let progress =
            format!("Of the keys in earlier lines, {created} were created, {overwritten} overwritten and {kept} kept");
        ErrorExit::new(status, format!("{file_name}, {place}: {why}. {progress}. It is safe to run the load again"))
    }

    fn write_batch(&mut self, batch: &[KeyValueLine]) -> Result<(), GuardedFailure> {
        let results = if let [line] = batch {
            vec![self.write_single_key(line)?]
        } else {
            let nested: Vec<Value> = batch.iter().map(|line| json!({"txn": self.build_key_txn(line)})).collect();
            let answer = self.send_guarded_txn(&json!({"success": nested}))?;
            answer["responses"].as_array().into_iter().flatten().map(|response| response["txn"].clone()).collect()
        };
        for (line, result) in batch.iter().zip(results) {
            let previous = &result["responses"][0]["get"]["records"][0];
            match line.val {
                _ if result["succeeded"] == false => self.counts.kept += 1,
                Some(_) if previous.is_null() => self.counts.created += 1,
                None if previous.is_null() => self.counts.absent += 1,
                Some(_) => {
                    self.counts.overwritten += 1;
                    self.counts.detached += u64::from(previous["lease"] != 0);
                }
                None => {
                    self.counts.overwritten += 1;
                    self.counts.deleted += 1;
                }
            }
        }
        Ok(())
    }

    /// Builds the transaction that loads one key.
    fn build_key_txn(&self, line: &KeyValueLine) -> Value {
        if self.overwrite {
            return json!({"success": [build_get_operation(line), build_write_operation(line)]});
        }
        let is_absent = json!({"key": to_base64(&line.key), "op": "=", "create_revision": 0});
        json!({"compare": [is_absent], "success": [build_write_operation(line)]})
    }

    /// Loads one key with the smallest possible request, since the key and its value may only just
    /// fit the cluster's limit on the size of a request.
    fn write_single_key(&mut self, line: &KeyValueLine) -> Result<Value, GuardedFailure> {
        if self.overwrite {
            let previous =
                self.client.read(self.build_txn_request(&json!({"success": [build_get_operation(line)]})))?;
            self.send_guarded_txn(&json!({"success": [build_write_operation(line)]}))?;
            return Ok(previous);
        }
        self.send_guarded_txn(&self.build_key_txn(line)).map_err(|failure| match failure {
            GuardedFailure::Request(Failure::Usage(why)) if RejectionReason::TooLarge.matches_error_message(&why) => {
                let hint =
                    "Without --overwrite, the key is sent twice, so it counts twice towards the request size limit";
                Failure::Usage(format!("{why}. {hint}")).into()
            }
            other => other,
        })
    }

    fn build_txn_request(&self, txn: &Value) -> Request {
        let mut request = self.client.request("POST", "/txn?encoding=base64", |body| body["responses"].is_array());
        request.body = txn.to_string();
        request
    }

    /// Sends a transaction that depends on the locks under which `kv` runs.
    fn send_guarded_txn(&mut self, txn: &Value) -> Result<Value, GuardedFailure> {
        self.guards.run_txn(self.client, txn, true, |txn| self.send_txn_with_retries(txn))
    }

    /// Sends a transaction, and retries if it is refused or its outcome is unknown. All attempts
    /// have the same session and sequence number, so the cluster applies the transaction at most
    /// once.
    fn send_txn_with_retries(&mut self, txn: &Value) -> Result<Value, Failure> {
        self.sequence += 1;
        // The error of an earlier attempt whose outcome is unknown.
        let mut unknown = None;
        let mut attempt = 1;
        loop {
            match self.client.write_in(&self.session, self.sequence, self.build_txn_request(txn)) {
                Ok(answer) => return Ok(answer),
                Err(Failure::Unknown(why)) if attempt < BATCH_SEND_ATTEMPTS_MAX => unknown = Some(why),
                Err(Failure::Refused(_)) if attempt < BATCH_SEND_ATTEMPTS_MAX => {}
                Err(failure) => return Err(failure.after_unknown(unknown.as_deref())),
            }
            thread::park_timeout(BATCH_RETRY_PAUSE);
            attempt += 1;
        }
    }
}
