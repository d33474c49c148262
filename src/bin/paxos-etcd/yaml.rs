//! Reads etcd's configuration file. Its keys are the flags, except in two sections about TLS.

use super::flags::Values;
use super::table;
use std::collections::BTreeMap;
use yaml_rust2::{Yaml, YamlLoader};

/// The flag that `key` stands for in the section for clients or for peers.
fn flag_in(section: &str, key: &str) -> String {
    match (section, key) {
        ("client-transport-security", "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
        ("client-transport-security", _) => key.into(),
        (_, "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
        _ => format!("peer-{key}"),
    }
}

/// `value` as it would stand on the command line.
fn text_of(name: &str, value: &Yaml) -> Result<String, String> {
    Ok(match value {
        Yaml::Null => String::new(),
        // Go reads a number as nanoseconds.
        Yaml::Integer(number) if name.ends_with("notify-interval") => format!("{number}ns"),
        Yaml::Integer(number) => number.to_string(),
        Yaml::Boolean(is_true) => is_true.to_string(),
        // These are truth values in the YAML of etcd's library.
        Yaml::String(text) if table::find(name).is_some_and(table::Flag::is_switch) => match &*text.to_lowercase() {
            "y" | "yes" | "on" => "true".into(),
            "n" | "no" | "off" => "false".into(),
            other => other.into(),
        },
        // Templates write large numbers with an exponent.
        Yaml::Real(text) if text.contains(['e', 'E']) => value.as_f64().map_or(text.clone(), |it| it.to_string()),
        Yaml::String(text) | Yaml::Real(text) => text.trim().into(),
        Yaml::Array(parts)
            if name == "allowed-cn" && parts.iter().filter_map(Yaml::as_str).any(|it| it.contains(',')) =>
        {
            return Err("a name in allowed-cn cannot have a comma: give each name its own element".into());
        }
        Yaml::Array(parts) => parts.iter().map(|part| text_of(name, part)).collect::<Result<Vec<_>, _>>()?.join(","),
        _ => return Err(format!("{name} must be a value or a list")),
    })
}

/// The entries of `map`, with those that `<<` merges into it. As in etcd, keys have no case.
fn entries(map: &Yaml) -> Result<BTreeMap<String, &Yaml>, String> {
    let wrong = "it must consist of lines such as `name: value`";
    let mut all = BTreeMap::new();
    if map.is_null() {
        return Ok(all);
    }
    for (key, value) in map.as_hash().ok_or(wrong)? {
        match (key.as_str().ok_or(wrong)?, value) {
            ("<<", Yaml::Array(maps)) => maps.iter().rev().try_for_each(|map| entries(map).map(|it| all.extend(it)))?,
            ("<<", map) => all.extend(entries(map)?),
            (key, _) => drop(all.insert(key.to_lowercase(), value)),
        }
    }
    Ok(all)
}

/// Whether etcd tells `value`, which has this `text`, from an absent key.
fn is_given(key: &str, value: &Yaml, text: &str) -> bool {
    !text.is_empty() || key == "auth-token" && !value.is_null() || value.as_vec().is_some_and(|it| !it.is_empty())
}

/// The flags in `file`. Adds a line to `notes` for each key that stands for none.
pub(crate) fn read(file: &str, notes: &mut Vec<String>) -> Result<Values, String> {
    let text = text_file::read(&paxos::typed::path(file)).map_err(|why| format!("it cannot be read: {why}"))?;
    let documents = YamlLoader::load_from_str(&text).map_err(|error| format!("it is no YAML: {error}"))?;
    let mut values = Values::new();
    for (key, value) in entries(documents.first().unwrap_or(&Yaml::Null))? {
        let key = key.as_str();
        if let "client-transport-security" | "peer-transport-security" = key {
            for (inner, value) in entries(value).map_err(|why| format!("{key}: {why}"))? {
                let text = text_of(&inner, value)?;
                match table::find(&flag_in(key, &inner)).filter(|flag| flag.row.protects) {
                    _ if !is_given(&inner, value, &text) => {}
                    Some(flag) => drop(values.insert(flag.name, text)),
                    None if inner == "skip-client-san-verification" => {
                        notes.push(format!("{inner} in {key} has no effect: a client's address is never checked"));
                    }
                    None => return Err(format!("{key} has the unknown key {inner:?}")),
                }
            }
        } else if let Some(flag) = table::find(key) {
            let text = text_of(key, value)?;
            if is_given(key, value, &text) {
                // etcd reads the options for TLS only in their sections, so those win.
                values.entry(flag.name).or_insert(text);
            }
        } else if ["discovery-config", "security", "tlsinfo", "hostwhitelist"].iter().any(|it| key.contains(it)) {
            // etcd also takes the names of its Go fields, such as `ClientTLSInfo`, as keys.
            return Err(format!("the key {key:?} is not supported"));
        } else {
            notes.push(format!("the key {key:?} of {file} is none of etcd's flags, and is ignored"));
        }
    }
    Ok(values)
}
