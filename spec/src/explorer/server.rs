//! Answers the browser. Requests for other paths than `/walk` go to stateright's own server.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use crate::engine::now;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;
use tiny_http::{Header, Method, Request, Response, Server};

/// How many requests are answered at a time.
const WORKERS: usize = 4;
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
    let server = Server::from_listener(listener, None).map_err(|error| error.to_string())?;
    // Stateright's server binds its own socket, so it needs a free port.
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    let at = free.map_err(|error| error.to_string())?;
    thread::scope(|scope| {
        scope.spawn(move || inner(at));
        for _ in 0..WORKERS {
            scope.spawn(|| {
                while let Ok(request) = server.recv() {
                    // An error means that the browser has gone.
                    let _ = answer(request, at, data);
                }
            });
        }
    });
    Ok(())
}

fn answer(request: Request, inner: SocketAddr, data: &dyn Fn(&str) -> String) -> std::io::Result<()> {
    let url = request.url().to_owned();
    let (path, query) = url.split_once('?').unwrap_or((&url, ""));
    let of_type = |kind: &str| Header::from_bytes("Content-Type", kind).expect("it is plain text");
    match (request.method(), path) {
        (Method::Get, "/walk") => {
            request.respond(Response::from_string(super::PAGE).with_header(of_type("text/html; charset=utf-8")))
        }
        (Method::Get, "/walk/data") => {
            request.respond(Response::from_string(data(query)).with_header(of_type("application/json")))
        }
        (method, _) => match pass_on(method, &url, inner) {
            Ok((status, body)) => request.respond(Response::from_data(body).with_status_code(status)),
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
