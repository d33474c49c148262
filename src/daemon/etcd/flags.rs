//! Reads the flags as etcd does: from the command line and the environment, or, if `--config-file`
//! is given, only from that file.

use super::table::{self, Flag, FlagHandling};
use super::{config_file, feature_gates};
use crate::typed::{TimeUnit, duration};
use std::collections::BTreeMap;
use std::ffi::OsString;

/// The value of each flag that was given, by the flag's name.
pub(crate) type FlagValues = BTreeMap<&'static str, String>;

pub(crate) enum ParsedArguments {
    Help,
    Version,
    Flags(Flags),
}

/// The flags that were given on the command line, in the environment or in the configuration file.
pub(crate) struct Flags {
    values: FlagValues,
    is_from_file: bool,
    /// Warnings to log once logging has started.
    pub(crate) warnings: Vec<String>,
    /// The warnings about ignored settings that seem to say who the other members are.
    pub(crate) ignored_member_settings: Vec<String>,
}

/// What reading the flags has found to have no effect.
#[derive(Default)]
pub(crate) struct Ignored {
    pub(crate) warnings: Vec<String>,
    member_settings: Vec<String>,
}

impl Ignored {
    /// Records the `warning` about a setting that has no effect. `names_members` is true if the
    /// setting seems to say who the other members are.
    pub(crate) fn push(&mut self, warning: String, names_members: bool) {
        self.member_settings.extend(names_members.then(|| warning.clone()));
        self.warnings.push(warning);
    }
}

/// The flags that make a member one of several.
const MEMBER_FLAGS: [&str; 7] = [
    "initial-cluster",
    "initial-cluster-state",
    "discovery",
    "discovery-srv",
    "discovery-token",
    "discovery-endpoints",
    "proxy",
];

/// Whether an unknown key or variable may be one of [`MEMBER_FLAGS`], misspelt or misplaced.
pub(crate) fn resembles_member_flag(name: &str) -> bool {
    let letters = name.to_lowercase().replace(['-', '_', '.'], "");
    // Kubernetes sets variables such as `ETCD_DISCOVERY_PORT` for a service named `etcd-discovery`.
    let is_of_service = name.contains("_PORT") || name.contains("_SERVICE_");
    (letters.contains("initialcluster") || letters.contains("discovery")) && !is_of_service
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

fn are_flag_values_equal(flag: Flag, one: &str, other: &str) -> bool {
    one == other || flag.is_boolean() && parse_bool(one) == parse_bool(other)
}

/// Parses the command line and the `ETCD_*` variables, and reads the configuration file if they
/// name one.
pub(crate) fn parse(
    words: impl Iterator<Item = OsString>,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<ParsedArguments, String> {
    let words: Result<Vec<String>, _> = words.map(OsString::into_string).collect();
    let mut words = words.map_err(|word| format!("the argument {word:?} is not UTF-8"))?.into_iter();
    let mut values = FlagValues::new();
    let mut ignored = Ignored::default();
    while let Some(word) = words.next() {
        let Some(given) = word.strip_prefix("--").or(word.strip_prefix('-')) else {
            return Err(format!(
                "{word:?} is not a valid flag. There are no subcommands, and a boolean flag takes its value as in \
                 --flag=false"
            ));
        };
        let (name, value) = given.split_once('=').map_or((given, None), |(name, value)| (name, Some(value)));
        let flag = match name {
            "" => continue,
            "h" | "help" => return Ok(ParsedArguments::Help),
            "version" => return Ok(ParsedArguments::Version),
            _ => table::find_flag(name).ok_or_else(|| format!("flag provided but not defined: -{name}. See --help"))?,
        };
        let value =
            value.map(str::to_owned).or_else(|| if flag.is_boolean() { Some("true".into()) } else { words.next() });
        let value = value.ok_or_else(|| format!("flag needs an argument: -{name}"))?;
        // Repeated `--feature-gates` accumulate. For any other flag, the last value wins.
        let earlier_gates = values.get(flag.name).filter(|_| flag.name == "feature-gates");
        let value = earlier_gates.map_or(value.clone(), |earlier| format!("{earlier},{value}"));
        values.insert(flag.name, value);
    }
    for (variable, value) in environment {
        let variable = variable.to_string_lossy();
        let Some(name) = variable.strip_prefix("ETCD_").filter(|_| !value.is_empty()) else { continue };
        match table::find_flag(&name.to_lowercase().replace('_', "-")) {
            None => ignored.push(
                format!("the variable {variable} is not an etcd variable, and is ignored"),
                resembles_member_flag(&variable),
            ),
            Some(flag) if values.contains_key(flag.name) => ignored.push(
                format!("--{} overrides {variable}", flag.name),
                MEMBER_FLAGS.contains(&flag.name) && values[flag.name].trim().is_empty(),
            ),
            Some(flag) => {
                values.insert(
                    flag.name,
                    value.into_string().map_err(|_| format!("the environment variable {variable} is not UTF-8"))?,
                );
            }
        }
    }
    values.values_mut().for_each(|value| *value = value.trim().to_owned());
    let file = values.remove("config-file").filter(|file| !file.is_empty());
    if let Some(file) = &file {
        let file_values = config_file::read_flag_values(file, &mut ignored).map_err(|why| format!("{file}: {why}"))?;
        for flag in table::all_flags() {
            let in_force = file_values.get(flag.name).map_or(flag.default, String::as_str);
            match values.get(flag.name).filter(|value| !are_flag_values_equal(flag, value, in_force)) {
                Some(_) if flag.group.affects_security => {
                    return Err(format!(
                        "--{} would be ignored, since only {file} is read when --config-file is given: set the flag in that file",
                        flag.name
                    ));
                }
                Some(value) => ignored.push(
                    format!("--{} is ignored, since only {file} is read when --config-file is given", flag.name),
                    match flag.name {
                        "initial-cluster" => value.contains(','),
                        name => MEMBER_FLAGS.contains(&name) && !value.is_empty() && value != flag.default,
                    },
                ),
                None => {}
            }
        }
        // Keep `--client-cert-auth=false` from the command line. Unlike other flags, it has an
        // effect even at its default value: an explicit `false` turns off logins with certificates.
        values.retain(|name, _| *name == "client-cert-auth");
        values.extend(file_values);
    }
    let Ignored { mut warnings, member_settings: ignored_member_settings } = ignored;
    // A boolean flag that controls access defaults to the permissive setting. Reject an empty value
    // for such a flag, so that an unset shell variable does not select that default.
    let controls_access =
        |flag: &Flag| flag.is_boolean() && (flag.group.affects_security || flag.name == "enable-grpc-gateway");
    for flag in table::all_flags()
        .filter(|flag| values.get(flag.name).is_some_and(|it| !it.is_empty() || controls_access(flag)))
    {
        if flag.is_boolean() && flag.group.handling != FlagHandling::Ignored && parse_bool(&values[flag.name]).is_none()
        {
            return Err(format!("--{} is {:?}, and must be true or false", flag.name, values[flag.name]));
        }
        warnings.extend(
            (flag.group.handling == FlagHandling::Ignored)
                .then(|| format!("--{} is ignored: {}", flag.name, flag.group.why)),
        );
    }
    warnings.extend(
        values.get("feature-gates").into_iter().flat_map(|gates| feature_gates::ineffective_gate_warnings(gates)),
    );
    Ok(ParsedArguments::Flags(Flags { values, is_from_file: file.is_some(), warnings, ignored_member_settings }))
}

impl Flags {
    /// Returns the value of a flag, or `None` if it is absent or empty.
    pub(crate) fn explicit_value(&self, name: &str) -> Option<&str> {
        assert!(
            table::find_flag(name).is_some(),
            "the flag {name} should be defined in table.rs, because the code reads it"
        );
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns whether the flag was given with an empty value. For a few flags, such as
    /// `--host-whitelist`, etcd takes an empty value to mean "allow nothing".
    pub(crate) fn is_set_to_empty_value(&self, name: &str) -> bool {
        self.explicit_value(name).is_none() && self.values.contains_key(name)
    }

    /// Returns the flag's value, or else its default.
    pub(crate) fn value_or_default(&self, name: &str) -> &str {
        self.explicit_value(name).or(table::find_flag(name).map(|flag| flag.default)).unwrap_or_default()
    }

    /// Returns whether the flag was given with a value other than its default.
    pub(crate) fn differs_from_default(&self, name: &str) -> bool {
        table::find_flag(name)
            .is_some_and(|flag| !are_flag_values_equal(flag, self.value_or_default(name), flag.default))
    }

    /// Returns the error message for an invalid value. `wanted` describes the valid values.
    pub(crate) fn invalid_value_message(&self, name: &str, wanted: &str) -> String {
        format!("--{name} is {:?}, and must be {wanted}", self.value_or_default(name))
    }

    /// Returns whether a boolean flag is true.
    pub(crate) fn is_true(&self, name: &str) -> bool {
        parse_bool(self.value_or_default(name)) == Some(true)
    }

    pub(crate) fn parse_u64(&self, name: &str) -> Result<u64, String> {
        self.value_or_default(name).parse().map_err(|_| self.invalid_value_message(name, "a whole number, 0 or more"))
    }

    /// Parses a duration: either a plain number of `unit`, as etcd takes it, or a number with a
    /// unit such as `2s`.
    pub(crate) fn parse_duration_in_unit(&self, name: &str, unit: TimeUnit) -> Result<u64, String> {
        let wanted = |_| {
            self.invalid_value_message(
                name,
                &format!("a whole number of {}, or a duration with a unit, such as 2s", unit.name),
            )
        };
        duration(unit, 0..=u64::MAX)(self.value_or_default(name)).map_err(wanted)
    }

    pub(crate) fn parse_choice(&self, name: &str, allowed: &[&'static str]) -> Result<&'static str, String> {
        let found = allowed.iter().find(|it| it.eq_ignore_ascii_case(self.value_or_default(name)));
        found.copied().ok_or_else(|| self.invalid_value_message(name, &format!("one of {allowed:?}")))
    }

    /// Splits the flag's value at commas.
    pub(crate) fn comma_separated_values(&self, name: &str) -> Vec<String> {
        self.value_or_default(name)
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty())
            .map(str::to_owned)
            .collect()
    }

    pub(crate) fn refuse_unsupported(&self) -> Result<(), String> {
        for flag in table::all_flags()
            .filter(|flag| flag.group.handling == FlagHandling::Refused && self.differs_from_default(flag.name))
        {
            let verdict = if self.is_from_file { "has no effect" } else { "is refused" };
            self.fail_or_warn_if_config_file(format!("--{} {verdict}: {}", flag.name, flag.group.why))?;
        }
        Ok(())
    }

    /// Reports `problem`, which describes a flag that would not have its intended effect. Returns
    /// an error if the flags come from the command line or the environment. Only logs a warning if
    /// they come from a configuration file, since etcd starts with such a file, too.
    pub(crate) fn fail_or_warn_if_config_file(&self, problem: String) -> Result<(), String> {
        if !self.is_from_file {
            return Err(problem);
        }
        tracing::warn!("{problem}");
        Ok(())
    }
}
