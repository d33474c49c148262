//! Conditional requests: `If-Match` and `If-None-Match` (RFC 9110, section 13).
//!
//! The entity tag of an entry is its version in quotes. A key without a value has no tag and counts
//! as absent.
//!
//! A condition that the node does not support is refused with 400. Ignoring the condition would
//! apply the write unconditionally, while the client believes that the condition held.

use super::errors::{ErrorCode, HttpError};
use super::request::{HttpRequest, UNSUPPORTED_HEADERS};
use crate::service::VersionCondition;
use paxos_store::Versions;
use warp::http::HeaderValue;

const IF_MATCH: &str = "if-match";
const IF_NONE_MATCH: &str = "if-none-match";

/// Parses the `values` of all `If-Match` headers, or of all `If-None-Match` headers, into a set of
/// versions. Entity tags that are not a version number are ignored. Weak tags (`W/"5"`) are ignored
/// unless `weak` is true. Returns `None` if the syntax is invalid.
fn parse_entity_tags(values: &[&str], weak: bool) -> Option<Versions> {
    if values == ["*"] {
        return Some(Versions::Any);
    }
    let mut tags = Vec::new();
    for value in values {
        let mut rest = value.trim();
        while !rest.is_empty() {
            let (is_weak, quoted) = rest.strip_prefix("W/").map_or((false, rest), |quoted| (true, quoted));
            let (tag, after) = quoted.strip_prefix('"')?.split_once('"')?;
            tags.push(tag.parse().ok().filter(|ver: &u64| ver.to_string() == tag && (weak || !is_weak)));
            rest = after.trim_start();
            if !rest.is_empty() {
                rest = rest.strip_prefix(',')?.trim_start();
            }
        }
    }
    (!tags.is_empty()).then(|| Versions::Listed(tags.into_iter().flatten().collect()))
}

/// Parses the condition of a request. Returns `None` if it has none.
pub(super) fn parse_condition(request: &HttpRequest) -> Result<Option<VersionCondition>, HttpError> {
    if !request.has_special_headers {
        return Ok(None);
    }
    let versions = |name: &str, weak| {
        let values: Option<Vec<&str>> = request.headers.get_all(name).iter().map(|value| value.to_str().ok()).collect();
        if values.as_ref().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        values.and_then(|values| parse_entity_tags(&values, weak)).map(Some).ok_or_else(|| {
            let message = format!("the header {name} must be * or a list of versions in quotes, as in \"5\"");
            HttpError::new(ErrorCode::BadHeader, message)
        })
    };
    let condition = VersionCondition { one_of: versions(IF_MATCH, false)?, none_of: versions(IF_NONE_MATCH, true)? };
    Ok((condition != VersionCondition::default()).then_some(condition))
}

/// Returns the raw values of `If-Match` and then `If-None-Match`. The order must not change: these
/// values go into the checksum that is stored with an idempotency key, and a retry must produce the
/// same checksum.
pub(super) fn raw_header_values(request: &HttpRequest) -> Vec<&[u8]> {
    let values = [IF_MATCH, IF_NONE_MATCH].into_iter().flat_map(|name| request.headers.get_all(name));
    values.map(HeaderValue::as_bytes).collect()
}

/// Refuses a write with an unsupported header that would change its meaning. `supports_conditions`
/// says whether the route supports `If-Match` and `If-None-Match`.
pub(super) fn refuse_unsupported_headers(request: &HttpRequest, supports_conditions: bool) -> Result<(), HttpError> {
    let is_refused = |name: &str| {
        let identity = || request.headers.get_all(name).iter().all(|value| value.as_bytes() == b"identity");
        name.starts_with("if-") && !(supports_conditions && [IF_MATCH, IF_NONE_MATCH].contains(&name))
            || UNSUPPORTED_HEADERS.contains(&name) && !(name == "content-encoding" && identity())
    };
    match request.headers.keys().find(|name| is_refused(name.as_str())) {
        None => Ok(()),
        Some(name) => {
            let message = format!(
                "the node does not support the header {name} for this kind of request; the request was not carried out"
            );
            Err(HttpError::new(ErrorCode::UnsupportedHeader, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_store::Record;

    fn entry(val: &str, ver: u64) -> Record {
        Record { key: "k".into(), value: val.into(), ver, ..Record::default() }
    }

    #[test]
    fn entity_tags_are_compared_as_rfc_9110_specifies() {
        for (values, present, strong, weak) in [
            (&["*"][..], entry("v", 5), true, true),
            (&["*"], entry("", 5), false, false),
            (&["\"5\""], entry("v", 5), true, true),
            (&["\"5\""], entry("", 5), false, false),
            (&["\"05\", \"+5\""], entry("v", 5), false, false),
            (&["\"4\" , W/\"5\""], entry("v", 5), false, true),
            (&["\"4\"", "\"5\""], entry("v", 5), true, true),
            (&["\"a, b\",\"6\""], entry("v", 5), false, false),
        ] {
            let include = |weak| parse_entity_tags(values, weak).expect("the header is well-formed").include(&present);
            assert_eq!((include(false), include(true)), (strong, weak), "{values:?}");
        }
        for bad in [&["5"][..], &["\"5"], &["\"5\" \"6\""], &["*", "\"5\""], &["w/\"5\""], &[""], &["\"5\";"]] {
            assert_eq!(parse_entity_tags(bad, true), None, "{bad:?}");
        }
    }
}
