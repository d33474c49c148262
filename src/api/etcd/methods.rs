//! The table of calls, from which both gRPC and the gateway take their paths.

use super::call::Call;
use super::inbox::Inbox;
use super::outbox::Outbox;
use super::status::{Code, Status};
use super::{auth, cluster, concurrency, kv, lease, maintenance, range_stream, watch};
use futures_util::future::BoxFuture;

pub(super) struct Method {
    /// The path of gRPC.
    pub(super) path: &'static str,
    /// The paths at the gateway, below its prefix.
    pub(super) at_gateway: &'static [&'static str],
    pub(super) shape: Shape,
    pub(super) handler: Handler,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// One answer, within the time of a request.
    Unary,
    /// One answer, after any time.
    Waiting,
    /// Answers that end by themselves.
    Stream,
    /// Answers until the client or the node ends the call.
    Endless,
}

impl Method {
    /// Whether it is for health, members or the operator. Those wait for no other call, and are
    /// served beyond `connections_max`.
    pub(super) fn goes_first(&self) -> bool {
        let services = ["/etcdserverpb.Cluster/", "/etcdserverpb.Maintenance/", "/etcdserverpb.Auth/", "/grpc.health."];
        self.shape == Shape::Unary && services.iter().any(|service| self.path.starts_with(service))
    }

    /// Whether a unary call that does not go first may write.
    pub(super) fn writes(&self) -> bool {
        !matches!(self.at_gateway, ["kv/range" | "lease/timetolive" | "lease/leases" | "election/leader", ..])
    }
}

type Handler = for<'a> fn(&'a Call, &'a mut Inbox, &'a Outbox) -> BoxFuture<'a, Result<(), Status>>;

macro_rules! methods {
    ($($path:literal $at_gateway:tt $shape:ident $handler:path;)*) => {
        &[$(Method { path: $path, at_gateway: &$at_gateway, shape: Shape::$shape, handler: handler!($shape $handler) }),*]
    };
}

macro_rules! handler {
    (Unary $handler:path) => {
        |call, inbox, outbox| Box::pin(async move {
            let request = inbox.only().await?;
            call.note_request(prost::Message::encoded_len(&request), inbox.waited);
            let answer = $handler(call, request).await?;
            inbox.release();
            outbox.send(answer).await
        })
    };
    (Waiting $handler:path) => {
        handler!(Unary $handler)
    };
    ($stream:ident $handler:path) => {
        |call, inbox, outbox| Box::pin($handler(call, inbox, outbox))
    };
}

/// As a `const`, its handlers would be compiled again for each module that reads it.
pub(super) static METHODS: &[Method] = methods! {
    "/etcdserverpb.KV/Range" ["kv/range"] Unary kv::range;
    "/etcdserverpb.KV/Put" ["kv/put"] Unary kv::put;
    "/etcdserverpb.KV/Txn" ["kv/txn"] Unary kv::txn;
    "/etcdserverpb.KV/DeleteRange" ["kv/deleterange"] Unary kv::delete_range;
    "/etcdserverpb.KV/Compact" ["kv/compaction"] Unary kv::compact;
    "/etcdserverpb.KV/RangeStream" [] Stream range_stream::range_stream;
    "/etcdserverpb.Watch/Watch" ["watch"] Endless watch::watch;
    "/etcdserverpb.Lease/LeaseGrant" ["lease/grant"] Unary lease::grant;
    "/etcdserverpb.Lease/LeaseRevoke" ["lease/revoke", "kv/lease/revoke"] Unary lease::revoke;
    "/etcdserverpb.Lease/LeaseKeepAlive" ["lease/keepalive"] Stream lease::keep_alive;
    "/etcdserverpb.Lease/LeaseTimeToLive" ["lease/timetolive", "kv/lease/timetolive"] Unary lease::time_to_live;
    "/etcdserverpb.Lease/LeaseLeases" ["lease/leases", "kv/lease/leases"] Unary lease::list;
    "/v3lockpb.Lock/Lock" ["lock/lock"] Waiting concurrency::lock;
    "/v3lockpb.Lock/Unlock" ["lock/unlock"] Unary concurrency::unlock;
    "/v3electionpb.Election/Campaign" ["election/campaign"] Waiting concurrency::campaign;
    "/v3electionpb.Election/Proclaim" ["election/proclaim"] Unary concurrency::proclaim;
    "/v3electionpb.Election/Leader" ["election/leader"] Unary concurrency::leader;
    "/v3electionpb.Election/Observe" ["election/observe"] Endless concurrency::observe;
    "/v3electionpb.Election/Resign" ["election/resign"] Unary concurrency::resign;
    "/etcdserverpb.Cluster/MemberList" ["cluster/member/list"] Unary cluster::list;
    "/etcdserverpb.Cluster/MemberAdd" ["cluster/member/add"] Unary cluster::add;
    "/etcdserverpb.Cluster/MemberRemove" ["cluster/member/remove"] Unary cluster::remove;
    "/etcdserverpb.Cluster/MemberUpdate" ["cluster/member/update"] Unary cluster::update;
    "/etcdserverpb.Cluster/MemberPromote" ["cluster/member/promote"] Unary cluster::promote;
    "/etcdserverpb.Maintenance/Status" ["maintenance/status"] Unary maintenance::status;
    "/etcdserverpb.Maintenance/Alarm" ["maintenance/alarm"] Unary maintenance::alarm;
    "/etcdserverpb.Maintenance/Hash" ["maintenance/hash"] Unary maintenance::hash;
    "/etcdserverpb.Maintenance/HashKV" ["maintenance/hashkv"] Unary maintenance::hash_kv;
    "/etcdserverpb.Maintenance/MoveLeader" ["maintenance/transfer-leadership"] Unary maintenance::move_leader;
    "/etcdserverpb.Maintenance/Defragment" ["maintenance/defragment"] Unary maintenance::defragment;
    "/etcdserverpb.Maintenance/Snapshot" ["maintenance/snapshot"] Stream maintenance::snapshot;
    "/grpc.health.v1.Health/Check" [] Unary maintenance::health;
    "/etcdserverpb.Auth/Authenticate" ["auth/authenticate"] Unary auth::authenticate;
    "/etcdserverpb.Auth/AuthStatus" ["auth/status"] Unary auth::status;
    "/etcdserverpb.Auth/AuthEnable" ["auth/enable"] Unary auth::enable;
    "/etcdserverpb.Auth/AuthDisable" ["auth/disable"] Unary auth::disable;
    "/etcdserverpb.Auth/UserAdd" ["auth/user/add"] Unary auth::add_user;
    "/etcdserverpb.Auth/UserGet" ["auth/user/get"] Unary auth::user;
    "/etcdserverpb.Auth/UserList" ["auth/user/list"] Unary auth::users;
    "/etcdserverpb.Auth/UserDelete" ["auth/user/delete"] Unary auth::remove_user;
    "/etcdserverpb.Auth/UserChangePassword" ["auth/user/changepw"] Unary auth::set_password;
    "/etcdserverpb.Auth/UserGrantRole" ["auth/user/grant"] Unary auth::give_role;
    "/etcdserverpb.Auth/UserRevokeRole" ["auth/user/revoke"] Unary auth::take_role;
    "/etcdserverpb.Auth/RoleAdd" ["auth/role/add"] Unary auth::add_role;
    "/etcdserverpb.Auth/RoleGet" ["auth/role/get"] Unary auth::role;
    "/etcdserverpb.Auth/RoleList" ["auth/role/list"] Unary auth::roles;
    "/etcdserverpb.Auth/RoleDelete" ["auth/role/delete"] Unary auth::remove_role;
    "/etcdserverpb.Auth/RoleGrantPermission" ["auth/role/grant"] Unary auth::grant;
    "/etcdserverpb.Auth/RoleRevokePermission" ["auth/role/revoke"] Unary auth::revoke;
};

/// Calls that are absent: how their paths begin in gRPC and at the gateway, and what to do instead.
const ABSENT: [(&str, &str, &str); 1] =
    [("/etcdserverpb.Maintenance/Downgrade", "maintenance/downgrade", "`kv upgrade status` shows the feature level")];

fn absent(advice: Option<&(&str, &str, &str)>) -> Option<Status> {
    advice.map(|(.., instead)| Code::Unimplemented.because(format!("this store does not have that call: {instead}")))
}

pub(super) fn of_grpc(path: &str) -> Result<&'static Method, Status> {
    METHODS.iter().find(|method| method.path == path).ok_or_else(|| {
        let unknown = || Code::Unimplemented.because(format!("unknown method {path:.200}"));
        absent(ABSENT.iter().find(|(start, ..)| path.starts_with(start))).unwrap_or_else(unknown)
    })
}

pub(super) fn of_gateway(path: &str) -> Result<&'static Method, Status> {
    METHODS.iter().find(|method| method.at_gateway.contains(&path)).ok_or_else(|| {
        absent(ABSENT.iter().find(|(_, start, _)| path.starts_with(start))).unwrap_or(Code::NotFound.of("Not Found"))
    })
}
