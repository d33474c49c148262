//! Reports the cluster-wide settings, under the names that the configuration file uses.
//!
//! At first, each node takes these settings from its own file. Once the cluster is upgraded to
//! feature level 1, they are replicated through the log. A differing value in a node's file is then
//! reported but has no effect.

use paxos_consensus::replica::settings::{Change, Settings};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Returns the name of the setting that `change` sets.
pub(crate) fn setting_name(change: Change) -> &'static str {
    match change {
        Change::Window(_) => "window",
        Change::SnapshotEvery(_) => "snapshot_every",
        Change::SessionsMax(_) => "sessions_max",
        Change::RepliesMax(_) => "replies_max",
    }
}

/// The settings as fields of a JSON object.
pub fn fields(settings: &Settings) -> Map<String, Value> {
    settings.values().into_iter().map(|change| (setting_name(change).into(), change.value().into())).collect()
}

/// Returns the settings whose values in `file` differ from `settings`, with the file's values. The
/// session limits are skipped, because a file does not contain them.
pub fn settings_differing_in_file(settings: &Settings, file: &Settings) -> Map<String, Value> {
    let common = settings.values();
    let is_in_file = |change: &Change| matches!(change, Change::Window(_) | Change::SnapshotEvery(_));
    let differ = file.values().into_iter().filter(|change| is_in_file(change) && !common.contains(change));
    differ.map(|change| (setting_name(change).into(), change.value().into())).collect()
}

/// Logs a warning if settings in this node's configuration file differ from the cluster's settings.
/// It warns again only when the differences change.
pub(crate) struct SettingsMismatchLogger {
    file: Settings,
    /// The end of the warning, which says where to read the cluster's settings.
    hint: &'static str,
    /// The differing settings, with the file's values, as of the last comparison.
    logged: Map<String, Value>,
}

impl SettingsMismatchLogger {
    pub(crate) fn new(file: Settings, hint: &'static str) -> Self {
        SettingsMismatchLogger { file, hint, logged: Map::new() }
    }

    /// Compares the replicated settings with the file, and logs any new difference.
    pub(crate) fn log_if_changed(&mut self, common: &Settings) {
        let differ = settings_differing_in_file(common, &self.file);
        if differ == self.logged {
            return;
        }
        self.logged.clone_from(&differ);
        if !differ.is_empty() {
            let differ = Value::from(differ);
            let hint = self.hint;
            tracing::warn!(
                %differ,
                "the configuration file has other settings than the cluster; the cluster's values apply{hint}"
            );
        }
    }
}

/// The lowest session limit that an operator may set. The limit must leave sessions for clients, in
/// addition to those that nodes and idempotency keys use. Once the limit is reached, each new
/// session evicts an existing one.
const SESSION_LIMIT_MIN: u64 = 1024;

/// Validates the settings that an operator asks for, and returns them as changes. An error names a
/// change that cannot be made. `snapshot_every_max` is the largest snapshot interval, in slots, for
/// which the store has space.
pub fn parse(
    wanted: &BTreeMap<String, u64>,
    current: &Settings,
    snapshot_every_max: u64,
) -> Result<Vec<Change>, String> {
    let known = current.values().map(setting_name).as_slice().join(", ");
    if wanted.is_empty() {
        return Err(format!("no setting to change was given; the available settings are {known}"));
    }
    let change = |(wanted, value): (&String, &u64)| {
        let change = current.values().into_iter().find(|change| setting_name(*change) == wanted);
        let Some(change) = change.map(|change| change.to(*value)) else {
            return Err(format!("there is no setting {wanted:?}; the settings are {known}"));
        };
        let range = match change {
            // Limit the interval, because a cluster that never took a snapshot would keep its whole
            // log.
            Change::SnapshotEvery(_) => 1..=snapshot_every_max.min(*change.range().end()),
            Change::SessionsMax(_) => SESSION_LIMIT_MIN..=*change.range().end(),
            Change::Window(_) | Change::RepliesMax(_) => change.range(),
        };
        if !range.contains(value) {
            return Err(format!(
                "the requested value of {wanted} is {value}, and must be between {} and {}",
                range.start(),
                range.end()
            ));
        }
        if matches!(change, Change::RepliesMax(count) if count < current.latest().replies_max) {
            let current_value = current.latest().replies_max;
            return Err(format!(
                "the setting {wanted} is {current_value}, and can only be raised: clients rely on their sessions keeping that \
                many results for retries"
            ));
        }
        Ok(change)
    };
    wanted.iter().map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_consensus::replica::Options;
    use paxos_consensus::replica::configuration::Configuration;

    #[test]
    fn a_setting_has_the_same_name_wherever_it_is_read_or_written() {
        let settings = Settings::of_file(&Configuration::of_voters(3), &Options::default());
        for change in settings.values() {
            let wanted = BTreeMap::from([(setting_name(change).to_owned(), change.value())]);
            assert_eq!(parse(&wanted, &settings, 1 << 20), Ok(vec![change]));
            assert_eq!(fields(&settings)[setting_name(change)], change.value());
        }
        let file = Settings { window: 5, ..settings.clone() };
        assert_eq!(Value::from(settings_differing_in_file(&settings, &file)).to_string(), r#"{"window":5}"#);
        assert!(settings_differing_in_file(&settings, &settings).is_empty());
    }

    #[test]
    fn an_invalid_setting_is_refused_with_an_explanation() {
        let settings = Settings::of_file(&Configuration::of_voters(3), &Options::default());
        for (setting, value, why) in [
            ("window", 33, "between 1 and 32"),
            ("snapshot_every", 0, "between 1 and"),
            ("snapshot_every", 1025, "between 1 and 1024"),
            ("sessions_max", 20, "between 1024 and"),
            ("replies_max", 5, "only be raised"),
            ("pipeline", 1, "there is no setting"),
        ] {
            let refused = parse(&BTreeMap::from([(setting.to_owned(), value)]), &settings, 1024)
                .expect_err("the setting is invalid");
            assert!(refused.contains(why), "{refused}");
        }
        assert!(parse(&BTreeMap::new(), &settings, 1024).is_err());
    }
}
