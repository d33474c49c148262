//! Gives a user a role that may read some keys and write others, and tries calls as that user. Each
//! change of the role must be in force at every member once it is answered.

use super::Client;
use crate::simulator::{journal, rules};
use crate::workload::grpc::{CallStream, DELETE_RANGE, Failure, LEASE_GRANT, PUT, RANGE, TXN, WATCH, code, prefix_end};
use crate::workload::http::{Attempt, HttpRequest, Sender};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::{Message, message};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::timeout;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const CALLS_AT_ONCE: usize = 8;
/// The number of prefixes, each of which has a permission of its own.
const PREFIXES: usize = 2;
/// Calls that only an administrator may make. Their first field is a number.
const ADMIN_CALLS: [&str; 3] =
    ["/etcdserverpb.KV/Compact", "/etcdserverpb.Cluster/MemberRemove", "/etcdserverpb.Maintenance/MoveLeader"];

#[derive(Clone, Copy, Debug, Default)]
struct Access {
    reads: bool,
    writes: bool,
}

impl Access {
    fn is_granted(self) -> bool {
        self.reads || self.writes
    }
}

/// An administrator, and the user whom it has added.
struct Trial<'a> {
    admin: &'a mut Client,
    user: &'a mut Client,
    /// The name of both the user and its role.
    name: String,
    access: [Access; PREFIXES],
    /// For each prefix, a lease with one key of that prefix.
    leases: [i64; PREFIXES],
}

/// A watch of the user, which stays open while its permission changes.
struct OpenWatch {
    /// Holds the stream's connection.
    _user: Client,
    stream: CallStream,
    request: Message,
}

pub(in crate::simulator) async fn run(mut admin: Client, mut user: Client) {
    for number in 0.. {
        if admin.load.has_ended() {
            break;
        }
        let name = format!("tried-{number}");
        let mut trial =
            Trial { admin: &mut admin, user: &mut user, name, access: Default::default(), leases: Default::default() };
        // After a change with an unknown outcome, nobody knows what the user may do.
        let _ = trial.run().await;
        admin.pause(100..500).await;
    }
}

fn prefix(number: usize) -> String {
    format!("{FILLER_PREFIX}guarded/{number}/")
}

fn key(number: usize) -> Message {
    message().with(1, prefix(number) + "key")
}

fn put(number: usize) -> Message {
    key(number).with(2, "x")
}

async fn call(client: &mut Client, path: &str, request: Message) -> Result<Message, Failure> {
    client.call_any_member(path, request, CALL_TIMEOUT).await
}

impl Trial<'_> {
    async fn administer(&mut self, method: &str, request: Message) -> Result<Message, Failure> {
        let result = call(self.admin, &format!("/etcdserverpb.Auth/{method}"), request).await;
        if let Some(failure) = result.as_ref().err().filter(|failure| !failure.is_temporary()) {
            journal::violate(rules::PERMISSIONS, format_args!("{method} of {} fails: {failure:?}", self.name));
        }
        result
    }

    async fn run(&mut self) -> Result<(), Failure> {
        let named = message().with(1, &self.name);
        self.administer("RoleAdd", named.clone()).await?;
        self.administer("UserAdd", named.clone().with(2, "first")).await?;
        self.administer("UserGrantRole", named.clone().with(2, &self.name)).await?;
        for number in 0..PREFIXES {
            self.leases[number] = call(self.admin, LEASE_GRANT, message().with_number(1, 3600)).await?.number(2);
            let leased =
                message().with(1, prefix(number) + &self.name).with(2, "x").with_number(3, self.leases[number]);
            call(self.admin, PUT, leased).await?;
        }
        self.user.sender = Sender::default();
        let token = self.log_in("first", true).await?.text(2);
        self.user.sender = Sender::with_token(Some(&token));
        for _ in 0..self.admin.random.within(1..8) {
            let number = self.admin.random.below(PREFIXES as u64) as usize;
            let watch = self.open_watch(number).await;
            self.change_permission(number).await?;
            self.try_calls().await;
            if let Some(watch) = watch {
                self.follow_watch(watch, number).await;
            }
            self.read_role_back().await?;
            self.admin.pause(0..300).await;
        }
        // A new password ends all logins, and so does a deletion.
        let method = *self.admin.random.pick(&["UserChangePassword", "UserDelete"]);
        self.administer(method, named.clone().with(2, "second")).await?;
        self.access = Default::default();
        self.try_calls().await;
        self.user.sender = Sender::default();
        let _ = self.log_in("first", false).await;
        self.administer("RoleDelete", named).await.map(drop)
    }

    async fn log_in(&mut self, password: &str, is_right: bool) -> Result<Message, Failure> {
        let result =
            call(self.user, "/etcdserverpb.Auth/Authenticate", message().with(1, &self.name).with(2, password)).await;
        if result.as_ref().map_or_else(|failure| is_right && !failure.is_temporary(), |_| !is_right) {
            journal::violate(
                rules::PERMISSIONS,
                format_args!("the login of {} with {password:?} gets {result:?}", self.name),
            );
        }
        result
    }

    /// Grants or revokes the permission for one prefix.
    async fn change_permission(&mut self, number: usize) -> Result<(), Failure> {
        let keys = prefix(number);
        let role = message().with(1, &self.name);
        if self.access[number].is_granted() && self.admin.random.percent(30) {
            self.administer("RoleRevokePermission", role.clone().with(2, &keys).with(3, prefix_end(&keys))).await?;
            self.access[number] = Access::default();
        } else {
            // etcd's kinds are READ, WRITE and READWRITE.
            let kind = self.admin.random.below(3) as i64;
            let permission = message().with_number(1, kind).with(2, &keys).with(3, prefix_end(&keys));
            self.administer("RoleGrantPermission", role.clone().with(2, permission)).await?;
            self.access[number] = Access { reads: kind != 1, writes: kind != 0 };
        }
        Ok(())
    }

    /// Watches a prefix as the user, if the user may read it.
    async fn open_watch(&mut self, number: usize) -> Option<OpenWatch> {
        if !self.access[number].reads {
            return None;
        }
        let mut user = self.user.fork();
        let range = message().with(1, prefix(number)).with(2, prefix_end(&prefix(number)));
        // With the ID 0, the node chooses one.
        let request = message().with(1, range.with_number(7, user.random.below(3) as i64));
        let member = user.any_member();
        let mut stream = user.open(member, WATCH, request.clone()).await.ok()?;
        let created = timeout(CALL_TIMEOUT, stream.next()).await.ok()?.ok()?;
        (created.number(4) == 0).then_some(OpenWatch { _user: user, stream, request })
    }

    /// Checks that a watch from before a change shows a later write only if the user may still
    /// read. Otherwise it must end, and the same request is denied like that of any new watch.
    async fn follow_watch(&mut self, mut watch: OpenWatch, number: usize) -> Option<()> {
        let written = call(self.admin, PUT, put(number)).await.ok()?.at(1).number(3);
        let may_read = self.access[number].reads;
        loop {
            let response = timeout(CALL_TIMEOUT, watch.stream.next()).await.ok()?.ok()?;
            let is_compacted = response.number(5) != 0;
            let is_canceled = response.number(4) != 0;
            if is_compacted {
                return None;
            }
            if is_canceled || response.all(11).iter().any(|event| event.at(2).number(3) >= written) {
                self.check(!is_canceled, may_read, format_args!("an open watch gets {response:?}"));
                break;
            }
        }
        if !may_read {
            watch.stream.send(watch.request);
            let again = timeout(CALL_TIMEOUT, watch.stream.next()).await.ok()?.ok()?;
            let is_denied = again.text(6).contains("permission denied");
            self.check(!is_denied, may_read, format_args!("the watch, requested again, gets {again:?}"));
        }
        Some(())
    }

    async fn read_role_back(&mut self) -> Result<(), Failure> {
        let listed = self.administer("RoleGet", message().with(1, &self.name)).await?.all(2);
        if listed.len() != self.access.iter().filter(|access| access.is_granted()).count() {
            journal::violate(rules::PERMISSIONS, format_args!("RoleGet lists {listed:?} for {:?}", self.access));
        }
        Ok(())
    }

    /// Makes several calls at once, so that all of them arrive just after the last change.
    async fn try_calls(&mut self) {
        let users = [(); CALLS_AT_ONCE].map(|()| self.user.fork());
        join_all(users.map(|user| self.try_call(user))).await;
    }

    /// Makes one call as the user, and checks whether it is allowed.
    async fn try_call(&self, mut user: Client) {
        let random = &mut user.random;
        let [a, b] = [(); 2].map(|()| random.below(PREFIXES as u64) as usize);
        let [at_a, at_b] = [self.access[a], self.access[b]];
        let range = message().with(1, prefix(a)).with(2, prefix_end(&prefix(a)));
        let wide_range = message().with(1, prefix(a)).with(2, prefix_end(FILLER_PREFIX));
        let compares_a = message().with(1, message().with(3, prefix(a) + "key"));
        let branch = 2 + random.below(2);
        let put_b = message().with(2, put(b));
        let nested = |operation| message().with(branch, message().with(4, message().with(branch, operation)));
        let lease_b = message().with_number(1, self.leases[b]);
        let (path, request, is_allowed) = match random.below(24) {
            0 => (RANGE, key(a), at_a.reads),
            1 => (RANGE, range, at_a.reads),
            2 => (RANGE, wide_range, false),
            3 => (PUT, put(a), at_a.writes),
            4 => (PUT, put(a).with_number(4, 1), at_a.reads && at_a.writes),
            // If this were allowed, the key would change who may use the lease.
            5 if !at_b.writes => (PUT, put(a).with_number(3, self.leases[b]), false),
            5 | 6 => (DELETE_RANGE, key(a), at_a.writes),
            7 => (DELETE_RANGE, key(a).with_number(3, 1), at_a.reads && at_a.writes),
            8 => (TXN, compares_a.with(branch, put_b), at_a.reads && at_b.writes),
            9 => (TXN, nested(put_b), at_b.writes),
            10 => (TXN, nested(message().with(1, key(a))), at_a.reads),
            11 => ("/etcdserverpb.Lease/LeaseTimeToLive", lease_b.with_number(2, 1), at_b.reads),
            12 if !at_b.writes => ("/etcdserverpb.Lease/LeaseRevoke", lease_b, false),
            12 | 13 => ("/etcdserverpb.Lease/LeaseKeepAlive", lease_b, at_b.writes),
            14 => ("/etcdserverpb.Auth/UserGrantRole", message().with(1, &self.name).with(2, "root"), false),
            15 => (*random.pick(&ADMIN_CALLS), message().with_number(1, 1), false),
            16 => return self.try_watch(user, range, at_a.reads).await,
            17 => return self.try_get(user, "/backup", false).await,
            _ => {
                let route = random.pick(&["/kvstore/", "/kvstore/?prefix=", "/range?prefix=", "/usage?prefix="]);
                return self.try_get(user, &format!("{route}{}key", prefix(a)), at_a.reads).await;
            }
        };
        let result = call(&mut user, path, request.clone()).await;
        let was_allowed = match &result {
            Ok(_) => true,
            Err(failure) if failure.is_temporary() => return,
            Err(failure) => !failure.has_code(code::PERMISSION_DENIED) && !failure.has_code(code::UNAUTHENTICATED),
        };
        self.check(was_allowed, is_allowed, format_args!("{path} {request:?} gets {result:.200?}"));
    }

    async fn try_watch(&self, mut user: Client, range: Message, is_allowed: bool) {
        let member = user.any_member();
        let Ok(mut stream) = user.open(member, WATCH, message().with(1, range)).await else { return };
        if let Ok(Ok(created)) = timeout(CALL_TIMEOUT, stream.next()).await {
            self.check(created.number(4) == 0, is_allowed, format_args!("a watch gets {created:?}"));
        }
    }

    async fn try_get(&self, mut user: Client, path: &str, is_allowed: bool) {
        let member = user.any_member();
        let answer = user.send(member, HttpRequest::new("GET", path, ""), CALL_TIMEOUT).await;
        if let Attempt::Answer(status @ (200 | 401 | 403), _) = answer {
            self.check(status == 200, is_allowed, format_args!("GET {path} gets {status}"));
        }
    }

    fn check(&self, was_allowed: bool, is_allowed: bool, what: std::fmt::Arguments<'_>) {
        journal::count("permissions tried");
        if was_allowed != is_allowed {
            journal::violate(rules::PERMISSIONS, format_args!("{} has {:?}, and {what}", self.name, self.access));
        }
    }
}
