//! Serves the static files of the web console. They contain no data: the page calls the API with
//! the user's token.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{HandlerResult, HttpResponse, build_response};
use crate::service::Service;
use warp::http::HeaderValue;

/// The security headers that are sent with each of the console's files. The content security policy
/// requires Trusted Types, but allows no Trusted Types policy. As a result, the browser refuses to
/// turn any string into HTML, which prevents script injection.
const SECURITY_HEADERS: [(&str, &str); 3] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
];

struct StaticFile {
    name: &'static str,
    content_type: &'static str,
    text: &'static str,
}

macro_rules! files {
    ($($type:literal: $($name:literal)*;)*) => {
        &[$($(StaticFile {
            name: $name,
            content_type: concat!($type, "; charset=utf-8"),
            text: include_str!($name),
        },)*)*]
    };
}

const CONSOLE_FILES: &[StaticFile] = files! {
    "text/css": "console.css" "theme.css";
    "image/svg+xml": "icon.svg";
    "text/javascript": "actions.js" "api.js" "bytes.js" "charts.js" "cluster.js" "editor.js" "elements.js" "health.js"
        "history.js" "identity.js" "keys.js" "leases.js" "main.js" "roles.js" "steady.js" "store.js" "usage.js"
        "users.js" "values.js";
};

fn file_response(content_type: &'static str, text: &str) -> HttpResponse {
    let mut response = build_response(200, content_type, text.into());
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// `GET /`: returns the console's page.
pub(super) async fn serve_index_page(_: &Service, _: &HttpRequest, _: &str) -> HandlerResult {
    Ok(file_response("text/html; charset=utf-8", include_str!("index.html")))
}

/// `GET /console/{name}`: returns a script, style sheet or image of the console.
pub(super) async fn serve_static_file(_: &Service, _: &HttpRequest, name: &str) -> HandlerResult {
    let found =
        CONSOLE_FILES.iter().find(|file| file.name == name).map(|file| file_response(file.content_type, file.text));
    found.ok_or_else(|| HttpError::new(ErrorCode::NotFound, "the console has no such file"))
}
