//! The Explorer's HTTP server. It serves the paths under `/walk`, and forwards all others to
//! stateright's own server.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use super::source::Source;
use super::stateright_page::{REQUEST_TIMEOUT, StaterightServer};
use crate::path_file;
use crate::question::{Sought, limits_in_explorer};
use crate::rules::scopes::space::Ui;
use parking_lot::Mutex;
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
const TEXT: &str = "text/plain; charset=utf-8";

/// Held during a search, so that concurrent requests together stay within its limit of memory.
pub(crate) static SEARCHING: Mutex<()> = Mutex::new(());

/// The answer to a request.
#[derive(Debug)]
pub(crate) enum Answer {
    Page(String),
    Data(Value),
    /// A response of stateright's server, or a file to save.
    Other {
        status: u16,
        content_type: &'static str,
        body: String,
    },
    /// An HTTP error status, with a one-line reason.
    Failure(u16, String),
}

/// Answers a request for the Explorer's page of `source` or for its data. `amend` may add to the
/// data of a path. Returns `None` for any other `path`.
pub(crate) fn answer_walk_request(
    source: &dyn Source,
    path: &str,
    query: &str,
    amend: impl Fn(Value) -> Value,
) -> Option<Answer> {
    let steps = parameter(query, "steps");
    let questions =
        || source.questions().ok_or("Only scopes with single messages between replicas take expressions.".to_owned());
    let found = match path {
        "walk" => return Some(Answer::Page(super::PAGE.into())),
        "walk/data" => return Some(Answer::Data(amend(source.along(&steps)))),
        "walk/save" => return save(amend(source.along(&steps)), &parameter(query, "format")),
        "walk/witness" => source.witness(&parameter(query, "name")).map(|steps| json!({"steps": steps})),
        "walk/find" => {
            let _alone = SEARCHING.lock();
            let sought =
                questions().and_then(|it| it.find(&steps, &parameter(query, "expression"), limits_in_explorer()));
            sought.and_then(Sought::into_path).map(|steps| json!({"steps": steps}))
        }
        "walk/graph" => questions().and_then(|it| it.graph(&steps, &parameter(query, "fields"))),
        _ => return None,
    };
    Some(Answer::Data(found.unwrap_or_else(|error| json!({"error": error}))))
}

/// The path whose data is `data`, as a file of this `format`.
fn save(mut data: Value, format: &str) -> Option<Answer> {
    let (content_type, body) = match format {
        "path" => (TEXT, path_file::text(&data)),
        "mermaid" => (TEXT, super::mermaid::diagram(&data)),
        "html" => {
            // These links need the server, and a story's texts are about the story's own path.
            for field in ["gallery", "stateright", "own"] {
                data["about"][field].take();
            }
            data["story"].take();
            (HTML, super::page_with(&data))
        }
        _ => return None,
    };
    Some(Answer::Other { status: 200, content_type, body })
}

/// The decoded value of a parameter of `query`; empty if there is none.
pub(crate) fn parameter(query: &str, name: &str) -> String {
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
            Answer::Other { status, content_type, body } => (status, content_type, body),
            Answer::Failure(status, why) => (status, TEXT, why + "\n"),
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
