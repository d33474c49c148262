//! `/session`: client sessions. A client that numbers its writes within a session may resend a
//! write to any node, and the write is carried out only once.

use super::errors::{ErrorCode, HttpError};
use super::request::{self, HttpRequest};
use super::response::{HttpResponse, json_of, unexpected};
use super::service::Service;
use paxos_model::replica::message::{Act, Done};
use serde_json::json;

impl Service {
    /// `POST /session`: opens a session.
    pub(super) async fn open_session(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        match self.act(request, None, Act::OpenSession).await? {
            Done::Opened(id) => {
                let name = format!("{}.{}", id.slot, id.position);
                // Nobody else can use it.
                let name = request.caller.get().map_or(name.clone(), |caller| caller.mark(&name));
                Ok(json_of(200, &json!({"session": name})))
            }
            other => Err(unexpected(&other)),
        }
    }

    /// `DELETE /session/{id}`: ends a session.
    pub(super) async fn end_session(&self, request: &HttpRequest, id: &str) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let act = Act::ExpireSession(request::parse_session(id, ErrorCode::BadParameter)?);
        match self.act(request, None, act).await? {
            Done::Expired => Ok(json_of(200, &json!({"session": id, "open": false}))),
            other => Err(unexpected(&other)),
        }
    }
}
