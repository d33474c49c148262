//! Serves the gallery: the index at `/`, and the Explorer's page at `/story/NAME/walk` and
//! `/scope/NAME/walk`. Stateright's page is at `/scope/NAME/`. Under `/own/BOUNDS/` are both pages
//! for a scope whose bounds are given as the lines of a file.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use super::{Gallery, Layout, with_gallery_link};
use crate::cli::Catalogue;
use crate::cli::subject::{ScopeOptions, Subject};
use crate::explorer::server::{Answer, answer_walk_request, decode, serve};
use crate::explorer::source::Source;
use crate::explorer::stateright_page::StaterightServer;
use clap::CommandFactory;
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpListener};
use std::thread;
use tiny_http::Method;

/// Percent-encodes `name` as a segment of a URL path.
pub(super) fn encode(name: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    name.bytes().map(|byte| if plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

/// The page's `about.own`: the fields of the form for a scope of one's own, and where it is served.
/// `root` leads from the page to the root of the server.
pub(super) fn form(root: &str) -> Value {
    let command = ScopeOptions::command();
    let field = |option: &clap::Arg| {
        let example = option.get_value_names().and_then(<[_]>::first).map(ToString::to_string);
        json!({"name": option.get_long(), "help": option.get_help().map(ToString::to_string), "example": example})
    };
    let options = command.get_arguments().filter(|option| option.get_id() != "scope");
    json!({"address": format!("{root}own/"), "fields": Value::from_iter(options.map(field))})
}

/// A server that shows one scope at its root.
pub struct Site<'a> {
    /// Builds the scopes that the form asks for.
    pub(crate) catalogue: &'a dyn Catalogue,
    /// The lines with which a path file names the scope.
    pub(crate) header: &'a str,
}

impl Site<'_> {
    /// Serves both pages of `source` until the process ends. The error is one line.
    pub(crate) fn serve(&self, source: &dyn Source, address: SocketAddr) -> Result<(), String> {
        let listener = TcpListener::bind(address).map_err(|error| error.to_string())?;
        let stateright = StaterightServer::start(source.ui().ok_or("this scope has no stateright model")?)?;
        let gallery = Gallery::of(self.catalogue);
        serve(listener, |method, url| {
            let (path, query) = url.split_once('?').unwrap_or((url, ""));
            let path = path.strip_prefix('/').unwrap_or(path);
            if path.starts_with("own/") {
                return gallery.answer(method, url);
            }
            let amend = |data| with_own_bounds(data, self.header, "");
            let ours = (*method == Method::Get).then(|| answer_walk_request(source, path, query, amend));
            ours.flatten().unwrap_or_else(|| stateright.answer(method, path))
        })
    }
}

/// Adds the `header` of the scope's path files, and the form, to a page's `data`.
fn with_own_bounds(mut data: Value, header: &str, root: &str) -> Value {
    data["about"]["header"] = header.into();
    data["about"]["own"] = form(root);
    data
}

impl Gallery<'_> {
    /// Answers browsers on `listener` until the process ends. The error is one line.
    pub(crate) fn serve(&self, listener: TcpListener) -> Result<(), String> {
        thread::scope(|threads| {
            // Follow the stories' paths while the reader opens the browser. If that fails,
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
            ["", "own", bounds, rest] => self.in_own_scope(method, &decode(bounds), rest, query),
            _ => Ok(None),
        };
        answer.map_or_else(|why| Answer::Failure(500, why), |answer| answer.unwrap_or_else(missing))
    }

    fn in_story(&self, name: &str, rest: &str, query: &str) -> Result<Option<Answer>, String> {
        let Some(index) = self.stories.iter().position(|(story, _)| story.name == name) else { return Ok(None) };
        Ok(answer_walk_request(self.story(index)?, rest, query, |data| self.with_next(index, data, Layout::Served)))
    }

    fn in_own_scope(&self, method: &Method, bounds: &str, rest: &str, query: &str) -> Result<Option<Answer>, String> {
        let subject = match Subject::of_text(self.catalogue, bounds) {
            Ok(subject) => subject,
            Err(why) => return Ok(Some(Answer::Failure(400, why))),
        };
        let source = match self.cached(&subject.header, &|| subject.source()) {
            Ok(source) => source,
            Err(why) => return Ok(Some(Answer::Failure(400, why))),
        };
        let root = Layout::Served.beside(None);
        let amend = |data| with_own_bounds(with_gallery_link(data, Layout::Served), &subject.header, &root);
        Ok(Some(match answer_walk_request(&*source, rest, query, amend) {
            Some(answer) => answer,
            None => self.stateright(&subject.header, source)?.answer(method, rest),
        }))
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
