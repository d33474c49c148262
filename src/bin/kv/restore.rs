//! `kv restore`: writes a backup to an empty cluster.

use super::backup_input::BackupInput;
use super::output::ErrorExit;
use super::protection::Protection;
use super::refusals::RejectionReason;
use super::requirements::RestoreRequirements;
use super::restore_order::{RestoreOrder, RestoreStage, request_bodies};
use super::resume::{self, EarlierRestoreState, RestoreSource};
use super::{backup, output, process};
use paxos::backup::Head;
use paxos::backup::format2::{Line, Reader, State, Users};
use paxos::join_command::shell_quote;
use paxos_client::answer::{self, Failure};
use paxos_client::nodes::Client;
use paxos_store::RequestLimits;
use paxos_store::limits::{HISTORY_BYTES, LEASE_BATCH_MAX, REQUEST_BYTES_MAX, RESTORE_BATCH_MAX};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::BufReader;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// The maximum number of attempts to send a request. Each attempt tries all nodes in turn.
const RETRY_ROUNDS_MAX: u64 = 10;
/// The pause between two attempts to send a request.
const RESTORE_REQUEST_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What the first pass over a backup file has found.
struct BackupContents {
    head: Head,
    /// The backup's revision, settings and authentication state. A backup of format 1 has none.
    state: Option<State>,
    users: Vec<Line>,
}

impl BackupContents {
    fn are_users_enforced(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.users == Users::Enforced)
    }
}

/// Restores the backup in `path`, and returns a summary. `may_open` accepts that protected data
/// becomes readable for everybody.
pub(crate) fn restore(client: &Client, path: &Path, resume: bool, may_open: bool) -> Result<Value, ErrorExit> {
    let bad_file = |why: String| Failure::Refused(format!("nothing was written, since {} {why}", path.display()));
    // Build the command that resumes this restore: the same arguments, with `--resume`. They are
    // safe to print, since no option contains a secret.
    let mut words: Vec<String> = std::env::args_os().skip(1).map(|it| shell_quote(&it.to_string_lossy())).collect();
    if let Some(at) = words.iter().position(|it| it == "restore").filter(|_| !resume) {
        words.insert(at + 1, "--resume".into());
    }
    let resume_command = format!("`kv {}`", words.join(" "));
    restore_from_input(
        client,
        BackupInput::open(path).map_err(bad_file)?,
        bad_file,
        resume.then_some(RestoreSource::File),
        &resume_command,
        may_open,
        &mut (),
    )
}

/// Follows a restore, and may keep it from ending.
pub(super) trait RestoreObserver {
    /// Called with the number of keys processed so far.
    fn on_progress(&mut self, _keys: u64) {}

    /// Called when all data is written, but is not served yet. An error leaves the restore
    /// unfinished.
    fn before_finish(&mut self) -> Result<(), ErrorExit> {
        Ok(())
    }
}

impl RestoreObserver for () {}

/// Restores the backup in `input`, and returns a summary.
///
/// If `resume` is `None`, the cluster has to be empty. Otherwise this call continues an interrupted
/// restore, and `resume` says what kind of input that restore had.
///
/// `bad_file` builds the error for invalid input. `resume_command` is the command that error
/// messages suggest for resuming.
pub(super) fn restore_from_input(
    client: &Client,
    mut input: BackupInput,
    bad_file: impl Fn(String) -> Failure,
    resume: Option<RestoreSource>,
    resume_command: &str,
    may_open: bool,
    observer: &mut dyn RestoreObserver,
) -> Result<Value, ErrorExit> {
    let mut users = Vec::new();
    let mut order = RestoreOrder::default();
    let mut requirements = RestoreRequirements::default();
    let (head, state) = input
        .for_each_line(|line, place| {
            requirements.add_backup_line(&line);
            if !order.try_add(&line, place) {
                users.push(line);
            }
        })
        .map_err(&bad_file)?;
    let contents = BackupContents { head, state, users };
    let earlier = match resume {
        Some(input_kind) => input
            .text_reader()
            .map_err(&bad_file)
            .and_then(|text| resume::check_earlier_restore(client, text, &bad_file, input_kind)),
        None => require_empty_cluster(client).map(|()| EarlierRestoreState::Resumable),
    };
    let is_enforced = contents.are_users_enforced();
    let with_hint = |failure| with_access_control_hint(client, &contents, failure);
    let summary = match earlier.map_err(with_hint)? {
        EarlierRestoreState::Resumable => {
            if !may_open {
                Protection::of_backup(&contents.head, contents.state.as_ref().map(|state| state.users))
                    .check_target(client)?;
            }
            requirements.check_against_cluster(client, is_enforced, resume.is_some()).map_err(with_hint)?;
            write_to_cluster(client, &input, &contents, order, resume_command, observer)?
        }
        EarlierRestoreState::Complete { keys, floor } => {
            if is_enforced {
                warn_if_access_control_is_off(client, "this resumed restore has not written the backup's users");
            }
            summary_json(&contents, 0, keys, floor)
        }
    };
    warn_if_users_lost(client, contents.state.map(|state| state.users));
    Ok(summary)
}

fn write_to_cluster(
    client: &Client,
    input: &BackupInput,
    contents: &BackupContents,
    order: RestoreOrder,
    resume_command: &str,
    observer: &mut dyn RestoreObserver,
) -> Result<Value, ErrorExit> {
    let session =
        client.open_session_after_read().map_err(|failure| with_access_control_hint(client, contents, failure))?;
    let interrupted = output::format_stderr_message(&format!(
        "interrupted: the cluster may have only a part of the data. Resume with {resume_command}"
    ));
    let _interrupt_message = process::InterruptMessageGuard::install(interrupted);
    let mut restore = RestoreSession {
        client,
        session,
        sequence: 0,
        has_written: false,
        restored: 0,
        present: 0,
        resume_command,
        observer,
    };
    let floor = restore.run(input, contents, order);
    client.end_session(&restore.session);
    Ok(summary_json(contents, restore.restored, restore.present, floor?))
}

fn summary_json(contents: &BackupContents, restored: u64, present: u64, floor: u64) -> Value {
    json!({"cluster": contents.head.cluster, "restored": restored, "present": present, "floor": floor})
}

/// Returns the answer to `GET /users`. [`Failure::Usage`] means that the caller is not an
/// administrator.
pub(super) fn fetch_users(client: &Client) -> Result<Value, Failure> {
    client.read(client.request("GET", "/users", |body| body["needs_rights"].is_boolean()))
}

fn with_access_control_hint(client: &Client, contents: &BackupContents, failure: Failure) -> Failure {
    match failure {
        Failure::Usage(why) => Failure::Usage(why + &access_control_hint(client, contents)),
        Failure::Unknown(why) => Failure::Unknown(why + &access_control_hint(client, contents)),
        other => other,
    }
}

/// Returns a hint about access control to append to a restore error, or an empty string. The hint
/// says either that the caller is not an administrator, or that the restored data is not protected
/// yet.
fn access_control_hint(client: &Client, contents: &BackupContents) -> String {
    match (!contents.users.is_empty()).then(|| fetch_users(client)) {
        Some(Err(Failure::Usage(_))) => {
            ". The cluster has users, and you are not an administrator. If these users came from this backup, its \
             restore is complete, since users are restored last: use the tokens of the old cluster"
        }
        Some(Ok(users)) if users["needs_rights"] == true => "",
        Some(_) if contents.are_users_enforced() => {
            ". The backup's users are restored last, and until then everybody can read the restored data"
        }
        _ => "",
    }
    .into()
}

/// Warns if the restored cluster is open to everybody, although the backed-up cluster may have
/// required authentication. `users` is what the backup says about its users.
fn warn_if_users_lost(client: &Client, users: Option<Users>) {
    match users {
        // The backup has the old cluster's complete authentication state, so no protection was
        // lost.
        Some(Users::None | Users::Prepared | Users::Enforced) => return,
        Some(_) => output::print_to_stderr(
            "warning: the users were left out of this backup, since it was not taken by an administrator",
        ),
        None => {}
    }
    warn_if_access_control_is_off(client, "the backup has no users");
}

/// Warns if the cluster requires no authentication. `cause` says why no users were restored.
pub(super) fn warn_if_access_control_is_off(client: &Client, cause: &str) {
    if Protection::Lost.check_target(client).is_err() {
        output::print_to_stderr(&format!(
            "warning: {cause}, and the cluster may be open to everybody. `node token` makes the first user"
        ));
    }
}

/// Fails unless the cluster is empty, meaning that no key was ever written or deleted. To find out,
/// this starts a backup of the cluster. The backup must have no entries, and its version floor,
/// which rises when deleted keys are garbage-collected, must be 0.
pub(super) fn require_empty_cluster(client: &Client) -> Result<(), Failure> {
    let failed = |why| {
        Failure::Refused(format!(
            "nothing was written; the backup of the cluster, which is read to check that the cluster is empty, {why}"
        ))
    };
    let mut reader = Reader::new(BufReader::new(backup::request_backup_stream(client, "")?)).map_err(failed)?;
    for line in &mut reader {
        let (key, exists) = match line.map_err(failed)? {
            Line::Entry(entry) => (entry.key.into(), !entry.val.is_empty()),
            Line::Key(key) => (key.record().key.clone(), key.record().exists()),
            _ => continue,
        };
        let kind = if exists { "a key" } else { "a deleted key" };
        return Err(Failure::Refused(format!("nothing was written: the cluster is not empty, it has {kind}, {key:?}")));
    }
    if reader.head.floor > 0 {
        return Err(Failure::Refused(
            "nothing was written: the cluster has had keys, which were deleted, and a restore needs an unused \
             cluster in which no key was ever written"
                .into(),
        ));
    }
    Ok(())
}

/// A restore that is under way. All its requests are operations of one session.
struct RestoreSession<'a> {
    client: &'a Client,
    session: String,
    /// The sequence number of the latest operation.
    sequence: u64,
    /// Whether any operation has succeeded.
    has_written: bool,
    /// The number of entries that were written.
    restored: u64,
    /// The number of entries that the cluster already had.
    present: u64,
    resume_command: &'a str,
    observer: &'a mut dyn RestoreObserver,
}

impl RestoreSession<'_> {
    /// Restores the whole backup, and returns the cluster's resulting version floor: the version
    /// that absent keys report. The users are restored last, so that the credentials with which the
    /// restore began stay valid until its end.
    fn run(&mut self, input: &BackupInput, contents: &BackupContents, order: RestoreOrder) -> Result<u64, ErrorExit> {
        let floor = self.write_data(input, contents, order).map_err(|failure| self.explain(failure, contents))?;
        self.observer.before_finish()?;
        self.finish_restore_and_add_users(&contents.users, contents.are_users_enforced())
            .map_err(|failure| self.explain(failure, contents))?;
        Ok(floor)
    }

    /// Adds to `failure` how far the restore has come, and how to go on.
    fn explain(&self, failure: Failure, contents: &BackupContents) -> Failure {
        let RestoreSession { client, restored, has_written, resume_command, .. } = *self;
        let entries_were = if restored == 1 { "entry was" } else { "entries were" };
        let failure = match failure {
            Failure::Conflict(entry) => Failure::Conflict(entry),
            Failure::Usage(why) => Failure::Usage(format!(
                "{restored} {entries_were} restored; the cluster permanently refuses the next entries: {why}. This \
                 restore cannot be resumed: stop the nodes, move their data directories aside (`logcat DIR` shows \
                 what a directory holds), fix the cause, and begin again"
            )),
            Failure::Refused(why) | Failure::Declined(why) if !has_written => {
                Failure::Refused(format!("nothing was written: {why}"))
            }
            Failure::Refused(why) | Failure::Declined(why) | Failure::Unknown(why) | Failure::SessionLost(why) => {
                Failure::Unknown(format!("{restored} {entries_were} restored; resume with {resume_command}: {why}"))
            }
        };
        with_access_control_hint(client, contents, failure)
    }

    /// Begins the restore, and writes everything but the users. Returns the version floor.
    fn write_data(
        &mut self,
        input: &BackupInput,
        BackupContents { head, state, .. }: &BackupContents,
        mut order: RestoreOrder,
    ) -> Result<u64, Failure> {
        let begin = json!({"begin": {"revision": state.as_ref().map_or(0, |state| state.revision)}});
        self.send_restore_request(begin, |body| body["revision"].is_i64())?;
        // No lease expires during a restore into an empty cluster.
        let status = self.client.read(self.client.request("GET", "/status", answer::is_status)).unwrap_or_default();
        let do_leases_wait = status["restoring"] == true;
        for (stage, lines) in order.stages(do_leases_wait) {
            let (name, count_max) = match (stage, state) {
                (RestoreStage::Leases, _) => ("leases", LEASE_BATCH_MAX),
                (_, Some(_)) => ("records", RESTORE_BATCH_MAX),
                (_, None) => ("entries", RESTORE_BATCH_MAX),
            };
            self.write_stage(request_bodies(input, lines, name, count_max))?;
        }
        let floor = self.send_restore_request(json!({"floor": head.floor}), |body| body["floor"].is_u64())?;
        if let Some(state) = state {
            self.write_settings(&state.settings)?;
        }
        Ok(floor["floor"].as_u64().unwrap_or_default())
    }

    /// Sends the requests of one stage. A thread reads the next one from the backup while the
    /// cluster writes the current one.
    fn write_stage(
        &mut self,
        mut requests: impl Iterator<Item = Result<String, String>> + Send,
    ) -> Result<(), Failure> {
        let changed = |why| Failure::Refused(format!("the file changed during the restore: the backup {why}"));
        thread::scope(|scope| {
            let (sender, bodies) = mpsc::sync_channel(0);
            let read = move || {
                requests.try_for_each(|body| {
                    sender.send(body.map_err(changed)?).map_err(|_| {
                        Failure::Refused("stopped reading the backup, since a write to the cluster failed".into())
                    })
                })
            };
            let reader = thread::Builder::new().spawn_scoped(scope, read);
            let reader = reader
                .map_err(|error| Failure::Refused(format!("cannot start a thread to read the backup file: {error}")))?;
            // If a write fails, the channel's receiver is dropped, which stops the reading thread.
            bodies.into_iter().try_for_each(|body| self.write_batch(&body))?;
            reader.join().unwrap_or_else(|panic| resume_unwind(panic))
        })
    }

    fn write_batch(&mut self, body: &str) -> Result<(), Failure> {
        let is_done = |body: &Value| answer::is_restored(body) || body["leases"].is_u64();
        let answer = match self.send_restore_request(body, is_done) {
            // The old cluster allowed larger requests. Raise the limit for now; the backup's own
            // setting is restored after the keys.
            Err(Failure::Usage(why))
                if body.len() > REQUEST_BYTES_MAX && RejectionReason::TooLarge.matches_error_message(&why) =>
            {
                let most = RequestLimits::HARD_LIMITS.bytes;
                output::print_to_stderr(&format!(
                    "max_request_bytes is raised to {most}, since the backup has a value above the cluster's limit"
                ));
                self.write_settings(&[("max_request_bytes".to_owned(), most as u64)].into())?;
                self.send_restore_request(body, is_done)?
            }
            answer => answer?,
        };
        self.restored += answer["restored"].as_u64().unwrap_or_default();
        self.present += answer["present"].as_u64().unwrap_or_default();
        self.observer.on_progress(self.restored + self.present);
        Ok(())
    }

    /// Restores the settings that differ from the cluster's. A rejected setting only causes a
    /// warning, so that the other settings and the users are still restored. For example, the
    /// stores may lack the space for the backup's `snapshot_every`.
    fn write_settings(&mut self, settings: &BTreeMap<String, u64>) -> Result<(), Failure> {
        let is_config_response = |body: &Value| body["settings"].is_object();
        let present = self.client.read(self.client.request("GET", "/config", is_config_response)).unwrap_or_default();
        // Do not restore `history_mib` if its value is only the default of an old cluster (below
        // feature level 3), which nobody chose. A backup of such a cluster is recognized by its
        // missing `max_txn_ops` setting.
        let is_unset = |name: &str, value| {
            (name, value << 20) == ("history_mib", HISTORY_BYTES) && !settings.contains_key("max_txn_ops")
        };
        let differs =
            |(name, value): &(&String, &u64)| present["settings"][name] != **value && !is_unset(name, **value);
        for (name, value) in settings.iter().filter(differs) {
            match self.send_with_retries("PUT", "/config", json!({name: value}), is_config_response) {
                Err(Failure::Usage(why)) => {
                    output::print_to_stderr(&format!("warning: {name}={value} was not restored: {why}"))
                }
                done => drop(done?),
            }
        }
        Ok(())
    }

    /// Ends the restore, and adds the backup's users and roles.
    fn finish_restore_and_add_users(&mut self, users: &[Line], enforced: bool) -> Result<(), Failure> {
        let (roles, accounts): (Vec<_>, Vec<_>) = users.iter().partition(|line| matches!(line, Line::Roles(_)));
        let mut body = json!({"end": {"users": accounts, "enforced": enforced}});
        roles.into_iter().for_each(|roles| body["end"]["roles"] = json!(roles));
        let answer =
            self.send_restore_request(body, |body| body["kept"].is_array()).map_err(|failure| match failure {
                Failure::Usage(why) if !users.is_empty() => Failure::Refused(format!(
                    "only the users are refused by the cluster; the backup's keys are restored. If an earlier run \
                     has already restored the users, nothing is missing. Restoring users needs the token of an \
                     administrator of this cluster, which `node token` makes: {why}"
                )),
                other => other,
            })?;
        for name in answer["kept"].as_array().into_iter().flatten() {
            output::print_to_stderr(&format!(
                "warning: the user {name} keeps the tokens and permissions that it already has in this cluster"
            ));
        }
        Ok(())
    }

    fn send_restore_request(&mut self, body: impl ToString, expected: fn(&Value) -> bool) -> Result<Value, Failure> {
        self.send_with_retries("POST", "/restore", body, expected)
    }

    /// Sends the next operation of the session, and retries it for up to [`RETRY_ROUNDS_MAX`]
    /// rounds.
    fn send_with_retries(
        &mut self,
        method: &'static str,
        path: &str,
        body: impl ToString,
        expected: fn(&Value) -> bool,
    ) -> Result<Value, Failure> {
        self.sequence += 1;
        let body = body.to_string();
        let mut round = 1;
        // The error of an earlier attempt whose outcome is unknown.
        let mut unknown = None;
        loop {
            let mut request = self.client.request(method, path, expected);
            request.body.clone_from(&body);
            match self.client.write_in(&self.session, self.sequence, request) {
                Err(Failure::Refused(_)) if round < RETRY_ROUNDS_MAX => {}
                Err(Failure::Unknown(why)) if round < RETRY_ROUNDS_MAX => unknown = Some(why),
                done => {
                    self.has_written |= done.is_ok();
                    return done.map_err(|failure| failure.after_unknown(unknown.as_deref()));
                }
            }
            round += 1;
            thread::park_timeout(RESTORE_REQUEST_RETRY_PAUSE);
        }
    }
}
