//! Refuses a caller before its request is parsed, so that a stranger is told nothing about the
//! request and costs little. The service authorizes each operation again, and has the last word.

use super::errors::HttpError;
use super::request::{HttpRequest, SESSION};
use crate::service::{Consistency, Error, Keys, Rejection, Required, Service};
use serde::Deserialize;
use std::sync::Arc;

/// What a route requires of its caller, once the cluster has users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// No credentials.
    Public,
    /// The permission `health`.
    Health,
    /// To read the requested key.
    ReadKey,
    /// To read all keys under the parameter `prefix`.
    ReadPrefix,
    /// To read all keys.
    ReadAll,
    /// To write the requested key.
    WriteKey,
    /// To write the keys in the body.
    Restore,
    /// To write anything.
    OpenSession,
    /// To write anything, and to own the session in the path.
    EndSession,
    /// The permission `admin`.
    Admin,
}

/// Refuses a request that its caller may not make. `rest` is the part of the path that matches the
/// braces of its route.
pub(super) async fn admit(
    service: &Service,
    request: &HttpRequest,
    access: Access,
    rest: &str,
) -> Result<(), HttpError> {
    if access == Access::Public {
        return Ok(());
    }
    request.refuse_if_late()?;
    let consistency = match access {
        // The state of a node can be seen even if it reaches no other.
        Access::Health => Consistency::Local,
        _ if request.is_read() => request.consistency().unwrap_or(Consistency::Linearizable),
        _ => Consistency::Linearizable,
    };
    let identity = match service.authenticate(&request.context(), consistency).await {
        Ok(Some(identity)) => identity,
        Ok(None) => return Ok(()),
        Err(error @ Error::Rejected(Rejection::NoCredentials, _)) => {
            return Err(request.bad_credentials.clone().unwrap_or_else(|| error.into()));
        }
        Err(error) => return Err(error.into()),
    };
    required(request, access, rest)?.iter().try_for_each(|required| identity.check(required))?;
    let session = if access == Access::EndSession { Some(rest) } else { request.header(SESSION)? };
    Ok(session.map_or(Ok(()), |name| identity.check_session(name.parse().ok().as_ref()))?)
}

fn required(request: &HttpRequest, access: Access, rest: &str) -> Result<Vec<Required>, HttpError> {
    Ok(vec![match access {
        Access::Public => Required::User,
        Access::Health => Required::Health,
        Access::ReadKey => Required::Read(Keys::One(request.key(rest)?.text().clone())),
        Access::ReadPrefix => Required::Read(Keys::Prefix(request.parameter("prefix")?.unwrap_or("").into())),
        Access::ReadAll => Required::Read(Keys::all()),
        Access::WriteKey => Required::Write(Keys::One(request.key(rest)?.text().clone())),
        Access::Restore => return Ok(Required::to_restore(restored_keys(request)?)),
        Access::OpenSession | Access::EndSession => Required::Session,
        Access::Admin => Required::Admin,
    }])
}

/// The keys in a part of a backup, whatever else is wrong with it.
fn restored_keys(request: &HttpRequest) -> Result<Vec<Arc<str>>, HttpError> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default)]
        entries: Vec<Entry>,
    }

    #[derive(Deserialize)]
    struct Entry {
        key: Arc<str>,
    }

    let Body { entries } = request.json("a part of a backup")?;
    Ok(entries.into_iter().map(|entry| entry.key).collect())
}
