//! `/session`: opens and ends the sessions of clients.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{HandlerResult, json_response};
use crate::service::Service;
use serde_json::json;

/// `POST /session`: opens a session, and returns its ID.
pub(super) async fn open_session(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let session = service.store.open_session(&request.context()).await?;
    Ok(json_response(200, &json!({"session": session.to_string()})))
}

/// `DELETE /session/{id}`: ends a session.
pub(super) async fn end_session(service: &Service, request: &HttpRequest, id: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let session = id.parse().map_err(|why: String| HttpError::new(ErrorCode::BadParameter, why))?;
    service.store.end_session(&request.context(), &session).await?;
    Ok(json_response(200, &json!({"session": id, "open": false})))
}
