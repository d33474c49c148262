//! Plans the operations that replace a store: `node recover`, `--force-new-cluster`, the first
//! start of `paxos-etcd` on the data directory of an etcd member (a *swap*), and the first start on
//! a restored etcd snapshot.
//!
//! Operators may run these operations twice, interrupt them, or leave a flag set by mistake. A node
//! therefore first inspects its files, and describes them as [`DataDirectoryState`]. [`plan`] turns
//! that description into a [`Refusal`] or a list of steps, which the node then carries out.
//!
//! Invariants:
//!
//! - Every check comes before the first change.
//! - Each operation has one atomic step that commits it. Before that step, the old files are
//!   untouched and can be used again. After it, any later start finishes the operation.
//! - A new store records its [`Source`], and is used only if that source has not changed.
//! - A retired store is recovered only if the operator insists.
//! - No operation ends a cluster that still runs: see [`OldCluster`].
//! - An ordinary start runs no check, and does not read the store a second time.

mod facts;
mod old_cluster;
mod steps;

pub use facts::{DataDirectoryState, EtcdFilesState, NewStoreContents, Request, Source, SurvivingStore};
pub use old_cluster::{MemberAnswer, OldCluster, OldClusterRuns};
pub use steps::{DataDirectoryPlan, Outcome, Precondition, Refusal, Step};

use Step::{
    ActivateNewStore, BlockEtcd, Check, ClearEtcd, CreateNewStore, DeleteNewStore, DiscardSeed, FillNewStore,
    ForgetSurvivor, LinkSeed, MoveNewStoreAside, MoveOldStoreAside, RecordFlag, RecordMember, Retire,
};
use paxos_consensus::coverage::CoveragePoint;

impl Request {
    /// Whether the store has to be opened and read in order to plan this request. `had_force_flag`
    /// says whether the previous start had `--force-new-cluster`.
    ///
    /// If two starts in a row have the flag, the operator has forgotten to remove it, and the
    /// cluster may have grown since. The flag is then ignored and the store is not opened, so that
    /// a damaged store can still be repaired as usual.
    pub fn needs_to_read_store(self, had_force_flag: bool) -> bool {
        let Request::Start { force_new_cluster } = self else { return true };
        CoveragePoint::ForceFlagForgotten.hit_if(force_new_cluster && had_force_flag);
        force_new_cluster && !had_force_flag
    }
}

/// Returns the steps that carry out `request`, or the reason to refuse it.
pub fn plan(request: Request, facts: &DataDirectoryState) -> Result<DataDirectoryPlan, Refusal> {
    match request {
        Request::Recover { accepts_loss, allows_retired } => plan_recovery(accepts_loss, allows_retired, facts),
        Request::StartRecovered => plan_first_start_after_recovery(facts),
        Request::Start { force_new_cluster } => plan_start(force_new_cluster, facts),
    }
}

fn plan_recovery(
    accepts_loss: bool,
    allows_retired: bool,
    facts: &DataDirectoryState,
) -> Result<DataDirectoryPlan, Refusal> {
    if facts.is_in_use {
        return Err(Refusal::InUse);
    }
    let survivor = facts.survivor.as_ref().filter(|it| it.has_data).ok_or(Refusal::NoData)?;
    let is_committed = is_retired_for_new_store(&survivor.source, &facts.new);
    let resumed = DataDirectoryPlan { result: Outcome::Resumed, steps: Vec::new() };
    let mut steps =
        vec![Check(Precondition::OldClusterIsLost), Check(Precondition::Permission), Check(Precondition::Space)];
    match &facts.new {
        NewStoreContents::Built { has_run: true, .. } | NewStoreContents::Used { .. } => {
            return Err(Refusal::NewStoreIsUsed);
        }
        // The operator has accepted the loss of what only other nodes had. A retired store also
        // lacks every write of the cluster that has replaced it.
        _ if facts.is_retired && !is_committed && !allows_retired => return Err(Refusal::Retired),
        _ if !accepts_loss => return Err(Refusal::LossNotAccepted),
        _ if is_committed => return Ok(resumed),
        NewStoreContents::Built { from, has_same_options: true, .. } if *from == survivor.source => {
            return Ok(resumed);
        }
        NewStoreContents::Built { .. } | NewStoreContents::Unfinished => steps.push(MoveNewStoreAside),
        NewStoreContents::Absent => {}
    }
    steps.extend([CreateNewStore, FillNewStore]);
    Ok(DataDirectoryPlan { result: Outcome::Recovered, steps })
}

/// Whether the first start on the `new` store has retired the `survivor`, and repeating the
/// recovery would build the same store.
fn is_retired_for_new_store(survivor: &Source, new: &NewStoreContents) -> bool {
    let NewStoreContents::Built { from, command, has_same_options, .. } = new else { return false };
    *has_same_options && *survivor == Source { retired_for: Some(*command), ..from.clone() }
}

/// Plans the first start of a node on a store that `node recover` has built. Until this node takes
/// over the surviving node's address, the old cluster may keep accepting writes. So the new store
/// may have become outdated.
fn plan_first_start_after_recovery(facts: &DataDirectoryState) -> Result<DataDirectoryPlan, Refusal> {
    let disk = match &facts.new {
        NewStoreContents::Absent | NewStoreContents::Unfinished => return Err(Refusal::NewStoreIsUnfinished),
        NewStoreContents::Built { from, command, .. } => {
            if recovered_store_may_lack_writes(facts, from, *command) {
                CoveragePoint::AttemptOutdated.hit();
                return Err(Refusal::NewStoreIsOutdated);
            }
            Some(from.disk)
        }
        NewStoreContents::Used { from } => *from,
    };
    // Since the recovery, the surviving node's data directory may have been emptied, or reused for
    // another node.
    let has_survivor = facts.survivor.as_ref().is_some_and(|survivor| Some(survivor.source.disk) == disk);
    let mut steps = vec![
        Check(Precondition::Start),
        Check(Precondition::Permission),
        if has_survivor { Retire } else { ForgetSurvivor },
    ];
    // The old members may have returned since the recovery. Once the survivor is retired for this
    // store, the old cluster has ended, and they must not keep its successor from starting.
    if has_survivor && !has_taken_over(facts) {
        steps.insert(0, Check(Precondition::OldClusterIsLost));
    }
    Ok(DataDirectoryPlan { result: Outcome::Resumed, steps })
}

/// Whether an earlier start on the new store has got past the step that commits the recovery.
fn has_taken_over(facts: &DataDirectoryState) -> bool {
    let NewStoreContents::Built { command, .. } = facts.new else { return true };
    facts.survivor.as_ref().is_some_and(|survivor| survivor.source.retired_for == Some(command))
}

/// Whether the new store may lack writes that were made after it was built. `from` is the state of
/// the surviving store at that time. `command` is the digest of the command line that starts the
/// new store.
fn recovered_store_may_lack_writes(facts: &DataDirectoryState, from: &Source, command: u32) -> bool {
    let Some(survivor) = &facts.survivor else { return facts.set_aside.iter().any(|old| old.disk == from.disk) };
    let now = &survivor.source;
    if now.disk != from.disk {
        return survivor.ancestors.contains(&from.disk);
    }
    let has_other_successor = ![None, from.retired_for, Some(command)].contains(&now.retired_for);
    (now.decided, &now.votes) != (from.decided, &from.votes) || has_other_successor
}

fn plan_start(force_new_cluster: bool, facts: &DataDirectoryState) -> Result<DataDirectoryPlan, Refusal> {
    if facts.is_retired {
        return Err(Refusal::Retired);
    }
    if facts.is_in_use {
        // Another process has the store open, but may be about to exit. So the start goes ahead and
        // tries to lock the store, unless `--force-new-cluster` was added or removed since the
        // previous start.
        let unchanged = DataDirectoryPlan { result: Outcome::Unchanged, steps: Vec::new() };
        return if force_new_cluster == facts.had_force_flag { Ok(unchanged) } else { Err(Refusal::InUse) };
    }
    let (result, mut changes) = if facts.has_store {
        plan_start_with_store(facts)?
    } else {
        plan_start_without_store(force_new_cluster, facts)?
    };
    let renames_store = changes.contains(&MoveOldStoreAside) || changes.contains(&ActivateNewStore);
    if renames_store && facts.is_store_immovable {
        return Err(Refusal::StoreIsImmovable);
    }
    match facts.new {
        _ if result == Outcome::Resumed => {}
        NewStoreContents::Absent => {}
        NewStoreContents::Unfinished => changes.insert(0, DeleteNewStore),
        NewStoreContents::Built { .. } | NewStoreContents::Used { .. } => changes.insert(0, MoveNewStoreAside),
    }
    let needs_seed = matches!(result, Outcome::Seeded { .. }) || result == Outcome::Unchanged && facts.uses_seed;
    if facts.has_seed && !needs_seed {
        changes.push(DiscardSeed);
    }
    let changes_flag = force_new_cluster != facts.had_force_flag;
    let needs = [
        (Precondition::OldClusterIsLost, result == Outcome::Recovered),
        // Check that the node can start before recording whether `--force-new-cluster` was given.
        // Otherwise a failed start would record the flag, and the next start would ignore the flag
        // as left over.
        (Precondition::Start, !changes.is_empty() || changes_flag),
        (Precondition::Permission, result != Outcome::Unchanged || changes_flag),
        // A store that is moved aside keeps its space, so its successor needs space of its own.
        (Precondition::Space, changes.contains(&MoveOldStoreAside) || changes.contains(&LinkSeed)),
        // Before `--force-new-cluster` turns a restored snapshot into a one-member cluster, check
        // that there is no other initial member. The flag may have been left set by mistake while
        // other members start from the same snapshot. That mistake cannot be detected as usual,
        // because a restore erases the record of the previous start's flag.
        (Precondition::NoOtherInitialMember, result == Outcome::Seeded { is_alone: true }),
    ];
    let checks = needs.into_iter().filter(|(_, is_needed)| *is_needed).map(|(need, _)| Check(need));
    Ok(DataDirectoryPlan {
        result,
        steps: checks.chain(changes).chain([RecordMember, RecordFlag(force_new_cluster)]).collect(),
    })
}

/// Plans a start of `paxos-etcd` on a data directory that has a store.
fn plan_start_with_store(facts: &DataDirectoryState) -> Result<(Outcome, Vec<Step>), Refusal> {
    if facts.etcd == EtcdFilesState::Data {
        return Err(Refusal::StoreAndEtcdData);
    }
    let Some(survivor) = &facts.survivor else { return Ok((Outcome::Unchanged, Vec::new())) };
    if !survivor.has_peers {
        Ok((Outcome::Unchanged, Vec::new()))
    } else if facts.has_seed && facts.uses_seed && !survivor.is_seeded {
        Ok((Outcome::Seeded { is_alone: true }, vec![MoveOldStoreAside]))
    } else if survivor.has_data {
        Ok((Outcome::Recovered, vec![CreateNewStore, FillNewStore, MoveOldStoreAside, ActivateNewStore]))
    } else {
        Err(Refusal::NoData)
    }
}

/// Plans a start of `paxos-etcd` on a data directory that has no store.
fn plan_start_without_store(
    force_new_cluster: bool,
    facts: &DataDirectoryState,
) -> Result<(Outcome, Vec<Step>), Refusal> {
    if facts.has_broken_link {
        return Err(Refusal::BrokenLink);
    }
    let seeded = Outcome::Seeded { is_alone: force_new_cluster };
    let is_committed = match &facts.new {
        NewStoreContents::Built { from, .. } => Some(facts.set_aside.contains(from)),
        NewStoreContents::Used { from } => Some(facts.set_aside.iter().any(|old| Some(old.disk) == *from)),
        NewStoreContents::Absent | NewStoreContents::Unfinished => None,
    };
    match (facts.etcd, is_committed) {
        (EtcdFilesState::Data, Some(true)) => Err(Refusal::StoreAndEtcdData),
        (EtcdFilesState::Data, _) => Ok((seeded, vec![LinkSeed, BlockEtcd, ClearEtcd])),
        (_, Some(true)) => {
            CoveragePoint::OperationFinished.hit();
            Ok((Outcome::Resumed, vec![ActivateNewStore]))
        }
        (_, Some(false)) => Err(Refusal::NewStoreIsOutdated),
        (_, None) if !facts.has_seed => Ok((Outcome::Unchanged, Vec::new())),
        (EtcdFilesState::Blocked, None) => Ok((seeded, vec![BlockEtcd, ClearEtcd])),
        (EtcdFilesState::Absent, None) => Err(Refusal::SeedIsOutdated),
    }
}
