//! The service Auth, as far as it lets clients in. A user's token is its password, and is also what
//! it shows with each call. So a login never expires, and holds at every node.

use super::call::Call;
use super::messages::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Empty};
use super::status::{Code, Status, WRONG_PASSWORD};

pub(super) async fn authenticate(call: &Call, request: AuthenticateRequest) -> Result<AuthenticateResponse, Status> {
    let known = call.service().users.is_token_of(&call.context(), &request.name, &request.password).await?;
    match known.value {
        Some(true) if call.service().refuses_logins() => {
            Err(Code::Unimplemented.of("--auth-token or --auth-token-ttl asks for tokens that expire, and none does"))
        }
        Some(true) => Ok(AuthenticateResponse { header: call.header(known.revision), token: request.password }),
        Some(false) => Err(WRONG_PASSWORD),
        None => Err(Code::FailedPrecondition.of("etcdserver: authentication is not enabled")),
    }
}

pub(super) async fn status(call: &Call, _: Empty) -> Result<AuthStatusResponse, Status> {
    let summary = call.service().monitor.summary(&call.context()).await?;
    let (enabled, auth_revision) = (summary.users.are_enforced(), summary.users.version().max(1));
    Ok(AuthStatusResponse { header: call.header(summary.revision), enabled, auth_revision })
}
