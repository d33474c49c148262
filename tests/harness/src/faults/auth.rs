//! Turns on authentication in a cluster of real nodes.

use super::request::{Attempt, HttpRequest, Sender};
use crate::programs::text;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Makes an administrator at node 0, whose configuration is `config`, and waits until every node
/// demands a token. Returns the token.
pub(crate) fn enable_auth(
    node: &Path,
    config: &Path,
    http_addresses: &[SocketAddr],
    end: Instant,
) -> Result<String, String> {
    let made = Command::new(node).arg("token").arg(config).arg("0").output().map_err(|error| error.to_string())?;
    if !made.status.success() {
        return Err(format!("`node token` says: {}", text(&made.stderr)));
    }
    let anonymous = Sender::default();
    for store in http_addresses {
        while !matches!(
            anonymous.send(*store, HttpRequest::new("GET", "/kvstore/k", ""), &[], 1000),
            Attempt::Answer(401, _)
        ) {
            if Instant::now() > end {
                return Err("the first token does not take effect".into());
            }
            std::thread::park_timeout(Duration::from_millis(50));
        }
    }
    Ok(text(&made.stdout).trim().to_owned())
}
