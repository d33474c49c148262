//! Parses YAML as etcd's library does, which accepts more than the standard allows.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use libyaml_safer::{EventData, Parser, ScalarStyle};
use std::collections::BTreeMap;

/// The maximum nesting depth of a YAML value. Values are parsed and dropped recursively, so deeper
/// nesting could overflow the stack.
const YAML_DEPTH_MAX: usize = 64;
/// The maximum memory for the copies that the anchors and aliases of a YAML file need. With
/// aliases, even a short file can expand to gigabytes.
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
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut reader = YamlReader { parser, anchors: BTreeMap::new(), copied_bytes: 0 };
    Ok(reader.next_value(0)?.unwrap_or(Yaml::Null))
}

/// Builds [`Yaml`] values from the parser's events. The YAML library's own loader is not used,
/// because it refuses an anchor that is defined twice, whereas etcd uses the anchor's latest
/// definition.
struct YamlReader<'a> {
    parser: Parser<&'a [u8]>,
    anchors: BTreeMap<String, Yaml>,
    /// The approximate memory of the copies that anchors and aliases have needed so far.
    copied_bytes: usize,
}

impl YamlReader<'_> {
    /// Returns the next value, or `None` at the end of the enclosing list, map or file.
    fn next_value(&mut self, depth: usize) -> Result<Option<Yaml>, String> {
        check_depth(depth)?;
        let (anchor, value) = match self.parser.parse().map_err(|error| error.to_string())?.data {
            EventData::StreamStart { .. } | EventData::DocumentStart { .. } => return self.next_value(depth),
            EventData::SequenceEnd | EventData::MappingEnd | EventData::DocumentEnd { .. } | EventData::StreamEnd => {
                return Ok(None);
            }
            EventData::Alias { anchor } => {
                let value = self.anchors.get(&anchor).cloned();
                let value = value.ok_or_else(|| {
                    format!("the alias *{anchor} refers to an anchor that is not completely defined before it")
                })?;
                self.count_copy(&value, depth)?;
                (None, value)
            }
            EventData::Scalar { anchor, tag, value, style, .. } => {
                (anchor, parse_scalar(value, style, tag.as_deref())?)
            }
            EventData::SequenceStart { anchor, .. } => (anchor, self.read_list_elements(depth + 1)?),
            EventData::MappingStart { anchor, .. } => (anchor, self.read_map_entries(depth + 1)?),
        };
        if let Some(anchor) = anchor {
            self.count_copy(&value, depth)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(Some(value))
    }

    fn read_list_elements(&mut self, depth: usize) -> Result<Yaml, String> {
        let mut elements = Vec::new();
        while let Some(element) = self.next_value(depth)? {
            elements.push(element);
        }
        Ok(Yaml::List(elements))
    }

    fn read_map_entries(&mut self, depth: usize) -> Result<Yaml, String> {
        let mut map = BTreeMap::new();
        while let Some(key) = self.next_value(depth)? {
            let Yaml::Scalar(key) = key else {
                return Err("each key of a YAML map must be a non-empty scalar, not a list or a map".into());
            };
            let value = self.next_value(depth)?.unwrap_or(Yaml::Null);
            if key == "<<" {
                apply_merge_key(value, &mut map)?;
            } else {
                map.insert(key.to_lowercase(), value);
            }
        }
        Ok(Yaml::Map(map))
    }

    /// Counts the memory for a copy of `value` that is placed at `depth`. Fails if the file then
    /// exceeds `YAML_BYTES_MAX` or `YAML_DEPTH_MAX`.
    fn count_copy(&mut self, value: &Yaml, depth: usize) -> Result<(), String> {
        check_depth(depth)?;
        self.copied_bytes += size_of::<Yaml>();
        match value {
            Yaml::Null => {}
            Yaml::Scalar(text) => self.copied_bytes += text.len(),
            Yaml::List(elements) => {
                for element in elements {
                    self.count_copy(element, depth + 1)?;
                }
            }
            Yaml::Map(entries) => {
                for (key, entry) in entries {
                    self.copied_bytes += size_of::<String>() + key.len();
                    self.count_copy(entry, depth + 1)?;
                }
            }
        }
        if self.copied_bytes > YAML_BYTES_MAX {
            return Err(format!("the YAML expands to more than {} MiB: check its aliases", YAML_BYTES_MAX >> 20));
        }
        Ok(())
    }
}

fn check_depth(depth: usize) -> Result<(), String> {
    if depth > YAML_DEPTH_MAX {
        return Err(format!("the YAML has more than {YAML_DEPTH_MAX} levels of nesting"));
    }
    Ok(())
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
