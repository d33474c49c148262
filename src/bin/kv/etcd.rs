//! Reads a running etcd through its JSON gateway, for `kv import`. Nothing here writes to etcd.
//!
//! The gateway encodes 64-bit numbers as strings, and omits fields that are zero or empty.

use super::import_options::{EtcdCredentials, EtcdEndpoint, ImportArgs};
use super::output::ErrorExit;
use paxos::backup::format2::{EtcdPermission, role_from_etcd};
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, Credentials, from_base64, to_base64};
use paxos_store::{KeyRange, LeaseId, Record, Revision, Roles, UserRolesAndPassword};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The longest answer that is read, in bytes. A longer page is requested again with fewer keys.
const ETCD_RESPONSE_BYTES_MAX: u64 = 32 << 20;
/// The target size of a page, in bytes of keys and values. The number of keys that is requested is
/// adjusted after each page to approach this size.
const PAGE_TARGET_BYTES: usize = 2 << 20;
/// The maximum number of keys to request in one page. The limit applies even if the keys so far
/// were small, because later ones may be large and etcd holds a whole page in memory.
const PAGE_KEYS_MAX: usize = 2048;
/// How many times a request is sent before the import gives up. Each retry asks for fewer keys, so
/// that the last attempt asks for only one key.
const REQUEST_ATTEMPTS_MAX: u32 = 6;
/// The pause between two attempts.
const REQUEST_RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How many characters of an unexpected answer an error message shows.
const RESPONSE_EXCERPT_CHARS_MAX: usize = 200;
/// The workaround that error messages suggest if the gateway cannot be used.
const SNAPSHOT_WORKAROUND_HINT: &str = "Alternatively, save a snapshot of etcd, and load it with `kv restore`";

/// Why a request to etcd has failed.
enum RequestError {
    /// Another attempt may succeed.
    Transient(String),
    /// The answer is longer than [`ETCD_RESPONSE_BYTES_MAX`] bytes.
    TooLong,
    /// etcd refuses the request, with this message.
    Refused(String),
    /// The answer did not come from etcd's gateway. Holds the HTTP status and the start of the
    /// body.
    NotFromGateway(u16, String),
}

/// A client for one etcd member.
pub(super) struct EtcdClient {
    client: Client,
    /// The user to log in as. `None` if no user was given, or if etcd has authentication disabled.
    login: Option<EtcdCredentials>,
    token: Option<String>,
    /// How many keys the next page may have.
    page_key_limit: usize,
}

/// etcd's answer to a request that counts its keys.
pub(super) struct KeyCount {
    /// etcd's current revision, even if the keys were counted at an earlier revision.
    pub(super) current_revision: Revision,
    pub(super) keys: u64,
}

/// The keys that etcd has returned for one range request.
pub(super) struct EtcdPage {
    pub(super) records: Vec<Record>,
    /// Whether the range has more keys after `records`.
    pub(super) has_more: bool,
}

impl EtcdClient {
    /// Checks that etcd answers at the address of `--from-etcd`, and logs in if a user is given.
    pub(super) fn connect(task: &ImportArgs, timeout_ms: u32) -> Result<EtcdClient, ErrorExit> {
        let EtcdEndpoint { address, tls } = task.etcd_endpoint().map_err(Failure::Usage)?;
        let login = task.read_etcd_credentials().map_err(Failure::Usage)?;
        let client = Client::new(std::slice::from_ref(&address), timeout_ms, Credentials { token: None, tls });
        let mut etcd = EtcdClient { client, login, token: None, page_key_limit: 16 };
        let hint = if address.starts_with("https:") {
            "The options for etcd's TLS are --etcd-cacert, --etcd-cert and --etcd-key. Without TLS, begin the address \
             with http://"
        } else {
            "If etcd has TLS, give --etcd-cacert, and perhaps --etcd-cert and --etcd-key"
        };
        match etcd.send("GET", "/version", String::new()) {
            Ok(version) if version["etcdserver"].is_string() => {}
            Err(RequestError::Transient(why)) => {
                return Err(ErrorExit::new(1, format!("etcd at {address}: {why}. {hint}")));
            }
            Err(RequestError::NotFromGateway(400, text)) if text.contains("HTTPS") => {
                return Err(ErrorExit::new(
                    1,
                    format!("etcd at {address} answers {text:?} to a request for its version. {hint}"),
                ));
            }
            _ => {
                return Err(ErrorExit::new(
                    1,
                    format!("{address} is not an etcd server: it does not answer /version as etcd does"),
                ));
            }
        }
        etcd.log_in().map_err(|error| etcd.exit_for_request_error(error))?;
        Ok(etcd)
    }

    /// Whether etcd has asked for the given user's password.
    pub(super) fn needs_login(&self) -> bool {
        self.login.is_some()
    }

    /// Counts all keys in etcd at `revision`. Revision 0 means the current revision.
    pub(super) fn count_keys(&mut self, revision: Revision) -> Result<KeyCount, ErrorExit> {
        let body = json!({"key": "AA==", "range_end": "AA==", "count_only": true, "revision": revision.to_string()});
        let answer = self.post_with_retries("/v3/kv/range", |_| body.clone())?;
        let current_revision = parse_number(&answer["header"]["revision"]).filter(|current| *current > 0);
        let keys = parse_number(&answer["count"]).map(i64::unsigned_abs);
        let (current_revision, keys) = current_revision.zip(keys).ok_or_else(|| self.malformed_response_error())?;
        Ok(KeyCount { current_revision, keys })
    }

    /// Returns the first page of the keys in `range`, as they were at `revision`.
    pub(super) fn read_page(&mut self, range: &KeyRange, revision: Revision) -> Result<EtcdPage, ErrorExit> {
        self.request_page(range, revision, false)
    }

    /// Like [`EtcdClient::read_page`], but leaves out the values.
    pub(super) fn read_page_of_keys(&mut self, range: &KeyRange, revision: Revision) -> Result<EtcdPage, ErrorExit> {
        self.request_page(range, revision, true)
    }

    fn request_page(&mut self, range: &KeyRange, revision: Revision, keys_only: bool) -> Result<EtcdPage, ErrorExit> {
        let key = to_base64(&range.key);
        let end = to_base64(&range.end);
        let at = revision.to_string();
        let answer = self.post_with_retries(
            "/v3/kv/range",
            |limit| json!({"key": key, "range_end": end, "revision": at, "limit": limit, "keys_only": keys_only}),
        )?;
        let records: Vec<Record> =
            parse_json_array(&answer["kvs"], parse_record).ok_or_else(|| self.malformed_response_error())?;
        let has_more = answer["more"] == true;
        // Reject a page that makes no progress, or the import could request it forever.
        let advances = !(has_more && records.is_empty()) && records.iter().all(|record| range.contains(&record.key));
        if !advances || !records.is_sorted_by(|first, second| first.key < second.key) {
            return Err(self.malformed_response_error());
        }
        if let Some(bytes_each) = records.iter().map(Record::size).sum::<usize>().checked_div(records.len()) {
            self.page_key_limit = (PAGE_TARGET_BYTES / bytes_each).clamp(1, PAGE_KEYS_MAX.min(2 * self.page_key_limit));
        }
        Ok(EtcdPage { records, has_more })
    }

    /// Returns the IDs of all current leases.
    pub(super) fn leases(&mut self) -> Result<Vec<LeaseId>, ErrorExit> {
        let answer = self.post_with_retries("/v3/lease/leases", |_| json!({}))?;
        parse_json_array(&answer["leases"], |lease| parse_number(&lease["ID"]))
            .ok_or_else(|| self.malformed_response_error())
    }

    /// Returns the TTL with which a lease was granted, or `None` if the lease has ended.
    pub(super) fn granted_ttl(&mut self, lease: LeaseId) -> Result<Option<i64>, ErrorExit> {
        let answer = self.post_with_retries("/v3/lease/timetolive", |_| json!({"ID": lease.to_string()}))?;
        let ttl = parse_number(&answer["grantedTTL"]).ok_or_else(|| self.malformed_response_error())?;
        Ok((ttl > 0).then_some(ttl))
    }

    /// Returns etcd's users and roles. etcd's API does not reveal password hashes.
    pub(super) fn roles(&mut self) -> Result<Roles, ErrorExit> {
        let mut all = Roles::default();
        let text = |name: &Value| name.as_str().map(Arc::<str>::from);
        let role_list = self.post_with_retries("/v3/auth/role/list", |_| json!({}))?;
        for name in parse_json_array(&role_list["roles"], text).ok_or_else(|| self.malformed_response_error())? {
            let answer = self.post_with_retries("/v3/auth/role/get", |_| json!({"role": name}))?;
            let permissions =
                parse_json_array(&answer["perm"], parse_permission).ok_or_else(|| self.malformed_response_error())?;
            all.roles.push(role_from_etcd(&name, permissions.into_iter()));
        }
        let user_list = self.post_with_retries("/v3/auth/user/list", |_| json!({}))?;
        for name in parse_json_array(&user_list["users"], text).ok_or_else(|| self.malformed_response_error())? {
            let answer = self.post_with_retries("/v3/auth/user/get", |_| json!({"name": name}))?;
            let roles = parse_json_array(&answer["roles"], text).ok_or_else(|| self.malformed_response_error())?;
            all.holders.push(UserRolesAndPassword { name, roles, ..UserRolesAndPassword::default() });
        }
        Ok(all)
    }

    fn log_in(&mut self) -> Result<(), RequestError> {
        let Some(EtcdCredentials { name, password }) = &self.login else { return Ok(()) };
        let body = json!({"name": name, "password": password}).to_string();
        self.token = None;
        match self.send("POST", "/v3/auth/authenticate", body) {
            Ok(answer) => self.token = answer["token"].as_str().map(str::to_owned),
            Err(RequestError::Refused(why)) if why.ends_with("authentication is not enabled") => self.login = None,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Sends a request, and retries it after transient failures. `body` builds the request from the
    /// maximum number of keys in a page.
    fn post_with_retries(&mut self, path: &str, body: impl Fn(usize) -> Value) -> Result<Value, ErrorExit> {
        let mut attempt = 1;
        loop {
            let error = match self.send("POST", path, body(self.page_key_limit).to_string()) {
                // Require a header: an empty object would read as all zeros, meaning no keys or an
                // ended lease.
                Ok(answer) => {
                    return if answer["header"].is_object() {
                        Ok(answer)
                    } else {
                        Err(self.malformed_response_error())
                    };
                }
                Err(error) => error,
            };
            match error {
                _ if attempt == REQUEST_ATTEMPTS_MAX => return Err(self.exit_for_request_error(error)),
                RequestError::Refused(why)
                    if why.ends_with("invalid auth token") || why.ends_with("auth store is old") =>
                {
                    self.log_in().map_err(|error| self.exit_for_request_error(error))?;
                }
                RequestError::TooLong => {}
                RequestError::Transient(_) => std::thread::park_timeout(REQUEST_RETRY_PAUSE),
                RequestError::Refused(_) | RequestError::NotFromGateway(..) => {
                    return Err(self.exit_for_request_error(error));
                }
            }
            // Shrink the page, since it may have been too large to arrive before the timeout.
            self.page_key_limit = self.page_key_limit.div_ceil(8);
            attempt += 1;
        }
    }

    fn send(&self, method: &'static str, path: &str, body: String) -> Result<Value, RequestError> {
        let mut request = self.client.request(method, path, |_| true);
        request.body = body;
        request.headers.push(("content-type", "application/json".into()));
        request.headers.extend(self.token.iter().map(|token| ("authorization", token.clone())));
        let fetched = self.client.endpoints[0].fetch(&request, ETCD_RESPONSE_BYTES_MAX);
        let (status, bytes) =
            fetched.map_err(|failure| RequestError::Transient(ErrorExit::from(failure).why.unwrap_or_default()))?;
        let bytes = bytes.ok_or(RequestError::TooLong)?;
        let answer: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        // Every version of the gateway puts `code` and `message` in an error. The HTTP status
        // differs between versions, so it does not identify the error.
        match (answer["code"].as_u64(), answer["message"].as_str()) {
            _ if status == 200 && answer.is_object() => Ok(answer),
            // gRPC's DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED and UNAVAILABLE.
            (Some(4 | 8 | 14), Some(why)) => Err(RequestError::Transient(why.to_owned())),
            (Some(_), Some(why)) => Err(RequestError::Refused(why.to_owned())),
            _ => Err(RequestError::NotFromGateway(
                status,
                String::from_utf8_lossy(&bytes).trim().chars().take(RESPONSE_EXCERPT_CHARS_MAX).collect(),
            )),
        }
    }

    /// Converts a failed request into an exit status and a message with a remedy.
    fn exit_for_request_error(&self, error: RequestError) -> ErrorExit {
        let (status, what) = match error {
            RequestError::Refused(why) if why.ends_with("has been compacted") => {
                let remedy = "Stop the programs that compact etcd, such as Kubernetes' API servers, and import the current revision";
                (5, format!("has compacted the revision that is being copied. {remedy}"))
            }
            RequestError::Refused(why) if why.ends_with("user name is empty") => {
                (2, "has authentication enabled: give --etcd-user".into())
            }
            RequestError::Refused(why) if why.ends_with("permission denied") => (
                2,
                "does not let this user read all keys and leases: set --etcd-user to a user with the role root".into(),
            ),
            RequestError::Refused(why) => (2, format!("refuses: {why}")),
            RequestError::NotFromGateway(404, _) => {
                let remedy =
                    "Start etcd with --enable-grpc-gateway, which is off by default if etcd has a configuration file";
                (
                    1,
                    format!(
                        "has no JSON gateway under /v3: the gateway is off, or etcd is older than 3.4. {remedy}. {SNAPSHOT_WORKAROUND_HINT}"
                    ),
                )
            }
            RequestError::NotFromGateway(400, text) if text.starts_with("CommonName") => {
                let cause = "has authentication enabled, so its JSON gateway rejects certificates with a common name";
                (
                    2,
                    format!(
                        "{cause}. Give a certificate without a common name, and log in with --etcd-user. {SNAPSHOT_WORKAROUND_HINT}"
                    ),
                )
            }
            RequestError::NotFromGateway(status, text) => (1, format!("answers with status {status}: {text:?}")),
            RequestError::Transient(why)
                if why.starts_with("connection ") && !why.starts_with("connection refused") =>
            {
                let cause = "With TLS, the gateway connects to etcd with etcd's server certificate, so that certificate must also be valid for client authentication";
                (
                    1,
                    format!(
                        "is not reached by its own JSON gateway (the proxy in etcd that turns HTTP requests into gRPC calls): {why}. {cause}. {SNAPSHOT_WORKAROUND_HINT}"
                    ),
                )
            }
            RequestError::Transient(why) => (1, format!("is unavailable: {why}")),
            RequestError::TooLong => (
                2,
                format!(
                    "answers with more than {ETCD_RESPONSE_BYTES_MAX} bytes for a single key, or for its list of leases"
                ),
            ),
        };
        ErrorExit::new(status, format!("etcd at {} {what}", self.client.endpoints[0].address))
    }

    fn malformed_response_error(&self) -> ErrorExit {
        ErrorExit::new(1, format!("{} sent an answer that is not valid for etcd", self.client.endpoints[0].address))
    }
}

/// Parses a number from the gateway, which sends it as a string or a number, and omits it if it is
/// 0.
fn parse_number(field: &Value) -> Option<i64> {
    match field {
        Value::Null => Some(0),
        Value::String(text) => text.parse().ok(),
        other => other.as_i64(),
    }
}

fn parse_json_array<T>(field: &Value, element: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    if field.is_null() { Some(Vec::new()) } else { field.as_array()?.iter().map(element).collect() }
}

/// Parses a role's permission into its key range and etcd's number for the kind of access.
fn parse_permission(fields: &Value) -> Option<EtcdPermission> {
    let bytes = |name: &str| if fields[name].is_null() { Some(Vec::new()) } else { from_base64(&fields[name]) };
    let kind =
        ["READ", "WRITE", "READWRITE"].iter().position(|kind| *kind == fields["permType"].as_str().unwrap_or("READ"));
    let keys = KeyRange { key: bytes("key")?.into(), end: bytes("range_end")?.into() };
    Some(EtcdPermission { keys, kind: kind? as i32 })
}

fn parse_record(fields: &Value) -> Option<Record> {
    let version = parse_number(&fields["version"]).filter(|version| *version > 0)?;
    Some(Record {
        key: from_base64(&fields["key"])?.into(),
        value: if fields["value"].is_null() { Vec::new() } else { from_base64(&fields["value"])? }.into(),
        create_revision: parse_number(&fields["create_revision"])?,
        mod_revision: parse_number(&fields["mod_revision"])?,
        version,
        lease: parse_number(&fields["lease"])?,
        // The field `ver` is this store's own version counter for a key, and etcd does not send it.
        // Use etcd's count of writes to the key, because the same writes would have produced that
        // value here.
        ver: version.unsigned_abs(),
    })
}
