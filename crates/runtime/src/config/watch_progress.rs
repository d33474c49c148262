//! How often watches are told their progress. [`Config`] can gain no field, so it is stored in the
//! first element of [`Config::details`]. The command line sets it, and no file has it.

use super::{Config, NodeDetails};
use std::time::Duration;

/// The default of [`Config::watch_progress`].
pub const WATCH_PROGRESS: Duration = Duration::from_secs(1);

impl Config {
    /// How often a watch of etcd's API is told its progress, if it asks for that and has no events.
    pub fn watch_progress(&self) -> Duration {
        self.details.first().and_then(|details| details.watch_progress).unwrap_or(WATCH_PROGRESS)
    }

    /// The same configuration with another [`Config::watch_progress`], of a millisecond at least.
    pub fn with_watch_progress(mut self, interval: Duration) -> Config {
        self.details.resize_with(self.details.len().max(1), NodeDetails::default);
        self.details[0].watch_progress = Some(interval.max(Duration::from_millis(1)));
        self
    }
}
