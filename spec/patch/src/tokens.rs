//! Splits Rust source into tokens, so that code can be matched regardless of layout and comments.
//!
//! The text may be any fragment of a file: its brackets need not be balanced. A token is a word, a
//! string, a character literal, or one character of punctuation.

use std::ops::Range;

/// A token, and its byte offset in the text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    pub(super) start: usize,
}

impl Token<'_> {
    pub(super) fn end_offset(&self) -> usize {
        self.start + self.text.len()
    }
}

/// Returns the tokens of `text`, without whitespace and comments.
pub(super) fn tokenize(text: &str) -> Vec<Token<'_>> {
    let mut found = Vec::new();
    let mut start = 0;
    while start < text.len() {
        let rest = &text[start..];
        let (length, is_token) = match rest.as_bytes() {
            [b' ' | b'\t' | b'\r' | b'\n', ..] => (1, false),
            [b'/', b'/', ..] => (rest.find('\n').unwrap_or(rest.len()), false),
            [b'/', b'*', ..] => (block_comment_length(rest), false),
            [b'"', ..] | [b'\'', b'\\', ..] => (quoted_literal_length(rest), true),
            [b'\'', ..] if rest.chars().nth(2) == Some('\'') => (quoted_literal_length(rest), true),
            _ => (raw_string_length(rest).unwrap_or_else(|| word_length(rest).max(1)), true),
        };
        if is_token {
            found.push(Token { text: &rest[..length], start });
        }
        start += length;
    }
    found
}

/// Returns the ranges of `source` that match the tokens of `wanted`. A comma before a closing
/// bracket may be missing in either `source` or `wanted`, since `rustfmt` adds and removes such
/// commas.
pub(super) fn find_matching_token_ranges(source: &[Token<'_>], wanted: &[Token<'_>]) -> Vec<Range<usize>> {
    let is_closing = |index: usize| source.get(index).is_some_and(|token| matches!(token.text, ")" | "]" | "}"));
    let starting_at = |start: usize| {
        let mut end = start;
        for token in wanted {
            if token.text != "," && source.get(end)?.text == "," && is_closing(end + 1) {
                end += 1;
            }
            if source.get(end)?.text == token.text {
                end += 1;
            } else if token.text != "," || !is_closing(end) {
                return None;
            }
        }
        Some(start..end)
    };
    let Some(first) = wanted.first() else { return vec![] };
    (0..source.len()).filter(|start| source[*start].text == first.text).filter_map(starting_at).collect()
}

/// Returns the length of the word at the start of `text`. Every non-ASCII character counts as a
/// letter.
fn word_length(text: &str) -> usize {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii();
    text.bytes().position(|byte| !is_letter(byte)).unwrap_or(text.len())
}

/// Returns the length of the quoted literal at the start of `text`, including its closing quote.
fn quoted_literal_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let mut end = 1;
    while end < bytes.len() && bytes[end] != bytes[0] {
        end += if bytes[end] == b'\\' { 2 } else { 1 };
    }
    bytes.len().min(end + 1)
}

/// Returns the length of the raw string at the start of `text`, if there is one.
fn raw_string_length(text: &str) -> Option<usize> {
    let ([b'r', rest @ ..] | [b'b' | b'c', b'r', rest @ ..]) = text.as_bytes() else { return None };
    let hashes = rest.iter().take_while(|byte| **byte == b'#').count();
    let content = text[text.len() - rest.len() + hashes..].strip_prefix('"')?;
    let after = content.split_once(&format!("\"{}", "#".repeat(hashes))).map_or("", |(_, after)| after);
    Some(text.len() - after.len())
}

/// Returns the length of the block comment at the start of `text`. Block comments nest.
fn block_comment_length(text: &str) -> usize {
    let mut depth = 1;
    let mut end = 2;
    while depth > 0 && end < text.len() {
        (depth, end) = match text.as_bytes()[end..] {
            [b'/', b'*', ..] => (depth + 1, end + 2),
            [b'*', b'/', ..] => (depth - 1, end + 2),
            _ => (depth, end + 1),
        };
    }
    end
}

#[cfg(test)]
mod tests {
    use super::tokenize;

    #[test]
    fn literals_are_single_tokens_and_comments_are_skipped() {
        let texts = |text| tokenize(text).iter().map(|token| token.text).collect::<Vec<_>>();
        assert_eq!(texts("größe<=1 // a \"\n/* b /* É */ */}"), ["größe", "<", "=", "1", "}"]);
        assert_eq!(texts(r#""a // \" b" '"' '\'' &'a 'é'"#), [r#""a // \" b""#, "'\"'", r"'\''", "&", "'", "a", "'é'"]);
        assert_eq!(texts(r##"r#"a " \"# r#type br"\" r"##), [r##"r#"a " \"#"##, "r", "#", "type", r#"br"\""#, "r"]);
        for unfinished in ["\"é\\", "'\\", "r#\"é"] {
            assert_eq!(texts(unfinished), [unfinished]);
        }
        assert!(texts("/* é").is_empty());
    }
}
