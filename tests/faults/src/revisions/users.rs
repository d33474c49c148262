//! A client that creates one user after the other, lets the other clients act as that user, and
//! removes the user's permission meanwhile. A permission is never restored, because a request to
//! restore it could be applied late.

use super::PREFIX;
use super::client::Client;
use crate::request::{Attempt, HttpRequest, Sender};
use paxos_harness::checker::revisions::history::{DenialPeriod, NEVER, User};
use paxos_harness::programs::text;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub(super) struct Guest {
    pub(super) user: User,
    pub(super) sender: Sender,
    /// False from before the first request that removes the permission.
    pub(super) is_allowed: AtomicBool,
}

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

/// The answer to a change of a user, if that is done.
fn change(client: &mut Client<'_>, method: &str, user: User, body: &str) -> Option<Value> {
    let load = client.workload.load;
    let to = load.http_addresses[load.any(&mut client.random)];
    let path = format!("/users/guest-{user}");
    match client.sender.send(to, HttpRequest::new(method, &path, body), &[], 1000) {
        Attempt::Answer(200, answer) if answer["pending"] != true => Some(answer),
        _ => {
            client.workload.pause(50);
            None
        }
    }
}

pub(super) fn run(mut client: Client<'_>) {
    let workload = client.workload;
    let permissions = |permission: &str| json!({ "rights": [permission] }).to_string();
    for user in (0..).take_while(|_| !workload.is_stopped()) {
        let made = change(&mut client, "PUT", user, &permissions(&format!("write:{PREFIX}")));
        let Some(token) = made.as_ref().and_then(|made| made["token"].as_str()) else { continue };
        let guest = Arc::new(Guest { user, sender: Sender::with_token(Some(token)), is_allowed: true.into() });
        *workload.guest() = Some(guest.clone());
        workload.pause(client.random.within(300..1500));
        guest.is_allowed.store(false, Ordering::SeqCst);
        let mut is_removed = client.random.percent(50) && change(&mut client, "DELETE", user, "").is_some();
        while !is_removed && !workload.is_stopped() {
            is_removed = change(&mut client, "PUT", user, &permissions("write:other/")).is_some();
        }
        if is_removed {
            workload.history().denial_periods.push(DenialPeriod { user, from: workload.load.now(), until: NEVER });
        }
        workload.pause(client.random.within(200..700));
        // The number of users is limited.
        change(&mut client, "DELETE", user, "");
    }
}
