//! Reads etcd's configuration file. Its keys are the flags, except in a few sections.

use super::flags::Values;
use super::table::{self, Flag};
use std::collections::BTreeMap;
use yaml_rust2::{Yaml, YamlLoader};

/// The keys whose values are maps of further keys, by their paths.
const SECTIONS: [&str; 9] = [
    "client-transport-security",
    "peer-transport-security",
    "socket-options",
    "discovery-config",
    "discovery-config.client",
    "discovery-config.client.secure",
    "discovery-config.client.auth",
    // etcd also takes the names of its Go fields. A file has no other way to name a revocation list.
    "clienttlsinfo",
    "peertlsinfo",
];

/// The flag that `key` stands for in `section`, which is empty at the top of the file.
fn flag_in(section: &str, key: &str) -> Option<Flag> {
    let name = match (section, key) {
        ("", _) => key.into(),
        ("client-transport-security", "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
        ("client-transport-security", _) => key.into(),
        ("peer-transport-security", "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
        ("peer-transport-security", _) => format!("peer-{key}"),
        ("socket-options", _) => format!("socket-{key}"),
        ("clienttlsinfo", "crlfile") => "client-crl-file".into(),
        ("peertlsinfo", "crlfile") => "peer-crl-file".into(),
        ("discovery-config.client.auth", "username") => "discovery-user".into(),
        ("discovery-config.client.auth", "token") => return None,
        _ if section.starts_with("discovery-config") => format!("discovery-{key}"),
        _ => return None,
    };
    table::find(&name).filter(|flag| flag.row.protects || !section.ends_with("-security"))
}

fn is_duration(flag: &str) -> bool {
    flag.ends_with("notify-interval") || matches!(flag, "discovery-dial-timeout" | "discovery-request-timeout")
}

/// `value` as it would stand on the command line.
fn text_of(name: &str, value: &Yaml) -> Result<String, String> {
    Ok(match value {
        Yaml::Null => String::new(),
        // Go reads a number as nanoseconds.
        Yaml::Integer(number) if is_duration(name) => format!("{number}ns"),
        Yaml::Integer(number) => number.to_string(),
        Yaml::Boolean(is_true) => is_true.to_string(),
        // These are truth values in the YAML of etcd's library.
        Yaml::String(text) if table::find(name).is_some_and(Flag::is_switch) => match &*text.to_lowercase() {
            "y" | "yes" | "on" => "true".into(),
            "n" | "no" | "off" => "false".into(),
            other => other.into(),
        },
        // Templates write large numbers with an exponent.
        Yaml::Real(text) if text.contains(['e', 'E']) => value.as_f64().map_or(text.clone(), |it| it.to_string()),
        Yaml::String(text) | Yaml::Real(text) => text.trim().into(),
        Yaml::Array(parts)
            if name.ends_with("allowed-cn") && parts.iter().filter_map(Yaml::as_str).any(|it| it.contains(',')) =>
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
    read_section("", documents.first().unwrap_or(&Yaml::Null), &mut values, notes)?;
    Ok(values)
}

/// Adds the flags of `map`, which is at the path `section`, to `values`.
fn read_section(section: &str, map: &Yaml, values: &mut Values, notes: &mut Vec<String>) -> Result<(), String> {
    let in_section = |why| if section.is_empty() { why } else { format!("{section}: {why}") };
    for (key, value) in entries(map).map_err(in_section)? {
        let path = if section.is_empty() { key.clone() } else { format!("{section}.{key}") };
        if SECTIONS.contains(&&*path) {
            read_section(&path, value, values, notes)?;
        } else if let Some(flag) = flag_in(section, &key) {
            let text = text_of(flag.name, value)?;
            // etcd reads the options of a section only there, so they win over keys at the top.
            let is_overridden = section.is_empty() && values.contains_key(flag.name);
            if is_given(&key, value, &text) && !is_overridden {
                values.insert(flag.name, text);
            }
        } else if path == "client-transport-security.skip-client-san-verification" {
            notes.push(format!("{key} in {section} has no effect: a client's address is never checked"));
        } else {
            notes.push(format!("the key {path:?} of the configuration file is unknown, and has no effect"));
        }
    }
    Ok(())
}
