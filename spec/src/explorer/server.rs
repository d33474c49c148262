//! Answers the browser. Requests for other paths than `/walk` go to stateright's own server.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use super::source::Source;
use super::stateright_page::amended;
use crate::engine::now;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;
use tiny_http::{Header, Method, Request, Response, Server};

/// How many requests are answered at a time.
pub(crate) const WORKERS: usize = 4;
/// How long stateright's server may take. Some of its answers need much work.
const PATIENCE: Duration = Duration::from_secs(60);
/// The pause between two attempts to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Serves the Explorer on `listener` until the process ends. `data` maps the query string of a
/// request for `/walk/data` to the JSON response. `inner` must run stateright's server at the
/// address that it is given; requests for stateright's pages are passed on to it. Fails with a
/// one-line message.
pub(crate) fn serve(
    listener: TcpListener,
    data: &(dyn Fn(&str) -> String + Sync),
    inner: impl FnOnce(SocketAddr) + Send,
) -> Result<(), String> {
    run(listener, &|path, query| (path == "/walk/data").then(|| data(query)), Some(inner))
}

/// Like [`serve`], for the paths and the witnesses of `source`. Without `inner`, every other
/// address leads to our page.
pub(crate) fn serve_source(
    listener: TcpListener,
    source: &dyn Source,
    inner: Option<Box<dyn FnOnce(SocketAddr) + Send>>,
) -> Result<(), String> {
    let data = |path: &str, query: &str| match path {
        "/walk/data" => Some(source.along(&parameter(query, "steps")).to_string()),
        "/walk/witness" => Some(witness(source, query).to_string()),
        _ => None,
    };
    run(listener, &data, inner)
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

fn run(listener: TcpListener, data: Data<'_>, inner: Option<impl FnOnce(SocketAddr) + Send>) -> Result<(), String> {
    let server = Server::from_listener(listener, None).map_err(|error| error.to_string())?;
    // Stateright's server binds its own socket, so it needs a free port.
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    let at = free.map_err(|error| error.to_string())?;
    thread::scope(|scope| {
        let at = inner.map(|inner| scope.spawn(move || inner(at))).map(|_| at);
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

fn answer(request: Request, inner: Option<SocketAddr>, data: Data<'_>) -> std::io::Result<()> {
    let url = request.url().to_owned();
    let (path, query) = url.split_once('?').unwrap_or((&url, ""));
    let of_type = |kind: &str| Header::from_bytes("Content-Type", kind).expect("it is plain text");
    if let Some(json) = (*request.method() == Method::Get).then(|| data(path, query)).flatten() {
        return request.respond(Response::from_string(json).with_header(of_type("application/json")));
    }
    match (request.method(), path, inner) {
        (Method::Get, "/walk", _) => {
            request.respond(Response::from_string(super::PAGE).with_header(of_type("text/html; charset=utf-8")))
        }
        (_, _, None) => {
            let page = Header::from_bytes("Location", "/walk").expect("it is plain text");
            request.respond(Response::empty(302).with_header(page))
        }
        (method, _, Some(inner)) => match pass_on(method, &url, inner) {
            Ok((status, body)) => request.respond(Response::from_data(amended(path, body)).with_status_code(status)),
            Err(error) => request.respond(Response::from_string(error.to_string()).with_status_code(502)),
        },
    }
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

/// The answer of stateright's server: its status and its body.
fn pass_on(method: &Method, url: &str, to: SocketAddr) -> std::io::Result<(u16, Vec<u8>)> {
    // Stateright's server begins to listen a moment after this one.
    let begun = now();
    let mut stream = connect_while(to, || begun.elapsed() < PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(stream, "{method} {url} HTTP/1.0\r\nHost: {to}\r\nContent-Length: 0\r\n\r\n")?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").ok_or(std::io::ErrorKind::InvalidData)?;
    let head = String::from_utf8_lossy(&answer[..end]).into_owned();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(502);
    Ok((status, answer[end + 4..].to_vec()))
}
