//! Builds the error messages for a start or a recovery that the planner refuses. Each message says
//! what the operator can do.

use super::inspect::DataDirectoryInspection;
use super::origin::retirement_message;
use super::permissions::nothing_changed;
use crate::join_command::shell_quote;
use paxos_runtime::cluster::retirement::Successor;
use paxos_runtime::storage::OpenError;
use paxos_runtime::storage::{STORE_FILE, resolve_data_directory};
use paxos_runtime::transport::peer_disk_ids::was_ever_started;
use paxos_storage::planner::{DataDirectoryPlan, NewStoreContents, Refusal, Request, plan};

impl DataDirectoryInspection {
    /// Returns the steps that carry out the request, given what the inspection found. If the
    /// planner refuses the request, returns the reason and its remedy as an error message.
    pub fn plan(&self) -> Result<DataDirectoryPlan, String> {
        plan(self.request, &self.facts).map_err(|refusal| self.refusal_message(refusal))
    }

    /// Explains why `node recover` does not take the retired store, and what to run instead.
    fn retired_source_message(&self, successor: &Successor) -> String {
        let store = self.paths.store.display();
        let advice = successor.present.as_ref().map(|newer| match &successor.command {
            Some(command)
                if successor.missing.is_none() && was_ever_started(&resolve_data_directory(newer)) == Ok(false) =>
            {
                format!(" Its first start was interrupted, so start it again: `{command}`.")
            }
            _ => format!(
                " Recover from there: `node recover {} --into DIRECTORY`.",
                shell_quote(&newer.to_string_lossy())
            ),
        });
        format!(
            "{store} is retired: a recovery has replaced its cluster, so it lacks all later writes. {successor}.{} To \
             recover from the retired directory and lose those writes, add --allow-retired",
            advice.unwrap_or_default()
        )
    }

    /// Returns the message for a refusal of a retired store, whose usual remedy would lead the
    /// operator away from the newer data.
    fn refusal_of_retired_store(&self, refusal: Refusal, successor: &Successor) -> Option<String> {
        let store = self.paths.store.display();
        let new = self.paths.new.display();
        Some(match (refusal, self.request) {
            (Refusal::Retired, Request::Start { .. }) => retirement_message(&self.paths.store, successor),
            (Refusal::Retired, _) => nothing_changed(self.retired_source_message(successor)),
            (Refusal::NewStoreIsUsed, Request::Recover { allows_retired: false, .. })
                if self.paths.new.join(STORE_FILE).exists() =>
            {
                let why = self.retired_source_message(successor);
                format!("nothing was changed: {new} holds a store that has run, and {why}")
            }
            (Refusal::NewStoreIsOutdated, Request::StartRecovered) => format!(
                "nothing was changed: {new} was recovered from {store}, whose data has been in use since: another \
                 recovery has replaced its cluster. {successor}. Start the node there, or recover from there. To \
                 start without the later writes, move {store} aside"
            ),
            _ => return None,
        })
    }

    fn refusal_message(&self, refusal: Refusal) -> String {
        if let Some(message) = self.successor.as_ref().and_then(|it| self.refusal_of_retired_store(refusal, it)) {
            return message;
        }
        let store = self.paths.store.display();
        let new = self.paths.new.display();
        match refusal {
            Refusal::InUse => OpenError::InUse(self.paths.store.clone()).to_string(),
            Refusal::NoData => {
                format!(
                    "{store} has no data from which to create a new cluster: use the data directory of a member \
                     that has served requests"
                )
            }
            Refusal::LossNotAccepted => {
                "nothing was done; --accept-lost-writes accepts these losses and creates the new cluster".into()
            }
            Refusal::Retired => format!("{store} belongs to a cluster that a recovery has replaced"),
            Refusal::BrokenLink => nothing_changed(self.broken_link.clone().unwrap_or_default()),
            Refusal::StoreIsImmovable if self.facts.has_store => {
                let data_dir = self.paths.etcd.as_ref().map_or(&self.paths.store, |etcd| &etcd.path);
                format!(
                    "nothing was changed: --force-new-cluster must rename {store}, which is a mount point or a link to \
                     another mount. Put all of `member` on that disk, or run `node recover {} --into DIRECTORY`",
                    shell_quote(&data_dir.to_string_lossy())
                )
            }
            Refusal::StoreIsImmovable => format!(
                "nothing was changed: to finish an interrupted --force-new-cluster, {new} must be renamed to {store}, \
                 which is a mount point or a link. Unmount it or remove the link, and start again"
            ),
            Refusal::NewStoreIsUsed if self.paths.new.join(STORE_FILE).exists() => format!(
                "nothing was changed: {new} holds a store that has run. If that store has the latest data, recover \
                 from it: `node recover {} --into DIRECTORY`. Otherwise give --into an unused directory",
                shell_quote(&new.to_string())
            ),
            Refusal::NewStoreIsUsed => {
                format!(
                    "nothing was changed: {new} holds other files, or cannot be read. Give --into an unused directory"
                )
            }
            Refusal::NewStoreIsUnfinished => {
                format!("{new} is left from an interrupted `node recover`: run that command again")
            }
            Refusal::NewStoreIsOutdated if matches!(self.facts.new, NewStoreContents::Built { has_run: true, .. }) => {
                format!(
                    "nothing was changed: {new} was recovered from {store}, and both have been in use since, so each may \
                 have writes that the other lacks. `kv backup --data` shows their keys. To keep {new}, stop the old \
                 cluster, and move {store} aside. Otherwise run `node recover` again, into another directory"
                )
            }
            Refusal::NewStoreIsOutdated if self.request == Request::StartRecovered => format!(
                "nothing was changed: {new} was recovered from {store}, whose data has been in use since. Run `node recover` \
                 again. To start without the later writes, move {store} aside"
            ),
            Refusal::NewStoreIsOutdated => format!(
                "nothing was changed: {store} is missing, and {new} is left from an interrupted --force-new-cluster, so it \
                 may lack later writes. Put {store} back, or move {new} aside. To start a new cluster from the \
                 possibly outdated data, rename {new} to {store}"
            ),
            Refusal::SeedIsOutdated => format!(
                "nothing was changed: etcd's files are missing, and {} is left from an interrupted start, so it may lack \
                 later writes. Put etcd's files back, or move that leftover folder aside",
                self.paths.store.with_file_name("restore").display()
            ),
            Refusal::StoreAndEtcdData => {
                let ours = if self.facts.has_store { store } else { new };
                let why = format!(
                    "{ours} has data, too, in addition to etcd's files. Move aside either that directory or etcd's \
                     files"
                );
                self.paths.etcd.as_ref().map_or(why.clone(), |etcd| etcd.migration_refusal_message(&why))
            }
        }
    }
}
