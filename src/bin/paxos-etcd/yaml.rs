//! Parses YAML as etcd's library does, which accepts more than the standard allows.

use libyaml_safer::{Document, NodeData, Parser, ScalarStyle};
use std::collections::BTreeMap;

/// An alias can refer to the map that contains it, so the depth needs a limit.
const DEPTH_MAX: usize = 64;
/// Aliases of aliases multiply, so a short file can stand for very many values.
const VALUES_MAX: usize = 1_000_000;

/// A value, with all aliases and merges resolved.
#[derive(Clone, Debug)]
pub(crate) enum Yaml {
    Null,
    /// A scalar as text. Its key determines whether it is a number, a boolean or a string.
    Scalar(String),
    List(Vec<Yaml>),
    /// As in etcd, keys are case-insensitive, and the last of two equal keys wins.
    Map(BTreeMap<String, Yaml>),
}

/// Parses the first document in `text`.
pub(crate) fn parse(text: &str) -> Result<Yaml, String> {
    // Append a line break, because the parser panics if the input ends at certain tokens.
    let text = format!("{text}\n");
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let document = Document::load(&mut parser).map_err(|error| error.to_string())?;
    let root_index = 1;
    Resolver { document: &document, values: 0 }.resolve(root_index, 0)
}

struct Resolver<'a> {
    document: &'a Document,
    /// The number of values resolved so far.
    values: usize,
}

impl Resolver<'_> {
    fn resolve(&mut self, index: i32, depth: usize) -> Result<Yaml, String> {
        self.values += 1;
        if depth > DEPTH_MAX || self.values > VALUES_MAX {
            return Err(format!("it has more than {DEPTH_MAX} levels or {VALUES_MAX} values: check its aliases"));
        }
        Ok(match self.document.get_node(index).map(|node| &node.data) {
            None | Some(NodeData::NoNode) => Yaml::Null,
            Some(NodeData::Scalar { value, style: ScalarStyle::Plain }) if is_null(value) => Yaml::Null,
            Some(NodeData::Scalar { value, .. }) => Yaml::Scalar(value.clone()),
            Some(NodeData::Sequence { items, .. }) => {
                Yaml::List(items.iter().map(|item| self.resolve(*item, depth + 1)).collect::<Result<_, _>>()?)
            }
            Some(NodeData::Mapping { pairs, .. }) => {
                let mut map = BTreeMap::new();
                for pair in pairs {
                    let Yaml::Scalar(key) = self.resolve(pair.key, depth + 1)? else {
                        return Err("a key is empty, or is a list or a map".into());
                    };
                    let value = self.resolve(pair.value, depth + 1)?;
                    if key == "<<" {
                        merge(value, &mut map)?;
                    } else {
                        map.insert(key.to_lowercase(), value);
                    }
                }
                Yaml::Map(map)
            }
        })
    }
}

fn is_null(unquoted: &str) -> bool {
    matches!(unquoted, "" | "~" | "null" | "Null" | "NULL")
}

/// Adds the entries of the map or maps in `source` to `target`. Earlier maps of a list win.
fn merge(source: Yaml, target: &mut BTreeMap<String, Yaml>) -> Result<(), String> {
    match source {
        Yaml::Null => {}
        Yaml::Map(entries) => target.extend(entries),
        Yaml::List(maps) => maps.into_iter().rev().try_for_each(|map| merge(map, target))?,
        Yaml::Scalar(_) => return Err("`<<` must be followed by a map, or by a list of maps".into()),
    }
    Ok(())
}
