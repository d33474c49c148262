//! The JSON gateway: each call as a `POST` of HTTP/1.1.
//!
//! A stream has one message in each line, and in each chunk, as some clients demand.

pub(in crate::api) use super::call::Client;
use super::call::{Api, Call};
use super::encoding::JsonScanner;
use super::inbox::Source;
use super::methods::{self, Method, Shape};
use super::outbox::Outbox;
use super::status::{Code, Status};
use crate::api::http::{HttpResponse, endless, refuse_foreign_page, stream};
use crate::api::listener::ConnectionActivity;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{iter, poll_fn};
use hyper::body::Incoming;
use hyper::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use hyper::http::{self, HeaderValue, Request, StatusCode};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// How long the rest of a request is read after its call has ended.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The rest of `path`, if it is the gateway's.
pub(in crate::api) fn below_prefix(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

fn as_json(mut response: HttpResponse) -> HttpResponse {
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// The body of an error, or in a stream its last line.
fn error_text(Status { code, message }: &Status, is_stream: bool) -> String {
    let error = json!({"code": *code as u16, "message": message});
    if is_stream { format!("{}\n", json!({"error": error})) } else { error.to_string() }
}

fn failure(error: Status, is_stream: bool) -> HttpResponse {
    let body = error_text(&error, is_stream);
    let mut response = as_json(HttpResponse::new(body.into()));
    *response.status_mut() = StatusCode::from_u16(error.code.http()).expect("a status");
    response
}

/// The answer on a connection that the node does not serve.
pub(in crate::api) fn refusal(why: &str) -> HttpResponse {
    failure(Code::Unavailable.because(why), false)
}

fn method_of(api: &Api, request: &Request<Incoming>) -> Result<&'static Method, Status> {
    let method = methods::of_gateway(below_prefix(request.uri().path()).unwrap_or_default())?;
    if request.method() != http::Method::POST {
        return Err(Code::Unimplemented.of("Method Not Allowed"));
    }
    let refused = refuse_foreign_page(request.headers(), || api.service.monitor.addresses());
    refused.map(|()| method).map_err(|error| Code::PermissionDenied.because(error.message))
}

/// Answers a request whose path is [`below_prefix`].
pub(in crate::api) async fn answer(
    api: Arc<Api>,
    client: Client,
    activity: &ConnectionActivity,
    request: Request<Incoming>,
) -> HttpResponse {
    let method = match method_of(&api, &request) {
        Ok(method) => method,
        Err(error) => {
            Call::new(api, &client, request.headers()).note_if_denied("POST /v3", &error);
            return failure(error, false);
        }
    };
    let (waits, is_stream) = match method.shape {
        Shape::Unary => (false, false),
        Shape::Waiting => (true, false),
        Shape::Stream => (false, true),
        Shape::Endless => (true, true),
    };
    let permit = match waits.then(|| api.service.watches.keep_connection()).transpose() {
        Ok(permit) => permit,
        Err(error) => return failure(error.into(), is_stream),
    };
    if waits {
        // Nothing may be sent for hours, and nothing else would show that the client is gone.
        activity.end_at_half_close();
    }
    let call = Call::new(api, &client, request.headers());
    let mut inbox = call.inbox(method, Source::Gateway(request.into_body(), JsonScanner::default()));
    let (lines, mut sent) = mpsc::channel(1);
    let run = async move {
        call.run(method, &mut inbox, Outbox::Gateway { lines, is_stream }).await;
        inbox.drain(DRAIN_TIME).await;
        drop(permit);
    };
    if is_stream {
        // It ends when the response is dropped.
        tokio::spawn(run);
    } else {
        run.await;
    }
    let first = match sent.recv().await.transpose() {
        Ok(first) => first,
        Err(error) => return failure(error, is_stream),
    };
    if !is_stream {
        return as_json(HttpResponse::new(first.unwrap_or_default().into()));
    }
    let rest =
        poll_fn(move |cx| sent.poll_recv(cx)).map(|line| line.unwrap_or_else(|error| error_text(&error, true).into()));
    let lines = iter(first).chain(rest);
    // No `connection: close`: with it, Python lets go of the socket, so Patroni could not interrupt
    // its watch at a node that hangs, and would demote its primary.
    as_json(if waits { endless(lines) } else { stream(lines.map(Ok::<Bytes, _>)) })
}
