//! Classifies a response: done, refused, or outcome unknown.
//!
//! A status alone proves nothing. A proxy, a balancer or a login page between a client and the node
//! also answers 200, 409, 503 or 413, even after the node has carried out the request. So an answer
//! counts only if its body is one that a node sends. Any other leaves the outcome unknown.

use serde_json::Value;

/// Why a request did not succeed.
#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// Certainly not done.
    Refused(String),
    /// Certainly not done, and no other node would do it.
    Declined(String),
    /// The request is malformed, so sending it again is of no use.
    Usage(String),
    /// The version forbids the write. The value is the present entry.
    Conflict(Value),
    /// Nobody knows whether it was done. It was done once or not at all.
    Unknown(String),
    /// The write's session has ended. The write may have been done before, but will not be now.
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

    /// Turns an unknown outcome into a refusal, for a request that changes no key in any case.
    pub fn without_effect(self) -> Failure {
        match self {
            Failure::Unknown(why) | Failure::SessionLost(why) => Failure::Refused(why),
            other @ (Failure::Refused(_) | Failure::Declined(_) | Failure::Usage(_) | Failure::Conflict(_)) => other,
        }
    }
}

/// Characters of a foreign answer that a message shows.
const SHOWN: usize = 200;

/// Returns `body` if the answer shows that a node carried out the request, and otherwise the kind
/// of failure. `expected` tests whether a body has the form that a node sends for this request with
/// status 200.
pub fn judge(status: u16, body: Value, expected: fn(&Value) -> bool) -> Result<Value, Failure> {
    match status {
        200 if expected(&body) => return Ok(body),
        409 if is_entry(&body) => return Err(Failure::Conflict(body)),
        _ => {}
    }
    let Some(why) = own_error(&body) else { return Err(Failure::Unknown(foreign(status, &body))) };
    let why = why.to_owned();
    // The released code for an unknown user is that for an unknown path, so only the text tells.
    if status == 404 && why.starts_with("there is no user") {
        return Err(Failure::Declined(why));
    }
    // Another node may know the path.
    if status == 404 && body.get("code").is_none_or(|code| code == "not_found") {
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
        // Nodes of the first release send no code.
        504 if body["code"] == "session_lost" || why.contains("session is not open") => Failure::SessionLost(why),
        504 => Failure::Unknown(why),
        _ => Failure::Unknown(format!("status {status}: {why}")),
    })
}

/// Returns the error text if `body` has the form of a node's error response:
/// `{"error": TEXT, "code": WORD}`. Nodes of the first release send only the `error` field.
pub fn own_error(body: &Value) -> Option<&str> {
    let fields = body.as_object()?;
    let is_own = fields.get("code").map_or(fields.len() == 1, Value::is_string);
    fields.get("error")?.as_str().filter(|_| is_own)
}

/// Says that an answer is not from a node, and shows its beginning.
fn foreign(status: u16, body: &Value) -> String {
    let text = body.as_str().map_or_else(|| body.to_string(), str::to_owned);
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let shown: String = words.chars().take(SHOWN).collect();
    format!("something between here and the node answered with status {status}: {shown:?}")
}

/// Whether a body is the entry of a key. The answer to a write has a value that is not text in
/// `val_base64`.
pub fn is_entry(body: &Value) -> bool {
    body["key"].is_string() && (body["val"].is_string() || body["val_base64"].is_string()) && body["ver"].is_u64()
}

/// Whether a body is a list of keys.
pub fn is_listing(body: &Value) -> bool {
    body.as_array().is_some_and(|keys| keys.iter().all(Value::is_string))
}

/// Whether a body names a session.
pub fn is_session(body: &Value) -> bool {
    body["session"].is_string()
}

/// Whether a body says what became of a part of a backup.
pub fn is_restored(body: &Value) -> bool {
    body["restored"].is_u64() && body["present"].is_u64() || body["floor"].is_u64()
}

/// Whether a body is the status of a node.
pub fn is_status(body: &Value) -> bool {
    body["node"].is_u64() && body["role"].is_string()
}

/// Whether a body says that a node is ready.
pub fn is_ready(body: &Value) -> bool {
    body["ready"] == true
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_status_counts_only_with_a_body_that_a_node_sends() {
        let error = json!({"error": "x"});
        let coded = json!({"error": "x", "code": "busy"});
        for (status, body, expected) in [
            (503, &error, "refused"),
            (503, &coded, "refused"),
            (408, &error, "refused"),
            (429, &coded, "refused"),
            (503, &json!({"error": "x", "code": "wrong_address"}), "declined"),
            (400, &error, "usage"),
            (413, &coded, "usage"),
            (404, &coded, "usage"),
            (404, &error, "refused"),
            (504, &error, "unknown"),
            (504, &json!({"error": "x", "code": "session_lost"}), "lost"),
            (500, &error, "unknown"),
            (502, &error, "unknown"),
            (409, &json!({"key": "k", "val": "", "ver": 1}), "conflict"),
            (200, &json!({"key": "k", "val": "", "ver": 1}), "done"),
            // What others send in a node's name.
            (200, &json!("<html>"), "unknown"),
            (200, &json!({}), "unknown"),
            (302, &json!(""), "unknown"),
            (404, &json!("<html>"), "unknown"),
            (408, &json!("<html>"), "unknown"),
            (409, &json!("<html>"), "unknown"),
            (413, &json!("<html>"), "unknown"),
            (429, &json!("slow down"), "unknown"),
            (503, &json!("upstream connect error"), "unknown"),
            (503, &json!({"message": "no healthy upstream"}), "unknown"),
            (503, &json!({"status": 503, "error": "Service Unavailable", "path": "/"}), "unknown"),
            (503, &json!({"code": 503, "error": "Service Unavailable"}), "unknown"),
            (503, &json!({"error": {"code": 503}}), "unknown"),
        ] {
            let found = match judge(status, body.clone(), is_entry) {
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
