//! The Explorer's HTTP server. It serves the paths under `/walk`, and forwards all others to
//! stateright's own server.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use super::source::Source;
use super::stateright_page::{REQUEST_TIMEOUT, StaterightServer};
use paxos_rules::scopes::space::Ui;
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;
use tiny_http::{Header, Method, Request, Response, Server};

/// How many requests are answered at a time.
const WORKERS: usize = 4;
/// The pause between two attempts to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

pub(super) const HTML: &str = "text/html; charset=utf-8";

/// The answer to a request.
#[derive(Debug)]
pub(crate) enum Answer {
    Page(String),
    Data(Value),
    /// A response of stateright's server, which is forwarded to the browser.
    Proxied {
        status: u16,
        content_type: &'static str,
        body: String,
    },
    /// An HTTP error status, with a one-line reason.
    Failure(u16, String),
}

/// Serves both pages of `source` until the process ends. The error is one line.
pub(crate) fn serve_source(source: &dyn Source, address: SocketAddr) -> Result<(), String> {
    let listener = TcpListener::bind(address).map_err(|error| error.to_string())?;
    let ui = source.ui().ok_or("this scope has no stateright model")?;
    serve_beside(listener, ui, |path, query| answer_walk_request(source, path, query, |data| data))
}

/// Answers a request for the Explorer's page of `source` or for its data. `amend` may add to the
/// data of a path. Returns `None` for any other `path`.
pub(crate) fn answer_walk_request(
    source: &dyn Source,
    path: &str,
    query: &str,
    amend: impl Fn(Value) -> Value,
) -> Option<Answer> {
    Some(match path {
        "walk" => Answer::Page(super::PAGE.into()),
        "walk/data" => Answer::Data(amend(source.along(&parameter(query, "steps")))),
        "walk/witness" => {
            let found = source.witness(&parameter(query, "name"));
            Answer::Data(found.map_or_else(|error| json!({"error": error}), |steps| json!({"steps": steps})))
        }
        _ => return None,
    })
}

/// The decoded value of a parameter of `query`; empty if there is none.
fn parameter(query: &str, name: &str) -> String {
    let value = query.split('&').find_map(|part| part.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default();
    decode(&value.replace('+', " "))
}

/// Decodes the percent-encoding in a part of a URL.
pub(crate) fn decode(value: &str) -> String {
    let mut parts = value.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.split_at_checked(2).and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest))) {
            Some((byte, rest)) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            None => bytes.extend(format!("%{part}").bytes()),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Serves the answers that `ours` returns for a path and a query. Forwards all other requests to
/// stateright's `ui`.
pub(crate) fn serve_beside(
    listener: TcpListener,
    ui: Ui,
    ours: impl Fn(&str, &str) -> Option<Answer> + Sync,
) -> Result<(), String> {
    let theirs = StaterightServer::start(ui)?;
    serve(listener, |method, url| {
        let url = url.strip_prefix('/').unwrap_or(url);
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        (*method == Method::Get).then(|| ours(path, query)).flatten().unwrap_or_else(|| theirs.answer(method, path))
    })
}

/// Answers each request by its method and its URL, until the process ends. The error is one line.
pub(crate) fn serve(listener: TcpListener, answer: impl Fn(&Method, &str) -> Answer + Sync) -> Result<(), String> {
    let server = Server::from_listener(listener, None).map_err(|error| error.to_string())?;
    let respond = |request: Request| {
        let (status, kind, body) = match answer(request.method(), request.url()) {
            Answer::Page(page) => (200, HTML, page),
            Answer::Data(data) => (200, "application/json", data.to_string()),
            Answer::Proxied { status, content_type, body } => (status, content_type, body),
            Answer::Failure(status, why) => (status, "text/plain; charset=utf-8", why + "\n"),
        };
        let kind = Header::from_bytes("Content-Type", kind).expect("it is plain text");
        // An error means that the browser has gone.
        let _ = request.respond(Response::from_string(body).with_status_code(status).with_header(kind));
    };
    thread::scope(|threads| {
        for _ in 0..WORKERS {
            threads.spawn(|| server.incoming_requests().for_each(respond));
        }
    });
    Ok(())
}

/// Connects to a server that is starting. Retries as long as `is_starting` returns true.
#[allow(clippy::disallowed_methods, reason = "the server gives no signal when it listens")]
pub(crate) fn connect_while(to: SocketAddr, is_starting: impl Fn() -> bool) -> std::io::Result<TcpStream> {
    loop {
        match TcpStream::connect_timeout(&to, REQUEST_TIMEOUT) {
            Err(_) if is_starting() => thread::sleep(RETRY_PAUSE),
            stream => return stream,
        }
    }
}
