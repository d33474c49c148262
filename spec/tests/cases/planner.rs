//! Checks the [planner](paxos_storage::planner) in single calls. The cases cover sets of
//! files that the scopes `storage-operator-*` do not reach or do not distinguish, mostly files from
//! another node's disk.

use paxos_consensus::identity::StoreNumber;
use paxos_spec::rules::scopes::probe::{Broken, Tally};
use paxos_storage::planner::{
    DataDirectoryPlan, DataDirectoryState, NewStoreContents, Outcome, Refusal, Request, Source, Step, SurvivingStore,
    plan,
};
use std::fmt::Debug;

/// The disk from which the new store was made.
const OLD: StoreNumber = 10;
const OTHER: StoreNumber = 11;

pub(super) fn cases(tally: &Tally) -> Result<(), Broken> {
    [successors, starts, failures].iter().try_for_each(|cases| cases(tally))
}

fn source(disk: StoreNumber) -> Source {
    Source { disk, decided: 5, votes: Vec::new(), retired_for: None }
}

fn survivor(source: Source, ancestors: &[StoreNumber]) -> Option<SurvivingStore> {
    Some(SurvivingStore { source, ancestors: ancestors.into(), has_data: true, has_peers: true, is_seeded: false })
}

fn expect<T: PartialEq + Debug>(tally: &Tally, situation: &dyn Debug, actual: T, expected: T) -> Result<(), Broken> {
    tally.situation();
    tally.step(1);
    if actual == expected {
        return Ok(());
    }
    Err((vec![format!("{situation:?}")], format!("the planner says {actual:?}, but it should say {expected:?}")))
}

fn outcome(
    tally: &Tally,
    request: Request,
    facts: &DataDirectoryState,
    expected: Result<Outcome, Refusal>,
) -> Result<(), Broken> {
    expect(tally, &(request, facts), plan(request, facts).map(|plan| plan.result), expected)
}

/// Checks that a recovered store counts as outdated only because of changes to the disk that it was
/// built from.
fn successors(tally: &Tally) -> Result<(), Broken> {
    let new = NewStoreContents::Built { from: source(OLD), command: 1, has_same_options: true, has_run: false };
    let starts = Ok(Outcome::Resumed);
    let is_outdated = Err(Refusal::NewStoreIsOutdated);
    for (survivor, set_aside, expected) in [
        (None, vec![source(OTHER)], starts),
        (None, vec![source(OTHER), source(OLD)], is_outdated),
        (survivor(Source { decided: 9, ..source(OTHER) }, &[]), Vec::new(), starts),
        (survivor(source(OTHER), &[OLD]), Vec::new(), is_outdated),
    ] {
        outcome(
            tally,
            Request::StartRecovered,
            &DataDirectoryState { survivor, set_aside, new: new.clone(), ..DataDirectoryState::default() },
            expected,
        )?;
    }
    Ok(())
}

fn starts(tally: &Tally) -> Result<(), Broken> {
    let plain = Request::Start { force_new_cluster: false };
    let forced = Request::Start { force_new_cluster: true };
    // While a process runs, a start is refused only if it would change the record of whether
    // `--force-new-cluster` was given.
    for (had_force_flag, expected) in [(false, Ok(Outcome::Unchanged)), (true, Err(Refusal::InUse))] {
        outcome(
            tally,
            plain,
            &DataDirectoryState { has_store: true, is_in_use: true, had_force_flag, ..DataDirectoryState::default() },
            expected,
        )?;
    }
    // A forced start is finished only if it has set aside the source of the new store.
    for (disks, expected) in [([OTHER, OLD], Ok(Outcome::Resumed)), ([OTHER, OTHER], Err(Refusal::NewStoreIsOutdated))]
    {
        let new = NewStoreContents::Used { from: Some(OLD) };
        let set_aside = disks.map(source).into();
        outcome(tally, plain, &DataDirectoryState { new, set_aside, ..DataDirectoryState::default() }, expected)?;
    }
    // A seed takes the place of a store's data only if that store was made for it.
    for (has_seed, uses_seed) in [(true, true), (true, false), (false, true)] {
        let facts = DataDirectoryState { has_store: true, has_seed, uses_seed, ..DataDirectoryState::default() };
        let discards = plan(plain, &facts).map(|plan| plan.steps.contains(&Step::DiscardSeed));
        expect(tally, &("whether it deletes the seed", &facts), discards, Ok(has_seed && !uses_seed))?;
        let expected = if has_seed && uses_seed { Outcome::Seeded { is_alone: true } } else { Outcome::Recovered };
        outcome(tally, forced, &DataDirectoryState { survivor: survivor(source(OLD), &[]), ..facts }, Ok(expected))?;
    }
    Ok(())
}

/// Checks which steps may fail. The files of an earlier attempt may stay in place only if no new
/// store needs their directory.
fn failures(tally: &Tally) -> Result<(), Broken> {
    for (result, step, expected) in [
        (Outcome::Unchanged, Step::DeleteNewStore, true),
        (Outcome::Unchanged, Step::MoveNewStoreAside, true),
        (Outcome::Recovered, Step::MoveNewStoreAside, false),
        (Outcome::Recovered, Step::DiscardSeed, true),
        (Outcome::Recovered, Step::FillNewStore, false),
        (Outcome::Resumed, Step::Retire, true),
    ] {
        let plan = DataDirectoryPlan { result, steps: vec![step] };
        expect(tally, &("whether its step may fail", &plan), plan.may_fail(step), expected)?;
    }
    Ok(())
}
