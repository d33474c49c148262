//! The callers of generated requests, and what each may do. Their permissions never change:
//! `clients/permissions.rs` tests changes.

use super::generator::draw_keys;
use super::keyspace::{PREFIXES, end_of};
use crate::simulator::clients::Client;
use crate::simulator::operator::Operator;
use crate::workload::http::{Attempt, HttpRequest, Sender};
use crate::workload::protobuf::message;
use paxos_store::{Bytes, KeyRange};
use serde_json::json;
use std::fmt;
use std::time::Duration;

const PASSWORD: &str = "generated";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

#[derive(Debug)]
pub(super) enum Rights {
    /// Also everybody in a cluster without users.
    Admin,
    /// The grants of a user's roles in etcd's API.
    Roles(Vec<(Access, KeyRange)>),
    /// The permissions of a user with a token.
    Prefixes(Vec<(Access, &'static str)>),
    /// A caller without credentials.
    Stranger,
}

pub(super) struct User {
    pub(super) rights: Rights,
    token: Option<String>,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rights.fmt(f)
    }
}

impl User {
    pub(super) fn sender(&self) -> Sender {
        Sender::with_token(self.token.as_deref())
    }

    pub(super) fn may(&self, wanted: Access, keys: &KeyRange) -> bool {
        let ends_by = |end: &Option<Bytes>| end.is_none() || end_of(keys).is_some() && end_of(keys) <= *end;
        match &self.rights {
            Rights::Admin => true,
            Rights::Stranger => false,
            Rights::Prefixes(all) => all.iter().any(|(access, prefix)| {
                let range = KeyRange::prefix(prefix.as_bytes());
                (*access == wanted || *access == Access::Write) && range.key <= keys.key && ends_by(&end_of(&range))
            }),
            // Grants that touch each other count as one.
            Rights::Roles(all) => {
                let mut ranges = Vec::from_iter(all.iter().filter(|(access, _)| *access == wanted).map(|(_, it)| it));
                ranges.sort_by_key(|range| &range.key);
                let mut covered_until = Some(keys.key.clone());
                for range in ranges {
                    if let Some(until) = covered_until.clone().filter(|until| range.key <= *until) {
                        covered_until = end_of(range).map(|end| end.max(until));
                    }
                }
                ends_by(&covered_until)
            }
        }
    }

    pub(super) fn may_use_leases(&self) -> bool {
        match &self.rights {
            Rights::Admin | Rights::Roles(_) => true,
            Rights::Prefixes(all) => all.iter().any(|(access, _)| *access == Access::Write),
            Rights::Stranger => false,
        }
    }
}

/// Adds users with random permissions, if the run has users. Returns all callers, the administrator
/// first. There must be no faults yet.
pub(super) async fn add(client: &mut Client) -> Vec<User> {
    let admin = User { rights: Rights::Admin, token: client.sender.token().map(str::to_owned) };
    if !client.cluster.plan.features.users {
        return vec![admin];
    }
    let stranger = User { rights: Rights::Stranger, token: None };
    vec![admin, add_with_roles(client).await, add_with_token(client).await, stranger]
}

async fn add_with_roles(client: &mut Client) -> User {
    let mut operator = Operator { client: client.fork() };
    let user = || message().with(1, "with-roles");
    operator.call_until_done("Auth/UserAdd", user().with(2, PASSWORD), "already exists").await;
    let mut grants = Vec::new();
    // Each grant has a role of its own, or it would replace an earlier one for the same keys.
    for number in 0..client.random.within(2..7) {
        let role = format!("generated-{number}");
        let keys = draw_keys(&mut client.random);
        let kinds: [&[Access]; 3] = [&[Access::Read], &[Access::Write], &[Access::Read, Access::Write]];
        let kind = *client.random.pick(&[0, 1, 2, 2]);
        let permission = message().with_number(1, kind as i64).with(2, &*keys.key).with(3, &*keys.end);
        operator.call_until_done("Auth/RoleAdd", message().with(1, &role), "already exists").await;
        operator
            .call_until_done("Auth/RoleGrantPermission", message().with(1, &role).with(2, permission), "never")
            .await;
        operator.call_until_done("Auth/UserGrantRole", user().with(2, &role), "never").await;
        grants.extend(kinds[kind].iter().map(|access| (*access, keys.clone())));
    }
    let login = operator.call_until_done("Auth/Authenticate", user().with(2, PASSWORD), "never").await;
    User { rights: Rights::Roles(grants), token: login.map(|login| login.text(2)) }
}

async fn add_with_token(client: &mut Client) -> User {
    let random = &mut client.random;
    let count = random.within(1..4);
    let draw = |_| (*random.pick(&[Access::Read, Access::Write, Access::Write]), *random.pick(&PREFIXES));
    let permissions = Vec::from_iter((0..count).map(draw));
    let rights = permissions.iter().map(|(access, prefix)| format!("{access:?}:{prefix}").to_lowercase());
    let body = json!({"rights": Vec::from_iter(rights), "token": "new"}).to_string();
    loop {
        let member = client.any_member();
        let request = HttpRequest::new("PUT", "/users/with-token", &body);
        if let Attempt::Answer(200, user) = client.send(member, request, Duration::from_secs(5)).await {
            return User { rights: Rights::Prefixes(permissions), token: user["token"].as_str().map(str::to_owned) };
        }
        client.pause(100..200).await;
    }
}
