//! etcd's `Auth` service: logins, users and roles.

use super::call::Call;
use super::kv::key_range;
use super::messages::{
    AuthNameRequest, AuthPermission, AuthRoleGetResponse, AuthRoleGrantRequest, AuthRoleListResponse, AuthRoleRequest,
    AuthRoleRevokeRequest, AuthStatusResponse, AuthUserAddRequest, AuthUserGrantRequest, AuthUserListResponse,
    AuthUserPasswordRequest, AuthUserRevokeRequest, AuthenticateRequest, AuthenticateResponse, Empty, HeaderResponse,
};
use super::status::{Code, Status, WRONG_PASSWORD};
use crate::api::body::to_shared_bytes;
use crate::service::LoginOutcome;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_store::{Caller, Error, Grant, KeyAccessKind, PasswordHash, Required, RoleChange, Users};
use std::sync::Arc;

type AuthChangeResult = Result<HeaderResponse, Status>;

pub(super) async fn authenticate(call: &Call, request: AuthenticateRequest) -> Result<AuthenticateResponse, Status> {
    let login = call.service().users.log_in(&call.context(), &request.name, request.password).await?;
    match login.value {
        LoginOutcome::Token(token) => Ok(AuthenticateResponse { header: call.response_header(login.revision), token }),
        LoginOutcome::WrongPassword => Err(WRONG_PASSWORD),
        LoginOutcome::AuthDisabled => {
            Err(Code::FailedPrecondition.with_static_message("etcdserver: authentication is not enabled"))
        }
    }
}

pub(super) async fn auth_status(call: &Call, _: Empty) -> Result<AuthStatusResponse, Status> {
    let status = call.service().monitor.auth_status(&call.context()).await?;
    Ok(AuthStatusResponse {
        header: call.response_header(status.revision.unwrap_or(0)),
        enabled: status.is_enabled,
        auth_revision: status.users_version.max(1),
    })
}

async fn apply_role_change(call: &Call, change: RoleChange) -> AuthChangeResult {
    Ok(HeaderResponse {
        header: call.response_header(call.service().users.change_roles(&call.context(), change).await?),
    })
}

pub(super) async fn enable_auth(call: &Call, _: Empty) -> AuthChangeResult {
    apply_role_change(call, RoleChange::Enforce(true)).await
}

pub(super) async fn disable_auth(call: &Call, _: Empty) -> AuthChangeResult {
    apply_role_change(call, RoleChange::Enforce(false)).await
}

/// Returns the bcrypt hash to store. A client may send a base64-encoded hash in `hashed` instead of
/// the password.
async fn hash_or_decode_password(call: &Call, password: String, hashed: &str) -> Result<PasswordHash, Status> {
    if !password.is_empty() || hashed.is_empty() {
        return Ok(call.service().users.hash_password(&call.context(), password).await?);
    }
    let hash = STANDARD.decode(hashed).ok().and_then(|bytes| PasswordHash::new(&bytes));
    hash.ok_or(Code::InvalidArgument.with_static_message("hashedPassword is not a base64-encoded bcrypt hash"))
}

pub(super) async fn add_user(call: &Call, request: AuthUserAddRequest) -> AuthChangeResult {
    let hash = match request.options {
        Some(options) if options.no_password => None,
        _ => Some(hash_or_decode_password(call, request.password, &request.hashed_password).await?),
    };
    apply_role_change(call, RoleChange::AddUser(request.name.into(), hash)).await
}

/// Changes a user's password. As in etcd, an empty password disables the user's login.
pub(super) async fn set_password(call: &Call, request: AuthUserPasswordRequest) -> AuthChangeResult {
    let AuthUserPasswordRequest { name, password, hashed_password } = request;
    let is_empty = password.is_empty() && hashed_password.is_empty();
    let hash = if is_empty { None } else { Some(hash_or_decode_password(call, password, &hashed_password).await?) };
    apply_role_change(call, RoleChange::SetPassword(name.into(), hash)).await
}

pub(super) async fn remove_user(call: &Call, request: AuthNameRequest) -> AuthChangeResult {
    apply_role_change(call, RoleChange::RemoveUser(request.name.into())).await
}

pub(super) async fn grant_role(call: &Call, request: AuthUserGrantRequest) -> AuthChangeResult {
    apply_role_change(call, RoleChange::GiveRole(request.user.into(), request.role.into())).await
}

pub(super) async fn revoke_role(call: &Call, request: AuthUserRevokeRequest) -> AuthChangeResult {
    apply_role_change(call, RoleChange::TakeRole(request.name.into(), request.role.into())).await
}

pub(super) async fn add_role(call: &Call, request: AuthNameRequest) -> AuthChangeResult {
    apply_role_change(call, RoleChange::AddRole(request.name.into())).await
}

pub(super) async fn remove_role(call: &Call, request: AuthRoleRequest) -> AuthChangeResult {
    apply_role_change(call, RoleChange::RemoveRole(request.role.into())).await
}

pub(super) async fn grant_permission(call: &Call, request: AuthRoleGrantRequest) -> AuthChangeResult {
    let asked = request.perm.ok_or(Code::InvalidArgument.with_static_message("etcdserver: permission not given"))?;
    let access = KeyAccessKind::ALL
        .get(asked.kind as usize)
        .ok_or(Code::InvalidArgument.with_static_message("the permission's type must be READ, WRITE or READWRITE"))?;
    let grant = Grant { keys: key_range(&asked.key, &asked.range_end), access: *access };
    apply_role_change(call, RoleChange::Grant(request.name.into(), grant)).await
}

pub(super) async fn revoke_permission(call: &Call, request: AuthRoleRevokeRequest) -> AuthChangeResult {
    apply_role_change(call, RoleChange::Revoke(request.role.into(), key_range(&request.key, &request.range_end))).await
}

/// Runs `query` on the user table, and returns the resulting user or role names.
async fn query_user_or_role_names(
    call: &Call,
    query: impl FnOnce(&Users, &Caller) -> Result<Vec<Arc<str>>, Error>,
) -> Result<AuthRoleListResponse, Status> {
    let (revision, names) = call.service().users.read_users_with_revision(&call.context(), query).await?;
    Ok(AuthRoleListResponse {
        header: call.response_header(revision),
        roles: names.iter().map(ToString::to_string).collect(),
    })
}

pub(super) async fn get_user(call: &Call, request: AuthNameRequest) -> Result<AuthRoleListResponse, Status> {
    query_user_or_role_names(call, |users, caller| users.roles_of(caller, &request.name).map(Vec::from)).await
}

pub(super) async fn list_users(call: &Call, _: Empty) -> Result<AuthUserListResponse, Status> {
    let all = |users: &Users| users.all().iter().map(|user| user.name.clone()).collect();
    let found =
        query_user_or_role_names(call, |users, caller| users.authorize(caller, &Required::Admin).map(|()| all(users)))
            .await?;
    Ok(AuthUserListResponse { header: found.header, users: found.roles })
}

pub(super) async fn list_roles(call: &Call, _: Empty) -> Result<AuthRoleListResponse, Status> {
    let all = |users: &Users| users.roles().roles.iter().map(|role| role.name.clone()).collect();
    query_user_or_role_names(call, |users, caller| users.authorize(caller, &Required::Admin).map(|()| all(users))).await
}

pub(super) async fn get_role(call: &Call, request: AuthRoleRequest) -> Result<AuthRoleGetResponse, Status> {
    let query = |users: &Users, caller: &Caller| users.grants_of(caller, &request.role).map(Vec::from);
    let (revision, grants) = call.service().users.read_users_with_revision(&call.context(), query).await?;
    let shown = |Grant { keys, access }| AuthPermission {
        kind: access as i32,
        key: to_shared_bytes(keys.key),
        range_end: to_shared_bytes(keys.end),
    };
    Ok(AuthRoleGetResponse { header: call.response_header(revision), perm: grants.into_iter().map(shown).collect() })
}
