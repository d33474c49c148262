//! Serves stateright's page, links it with ours, and keeps it from claiming more than its search
//! has shown.
//!
//! Stateright says "Safety holds" of each property for which it has no counterexample. Its page is
//! compiled into its crate, so `stateright_page.js` is added to its script on the way to the
//! browser. Its JSON passes unchanged.

#![allow(clippy::disallowed_types, reason = "a browser has sockets")]

use super::server::{Answer, HTML, connect_while};
use super::source::{Questions, Source};
use crate::engine::now;
use crate::rules::scopes::space::Ui;
use serde_json::{Value, json};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;
use tiny_http::Method;

/// The timeout of a request to stateright's server. Some requests take long to compute.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Stateright's server for one model. It binds its own socket, and runs until the process ends.
#[derive(Clone, Copy)]
pub(crate) struct StaterightServer(SocketAddr);

impl StaterightServer {
    pub(crate) fn start(ui: Ui) -> Result<StaterightServer, String> {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let address = free.map_err(|error| error.to_string())?;
        std::thread::spawn(move || ui(address));
        Ok(StaterightServer(address))
    }

    /// Forwards a request to the server, and returns the answer for the browser. `path` has no
    /// leading slash.
    pub(crate) fn answer(self, method: &Method, path: &str) -> Answer {
        let (status, mut body) = self.ask(method, path).unwrap_or_else(|error| (502, error.to_string()));
        if path == "app.js" {
            // Make the script's URLs relative, because in the gallery the page is not at the root.
            body = body.replace("fetch('/.", "fetch('.").replace("fetch(`/.", "fetch(`.");
            body += include_str!("stateright_page.js");
        }
        let content_type = match path.rsplit('.').next() {
            Some("") => HTML,
            Some("css") => "text/css",
            Some("js") => "text/javascript; charset=utf-8",
            _ => "application/json",
        };
        Answer::Other { status, content_type, body }
    }

    fn ask(self, method: &Method, path: &str) -> io::Result<(u16, String)> {
        let begun = now();
        let mut answer = String::new();
        let mut stream = connect_while(self.0, || begun.elapsed() < REQUEST_TIMEOUT)?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        write!(stream, "{method} /{path} HTTP/1.0\r\nHost: {}\r\nContent-Length: 0\r\n\r\n", self.0)?;
        stream.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::InvalidData)?;
        Ok((head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(502), body.into()))
    }
}

/// A model that stateright's page shows. Our page shows it too if `walk` is set.
pub(crate) struct BesideStateright {
    pub(crate) walk: Option<Box<dyn Source>>,
    pub(crate) ui: Ui,
    /// The properties that no step of stateright's search has exercised so far.
    pub(crate) unexercised: Box<dyn Fn() -> Vec<&'static str> + Send + Sync>,
}

impl Source for BesideStateright {
    fn along(&self, steps: &str) -> Value {
        let mut data = self.walk.as_ref().map_or_else(|| json!({}), |walk| walk.along(steps));
        data["about"]["stateright"] = "./".into();
        data["about"]["unexercised"] = (self.unexercised)().into();
        data
    }

    fn witness(&self, name: &str) -> Result<String, String> {
        self.walk.as_ref().ok_or("Only stateright's page shows this scope.")?.witness(name)
    }

    fn choices(&self, steps: &str) -> Value {
        self.walk.as_ref().map(|walk| walk.choices(steps)).unwrap_or_default()
    }

    fn questions(&self) -> Option<&dyn Questions> {
        self.walk.as_ref()?.questions()
    }

    fn ui(&self) -> Option<Ui> {
        Some(self.ui.clone())
    }
}
