//! Serves the console. Its files hold no data: the page calls the API with its reader's token.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{Handled, HttpResponse, response};
use crate::service::Service;
use warp::http::HeaderValue;

/// Trusted types without a policy make the browser refuse every way from a string to markup.
const HEADERS: [(&str, &str); 3] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
];

macro_rules! files {
    ($($type:literal: $($name:literal)*;)*) => {
        &[$($(($name, concat!($type, "; charset=utf-8"), include_str!($name)),)*)*]
    };
}

const FILES: &[(&str, &str, &str)] = files! {
    "text/css": "console.css" "theme.css";
    "image/svg+xml": "icon.svg";
    "text/javascript": "actions.js" "api.js" "bytes.js" "charts.js" "cluster.js" "editor.js" "elements.js" "health.js"
        "history.js" "identity.js" "keys.js" "leases.js" "main.js" "roles.js" "steady.js" "store.js" "usage.js"
        "users.js" "values.js";
};

fn served(content_type: &'static str, text: &str) -> HttpResponse {
    let mut response = response(200, content_type, text.into());
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// `GET /`.
pub(super) async fn page(_: &Service, _: &HttpRequest, _: &str) -> Handled {
    Ok(served("text/html; charset=utf-8", include_str!("index.html")))
}

/// `GET /console/{name}`.
pub(super) async fn file(_: &Service, _: &HttpRequest, name: &str) -> Handled {
    let found = FILES.iter().find(|(file, ..)| *file == name).map(|(_, content_type, text)| served(content_type, text));
    found.ok_or_else(|| HttpError::new(ErrorCode::NotFound, "the console has no such file"))
}
