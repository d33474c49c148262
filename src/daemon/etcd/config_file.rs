//! Reads etcd's YAML configuration file. Its keys have the names of the flags, except in a few
//! nested sections.

use super::flags::{FlagValues, Ignored, resembles_member_flag};
use super::table::{self, Flag, FlagHandling};
use super::yaml::{self, Yaml};
use paxos_runtime::util::text_file;

/// The sections of the configuration file, that is, the keys whose values are nested maps. A dot
/// separates the levels of nesting.
const NESTED_SECTION_NAMES: [&str; 9] = [
    "client-transport-security",
    "peer-transport-security",
    "socket-options",
    "discovery-config",
    "discovery-config.client",
    "discovery-config.client.secure",
    "discovery-config.client.auth",
    // etcd also accepts the names of its Go struct fields as keys. These two sections are the only
    // way to set a certificate revocation list in a configuration file.
    "clienttlsinfo",
    "peertlsinfo",
];

/// Returns the flag that `key` stands for in `section`. `section` is empty at the top level of the
/// file.
fn flag_for_key(section: &str, key: &str) -> Option<Flag> {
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
    table::find_flag(&name).filter(|flag| flag.group.affects_security || !section.ends_with("-security"))
}

fn is_duration(flag: &str) -> bool {
    flag.ends_with("notify-interval") || matches!(flag, "discovery-dial-timeout" | "discovery-request-timeout")
}

/// Parses an integer in any of YAML's notations, such as `8_000`, `8e3` or `0x1f40`. As in etcd, a
/// leading zero means octal.
fn parse_integer(text: &str) -> Option<i128> {
    let digits = text.replace('_', "");
    for (prefix, radix) in [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)] {
        if let Some(Ok(number)) = digits.strip_prefix(prefix).map(|rest| i128::from_str_radix(rest, radix)) {
            return Some(number);
        }
    }
    let as_float = || digits.parse::<f64>().ok().filter(|number| number.fract() == 0.0).map(|number| number as i128);
    digits.parse().ok().or_else(as_float)
}

/// Converts a YAML scalar to the text that `flag` would have on the command line.
fn scalar_to_flag_value(flag: Flag, scalar: &str) -> String {
    let is_numeric = flag.default.parse::<u64>().is_ok();
    match parse_integer(scalar) {
        // Go reads a bare number as nanoseconds. etcd treats a negative duration like zero.
        Some(number) if is_duration(flag.name) => format!("{}ns", number.max(0)),
        Some(number) if is_numeric => number.to_string(),
        _ if flag.is_boolean() => match &*scalar.to_lowercase() {
            "y" | "yes" | "on" => "true".into(),
            "n" | "no" | "off" => "false".into(),
            other => other.into(),
        },
        _ => scalar.into(),
    }
}

/// Converts a YAML value to the text that `flag` would have on the command line.
fn to_flag_value(flag: Flag, value: &Yaml) -> Result<String, String> {
    match value {
        Yaml::Null => Ok(String::new()),
        Yaml::Scalar(scalar) => Ok(scalar_to_flag_value(flag, scalar.trim())),
        Yaml::List(elements) => {
            let texts = elements.iter().map(|element| to_flag_value(flag, element)).collect::<Result<Vec<_>, _>>()?;
            if flag.name.ends_with("allowed-cn") && texts.iter().any(|text| text.contains(',')) {
                return Err(
                    "a name in allowed-cn cannot have a comma: write each name as a separate element of the YAML list"
                        .into(),
                );
            }
            Ok(texts.join(","))
        }
        Yaml::Map(_) => Err(format!("{} must be a value or a list, not a map", flag.name)),
    }
}

/// Returns whether `key` counts as set. etcd treats null, and most empty values, like an absent
/// key. `text` is `value` in its command-line form.
fn is_key_set(key: &str, value: &Yaml, text: &str) -> bool {
    match value {
        Yaml::Null => false,
        Yaml::List(elements) if !elements.is_empty() => true,
        _ => !text.is_empty() || key == "auth-token",
    }
}

/// Whether `key`, which has no effect, or a key below it, seems to say who the other members are.
fn may_name_members(key: &str, value: &Yaml) -> bool {
    match value {
        Yaml::Null => false,
        Yaml::Scalar(text) if text.is_empty() => false,
        Yaml::Map(entries) if entries.iter().any(|(key, value)| may_name_members(key, value)) => true,
        _ => resembles_member_flag(key),
    }
}

/// Reads the flags from `file`. Adds each key that matches no flag to `ignored`.
pub(crate) fn read_flag_values(file: &str, ignored: &mut Ignored) -> Result<FlagValues, String> {
    let text = text_file::read(&crate::typed::path(file))
        .map_err(|why| format!("the configuration file cannot be read: {why}"))?;
    let document = yaml::parse(&text).map_err(|why| format!("the configuration file is not valid YAML: {why}"))?;
    let mut values = FlagValues::new();
    read_section("", &document, &mut values, ignored)?;
    Ok(values)
}

/// Reads the flags in `map` into `values`. `section` is the dotted path of `map` in the file, and
/// is empty at the top level.
fn read_section(section: &str, map: &Yaml, values: &mut FlagValues, ignored: &mut Ignored) -> Result<(), String> {
    let entries = match map {
        Yaml::Null => return Ok(()),
        Yaml::Map(entries) => entries,
        Yaml::Scalar(_) | Yaml::List(_) => {
            let place = if section.is_empty() { "the configuration file" } else { section };
            return Err(format!("{place} must consist of lines such as `name: value`"));
        }
    };
    for (key, value) in entries {
        let path = if section.is_empty() { key.clone() } else { format!("{section}.{key}") };
        if NESTED_SECTION_NAMES.contains(&&*path) {
            read_section(&path, value, values, ignored)?;
        } else if let Some(flag) = flag_for_key(section, key) {
            // For a flag that is neither implemented nor relevant to security, a map value gets
            // only a warning. etcd does not know some of these flags as keys, and ignores such a
            // key whatever its value.
            if matches!(value, Yaml::Map(_))
                && !flag.group.affects_security
                && flag.group.handling != FlagHandling::Honoured
            {
                let warning = format!("the key {path:?} of the configuration file has no effect");
                ignored.push(warning, may_name_members(key, value));
                continue;
            }
            let text = to_flag_value(flag, value)?;
            // etcd reads an option that belongs to a section only inside that section. So a value
            // from a section overrides a top-level key for the same flag.
            let is_overridden = section.is_empty() && values.contains_key(flag.name);
            if is_key_set(key, value, &text) && !is_overridden {
                values.insert(flag.name, text);
            }
        } else if path == "client-transport-security.skip-client-san-verification" {
            ignored.warnings.push(format!(
                "{key} in {section} has no effect: this server never checks a client's address against its certificate"
            ));
        } else {
            let warning = format!("the key {path:?} of the configuration file is unknown, and has no effect");
            ignored.push(warning, may_name_members(key, value));
        }
    }
    Ok(())
}
