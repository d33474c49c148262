//! Answers the browser. Requests for other paths than `/walk` go to stateright's own server.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use super::source::Source;
use super::stateright_page::{PATIENCE, StaterightServer};
use paxos_rules::scopes::space::Ui;
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;
use tiny_http::{Header, Method, Request, Response, Server};

/// How many requests are answered at a time.
pub(crate) const WORKERS: usize = 4;
/// The pause between two attempts to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Serves both pages of `source` until the process ends. The error is one line.
pub(crate) fn serve_source(source: &dyn Source, address: SocketAddr) -> Result<(), String> {
    let listener = TcpListener::bind(address).map_err(|error| error.to_string())?;
    let data = |path: &str, query: &str| match path {
        "/walk/data" => Some(source.along(&parameter(query, "steps")).to_string()),
        "/walk/witness" => Some(witness(source, query).to_string()),
        _ => None,
    };
    serve(listener, &data, source.ui().ok_or("it is no model of stateright")?)
}

/// The answer to a request for the path to a witness.
pub(crate) fn witness(source: &dyn Source, query: &str) -> Value {
    let found = source.witness(&parameter(query, "name"));
    found.map_or_else(|error| json!({"error": error}), |steps| json!({"steps": steps}))
}

/// The decoded value of a parameter of `query`; empty if there is none.
pub(crate) fn parameter(query: &str, name: &str) -> String {
    let value = query.split('&').find_map(|part| part.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default();
    decode(&value.replace('+', " "))
}

/// A part of an address, without its percent-encoding.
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

/// Maps the path and the query string of a request to the JSON response, if it has one.
type Data<'a> = &'a (dyn Fn(&str, &str) -> Option<String> + Sync);

/// Serves our page with its `data`, and stateright's `ui` at all other paths.
pub(crate) fn serve(listener: TcpListener, data: Data<'_>, ui: Ui) -> Result<(), String> {
    let server = Server::from_listener(listener, None).map_err(|error| error.to_string())?;
    let at = StaterightServer::start(ui)?;
    thread::scope(|scope| {
        let server = &server;
        for _ in 0..WORKERS {
            scope.spawn(move || {
                while let Ok(request) = server.recv() {
                    // An error means that the browser has gone.
                    let _ = answer(request, at, data);
                }
            });
        }
    });
    Ok(())
}

fn answer(request: Request, inner: StaterightServer, data: Data<'_>) -> std::io::Result<()> {
    let url = request.url().to_owned();
    let (path, query) = url.split_once('?').unwrap_or((&url, ""));
    let of_type = |kind: &str| Header::from_bytes("Content-Type", kind).expect("it is plain text");
    if let Some(json) = (*request.method() == Method::Get).then(|| data(path, query)).flatten() {
        return request.respond(Response::from_string(json).with_header(of_type("application/json")));
    }
    if (request.method(), path) == (&Method::Get, "/walk") {
        return request.respond(Response::from_string(super::PAGE).with_header(of_type("text/html; charset=utf-8")));
    }
    let (status, body) = inner.answer(request.method(), path);
    request.respond(Response::from_data(body).with_status_code(status))
}

/// Connects to a server that is starting. Retries as long as `is_starting` returns true.
#[allow(clippy::disallowed_methods, reason = "the server gives no signal when it listens")]
pub(crate) fn connect_while(to: SocketAddr, is_starting: impl Fn() -> bool) -> std::io::Result<TcpStream> {
    loop {
        match TcpStream::connect_timeout(&to, PATIENCE) {
            Err(_) if is_starting() => thread::sleep(RETRY_PAUSE),
            stream => return stream,
        }
    }
}
