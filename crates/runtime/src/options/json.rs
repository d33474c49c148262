//! Parses the JSON of a configuration file. Errors name the faulty value, and give hints about
//! mistakes that are common in hand-written files.

use super::ConfigError;
use crate::typed::{MILLISECONDS, deserialize_duration};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

/// Parses JSON. An error message begins with the path of the invalid value, such as `nodes[0].rpc`.
/// `root` is prepended to that path.
pub(super) fn parse<T: DeserializeOwned>(root: &str, text: &str) -> Result<T, ConfigError> {
    let describe = |why: serde_json::Error| match syntax_error_hint(text, &why) {
        Some(hint) => format!("{why}: {hint}"),
        None => why.to_string(),
    };
    let error_at = |path: &str, why| match format!("{root}{}", if matches!(path, "." | "?") { "" } else { path }) {
        path if path.is_empty() => ConfigError(describe(why)),
        path => ConfigError(format!("{path}: {}", describe(why))),
    };
    let mut json = serde_json::Deserializer::from_str(text);
    let parsed = serde_path_to_error::deserialize(&mut json)
        .map_err(|why| error_at(&why.path().to_string(), why.into_inner()))?;
    json.end().map_err(|why| error_at("", why))?;
    Ok(parsed)
}

pub(super) fn deserialize_milliseconds<'de, D: Deserializer<'de>, T: TryFrom<u64>>(json: D) -> Result<T, D::Error> {
    deserialize_duration(MILLISECONDS, json)
}

pub(super) fn deserialize_millisecond_range<'de, D: Deserializer<'de>>(json: D) -> Result<[u64; 2], D::Error> {
    #[derive(Deserialize)]
    struct RangeBoundMs(#[serde(deserialize_with = "deserialize_milliseconds")] u64);
    <[RangeBoundMs; 2]>::deserialize(json).map(|ends| ends.map(|RangeBoundMs(ms)| ms))
}

/// Returns a hint for common mistakes, based on the character at which a syntax error occurred.
fn syntax_error_hint(text: &str, why: &serde_json::Error) -> Option<String> {
    if !why.is_syntax() {
        return None;
    }
    let line = text.lines().nth(why.line().checked_sub(1)?)?;
    // Columns are counted in bytes, from 1 on.
    match line.get(why.column().checked_sub(1)?..)?.chars().next()? {
        '/' | '#' => Some("JSON has no comments; remove the comment at this position".into()),
        quote @ ('\'' | '‘' | '’' | '“' | '”' | '„' | '«' | '»') => {
            Some(format!("found {quote}, but JSON needs the straight double quotation mark \""))
        }
        other if !other.is_ascii() => Some(format!("found {other:?}")),
        _ => None,
    }
}
