//! Conditional requests: `If-Match` and `If-None-Match` (RFC 9110, section 13).
//!
//! The entity tag of an entry is its version in quotes. A key without a value has no tag and counts
//! as absent.
//!
//! # How a write is atomic with its condition
//!
//! The state machine knows one condition: a write with a version is applied only if the key's
//! version is lower. So a conditional write reads the entry, checks the request's condition, and
//! writes with the entry's version plus one. Versions never decrease, so this write is applied only
//! if the key still has the version that was read. If the version has changed, the node checks the
//! condition again.
//!
//! A condition that the node does not support is refused with 400. Ignoring the condition would
//! apply the write unconditionally, while the client believes that the condition held.

use super::errors::{ErrorCode, HttpError};
use super::idempotency::{Answered, IdempotencyKey};
use super::request::{HttpRequest, UNSUPPORTED};
use super::response::entity_tag;
use super::service::Service;
use paxos_model::kv::{Entry, Put, VERSION_MAX, Written};
use tokio::time::Instant;

const IF_MATCH: &str = "if-match";
const IF_NONE_MATCH: &str = "if-none-match";

/// The entity tags that a header lists.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Tags {
    /// `*`: any entry that has a value.
    Any,
    /// Each tag with its quotes, and whether it is weak.
    Listed(Vec<(String, bool)>),
}

/// What a request demands of the present entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Conditions {
    matches: Option<Tags>,
    none_matches: Option<Tags>,
}

impl Tags {
    /// Parses the values of all headers of one name.
    fn parse(values: &[&str]) -> Option<Tags> {
        if values == ["*"] {
            return Some(Tags::Any);
        }
        let mut tags = Vec::new();
        for value in values {
            let mut rest = value.trim();
            while !rest.is_empty() {
                let (weak, quoted) = rest.strip_prefix("W/").map_or((false, rest), |quoted| (true, quoted));
                let (tag, after) = quoted.strip_prefix('"')?.split_once('"')?;
                tags.push((format!("\"{tag}\""), weak));
                rest = after.trim_start();
                if !rest.is_empty() {
                    rest = rest.strip_prefix(',')?.trim_start();
                }
            }
        }
        (!tags.is_empty()).then_some(Tags::Listed(tags))
    }

    /// Whether one of the tags is that of `entry`. A weak tag counts only if `weak` says so.
    fn include(&self, entry: &Entry, weak: bool) -> bool {
        let Some(present) = entity_tag(entry) else { return false };
        match self {
            Tags::Any => true,
            Tags::Listed(tags) => tags.iter().any(|(tag, is_weak)| *tag == present && (weak || !is_weak)),
        }
    }
}

impl Conditions {
    /// The conditions of a request; `None` if it has none.
    pub(super) fn of(request: &HttpRequest) -> Result<Option<Conditions>, HttpError> {
        if !request.has_special_headers {
            return Ok(None);
        }
        let tags = |name: &str| {
            let values: Result<Vec<&str>, _> =
                request.headers.get_all(name).iter().map(|value| value.to_str()).collect();
            match values.as_deref() {
                Ok([]) => Ok(None),
                Ok(values) => Tags::parse(values).map(Some).ok_or(()),
                Err(_) => Err(()),
            }
            .map_err(|()| {
                let message = format!("the header {name} must be * or a list of versions in quotes, as in \"5\"");
                HttpError::new(ErrorCode::BadHeader, message)
            })
        };
        let conditions = Conditions { matches: tags(IF_MATCH)?, none_matches: tags(IF_NONE_MATCH)? };
        Ok((conditions != Conditions::default()).then_some(conditions))
    }

    /// Whether `If-Match` holds for `entry`.
    pub(super) fn matches(&self, entry: &Entry) -> bool {
        self.matches.as_ref().is_none_or(|tags| tags.include(entry, false))
    }

    /// Whether `If-None-Match` holds for `entry`.
    pub(super) fn none_matches(&self, entry: &Entry) -> bool {
        self.none_matches.as_ref().is_none_or(|tags| !tags.include(entry, true))
    }
}

/// Refuses a write with a header that changes its meaning and is not supported. `conditions` says
/// whether the route takes `If-Match` and `If-None-Match`.
pub(super) fn refuse_unsupported(request: &HttpRequest, conditions: bool) -> Result<(), HttpError> {
    let is_refused = |name: &str| {
        let identity = || request.headers.get_all(name).iter().all(|value| value.as_bytes() == b"identity");
        name.starts_with("if-") && !(conditions && [IF_MATCH, IF_NONE_MATCH].contains(&name))
            || UNSUPPORTED.contains(&name) && !(name == "content-encoding" && identity())
    };
    match request.headers.keys().find(|name| is_refused(name.as_str())) {
        None => Ok(()),
        Some(name) => {
            let message = format!("the node does not support the header {name} here; the request was not carried out");
            Err(HttpError::new(ErrorCode::UnsupportedHeader, message))
        }
    }
}

impl Service {
    /// Writes `put` if `conditions` hold for the entry that it replaces.
    pub(super) async fn write_if(
        &self,
        request: &HttpRequest,
        conditions: &Conditions,
        once: Option<&IdempotencyKey>,
        put: &Put,
    ) -> Result<Answered, HttpError> {
        let unsupported = |message: &str| Err(HttpError::new(ErrorCode::UnsupportedHeader, message));
        if request.session()?.is_some() {
            return unsupported("a write in a session cannot have If-Match or If-None-Match: use ver");
        }
        loop {
            let (present, _) = self.entry(request, &put.key, false).await?;
            let next = present.ver + 1;
            let holds = conditions.matches(&present) && conditions.none_matches(&present);
            if !holds || next > VERSION_MAX || put.ver.is_some_and(|ver| ver < next) {
                // The first attempt of the same request may have changed the entry.
                if let Some(once) = once
                    && let Some(earlier) = self.earlier_answer(request, once, put).await?
                {
                    return Ok(earlier);
                }
                return if holds {
                    Ok(Answered::first(Written::Conflict(present)))
                } else {
                    Err(HttpError::condition_failed(entity_tag(&present)))
                };
            }
            if put.ver.is_some_and(|ver| ver > next) {
                return unsupported(
                    "with If-Match or If-None-Match, ver must be the version after the present one, or none",
                );
            }
            let answered = self.write(request, once, Put { ver: Some(next), ..put.clone() }).await?;
            if matches!(answered.written, Written::Applied(_)) {
                return Ok(answered);
            }
            if Instant::now() >= request.deadline {
                return Err(HttpError::read_failed("others wrote the key all the time"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(val: &str, ver: u64) -> Entry {
        Entry { key: "k".into(), val: val.into(), ver }
    }

    #[test]
    fn tags_are_compared_as_the_standard_says() {
        for (values, present, strong, weak) in [
            (&["*"][..], entry("v", 5), true, true),
            (&["*"], entry("", 5), false, false),
            (&["\"5\""], entry("v", 5), true, true),
            (&["\"5\""], entry("", 5), false, false),
            (&["\"4\" , W/\"5\""], entry("v", 5), false, true),
            (&["\"4\"", "\"5\""], entry("v", 5), true, true),
            (&["\"a, b\",\"6\""], entry("v", 5), false, false),
        ] {
            let tags = Tags::parse(values).expect("the header is well-formed");
            assert_eq!((tags.include(&present, false), tags.include(&present, true)), (strong, weak), "{values:?}");
        }
        for bad in [&["5"][..], &["\"5"], &["\"5\" \"6\""], &["*", "\"5\""], &["w/\"5\""], &[""], &["\"5\";"]] {
            assert_eq!(Tags::parse(bad), None, "{bad:?}");
        }
    }
}
