//! The option `initial_feature_level`. Programs build [`Config`] from all its fields, so the option
//! is stored in the first element of [`Config::details`].

use super::{Config, NodeDetails};
use paxos_model::mvcc::NEWEST_LEVEL;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

impl Config {
    /// The feature level at which a new cluster starts: by default the newest. A node reads it only
    /// when it creates its store, and goes no higher than its state machine does.
    pub fn initial_feature_level(&self) -> u32 {
        of(&self.details).unwrap_or(NEWEST_LEVEL)
    }

    /// The same configuration with another [`Config::initial_feature_level`].
    pub fn with_initial_feature_level(mut self, level: u32) -> Config {
        set(&mut self.details, Some(level));
        self
    }
}

pub(super) fn of(details: &[NodeDetails]) -> Option<u32> {
    details.first()?.initial_level
}

pub(super) fn set(details: &mut Vec<NodeDetails>, level: Option<u32>) {
    if details.is_empty() && level.is_some() {
        details.push(NodeDetails::default());
    }
    if let Some(first) = details.first_mut() {
        first.initial_level = level;
    }
}

pub(super) fn is_unset(details: &[NodeDetails]) -> bool {
    of(details).is_none()
}

pub(super) fn serialize<S: Serializer>(details: &[NodeDetails], to: S) -> Result<S::Ok, S::Error> {
    of(details).serialize(to)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<NodeDetails>, D::Error> {
    let mut details = Vec::new();
    set(&mut details, Some(u32::deserialize(from)?));
    Ok(details)
}
