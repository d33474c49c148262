//! A client that creates one user after the other, lets the other clients act as that user, and
//! removes the user's permission meanwhile. A permission is never restored, because a request to
//! restore it could be applied late.

use super::PREFIX;
use super::client::Client;
use crate::checker::revisions::history::{DenialPeriod, NEVER, User};
use crate::workload::grpc::{Call, prefix_end};
use crate::workload::http::{Attempt, HttpRequest, Sender};
use crate::workload::protobuf::{Message, message};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The value of `permType` that allows reads and writes.
const READ_WRITE: i64 = 2;

pub(super) struct Guest {
    pub(super) user: User,
    pub(super) sender: Sender,
    /// False from before the first request that removes the permission.
    pub(super) is_allowed: AtomicBool,
}

pub(super) async fn run(mut client: Client<'_>) {
    let workload = client.workload;
    for user in (0..).take_while(|_| !workload.is_stopped()) {
        let name = format!("guest-{user}");
        let has_role = client.random.percent(workload.load.grpc_percent);
        let token = if has_role { add_with_role(&mut client, &name).await } else { add(&mut client, &name).await };
        let Some(token) = token else { continue };
        let guest = Arc::new(Guest { user, sender: Sender::with_token(Some(&token)), is_allowed: true.into() });
        *workload.guest() = Some(guest.clone());
        workload.pause(client.random.within(300..1500)).await;
        guest.is_allowed.store(false, Ordering::SeqCst);
        let mut is_removed = if has_role {
            revoke_by_etcd_api(&mut client, &name).await
        } else {
            client.random.percent(50) && change(&mut client, "DELETE", &name, "").await.is_some()
        };
        while !is_removed && !workload.is_stopped() {
            // Setting a user's own permissions would leave its role as it is.
            let (method, body) = if has_role { ("DELETE", String::new()) } else { ("PUT", rights("write:other/")) };
            is_removed = change(&mut client, method, &name, &body).await.is_some();
        }
        if is_removed {
            workload.history().denial_periods.push(DenialPeriod { user, from: workload.load.now(), until: NEVER });
        }
        workload.pause(client.random.within(200..700)).await;
        // The number of users is limited.
        change(&mut client, "DELETE", &name, "").await;
    }
}

fn rights(permission: &str) -> String {
    json!({ "rights": [permission] }).to_string()
}

/// Adds a user with a permission of its own, and returns its token.
async fn add(client: &mut Client<'_>, name: &str) -> Option<String> {
    let added = change(client, "PUT", name, &rights(&format!("write:{PREFIX}"))).await?;
    added["token"].as_str().map(str::to_owned)
}

/// Changes a user through the native API. Returns the answer if the change is done.
async fn change(client: &mut Client<'_>, method: &str, name: &str, body: &str) -> Option<Value> {
    let load = client.workload.load;
    let to = load.http_addresses[load.any(&mut client.random)];
    let path = format!("/users/{name}");
    match client.sender.send(to, HttpRequest::new(method, &path, body), &[], 1000).await {
        Attempt::Answer(200, answer) if answer["pending"] != true => Some(answer),
        _ => {
            client.workload.pause(50).await;
            None
        }
    }
}

/// Adds a user with a password and a role of the same name, and returns the token of a login.
async fn add_with_role(client: &mut Client<'_>, name: &str) -> Option<String> {
    let named = || message().with(1, name);
    let permission = message().with_number(1, READ_WRITE).with(2, PREFIX).with(3, prefix_end(PREFIX));
    call_auth(client, "RoleAdd", named()).await?;
    call_auth(client, "RoleGrantPermission", named().with(2, permission)).await?;
    call_auth(client, "UserAdd", named().with(2, "secret")).await?;
    call_auth(client, "UserGrantRole", named().with(2, name)).await?;
    Some(call_auth(client, "Authenticate", named().with(2, "secret")).await?.text(2))
}

/// Tries one of the ways in which a user with a role loses its access. Returns whether it is done.
async fn revoke_by_etcd_api(client: &mut Client<'_>, name: &str) -> bool {
    let named = message().with(1, name);
    let (method, request) = match client.random.below(5) {
        0 => ("RoleRevokePermission", named.with(2, PREFIX).with(3, prefix_end(PREFIX))),
        1 => ("UserRevokeRole", named.with(2, name)),
        2 => ("RoleDelete", named),
        3 => ("UserChangePassword", named.with(2, "another")),
        _ => ("UserDelete", named),
    };
    call_auth(client, method, request).await.is_some()
}

async fn call_auth(client: &mut Client<'_>, method: &str, request: Message) -> Option<Message> {
    let load = client.workload.load;
    let to = load.http_addresses[load.any(&mut client.random)];
    let path = format!("/etcdserverpb.Auth/{method}");
    let call = Call { to, path: &path, token: client.sender.token(), timeout: Duration::from_secs(2) };
    let answer = client.grpc.unary(call, request).await.ok();
    if answer.is_none() {
        client.workload.pause(50).await;
    }
    answer
}
