//! Checks the invariants of the [planner](paxos_storage::planner) on seeded sets of files.
//!
//! The scopes `storage-operator-*` reach only the files that a few operations leave behind. Here
//! each fact is drawn by itself, and two stores may differ in any part of their logs.

mod old_cluster;

use super::law::{Law, check_laws};
use super::probe::Tally;
use super::standalone::{Method, StandaloneScope};
use crate::rules::store::standalone::generator::Choices;
use Step::{
    ActivateNewStore, BlockEtcd, Check, ClearEtcd, CreateNewStore, DeleteNewStore, DiscardSeed, FillNewStore, LinkSeed,
    MoveNewStoreAside, MoveOldStoreAside, RecordFlag, RecordMember, Retire,
};
use paxos_consensus::identity::StoreNumber;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::durable::Durable;
use paxos_storage::planner::{
    DataDirectoryPlan, DataDirectoryState, EtcdFilesState, NewStoreContents, Outcome, Precondition, Refusal, Request,
    Source, Step, SurvivingStore, plan,
};

pub(crate) const SCOPE: StandaloneScope = StandaloneScope {
    name: "storage-plan-laws",
    description: "Whatever files the planner finds, it checks first, destroys no data, and uses no outdated store.",
    bounds: "no replicas; not every set of files, but 40,000 seeded ones, with up to 3 votes in a store; every state of 4 other members",
    method: Method::Seeded,
    default: true,
    property: "storage-as-specified",
    explore: || {
        Tally::run(|tally| {
            check_laws(tally, LAWS, (0..40_000).map(Planned::new), Planned::story)?;
            old_cluster::check(tally)
        })
    },
};

/// The digest of the command that starts the new store.
const COMMAND: u32 = 1;

const LAWS: &[Law<Planned>] = &[
    ("every check comes before the first change", |it| {
        Some(it.plan.as_ref().ok()?.steps.is_sorted_by_key(|step| !matches!(step, Check(_))))
    }),
    ("a store is replaced, or a seed is made, only with permission and space", |it| {
        it.has_any(&[FillNewStore, LinkSeed, MoveOldStoreAside])
            .then(|| it.has(Check(Precondition::Permission)) && it.has(Check(Precondition::Space)))
    }),
    ("a start commits an operation only if the node can start and may write", |it| {
        it.has_any(&[MoveOldStoreAside, ActivateNewStore, BlockEtcd, Retire])
            .then(|| it.has(Check(Precondition::Start)) && it.has(Check(Precondition::Permission)))
    }),
    ("the old members are asked exactly before a cluster is built from a survivor, or takes its place", |it| {
        let is_unused = matches!(it.facts.new, NewStoreContents::Built { .. });
        let takes_over = it.has(Retire) && is_unused && it.survivor.retired_for != Some(COMMAND);
        it.plan.is_ok().then(|| it.has(Check(Precondition::OldClusterIsLost)) == (it.has(FillNewStore) || takes_over))
    }),
    ("a start records its flag last, and a changed one only if the node can start and may write", |it| {
        let Request::Start { force_new_cluster } = it.request else { return None };
        let last = it.plan.as_ref().ok().filter(|_| !it.facts.is_in_use)?.steps.last();
        let has_checks = it.has(Check(Precondition::Start)) && it.has(Check(Precondition::Permission));
        let is_checked = force_new_cluster == it.facts.had_force_flag || has_checks;
        Some(last == Some(&RecordFlag(force_new_cluster)) && is_checked)
    }),
    ("a recovery or a start changes nothing beside a running node", |it| {
        (it.facts.is_in_use && it.request != Request::StartRecovered).then(|| {
            it.plan.as_ref().ok().is_none_or(|plan| plan.steps.is_empty() && plan.result == Outcome::Unchanged)
        })
    }),
    ("a retired store does not start", |it| {
        (it.facts.is_retired && matches!(it.request, Request::Start { .. })).then_some(it.plan.is_err())
    }),
    ("a store that cannot be renamed stops exactly the starts that would rename it", |it| {
        let movable = plan(it.request, &DataDirectoryState { is_store_immovable: false, ..it.facts.clone() });
        let is_rename = |step: &Step| matches!(step, MoveOldStoreAside | ActivateNewStore);
        let renames = movable.as_ref().is_ok_and(|plan| plan.steps.iter().any(is_rename));
        it.facts.is_store_immovable.then(|| it.plan == if renames { Err(Refusal::StoreIsImmovable) } else { movable })
    }),
    ("a broken link stops exactly the starts that find no store", |it| {
        let intact = plan(it.request, &DataDirectoryState { has_broken_link: false, ..it.facts.clone() });
        let may_hide_data = matches!(it.request, Request::Start { .. }) && !it.facts.has_store;
        it.facts.has_broken_link.then(|| it.plan == if may_hide_data { Err(Refusal::BrokenLink) } else { intact })
    }),
    ("a recovery goes ahead exactly if its losses are accepted, and there is data and an unused directory", |it| {
        let Request::Recover { accepts_loss, allows_retired } = it.request else { return None };
        let drops_successor = it.facts.is_retired && !it.is_retired_for_same_store();
        let accepts_loss = accepts_loss && (allows_retired || !drops_successor);
        let is_used =
            matches!(it.facts.new, NewStoreContents::Used { .. } | NewStoreContents::Built { has_run: true, .. });
        let has_data = it.facts.survivor.as_ref().is_some_and(|survivor| survivor.has_data);
        Some(it.plan.is_ok() == (accepts_loss && has_data && !is_used && !it.facts.is_in_use))
    }),
    ("a recovery keeps an earlier store exactly if it would build the same one", |it| {
        let plan = it.plan.as_ref().ok().filter(|_| matches!(it.request, Request::Recover { .. }))?;
        let has_same_options = matches!(it.facts.new, NewStoreContents::Built { has_same_options: true, .. });
        let is_same = has_same_options && it.survivor == it.origin || it.is_retired_for_same_store();
        Some(is_same == (plan.result == Outcome::Resumed) && is_same != it.has(FillNewStore))
    }),
    ("a recovered store starts exactly if the survivor has not gone on", |it| {
        let is_built = matches!(it.facts.new, NewStoreContents::Built { .. });
        (it.request == Request::StartRecovered && is_built).then(|| it.plan.is_err() == it.has_survivor_gone_on())
    }),
    ("a store without data does not start", |it| {
        let is_empty = matches!(it.facts.new, NewStoreContents::Absent | NewStoreContents::Unfinished);
        (it.request == Request::StartRecovered && is_empty).then_some(it.plan.is_err())
    }),
    ("a recovered store retires the disk that it was built from, and no other", |it| {
        let is_origin = it.facts.survivor.is_some() && it.names_origin() && it.survivor.disk == it.origin.disk;
        it.plan.is_ok().then(|| it.has(Retire) == (it.request == Request::StartRecovered && is_origin))
    }),
    ("only a new store without data is deleted", |it| {
        it.has(DeleteNewStore).then_some(matches!(it.facts.new, NewStoreContents::Unfinished))
    }),
    ("a new store is built in an empty directory", |it| {
        let is_cleared = it.precedes(DeleteNewStore, CreateNewStore) || it.precedes(MoveNewStoreAside, CreateNewStore);
        it.has(CreateNewStore).then_some(is_cleared || matches!(it.facts.new, NewStoreContents::Absent))
    }),
    ("a store is set aside only for a new flag, if it has peers, and if its data is kept", |it| {
        let is_new_flag = it.request == Request::Start { force_new_cluster: true } && !it.facts.had_force_flag;
        let is_replaceable = |survivor: &SurvivingStore| {
            let is_in_seed = it.facts.has_seed && it.facts.uses_seed && !survivor.is_seeded;
            survivor.has_peers && (is_in_seed || survivor.has_data && it.precedes(FillNewStore, MoveOldStoreAside))
        };
        it.has(MoveOldStoreAside).then(|| is_new_flag && it.facts.survivor.as_ref().is_some_and(is_replaceable))
    }),
    ("a store of an earlier start takes over only if exactly its source was set aside", |it| {
        let is_source = |old: &Log| match it.facts.new {
            NewStoreContents::Built { .. } => *old == it.origin,
            _ => it.names_origin() && old.disk == it.origin.disk,
        };
        (it.has(ActivateNewStore) && !it.has(FillNewStore))
            .then(|| !it.facts.has_store && it.set_aside.iter().any(is_source) && !it.has(MoveNewStoreAside))
    }),
    ("a directory without a store does not start empty beside a new store that has data", |it| {
        let has_data = matches!(it.facts.new, NewStoreContents::Built { .. } | NewStoreContents::Used { .. });
        (it.has(RecordMember) && !it.facts.has_store && has_data).then(|| it.has_any(&[ActivateNewStore, LinkSeed]))
    }),
    ("etcd's data is linked before it is blocked, and blocked before it is cleared", |it| {
        (it.facts.etcd == EtcdFilesState::Data && it.has(RecordMember))
            .then(|| !it.facts.has_store && it.precedes(LinkSeed, BlockEtcd) && it.precedes(BlockEtcd, ClearEtcd))
    }),
    ("a seed is kept exactly if the store that starts needs it", |it| {
        let result = it.plan.as_ref().ok().filter(|_| it.facts.has_seed && it.has(RecordMember))?.result;
        let is_needed = matches!(result, Outcome::Seeded { .. }) || result == Outcome::Unchanged && it.facts.uses_seed;
        Some(it.has(DiscardSeed) != is_needed)
    }),
    ("a member restores alone exactly if it is forced, and then looks for the others first", |it| {
        let Outcome::Seeded { is_alone } = it.plan.as_ref().ok()?.result else { return None };
        let is_forced = it.request == Request::Start { force_new_cluster: true };
        Some(is_alone == is_forced && is_alone == it.has(Check(Precondition::NoOtherInitialMember)))
    }),
    ("no step that an operation relies on may fail", |it| {
        let plan = it.plan.as_ref().ok().filter(|plan| plan.result != Outcome::Unchanged)?;
        let only_tidies = |step: &Step| matches!(step, DiscardSeed | Retire | Step::ForgetSurvivor);
        Some(plan.steps.iter().all(|step| plan.may_fail(*step) == only_tidies(step)))
    }),
];

/// What a store's disk holds. The laws compare these, and the planner their [`Source`].
#[derive(Clone, Debug, PartialEq, Eq)]
struct Log {
    disk: StoreNumber,
    decided: Slot,
    /// The ballot of the vote in each of the slots from 7 on.
    votes: [Option<Ballot>; 3],
    retired_for: Option<u32>,
}

impl Log {
    /// Returns this log with one part drawn again, or unchanged.
    fn varied(&self, choose: &mut Choices) -> Log {
        let mut log = self.clone();
        match choose.below(8, 0) {
            0 => log.disk = choose.any(&[10, 11, 10 + (1 << 64)]),
            1 => log.decided = choose.any(&[5, 6, 7]),
            2 => log.retired_for = choose.any(&[None, Some(COMMAND), Some(2), Some(3)]),
            3 => log.votes.rotate_left(1),
            4 | 5 => log.votes[choose.below(3, 0)] = Log::vote(choose),
            _ => {}
        }
        log
    }

    fn vote(choose: &mut Choices) -> Option<Ballot> {
        let ballot = Ballot { round: choose.any(&[1, 2]), node: choose.below(2, 0).into() };
        (!choose.sometimes()).then_some(ballot)
    }

    fn source(&self) -> Source {
        let mut stored = Durable::<Kv> { decided: self.decided, ..Durable::default() };
        stored.accepted.extend((7..).zip(self.votes).filter_map(|(slot, ballot): (Slot, _)| Some((slot, ballot?))));
        Source::from_state(self.disk, &stored, self.retired_for)
    }
}

/// A request, the files that it finds, and its plan.
struct Planned {
    request: Request,
    /// The store from which the new store was built, if there is a new store.
    origin: Log,
    /// The store in the data directory, if there is one.
    survivor: Log,
    set_aside: Vec<Log>,
    facts: DataDirectoryState,
    plan: Result<DataDirectoryPlan, Refusal>,
}

impl Planned {
    fn new(seed: u64) -> Planned {
        let choose = &mut Choices::seeded(seed);
        let request = match choose.below(4, 0) {
            0 => Request::Recover { accepts_loss: !choose.rarely(), allows_retired: choose.sometimes() },
            1 => Request::StartRecovered,
            _ => Request::Start { force_new_cluster: !choose.sometimes() },
        };
        let votes = [(); 3].map(|()| Log::vote(choose));
        let origin = Log { disk: 10, decided: 6, votes, retired_for: choose.mostly(None, &[None, Some(2)]) };
        let survivor = origin.varied(choose);
        let set_aside = Vec::from_iter((0..choose.below(3, 0)).map(|_| origin.varied(choose)));
        let has_store = !choose.sometimes();
        let had_force_flag = choose.sometimes();
        let new = match choose.below(6, 0) {
            0 => NewStoreContents::Absent,
            1 => NewStoreContents::Unfinished,
            2 => NewStoreContents::Used { from: choose.mostly(Some(origin.disk), &[None]) },
            _ => NewStoreContents::Built {
                from: origin.source(),
                command: COMMAND,
                has_same_options: !choose.sometimes(),
                has_run: choose.sometimes(),
            },
        };
        let facts = DataDirectoryState {
            has_store,
            is_in_use: has_store && choose.rarely(),
            is_retired: has_store && survivor.retired_for.is_some(),
            is_store_immovable: choose.rarely(),
            has_broken_link: choose.rarely(),
            survivor: (has_store && request.needs_to_read_store(had_force_flag)).then(|| SurvivingStore {
                source: survivor.source(),
                ancestors: choose.any(&[&[][..], &[10], &[12], &[12, 10], &[10, 12]]).into(),
                has_data: !choose.rarely(),
                has_peers: !choose.sometimes(),
                is_seeded: choose.sometimes(),
            }),
            new,
            set_aside: set_aside.iter().map(Log::source).collect(),
            etcd: choose.mostly(EtcdFilesState::Blocked, &[EtcdFilesState::Absent, EtcdFilesState::Data]),
            has_seed: choose.any(&[false, true]),
            uses_seed: has_store && choose.any(&[false, true]),
            had_force_flag,
        };
        Planned { request, origin, survivor, set_aside, plan: plan(request, &facts), facts }
    }

    fn story(&self) -> Vec<String> {
        vec![format!("{:?} finds {:?}", self.request, self.facts), format!("the planner says {:?}", self.plan)]
    }

    fn position(&self, step: Step) -> Option<usize> {
        self.plan.as_ref().ok()?.steps.iter().position(|planned| *planned == step)
    }

    fn has(&self, step: Step) -> bool {
        self.position(step).is_some()
    }

    fn has_any(&self, steps: &[Step]) -> bool {
        steps.iter().any(|step| self.has(*step))
    }

    /// Whether the plan has both steps, in this order.
    fn precedes(&self, first: Step, second: Step) -> bool {
        self.has(first) && self.position(first) < self.position(second)
    }

    /// Whether the new store records the disk that it was built from.
    fn names_origin(&self) -> bool {
        matches!(self.facts.new, NewStoreContents::Built { .. } | NewStoreContents::Used { from: Some(_) })
    }

    /// Whether the survivor is retired for the new store, and a recovery would build that store
    /// again.
    fn is_retired_for_same_store(&self) -> bool {
        matches!(self.facts.new, NewStoreContents::Built { has_same_options: true, .. })
            && self.survivor == Log { retired_for: Some(COMMAND), ..self.origin.clone() }
    }

    /// Whether the survivor's cluster, or a successor other than the new store, may have taken a
    /// write since the new store was built.
    fn has_survivor_gone_on(&self) -> bool {
        let Planned { origin, survivor, .. } = self;
        match &self.facts.survivor {
            None => self.set_aside.iter().any(|old| old.disk == origin.disk),
            Some(other) if survivor.disk != origin.disk => other.ancestors.contains(&origin.disk),
            Some(_) => {
                let has_other_successor = survivor.retired_for.is_some_and(|command| command != COMMAND);
                survivor.decided != origin.decided
                    || survivor.votes != origin.votes
                    || has_other_successor && survivor.retired_for != origin.retired_for
            }
        }
    }
}
