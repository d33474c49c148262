//! Serves the gallery: the index at `/`, and the Explorer's page at `/story/NAME/walk` and
//! `/scope/NAME/walk`. Stateright's page is at `/scope/NAME/`.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use super::{Gallery, Layout, with_gallery_link};
use crate::explorer::server::{Answer, answer_walk_request, decode, serve};
use std::net::TcpListener;
use std::thread;
use tiny_http::Method;

/// Percent-encodes `name` as a segment of a URL path.
pub(super) fn encode(name: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    name.bytes().map(|byte| if plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

impl Gallery<'_> {
    /// Answers browsers on `listener` until the process ends. The error is one line.
    pub(crate) fn serve(&self, listener: TcpListener) -> Result<(), String> {
        thread::scope(|threads| {
            // Search for the stories' paths while the reader opens the browser. If a search fails,
            // the story's page shows the error.
            threads.spawn(|| (0..self.stories.len()).for_each(|index| drop(self.story(index))));
            serve(listener, |method, url| self.answer(method, url))
        })
    }

    pub(super) fn answer(&self, method: &Method, url: &str) -> Answer {
        if !matches!(method, Method::Get | Method::Head) && !url.ends_with("/.runtocompletion") {
            return Answer::Failure(405, "the gallery can only be read".into());
        }
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let missing =
            || Answer::Failure(404, "there is no such page; the stories and the scopes are listed at /".into());
        let answer = match path.splitn(4, '/').collect::<Vec<_>>()[..] {
            ["", "" | "index.html"] => Ok(Some(Answer::Page(self.index(Layout::Served)))),
            ["", "story", name, rest] => self.in_story(name, rest, query),
            ["", "scope", name, rest] => self.in_scope(method, &decode(name), rest, query),
            _ => Ok(None),
        };
        answer.map_or_else(|why| Answer::Failure(500, why), |answer| answer.unwrap_or_else(missing))
    }

    fn in_story(&self, name: &str, rest: &str, query: &str) -> Result<Option<Answer>, String> {
        let Some(index) = self.stories.iter().position(|(story, _)| story.name == name) else { return Ok(None) };
        Ok(answer_walk_request(self.story(index)?, rest, query, |data| self.with_next(index, data, Layout::Served)))
    }

    fn in_scope(&self, method: &Method, name: &str, rest: &str, query: &str) -> Result<Option<Answer>, String> {
        if !self.scopes().iter().any(|known| known.name == name) {
            return Ok(None);
        }
        Ok(Some(match self.scope(name) {
            Ok(scope) => {
                match answer_walk_request(&*scope, rest, query, |data| with_gallery_link(data, Layout::Served)) {
                    Some(answer) => answer,
                    None => self.stateright(name, scope)?.answer(method, rest),
                }
            }
            Err(why) => Answer::Failure(404, format!("{why}; `check {name}` checks it")),
        }))
    }
}
