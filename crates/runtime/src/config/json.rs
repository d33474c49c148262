//! Parses JSON. Errors say where the file is wrong, in words that help somebody who wrote it by
//! hand.

use super::ConfigError;
use serde::de::DeserializeOwned;

/// Parses JSON. An error begins with the path of the value that is wrong.
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, ConfigError> {
    let told = |why: serde_json::Error| match hint(text, &why) {
        Some(hint) => format!("{why}: {hint}"),
        None => why.to_string(),
    };
    let mut json = serde_json::Deserializer::from_str(text);
    let parsed = serde_path_to_error::deserialize(&mut json).map_err(|why| {
        let (path, why) = (why.path().to_string(), told(why.into_inner()));
        ConfigError(if matches!(path.as_str(), "." | "?") { why } else { format!("{path}: {why}") })
    })?;
    json.end().map_err(|why| ConfigError(told(why)))?;
    Ok(parsed)
}

/// What somebody probably meant by a character that JSON does not have at this place.
fn hint(text: &str, why: &serde_json::Error) -> Option<String> {
    if !why.is_syntax() {
        return None;
    }
    let line = text.lines().nth(why.line().checked_sub(1)?)?;
    // Columns are counted in bytes, from 1 on.
    match line.get(why.column().checked_sub(1)?..)?.chars().next()? {
        '/' | '#' => Some("JSON has no comments; remove this one".into()),
        quote @ ('\'' | '‘' | '’' | '“' | '”' | '„' | '«' | '»') => {
            Some(format!("found {quote}, and quotation marks are written \" here"))
        }
        other if !other.is_ascii() => Some(format!("found {other:?}")),
        _ => None,
    }
}
