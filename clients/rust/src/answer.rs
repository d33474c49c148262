//! Classifies a response: done, refused, or outcome unknown.
//!
//! The HTTP status alone proves nothing. A proxy, a load balancer or a login page between the
//! client and the node can also answer 200, 409, 503 or 413, even after the node has carried out
//! the request. So a response is trusted only if its body has the form that a node sends. Any other
//! response leaves the outcome unknown.

use serde_json::Value;

/// Why a request did not succeed.
#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// The request was certainly not carried out. Another node, or a later attempt, may succeed.
    Refused(String),
    /// The request was certainly not carried out, and no other node would carry it out either.
    Declined(String),
    /// The request is invalid, so retrying it cannot help.
    Usage(String),
    /// The write was rejected because of the key's version. Holds the key's current entry.
    Conflict(Value),
    /// The outcome is unknown: the request was carried out once or not at all.
    Unknown(String),
    /// The write's session has ended. An earlier attempt may have been applied, but no further
    /// attempt will be.
    SessionLost(String),
}

impl Failure {
    /// Combines this failure with the outcome of another attempt of the same write. If that outcome
    /// is unknown, pass the reason in `unknown`. With `None`, the failure is returned unchanged.
    ///
    /// If a reason is given, a refusal becomes `Unknown`, because the other attempt may still have
    /// been carried out. A conflict stays a conflict, because the cluster gives every attempt of a
    /// write within one session the same result.
    pub fn after_unknown(self, unknown: Option<&str>) -> Failure {
        let Some(unknown) = unknown else { return self };
        match self {
            Failure::Refused(why) | Failure::Declined(why) | Failure::Usage(why) => {
                Failure::Unknown(format!("{unknown}; another attempt was refused: {why}"))
            }
            other @ (Failure::Conflict(_) | Failure::Unknown(_) | Failure::SessionLost(_)) => other,
        }
    }

    /// Turns an unknown outcome into a refusal. Use it for requests that never change a key, such
    /// as reads.
    pub fn without_effect(self) -> Failure {
        match self {
            Failure::Unknown(why) | Failure::SessionLost(why) => Failure::Refused(why),
            other @ (Failure::Refused(_) | Failure::Declined(_) | Failure::Usage(_) | Failure::Conflict(_)) => other,
        }
    }
}

/// The maximum number of characters that an error message quotes from a response that is not from a
/// node.
const EXCERPT_CHARS_MAX: usize = 200;

/// Returns `body` if the answer shows that a node carried out the request, and otherwise the kind
/// of failure. `expected` tests whether a body has the form that a node sends for this request with
/// status 200.
pub fn interpret(status: u16, body: Value, expected: fn(&Value) -> bool) -> Result<Value, Failure> {
    match status {
        200 if expected(&body) => return Ok(body),
        409 if is_entry(&body) => return Err(Failure::Conflict(body)),
        _ => {}
    }
    let Some(why) = own_error(&body) else { return Err(Failure::Unknown(describe_foreign_response(status, &body))) };
    let why = why.to_owned();
    // An unknown user and an unknown path have the same error code, which is part of the released
    // API. Only the error text distinguishes them.
    if status == 404 && why.starts_with("there is no user") {
        return Err(Failure::Declined(why));
    }
    // Another node may know the path.
    if status == 404 && body["code"] == "not_found" {
        let cause = if why.starts_with("this port") { "" } else { ", since this node runs another version" };
        return Err(Failure::Refused(format!("{why}{cause}")));
    }
    if body["code"] == "wrong_address" {
        return Err(Failure::Declined(why));
    }
    Err(match status {
        // 408: the request arrived too slowly. 429: there were too many. Either may succeed later.
        503 | 408 | 429 => Failure::Refused(why),
        400..=499 => Failure::Usage(why),
        504 if body["code"] == "session_lost" => Failure::SessionLost(why),
        504 => Failure::Unknown(why),
        _ => Failure::Unknown(format!("status {status}: {why}")),
    })
}

/// Returns the error text if `body` has the form of a node's error response:
/// `{"error": TEXT, "code": WORD}`.
pub fn own_error(body: &Value) -> Option<&str> {
    if body["code"].is_string() { body["error"].as_str() } else { None }
}

/// Builds the error message for a response that is not from a node. It quotes the start of the
/// body.
fn describe_foreign_response(status: u16, body: &Value) -> String {
    let text = body.as_str().map_or_else(|| body.to_string(), str::to_owned);
    let single_line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let excerpt: String = single_line.chars().take(EXCERPT_CHARS_MAX).collect();
    format!("a proxy or other intermediary, not the node, answered with status {status}: {excerpt:?}")
}

/// Returns whether `body` is a key's entry. In the response to a write, a value that is not text is
/// in the field `val_base64` instead of `val`.
pub fn is_entry(body: &Value) -> bool {
    body["key"].is_string() && (body["val"].is_string() || body["val_base64"].is_string()) && body["ver"].is_u64()
}

/// Returns whether `body` is a list of keys.
pub fn is_listing(body: &Value) -> bool {
    body.as_array().is_some_and(|keys| keys.iter().all(Value::is_string))
}

/// Returns whether `body` contains a session ID.
pub fn is_session(body: &Value) -> bool {
    body["session"].is_string()
}

/// Returns whether `body` is the response to a request that restores part of a backup.
pub fn is_restored(body: &Value) -> bool {
    body["restored"].is_u64() && body["present"].is_u64() || body["floor"].is_u64()
}

/// Returns whether `body` is a node's status.
pub fn is_status(body: &Value) -> bool {
    body["node"].is_u64() && body["role"].is_string()
}

/// Returns whether `body` reports that the node is ready.
pub fn is_ready(body: &Value) -> bool {
    body["ready"] == true
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_status_is_trusted_only_if_the_body_comes_from_a_node() {
        let coded = json!({"error": "x", "code": "busy"});
        for (status, body, expected) in [
            (503, &coded, "refused"),
            (408, &coded, "refused"),
            (429, &coded, "refused"),
            (503, &json!({"error": "x", "code": "wrong_address"}), "declined"),
            (400, &coded, "usage"),
            (413, &coded, "usage"),
            (404, &coded, "usage"),
            (404, &json!({"error": "x", "code": "not_found"}), "refused"),
            (504, &coded, "unknown"),
            (504, &json!({"error": "x", "code": "session_lost"}), "lost"),
            (500, &coded, "unknown"),
            (502, &coded, "unknown"),
            (409, &json!({"key": "k", "val": "", "ver": 1}), "conflict"),
            (200, &json!({"key": "k", "val": "", "ver": 1}), "done"),
            // Responses from proxies and other intermediaries.
            (200, &json!("<html>"), "unknown"),
            (200, &json!({}), "unknown"),
            (302, &json!(""), "unknown"),
            (404, &json!("<html>"), "unknown"),
            (408, &json!("<html>"), "unknown"),
            (409, &json!("<html>"), "unknown"),
            (413, &json!("<html>"), "unknown"),
            (429, &json!("slow down"), "unknown"),
            (503, &json!("upstream connect error"), "unknown"),
            (503, &json!({"error": "Service Unavailable"}), "unknown"),
            (503, &json!({"message": "no healthy upstream"}), "unknown"),
            (503, &json!({"status": 503, "error": "Service Unavailable", "path": "/"}), "unknown"),
            (503, &json!({"code": 503, "error": "Service Unavailable"}), "unknown"),
            (503, &json!({"error": {"code": 503}}), "unknown"),
        ] {
            let found = match interpret(status, body.clone(), is_entry) {
                Ok(_) => "done",
                Err(Failure::Refused(_)) => "refused",
                Err(Failure::Declined(_)) => "declined",
                Err(Failure::Usage(_)) => "usage",
                Err(Failure::Conflict(_)) => "conflict",
                Err(Failure::Unknown(_)) => "unknown",
                Err(Failure::SessionLost(_)) => "lost",
            };
            assert_eq!(found, expected, "{status} {body}");
        }
    }
}
