//! `/kvstore/`: keys and their entries.

use super::conditions::Conditions;
use super::connections::stopped;
use super::errors::{ErrorCode, HttpError};
use super::idempotency::{Answered, IdempotencyKey};
use super::request::HttpRequest;
use super::response::{self, HttpResponse, entity_tag, unexpected};
use super::rights::{Keys, Touched};
use super::service::Service;
use paxos_model::kv::{Answer, Command, Entry, Put, Query, Reply, Written};
use paxos_model::machine::StateMachine;
use paxos_model::replica::ballot::Slot;
use paxos_runtime::machine::Hosted;
use std::sync::Arc;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};
use warp::http::HeaderValue;

/// The number of keys that a listing collects before yielding to other tasks. This takes half a
/// millisecond, or longer if it skips many tombstones.
pub(super) const KEYS_PER_TURN: u64 = 10_000;

impl Service {
    /// `GET /kvstore/`: lists the keys in order. This handler builds the listing from a copy of the
    /// applied state. If the node loop built it, the loop's heartbeats would be delayed.
    pub(super) async fn list_keys(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&["prefix", "start", "limit", "consistency"])?;
        let text = |name| Ok::<Arc<str>, HttpError>(request.parameter(name)?.unwrap_or("").into());
        // The empty key is none that clients have.
        let (prefix, mut start) = (text("prefix")?, text("start")?.max("\0".into()));
        let mut left = request.number("limit")?.unwrap_or(u64::MAX);
        let confirmed = self.confirm(request, request.is_local()?).await?;
        // The permit is taken only now, so that no listing holds one while it waits for a quorum.
        let late = || HttpError::read_failed("other listings took all of its time");
        let permit = timeout_at(request.deadline, self.listings.acquire()).await.map_err(|_| late())?;
        let _permit = permit.expect("the semaphore is never closed");
        let machine = self.applied_state(request, confirmed).await?.machine;
        self.admit_by(request, &machine.permissions().1, Touched::Read(Keys::Beginning(prefix.to_string())))?;
        let mut body = vec![b'['];
        loop {
            let limit = left.min(KEYS_PER_TURN);
            let keys = match machine.query(&Query::Keys { prefix: prefix.clone(), start, limit }) {
                Answer::Keys(keys) => keys,
                other @ Answer::Entry(_) => return Err(unexpected(&other)),
            };
            for key in &keys {
                if body.len() > 1 {
                    body.push(b',');
                }
                serde_json::to_writer(&mut body, key).expect("every key can be written as JSON");
            }
            left -= keys.len() as u64;
            let Some(last) = keys.last().filter(|_| left > 0 && keys.len() as u64 == KEYS_PER_TURN) else { break };
            // The least key above `last`.
            start = format!("{last}\0").into();
            if Instant::now() > request.deadline {
                return Err(HttpError::read_failed("the listing was not made in time"));
            }
            yield_now().await;
        }
        body.push(b']');
        Ok(response::json_body(body))
    }

    /// `GET /kvstore/{key}`: the entry of a key. With `wait_ver_gt=N`, the handler waits until the
    /// key's version exceeds N or the deadline passes, and then returns the current entry.
    pub(super) async fn get(&self, request: &HttpRequest, rest: &str) -> Result<HttpResponse, HttpError> {
        let key = request.key(rest)?;
        request.allow_parameters(&["consistency", "wait_ver_gt"])?;
        let conditions = Conditions::of(request)?;
        let above = request.number("wait_ver_gt")?;
        // The watch begins before the first read, so that no change is missed in between.
        let watch = above.map(|above| (above, self.watches.watch(&key)));
        let mut permissions = self.node.permissions();
        let before = permissions.borrow_and_update().clone();
        let (mut entry, mut applied) = self.entry(request, &key, request.is_local()?).await?;
        let users = match before.filter(|_| matches!(permissions.has_changed(), Ok(false))) {
            Some((_, users)) => users,
            None => {
                let state = self.applied_state(request, applied).await?;
                (entry, applied) = (state.machine.get(&key), state.applied);
                state.machine.permissions().1
            }
        };
        self.admit_by(request, &users, Touched::Read(Keys::One(key.clone())))?;
        if let Some((above, mut watch)) = watch {
            let mut stop = self.stop.clone();
            while entry.ver <= above {
                tokio::select! {
                    changed = timeout_at(request.deadline, watch.changed_since(applied)) => match changed {
                        Ok(later) => (applied, entry) = later,
                        Err(_) => break,
                    },
                    () = stopped(&mut stop) => {
                        return Err(HttpError::new(ErrorCode::Stopping, "the node stops; ask another"));
                    }
                }
            }
            self.admit_again(request, Touched::Read(Keys::One(key))).await?;
        }
        match conditions {
            Some(conditions) if !conditions.matches(&entry) => Err(HttpError::condition_failed(entity_tag(&entry))),
            Some(conditions) if !conditions.none_matches(&entry) => Ok(response::not_modified(&entry)),
            _ => Ok(response::entry_of(200, &entry)),
        }
    }

    /// Reads one entry. Returns it with the slot below which everything was applied by then.
    pub(super) async fn entry(
        &self,
        request: &HttpRequest,
        key: &Arc<str>,
        local: bool,
    ) -> Result<(Entry, Slot), HttpError> {
        match self.read(request, Query::Get(key.clone()), local).await? {
            (Answer::Entry(entry), applied) => Ok((entry, applied)),
            (other @ Answer::Keys(_), _) => Err(unexpected(&other)),
        }
    }

    /// `PUT` or `POST /kvstore/{key}`: writes an entry.
    pub(super) async fn put(&self, request: &HttpRequest, rest: &str) -> Result<HttpResponse, HttpError> {
        let key = request.key(rest)?;
        request.allow_parameters(&[])?;
        let body = request.put_body(&key)?;
        self.answer_write(request, Put { key, val: body.val, ver: body.ver }).await
    }

    /// `DELETE /kvstore/{key}`: writes the empty value, which stands for a deleted key.
    pub(super) async fn delete(&self, request: &HttpRequest, rest: &str) -> Result<HttpResponse, HttpError> {
        let key = request.key(rest)?;
        request.allow_parameters(&["ver"])?;
        // Some client libraries cannot send a request without a body.
        if ![&b""[..], b"null", b"{}"].contains(&request.body()?.trim_ascii()) {
            return Err(HttpError::new(
                ErrorCode::BadBody,
                "the body of a DELETE has no meaning: the version goes after the path, as ?ver=",
            ));
        }
        let ver = request.version()?;
        self.answer_write(request, Put { key, val: "".into(), ver }).await
    }

    /// Writes one entry, and answers once this node has applied the write: 200 with the new entry,
    /// or 409 with the present one if its version forbids the write.
    async fn answer_write(&self, request: &HttpRequest, put: Put) -> Result<HttpResponse, HttpError> {
        let once = IdempotencyKey::of(request, &put)?;
        let answered = match Conditions::of(request)? {
            None => self.write(request, once.as_ref(), put).await?,
            Some(conditions) => self.write_if(request, &conditions, once.as_ref(), &put).await?,
        };
        let mut response = match &answered.written {
            Written::Applied(entry) => response::entry_of(200, entry),
            Written::Conflict(entry) => response::entry_of(409, entry),
        };
        if answered.repeated {
            response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
        }
        Ok(response)
    }

    /// Writes one entry, with its idempotency key if it has one.
    pub(super) async fn write(
        &self,
        request: &HttpRequest,
        once: Option<&IdempotencyKey>,
        put: Put,
    ) -> Result<Answered, HttpError> {
        if let Some(once) = once {
            return self.write_once(request, once, put).await;
        }
        match self.apply(request, Command::Write { puts: vec![put], atomic: false }).await? {
            Reply::Written(mut written) if written.len() == 1 => Ok(Answered::first(written.remove(0))),
            other => Err(unexpected(&other)),
        }
    }
}
