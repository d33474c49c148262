//! The table of etcd's RPCs, which both gRPC and the gateway use for routing. To add an RPC, follow
//! "Add an RPC of etcd's API" in `docs/internals/recipes.md`.

use super::call::Call;
use super::inbox::RequestReceiver;
use super::outbox::ResponseSender;
use super::status::{Code, Status};
use super::{auth, cluster, concurrency, keep_alive, kv, lease, maintenance, range_stream, watch};
use futures_util::future::BoxFuture;

/// One RPC of etcd's API.
pub(super) struct RpcMethod {
    /// The gRPC path, `/SERVICE/METHOD`.
    pub(super) path: &'static str,
    /// The paths at the JSON gateway, without the prefix `/v3/`.
    pub(super) gateway_paths: &'static [&'static str],
    pub(super) shape: ResponseShape,
    pub(super) admission: AdmissionClass,
    pub(super) handler: RpcHandler,
}

/// How many responses an RPC has, and how long it may last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseShape {
    /// One response, within the request timeout.
    Unary,
    /// One response, after a wait of any length, such as for a lock.
    Waiting,
    /// A stream of responses that comes to an end by itself, such as a snapshot.
    Stream(StreamingDirection),
    /// A stream of responses that lasts until the client or the node cancels the call.
    Endless(StreamingDirection),
}

/// Which sides of a streaming RPC may send several messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamingDirection {
    Server,
    Bidirectional,
}

/// How admission control treats an RPC before its handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AdmissionClass {
    /// A unary RPC that never writes. It counts towards its connection's limit on concurrent reads,
    /// and waits while that limit is reached.
    Read,
    /// Like [`AdmissionClass::Read`], but the handler also runs on a connection that exceeds the
    /// node's connection limit (`connections_max`). On such a connection, the handler is
    /// responsible for refusing every request except a health check.
    ReadOrHealthCheck,
    /// A unary RPC that may write. It counts towards its connection's limit on concurrent writes,
    /// and waits while that limit is reached.
    Write,
    /// A unary RPC for health checks, membership, maintenance or users. It is exempt from the
    /// limits on concurrent calls, has the timeout of administrative requests, and is served even
    /// on a connection beyond `connections_max`.
    Admin,
    /// A long-lived RPC. It is exempt from the limits on concurrent calls, since it could otherwise
    /// block other calls for an unbounded time.
    Unqueued,
    /// Like [`AdmissionClass::Unqueued`], for renewals of leases. If the client requires a leader,
    /// a quorum that renews in memory will do.
    Renewal,
}

impl RpcMethod {
    /// Whether this RPC is served even on a connection that exceeds the node's connection limit
    /// (`connections_max`).
    pub(super) fn is_exempt_from_connection_limit(&self) -> bool {
        match self.admission {
            AdmissionClass::Admin | AdmissionClass::ReadOrHealthCheck => true,
            AdmissionClass::Read | AdmissionClass::Write | AdmissionClass::Unqueued | AdmissionClass::Renewal => false,
        }
    }

    /// Whether a closed node serves this RPC without credentials: a login, or a health probe.
    pub(super) fn is_public(&self) -> bool {
        matches!(self.path, "/etcdserverpb.Auth/Authenticate" | "/grpc.health.v1.Health/Check")
    }

    /// Returns the value of the label `grpc_type` in this RPC's metrics.
    pub(super) fn grpc_type(&self) -> &'static str {
        match self.shape {
            ResponseShape::Unary | ResponseShape::Waiting => "unary",
            ResponseShape::Stream(streaming) | ResponseShape::Endless(streaming) => match streaming {
                StreamingDirection::Server => "server_stream",
                StreamingDirection::Bidirectional => "bidi_stream",
            },
        }
    }
}

type RpcHandler =
    for<'a> fn(&'a Call, &'a mut RequestReceiver, &'a ResponseSender) -> BoxFuture<'a, Result<(), Status>>;

/// Builds the table of RPCs. Each entry of the macro's input lists the fields of one [`RpcMethod`],
/// in declaration order.
macro_rules! methods {
    ($($path:literal $gateway_paths:tt $shape:ident $(($streaming:ident))? $admission:ident $handler:path;)*) => {
        &[$(RpcMethod {
            path: $path,
            gateway_paths: &$gateway_paths,
            shape: ResponseShape::$shape $((StreamingDirection::$streaming))?,
            admission: AdmissionClass::$admission,
            handler: handler!($shape $handler),
        }),*]
    };
}

macro_rules! handler {
    (Unary $handler:path) => {
        |call, inbox, outbox| Box::pin(async move {
            let request = inbox.receive_single_request().await?;
            call.record_request_size_and_wait(prost::Message::encoded_len(&request), inbox.waited);
            let answer = $handler(call, request).await?;
            inbox.release_upload_memory();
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

/// All supported RPCs. This is a `static`, because the handlers of a `const` would be compiled
/// again for each module that uses it.
pub(super) static METHODS: &[RpcMethod] = methods! {
    "/etcdserverpb.KV/Range" ["kv/range"] Unary ReadOrHealthCheck kv::range;
    "/etcdserverpb.KV/Put" ["kv/put"] Unary Write kv::put;
    "/etcdserverpb.KV/Txn" ["kv/txn"] Unary Write kv::txn;
    "/etcdserverpb.KV/DeleteRange" ["kv/deleterange"] Unary Write kv::delete_range;
    "/etcdserverpb.KV/Compact" ["kv/compaction"] Unary Write kv::compact;
    "/etcdserverpb.KV/RangeStream" [] Stream(Server) Unqueued range_stream::range_stream;
    "/etcdserverpb.Watch/Watch" ["watch"] Endless(Bidirectional) Unqueued watch::watch;
    "/etcdserverpb.Lease/LeaseGrant" ["lease/grant"] Unary Write lease::grant;
    "/etcdserverpb.Lease/LeaseRevoke" ["lease/revoke", "kv/lease/revoke"] Unary Write lease::revoke;
    "/etcdserverpb.Lease/LeaseKeepAlive" ["lease/keepalive"] Stream(Bidirectional) Renewal keep_alive::keep_alive;
    "/etcdserverpb.Lease/LeaseTimeToLive" ["lease/timetolive", "kv/lease/timetolive"] Unary Read lease::time_to_live;
    "/etcdserverpb.Lease/LeaseLeases" ["lease/leases", "kv/lease/leases"] Unary Read lease::list;
    "/v3lockpb.Lock/Lock" ["lock/lock"] Waiting Unqueued concurrency::lock;
    "/v3lockpb.Lock/Unlock" ["lock/unlock"] Unary Write concurrency::unlock;
    "/v3electionpb.Election/Campaign" ["election/campaign"] Waiting Unqueued concurrency::campaign;
    "/v3electionpb.Election/Proclaim" ["election/proclaim"] Unary Write concurrency::proclaim;
    "/v3electionpb.Election/Leader" ["election/leader"] Unary Read concurrency::leader;
    "/v3electionpb.Election/Observe" ["election/observe"] Endless(Server) Unqueued concurrency::observe;
    "/v3electionpb.Election/Resign" ["election/resign"] Unary Write concurrency::resign;
    "/etcdserverpb.Cluster/MemberList" ["cluster/member/list"] Unary Admin cluster::list;
    "/etcdserverpb.Cluster/MemberAdd" ["cluster/member/add"] Unary Admin cluster::add;
    "/etcdserverpb.Cluster/MemberRemove" ["cluster/member/remove"] Unary Admin cluster::remove;
    "/etcdserverpb.Cluster/MemberUpdate" ["cluster/member/update"] Unary Admin cluster::update;
    "/etcdserverpb.Cluster/MemberPromote" ["cluster/member/promote"] Unary Admin cluster::promote;
    "/etcdserverpb.Maintenance/Status" ["maintenance/status"] Unary Admin maintenance::status;
    "/etcdserverpb.Maintenance/Alarm" ["maintenance/alarm"] Unary Admin maintenance::alarm;
    "/etcdserverpb.Maintenance/Hash" ["maintenance/hash"] Unary Admin maintenance::hash;
    "/etcdserverpb.Maintenance/HashKV" ["maintenance/hashkv"] Unary Admin maintenance::hash_kv;
    "/etcdserverpb.Maintenance/MoveLeader" ["maintenance/transfer-leadership"] Unary Admin maintenance::move_leader;
    "/etcdserverpb.Maintenance/Defragment" ["maintenance/defragment"] Unary Admin maintenance::defragment;
    "/etcdserverpb.Maintenance/Snapshot" ["maintenance/snapshot"] Stream(Server) Unqueued maintenance::snapshot;
    "/grpc.health.v1.Health/Check" [] Unary Admin maintenance::health;
    "/etcdserverpb.Auth/Authenticate" ["auth/authenticate"] Unary Admin auth::authenticate;
    "/etcdserverpb.Auth/AuthStatus" ["auth/status"] Unary Admin auth::auth_status;
    "/etcdserverpb.Auth/AuthEnable" ["auth/enable"] Unary Admin auth::enable_auth;
    "/etcdserverpb.Auth/AuthDisable" ["auth/disable"] Unary Admin auth::disable_auth;
    "/etcdserverpb.Auth/UserAdd" ["auth/user/add"] Unary Admin auth::add_user;
    "/etcdserverpb.Auth/UserGet" ["auth/user/get"] Unary Admin auth::get_user;
    "/etcdserverpb.Auth/UserList" ["auth/user/list"] Unary Admin auth::list_users;
    "/etcdserverpb.Auth/UserDelete" ["auth/user/delete"] Unary Admin auth::remove_user;
    "/etcdserverpb.Auth/UserChangePassword" ["auth/user/changepw"] Unary Admin auth::set_password;
    "/etcdserverpb.Auth/UserGrantRole" ["auth/user/grant"] Unary Admin auth::grant_role;
    "/etcdserverpb.Auth/UserRevokeRole" ["auth/user/revoke"] Unary Admin auth::revoke_role;
    "/etcdserverpb.Auth/RoleAdd" ["auth/role/add"] Unary Admin auth::add_role;
    "/etcdserverpb.Auth/RoleGet" ["auth/role/get"] Unary Admin auth::get_role;
    "/etcdserverpb.Auth/RoleList" ["auth/role/list"] Unary Admin auth::list_roles;
    "/etcdserverpb.Auth/RoleDelete" ["auth/role/delete"] Unary Admin auth::remove_role;
    "/etcdserverpb.Auth/RoleGrantPermission" ["auth/role/grant"] Unary Admin auth::grant_permission;
    "/etcdserverpb.Auth/RoleRevokePermission" ["auth/role/revoke"] Unary Admin auth::revoke_permission;
};

/// etcd's RPCs that are deliberately not implemented.
const UNSUPPORTED_RPCS: [UnsupportedRpc; 1] = [UnsupportedRpc {
    grpc_prefix: "/etcdserverpb.Maintenance/Downgrade",
    gateway_prefix: "maintenance/downgrade",
    advice: "this cluster has a feature level instead of etcd's storage version; `kv upgrade status` shows the level",
}];

struct UnsupportedRpc {
    grpc_prefix: &'static str,
    gateway_prefix: &'static str,
    /// The text that the error message gives as an alternative to this RPC.
    advice: &'static str,
}

impl UnsupportedRpc {
    fn unimplemented_error(&self) -> Status {
        Code::Unimplemented.with_message(format!("this call is not supported: {}", self.advice))
    }
}

pub(super) fn find_by_grpc_path(path: &str) -> Result<&'static RpcMethod, Status> {
    METHODS.iter().find(|method| method.path == path).ok_or_else(|| {
        let unknown = || Code::Unimplemented.with_message(format!("unknown method {path:.200}"));
        UNSUPPORTED_RPCS
            .iter()
            .find(|rpc| path.starts_with(rpc.grpc_prefix))
            .map_or_else(unknown, UnsupportedRpc::unimplemented_error)
    })
}

pub(super) fn find_by_gateway_path(path: &str) -> Result<&'static RpcMethod, Status> {
    METHODS.iter().find(|method| method.gateway_paths.contains(&path)).ok_or_else(|| {
        let unsupported = UNSUPPORTED_RPCS.iter().find(|rpc| path.starts_with(rpc.gateway_prefix));
        unsupported.map_or(Code::NotFound.with_static_message("Not Found"), UnsupportedRpc::unimplemented_error)
    })
}
