//! Supports clusters at feature level 0, the protocol version of the first release. At that level
//! the log holds no settings, so each node takes them from its configuration file.

use super::state::{Legacy, LegacyResult};
use crate::service::node::{INTERNAL_OPERATION_TIMEOUT, NodeEnvironment};
use crate::service::request::UnavailableReason;
use paxos_model::replica::Options;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::message::Act;
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::level::{behind, first_settings};
use std::sync::Arc;

impl Legacy {
    /// Returns the settings in this node's configuration file.
    pub(crate) fn settings_from_config_file(&self) -> Arc<Settings> {
        Arc::new(Settings { level: 0, ..Settings::clone(&self.node.deployment.file) })
    }

    /// Returns settings whose voters are the members that this node was started with.
    pub(crate) fn settings_with_initial_members(&self) -> Arc<Settings> {
        let voters = Configuration::of_voters(self.node.about.members.len());
        Arc::new(Settings { level: 0, ..Settings::of_file(&voters, &Options::default()) })
    }

    /// Returns whether the cluster is above feature level 0. If it is not, tries to raise the
    /// level, and returns false. Call this before enforcing permissions: at level 0, some nodes may
    /// run a release that ignores them.
    pub(crate) async fn try_raise_feature_level_from_0(&self) -> LegacyResult<bool> {
        let about = &self.node.about;
        let NodeEnvironment { versions, file, .. } = &self.node.deployment;
        // A node that joins an existing cluster has no members in its configuration file. It never
        // raises the level itself, but learns the level from its peers.
        if self.node.status().borrow().level > 0 || about.members.is_empty() {
            return Ok(true);
        }
        let behind = behind(versions, about.members.len() as u64, about.node);
        if !behind.is_empty() {
            let why =
                format!("the feature level cannot be raised until nodes {behind:?} are connected and run this version");
            return Err(UnavailableReason::NotUpgraded.into_error(why).into());
        }
        // Ignore the result: the next call sees whether the level was raised.
        let raise = Act::RaiseLevel(first_settings(file, versions));
        let _ =
            self.node.submit_in_temporary_session(self.node.deadline_after(INTERNAL_OPERATION_TIMEOUT), raise).await;
        Ok(false)
    }
}
