//! Strips comments and layout from a Rust source, so that editing them does not require a new model
//! check. The remaining text is the source's *code*.
//!
//! Layout means spaces, line breaks, and the trailing commas that `rustfmt` adds or drops when it
//! rewraps lines. Doc comments are stripped too, whether written `///` or `#[doc = "…"]`. Some
//! programs print their doc comments (`check --help`, the names of coverage points), but no program
//! decides anything by them.
//!
//! Every other difference counts as a code change, even a harmless one. At worst, the model check
//! runs needlessly. For example, `rustfmt` adds braces when it moves the body of a closure or match
//! arm to its own line, and this counts as a change.

use proc_macro2::{Delimiter, Group, Spacing, TokenStream, TokenTree};

/// Two-character operators, whose meaning changes if a space separates the characters. A
/// three-character operator is treated as two overlapping pairs.
const TWO_CHARACTER_OPERATORS: [&str; 21] = [
    "&&", "||", "<<", ">>", "->", "=>", "==", "!=", "<=", ">=", "+=", "-=", "*=", "/=", "%=", "^=", "&=", "|=", "::",
    "..", ".=",
];

/// Returns `source` without comments and layout, with one space between any two tokens. If `source`
/// cannot be split into Rust tokens, the error names the offending line.
pub fn code(source: &str) -> Result<String, String> {
    let tokens: TokenStream = source
        .parse()
        .map_err(|error: proc_macro2::LexError| format!("line {} is not Rust", error.span().start().line))?;
    let mut code = String::new();
    append_normalized_code(tokens, TrailingComma::Layout, &mut code);
    Ok(code)
}

/// Whether a comma before a closing delimiter belongs to the code.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TrailingComma {
    /// The trailing comma is only layout: the code means the same without it.
    Layout,
    /// The trailing comma is part of the code. This applies to a one-element tuple, and to the
    /// arguments of a macro, which may treat `a, b` and `a, b,` differently. Trailing commas inside
    /// nested delimiters are decided separately.
    Significant,
    /// Trailing commas are part of the code at every depth. This applies to macro definitions.
    SignificantAtAnyDepth,
}

/// Appends `tokens` to `code`, without doc comments and layout. `tokens` is a whole file, or the
/// contents of a pair of brackets. `commas` says whether to keep a trailing comma.
fn append_normalized_code(tokens: TokenStream, commas: TrailingComma, code: &mut String) {
    let tokens = strip_doc_attributes(tokens.into_iter().collect());
    let is_kept = |index: usize| commas != TrailingComma::Layout || !is_trailing_comma(&tokens, index);
    let tokens: Vec<&TokenTree> =
        (0..tokens.len()).filter(|index| is_kept(*index)).map(|index| &tokens[index]).collect();
    for (index, token) in tokens.iter().enumerate() {
        match token {
            TokenTree::Group(group) => {
                let (open, close) = match group.delimiter() {
                    Delimiter::Parenthesis => ("( ", ")"),
                    Delimiter::Brace => ("{ ", "}"),
                    Delimiter::Bracket => ("[ ", "]"),
                    Delimiter::None => ("", ""),
                };
                *code += open;
                append_normalized_code(group.stream(), classify_trailing_comma(group, &tokens[..index], commas), code);
                *code += close;
            }
            token => *code += &token.to_string(),
        }
        if !are_parts_of_one_operator(token, tokens.get(index + 1).copied()) {
            code.push(' ');
        }
    }
}

/// Removes the attributes `#[doc = "…"]` and `#![doc = "…"]` from `tokens`. This removes doc
/// comments too, because the lexer turns them into these attributes.
fn strip_doc_attributes(tokens: Vec<TokenTree>) -> Vec<TokenTree> {
    let is_doc = |token: &TokenTree| match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket => {
            let inner: Vec<TokenTree> = group.stream().into_iter().collect();
            matches!(&inner[..], [TokenTree::Ident(name), equals, TokenTree::Literal(_)] if name == "doc" && is_punct(equals, '='))
        }
        _ => false,
    };
    let mut kept: Vec<TokenTree> = Vec::with_capacity(tokens.len());
    for token in tokens {
        if is_doc(&token) {
            let is_inner_attribute = kept.last().is_some_and(|last| is_punct(last, '!'));
            let attribute = kept.len().saturating_sub(1 + usize::from(is_inner_attribute));
            if kept.get(attribute).is_some_and(|hash| is_punct(hash, '#')) {
                kept.truncate(attribute);
                continue;
            }
        }
        kept.push(token);
    }
    kept
}

/// Returns whether the token at `index` is a comma that ends a list: the last token between two
/// delimiters, or the one before the `>` of generic arguments.
fn is_trailing_comma(tokens: &[TokenTree], index: usize) -> bool {
    index > 0 && is_punct(&tokens[index], ',') && tokens.get(index + 1).is_none_or(|next| is_punct(next, '>'))
}

/// Decides whether a trailing comma in `group` is layout or code. `before` holds the tokens that
/// precede the group, and `enclosing` is the decision for the enclosing group.
fn classify_trailing_comma(group: &Group, before: &[&TokenTree], enclosing: TrailingComma) -> TrailingComma {
    let is_definition = matches!(before, [.., TokenTree::Ident(word), _, TokenTree::Ident(_)] if word == "macro_rules");
    if enclosing == TrailingComma::SignificantAtAnyDepth || is_definition {
        return TrailingComma::SignificantAtAnyDepth;
    }
    let is_macro_call = matches!(before, [.., TokenTree::Ident(_), bang] if is_punct(bang, '!'));
    if is_macro_call || is_tuple_of_one(group, before.last().copied()) {
        TrailingComma::Significant
    } else {
        TrailingComma::Layout
    }
}

/// Whether `group` is a tuple of one element, `(a,)`. Its trailing comma matters, because `(a)`
/// means something else. In a call `f(a,)` the comma is only layout.
///
/// `before` is the token that precedes `group`. If it is a function's name (or the `>` of its
/// generics) and no space follows it, then `group` is a list of arguments or parameters rather than
/// a tuple. This relies on how `rustfmt` places spaces.
fn is_tuple_of_one(group: &Group, before: Option<&TokenTree>) -> bool {
    let follows_name = before.is_some_and(|before| {
        let is_name = matches!(before, TokenTree::Ident(_) | TokenTree::Group(_)) || is_punct(before, '>');
        is_name && before.span().byte_range().end == group.span_open().byte_range().start
    });
    let commas = group.stream().into_iter().filter(|token| is_punct(token, ',')).count();
    group.delimiter() == Delimiter::Parenthesis && commas == 1 && !follows_name
}

/// Returns whether `token` and `next` are parts of one operator.
fn are_parts_of_one_operator(token: &TokenTree, next: Option<&TokenTree>) -> bool {
    match (token, next) {
        (TokenTree::Punct(first), Some(TokenTree::Punct(second))) => {
            let pair = [first.as_char(), second.as_char()];
            first.spacing() == Spacing::Joint
                && TWO_CHARACTER_OPERATORS.iter().any(|operator| operator.chars().eq(pair))
        }
        _ => false,
    }
}

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}
