//! Serves the gallery: the index at `/`, and the Explorer's page at `/story/NAME/walk` and
//! `/scope/NAME/walk`. Stateright's page is at `/scope/NAME/`.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use super::{Gallery, Layout, within};
use crate::explorer::PAGE;
use crate::explorer::server::{WORKERS, decode, parameter, witness};
use serde_json::Value;
use std::net::TcpListener;
use std::thread;
use tiny_http::{Header, Method, Response, Server};

/// The answer to a request.
#[derive(Debug)]
pub(super) enum Answer {
    Page(String),
    Data(Value),
    /// A file or data of stateright's page, with its status and its type.
    Passed(u16, &'static str, String),
    /// The status, and one line that says why.
    Failure(u16, String),
}

/// `name` as a segment of a path.
pub(super) fn encode(name: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    name.bytes().map(|byte| if plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

impl Gallery<'_> {
    /// Answers browsers on `listener` until the process ends. The error is one line.
    pub(crate) fn serve(&self, listener: TcpListener) -> Result<(), String> {
        let server = Server::from_listener(listener, None).map_err(|error| error.to_string())?;
        thread::scope(|threads| {
            // The stories are searched while the reader opens the browser. A story that is not
            // found says so on its page.
            threads.spawn(|| (0..self.stories.len()).for_each(|index| drop(self.story(index))));
            for _ in 0..WORKERS {
                threads.spawn(|| {
                    for request in server.incoming_requests() {
                        let (status, kind, body) = match self.answer(request.method(), request.url()) {
                            Answer::Page(page) => (200, "text/html; charset=utf-8", page),
                            Answer::Data(data) => (200, "application/json", data.to_string()),
                            Answer::Passed(status, kind, body) => (status, kind, body),
                            Answer::Failure(status, why) => (status, "text/plain; charset=utf-8", why + "\n"),
                        };
                        let kind = Header::from_bytes("Content-Type", kind).expect("it is plain text");
                        // An error means that the browser has gone.
                        let _ = request.respond(Response::from_string(body).with_status_code(status).with_header(kind));
                    }
                });
            }
        });
        Ok(())
    }

    pub(super) fn answer(&self, method: &Method, url: &str) -> Answer {
        if !matches!(method, Method::Get | Method::Head) && !url.ends_with("/.runtocompletion") {
            return Answer::Failure(405, "the gallery can only be read".into());
        }
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let answer = match path.splitn(4, '/').collect::<Vec<_>>()[..] {
            ["", "" | "index.html"] => Ok(Some(Answer::Page(self.index(Layout::Served)))),
            ["", "story", name, rest] => self.in_story(name, rest, query),
            ["", "scope", name, rest] => Ok(self.in_scope(method, &decode(name), rest, query)),
            _ => Ok(None),
        };
        match answer {
            Ok(Some(answer)) => answer,
            Ok(None) => {
                Answer::Failure(404, "there is no such page; the stories and the scopes are listed at /".into())
            }
            Err(why) => Answer::Failure(500, why),
        }
    }

    fn in_story(&self, name: &str, rest: &str, query: &str) -> Result<Option<Answer>, String> {
        let Some(index) = self.stories.iter().position(|(story, _)| story.name == name) else { return Ok(None) };
        let story = self.story(index)?;
        Ok(match rest {
            "walk" => Some(Answer::Page(PAGE.into())),
            "walk/data" => Some(Answer::Data(self.story_along(index, &parameter(query, "steps"), Layout::Served)?)),
            "walk/witness" => Some(Answer::Data(witness(story, query))),
            _ => None,
        })
    }

    fn in_scope(&self, method: &Method, name: &str, rest: &str, query: &str) -> Option<Answer> {
        if !self.scopes().iter().any(|scope| scope.name == name) {
            return None;
        }
        let scope = match self.scope(name) {
            Ok(scope) => scope,
            Err(why) => return Some(Answer::Failure(404, format!("{why}; `check {name}` checks it"))),
        };
        match rest {
            "walk" => Some(Answer::Page(PAGE.into())),
            "walk/data" => Some(Answer::Data(within(scope.along(&parameter(query, "steps")), Layout::Served))),
            "walk/witness" => Some(Answer::Data(witness(&*scope, query))),
            _ => {
                let kind = match rest.rsplit('.').next() {
                    Some("") => "text/html; charset=utf-8",
                    Some("css") => "text/css",
                    Some("js") => "text/javascript; charset=utf-8",
                    _ => "application/json",
                };
                let answer = self.stateright(name, scope).map(|server| server.answer(method, &format!("/{rest}")));
                Some(
                    answer.map_or_else(
                        |why| Answer::Failure(500, why),
                        |(status, body)| Answer::Passed(status, kind, body),
                    ),
                )
            }
        }
    }
}
