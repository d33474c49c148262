//! Loads YAML with libyaml, of which etcd's parser is a port, and resolves its aliases and merges.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use libyaml_safer::{Document, EventData, NodeData, Parser, ScalarStyle};
use std::collections::BTreeMap;

/// The maximum nesting depth of a YAML value. Values are resolved recursively, and an alias may
/// refer to a value that contains it.
const YAML_DEPTH_MAX: usize = 64;
/// The maximum memory for the resolved values. With aliases, even a short file can expand to
/// gigabytes.
const YAML_BYTES_MAX: usize = 32 << 20;

/// A value, with all aliases and merges resolved.
#[derive(Clone, Debug)]
pub(crate) enum Yaml {
    Null,
    /// The unparsed text of a scalar. The etcd flag that the value sets decides later whether the
    /// text is read as a number, a boolean or a string.
    Scalar(String),
    List(Vec<Yaml>),
    /// As in etcd, keys are case-insensitive, and the last of two equal keys wins.
    Map(BTreeMap<String, Yaml>),
}

/// Parses the first document in `text`.
pub(crate) fn parse(text: &str) -> Result<Yaml, String> {
    // Append a newline, because the parser panics if the input ends directly after certain tokens.
    let text = format!("{text}\n");
    let parser = || {
        let mut parser = Parser::new();
        parser.set_input(text.as_bytes());
        parser
    };
    check_written_depth(parser())?;
    let document = Document::load(&mut parser()).map_err(|error| error.to_string())?;
    // The nodes are numbered from 1, and the first is the root.
    resolve(&document, 1, 0, &mut 0)
}

/// Fails if the first document is nested too deeply. The loader has no such limit, and its time
/// grows with the square of the depth.
fn check_written_depth(mut parser: Parser<&[u8]>) -> Result<(), String> {
    let mut depth = 0;
    loop {
        match parser.parse().map_err(|error| error.to_string())?.data {
            EventData::SequenceStart { .. } | EventData::MappingStart { .. } => depth += 1,
            EventData::SequenceEnd | EventData::MappingEnd => depth -= 1,
            EventData::DocumentEnd { .. } | EventData::StreamEnd => return Ok(()),
            _ => {}
        }
        check_depth(depth)?;
    }
}

fn check_depth(depth: usize) -> Result<(), String> {
    if depth > YAML_DEPTH_MAX {
        return Err(format!("the YAML has more than {YAML_DEPTH_MAX} levels of nesting"));
    }
    Ok(())
}

/// Returns the value of the node `index`, and adds the memory that it takes to `bytes`.
fn resolve(document: &Document, index: i32, depth: usize, bytes: &mut usize) -> Result<Yaml, String> {
    let Some(node) = document.get_node(index) else { return Ok(Yaml::Null) };
    *bytes += size_of::<Yaml>();
    if *bytes > YAML_BYTES_MAX {
        return Err(format!("the YAML expands to more than {} MiB: check its aliases", YAML_BYTES_MAX >> 20));
    }
    check_depth(depth)?;
    match &node.data {
        NodeData::NoNode => Ok(Yaml::Null),
        NodeData::Scalar { value, style } => {
            *bytes += value.len();
            parse_scalar(value.clone(), *style, node.tag.as_deref())
        }
        NodeData::Sequence { items, .. } => {
            let elements = items.iter().map(|item| resolve(document, *item, depth + 1, bytes));
            elements.collect::<Result<_, _>>().map(Yaml::List)
        }
        NodeData::Mapping { pairs, .. } => {
            // A `BTreeMap` allocates space for 11 entries at once.
            *bytes += 11 * size_of::<(String, Yaml)>();
            let mut map = BTreeMap::new();
            for pair in pairs {
                let Yaml::Scalar(key) = resolve(document, pair.key, depth + 1, bytes)? else {
                    return Err("each key of a YAML map must be a non-empty scalar, not a list or a map".into());
                };
                let value = resolve(document, pair.value, depth + 1, bytes)?;
                if key == "<<" {
                    apply_merge_key(value, &mut map)?;
                } else {
                    map.insert(key.to_lowercase(), value);
                }
            }
            Ok(Yaml::Map(map))
        }
    }
}

fn parse_scalar(text: String, style: ScalarStyle, tag: Option<&str>) -> Result<Yaml, String> {
    if tag == Some("tag:yaml.org,2002:binary") {
        let bytes = STANDARD.decode(text.replace(char::is_whitespace, ""));
        let bytes = bytes.map_err(|_| "a value with the tag !!binary is not valid base64")?;
        return Ok(Yaml::Scalar(String::from_utf8_lossy(&bytes).into()));
    }
    let is_null = style == ScalarStyle::Plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
    Ok(if is_null { Yaml::Null } else { Yaml::Scalar(text) })
}

/// Implements YAML's merge key `<<`: adds the entries of `source`, a map or a list of maps, to
/// `target`. If several maps in the list have the same key, the first map wins.
fn apply_merge_key(source: Yaml, target: &mut BTreeMap<String, Yaml>) -> Result<(), String> {
    match source {
        Yaml::Null => {}
        Yaml::Map(entries) => target.extend(entries),
        Yaml::List(maps) => maps.into_iter().rev().try_for_each(|map| apply_merge_key(map, target))?,
        Yaml::Scalar(_) => return Err("the YAML merge key `<<` must be followed by a map, or by a list of maps".into()),
    }
    Ok(())
}
