//! Checks the caller's permissions before the request is parsed. An unauthorized caller therefore
//! does not learn whether its request is valid, and causes little work. This is only an early
//! check: the service authorizes each operation again.

use super::errors::{ErrorCode, HttpError};
use super::request::{HttpRequest, SESSION_HEADER};
use crate::service::{Consistency, Identity, Required, Service, permissions_required_for_restore};
use paxos_store::KeyRange;
use serde::Deserialize;
use std::sync::Arc;

/// What a route requires of its caller, once the cluster has users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequiredAccess {
    /// No credentials are required.
    Public,
    /// Any authenticated user. The store checks the permissions for the operation.
    User,
    /// Any authenticated user. The caller is looked up in this node's local state, so the check
    /// works without a quorum.
    Identity,
    /// The caller needs the `health` permission.
    Health,
    /// The permission `health`, unless the node's metrics are public.
    Metrics,
    /// Read access to the requested key.
    ReadKey,
    /// Read access to all keys under the parameter `prefix`.
    ReadPrefix,
    /// Read access to all keys.
    ReadAll,
    /// Write access to the requested key.
    WriteKey,
    /// Write access to every key in the body of a restore request.
    Restore,
    /// Write access to at least one key.
    OpenSession,
    /// Write access to at least one key, and ownership of the session in the path.
    EndSession,
    /// The caller needs the `admin` permission.
    Admin,
}

/// Refuses a request whose caller lacks the required `access`. `rest` is the part of the path that
/// matches the route's placeholder.
pub(super) async fn authorize(
    service: &Service,
    request: &HttpRequest,
    access: RequiredAccess,
    rest: &str,
) -> Result<(), HttpError> {
    if access == RequiredAccess::Public || access == RequiredAccess::Metrics && service.allows_anonymous_metrics() {
        return Ok(());
    }
    request.refuse_if_body_timed_out()?;
    let consistency = match access {
        // A node's status must be available even if the node cannot reach its peers.
        RequiredAccess::Identity | RequiredAccess::Health | RequiredAccess::Metrics => Consistency::Local,
        // A transaction is sent as a POST even if it only reads. So respect the consistency that it
        // asks for, as for any other read.
        _ if request.is_read() || access == RequiredAccess::User => {
            request.consistency().unwrap_or(Consistency::Linearizable)
        }
        _ => Consistency::Linearizable,
    };
    let check = |identity: &Identity| -> Result<(), HttpError> {
        required_permissions(request, access, rest)?
            .iter()
            .try_for_each(|required| identity.check_permission(required))?;
        let session = if access == RequiredAccess::EndSession { Some(rest) } else { request.header(SESSION_HEADER)? };
        Ok(session.map_or(Ok(()), |name| identity.check_session_owner(name.parse().ok().as_ref()))?)
    };
    match (service.authorize_caller(&request.context(), consistency, check).await, &request.credentials_error) {
        (Err(error), Some(why)) if error.code == ErrorCode::Unauthorized => Err(why.clone()),
        (admitted, _) => admitted,
    }
}

fn required_permissions(request: &HttpRequest, access: RequiredAccess, rest: &str) -> Result<Vec<Required>, HttpError> {
    Ok(vec![match access {
        RequiredAccess::Public | RequiredAccess::User | RequiredAccess::Identity => Required::User,
        RequiredAccess::Health | RequiredAccess::Metrics => Required::Health,
        RequiredAccess::ReadKey => Required::Read(request.requested_key(rest)?.to_single_key_range()),
        RequiredAccess::ReadPrefix => Required::Read(KeyRange::prefix(&request.bytes_parameter("prefix")?)),
        RequiredAccess::ReadAll => Required::Read(KeyRange::all()),
        RequiredAccess::WriteKey => Required::Write(request.requested_key(rest)?.to_single_key_range()),
        RequiredAccess::Restore => return Ok(permissions_required_for_restore(keys_in_restore_request(request)?)),
        RequiredAccess::OpenSession | RequiredAccess::EndSession => Required::WriteAny,
        RequiredAccess::Admin => Required::Admin,
    }])
}

/// Extracts the keys from the body of a restore request, without validating the rest of it.
fn keys_in_restore_request(request: &HttpRequest) -> Result<Vec<Arc<str>>, HttpError> {
    #[derive(Deserialize)]
    struct RestoreRequestBody {
        #[serde(default)]
        entries: Vec<RestoreRequestEntry>,
    }

    #[derive(Deserialize)]
    struct RestoreRequestEntry {
        key: Arc<str>,
    }

    let RestoreRequestBody { entries } = request.parse_json("a part of a backup")?;
    Ok(entries.into_iter().map(|entry| entry.key).collect())
}
