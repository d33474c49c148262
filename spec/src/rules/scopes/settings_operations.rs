//! Checks what `RaiseLevel`, `ChangeSettings`, `ChangeMembers` and `Register` do to the applied
//! state, against the reference in [`crate::rules::properties::logged_settings`].
//!
//! A few operations lead from one situation to the next, and so do no-ops up to the slots around
//! which a membership change takes effect and completes. In each situation, the scope tries a long
//! list of operations, with each number on both sides of its limits.

use crate::rules::display;
use crate::rules::properties::audit::{Audit, Tagged};
use crate::rules::properties::logged_settings::LoggedSettings;
use crate::rules::properties::sessions::{self, ReferenceModel};
use crate::rules::scopes::fields;
use crate::rules::scopes::identity::Findings;
use crate::rules::scopes::probe::{change_members, configuration, operation, session_openings, started, subsets};
use crate::rules::scopes::space::{Check, Next, Space, SpaceModel, salted};
use crate::rules::scopes::standalone::{Found, Method, StandaloneScope};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::{Configuration, Configurations, Role};
use paxos_consensus::replica::executor::{Executor, Verdict};
use paxos_consensus::replica::message::{Act, Done, Entry};
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::settings::{Change, Settings};
use paxos_consensus::replica::snapshot_items::{SnapshotItem, SnapshotKey};
use paxos_consensus::replica::{Options, Replica};
use stateright::actor::Id;

pub(super) const SCOPE: StandaloneScope = StandaloneScope {
    name: "settings-operations",
    description: "Operations on members, registrations, settings and the level do what a reference does.",
    bounds: "no replicas; 4 node numbers, each limit from both sides; after up to 3 changes with window 2 and \
             horizon 5, and after 1 with window 32 and horizon 64",
    method: Method::SingleSteps,
    default: true,
    property: "settings-as-specified",
    explore,
};

/// The members of the configuration file.
fn file_members() -> Configuration {
    configuration(&[0], &[1])
}

/// Valid settings. No two of their numbers are equal, so that none can stand in for another.
fn valid_settings() -> Settings {
    Settings {
        level: 1,
        cluster_id: 77,
        since: 99,
        configurations: Configurations::new(Configuration { replies_max: 6, ..file_members() }),
        next_number: 2,
        registered: Vec::new(),
        window: 2,
        horizon: 5,
        snapshot_every: 9,
    }
}

fn level_raises() -> Vec<Act<Tagged>> {
    let with = |configuration| Settings { configurations: Configurations::new(configuration), ..valid_settings() };
    let limits = [0, 1, 1 << 16, (1 << 16) + 1];
    let mut all = vec![with(configuration(&[], &[0, 1])), with(configuration(&[0], &[2]))];
    all.extend([0, 1, 2, 3].map(|level| Settings { level, ..valid_settings() }));
    let widths = [(0, 5), (1, 1), (5, 5), (6, 5), (32, 64), (33, 64), (1, 1 << 16), (1, (1 << 16) + 1)];
    all.extend(widths.map(|(window, horizon)| Settings { window, horizon, ..valid_settings() }));
    all.extend([0, 1 << 20, (1 << 20) + 1].map(|snapshot_every| Settings { snapshot_every, ..valid_settings() }));
    all.extend(limits.map(|sessions_max| with(Configuration { sessions_max, ..file_members() })));
    all.extend(limits.map(|count| with(Configuration { replies_max: count as u64, ..file_members() })));
    all.into_iter().map(|settings| Act::RaiseLevel(settings.into())).collect()
}

fn setting_changes() -> Vec<Act<Tagged>> {
    use Change::{RepliesMax, SessionsMax, SnapshotEvery, Window};
    let single = [0, 1, 5, 6, 32, 33].map(Window).into_iter();
    let single = single.chain([0, 1 << 20, (1 << 20) + 1].map(SnapshotEvery));
    let single = single.chain([0, 1, 2, 3, 1 << 16, (1 << 16) + 1].map(SessionsMax));
    let single = single.chain([0, 5, 6, 7, 1 << 16, (1 << 16) + 1].map(RepliesMax));
    let several = [
        vec![],
        vec![Window(3), SnapshotEvery(4), SessionsMax(2), RepliesMax(8)],
        vec![SessionsMax(1), Window(0)],
        vec![RepliesMax(1), Window(1)],
        vec![Window(0), Window(1)],
        vec![Window(1), Window(0)],
    ];
    single.map(|change| vec![change]).chain(several).map(Act::ChangeSettings).collect()
}

/// Returns a registration of `node` whose three texts have the given lengths.
fn register(based_on: Slot, node: usize, [rpc, http, store]: [usize; 3]) -> Act<Tagged> {
    let promotion = match rpc {
        1 => Promotion::Replaces((node + 1).into()),
        3 => Promotion::Votes,
        _ => Promotion::Never,
    };
    let [rpc, http, store] = [rpc, http, store].map(|length| "x".repeat(length).into());
    let registration = Registration { rpc, http, store, promotion };
    Act::Register { based_on, node: node.into(), registration: registration.into() }
}

/// Returns the operations that carry a `based_on` slot. The valid value for that slot is `since`.
fn conditional_acts(since: Slot) -> Vec<Act<Tagged>> {
    let mut all = Vec::new();
    for members in subsets(&[0, 1, 2]).map(Vec::from_iter) {
        for voters in subsets(&members).map(Vec::from_iter) {
            let learners: Vec<usize> = members.iter().copied().filter(|node| !voters.contains(node)).collect();
            all.push(change_members(since, &configuration(&voters, &learners)));
        }
    }
    all.extend([3, 4, (1 << 16) - 1, 1 << 16].map(|node| change_members(since, &configuration(&[0], &[node]))));
    all.push(change_members(since, &configuration(&[0, 3], &[])));
    let [first, second] = [0, 1].map(Id::from);
    let unusual = [
        vec![(second, Role::Learner), (first, Role::Voter)],
        vec![(first, Role::Voter), (first, Role::Voter)],
        vec![(first, Role::Learner), (first, Role::Voter)],
        vec![(Id::from(5), Role::Learner), (first, Role::Voter)],
    ];
    all.extend(unusual.map(|members| Act::ChangeMembers { based_on: since, members }));
    all.extend((0..4).map(|node| register(since, node, [1, 2, 3])));
    all.extend([[260; 3], [261, 0, 0], [0, 261, 0], [0, 0, 261]].map(|lengths| register(since, 0, lengths)));
    for wrong in [since.saturating_sub(1), since + 1] {
        all.extend([change_members(wrong, &file_members()), register(wrong, 0, [1, 1, 1])]);
    }
    all
}

/// Returns the operations after which the search continues, if they are accepted.
fn continuing_acts(since: Slot) -> [Act<Tagged>; 7] {
    [
        change_members(since, &configuration(&[0, 1], &[])),
        change_members(since, &configuration(&[1], &[])),
        change_members(since, &configuration(&[0], &[])),
        change_members(since, &configuration(&[0], &[1, 3])),
        register(since, 0, [260, 200, 100]),
        register(since, 1, [3, 2, 1]),
        Act::ChangeSettings(vec![Change::Window(3), Change::SessionsMax(3), Change::RepliesMax(7)]),
    ]
}

/// The applied state of a replica and of the reference, after the same log.
#[derive(Clone, Default)]
struct AppliedStates {
    executor: Executor<Audit>,
    reference: ReferenceModel,
    /// The slot after the last change, and how many more changes may follow.
    first: Slot,
    depth: u8,
}

impl AppliedStates {
    fn apply(&mut self, entry: &Entry<Tagged>) -> Option<Verdict<Audit>> {
        let slot = self.executor.applied;
        self.reference.apply(slot, entry, &file_members());
        self.executor.apply(slot, entry, &file_members()).pop().map(|(_, verdict)| verdict)
    }

    fn broken(&self, why: &str) -> String {
        format!("a replica that has applied {} slots {why}", self.executor.applied)
    }
}

enum SettingsStep {
    /// Applies an operation. If it is accepted and `depth` is set, up to `depth` further changes
    /// follow.
    Act {
        act: Act<Tagged>,
        depth: Option<u8>,
    },
    NoopsUntil(Slot),
}

struct Operations {
    replica: Replica<Audit>,
    /// The operations that are the same in every situation.
    unconditional: Vec<Act<Tagged>>,
}

impl Space for Operations {
    type State = AppliedStates;
    type Action = SettingsStep;

    fn actions(&self, pair: &AppliedStates) -> Vec<SettingsStep> {
        let slot = pair.executor.applied;
        let logged = pair.reference.settings.as_ref();
        let (since, in_effect, complete) = logged.map_or((0, 0, 0), |it| (it.since(), it.latest().0, it.complete_at()));
        // The slot matters to the unconditional ones only by whether a change is pending.
        let is_edge = slot == pair.first || slot == complete;
        let tried = conditional_acts(since).into_iter().chain(self.unconditional.iter().filter(|_| is_edge).cloned());
        let mut steps = Vec::from_iter(tried.map(|act| SettingsStep::Act { act, depth: None }));
        if logged.is_none() {
            let raises = [(Settings { window: 32, horizon: 64, ..valid_settings() }, 1), (valid_settings(), 3)];
            steps.extend(raises.map(|(settings, depth)| SettingsStep::Act {
                act: Act::RaiseLevel(settings.into()),
                depth: Some(depth),
            }));
        } else if is_edge && pair.depth > 0 {
            steps.extend(continuing_acts(since).map(|act| SettingsStep::Act { act, depth: Some(pair.depth - 1) }));
        }
        let later = [in_effect, complete].into_iter().flat_map(|slot| [slot.saturating_sub(1), slot]);
        steps.extend(later.filter(|later| *later > slot).min().map(SettingsStep::NoopsUntil));
        steps
    }

    fn take(&self, before: &AppliedStates, step: &SettingsStep, _: &mut Findings) -> Check<Next<AppliedStates>> {
        let slot = before.executor.applied;
        let mut pair = before.clone();
        let (act, depth) = match step {
            SettingsStep::Act { act, depth } => (act, depth),
            SettingsStep::NoopsUntil(end) => {
                (slot..*end).for_each(|_| drop(pair.apply(&Entry::Noop)));
                return Ok(Next::To(pair));
            }
        };
        fields::note("Act", || act);
        let allowed = LoggedSettings::after(before.reference.settings.as_ref(), slot, act).is_some();
        let verdict = pair.apply(&Entry::Batch([operation(slot, act.clone())].into()));
        sessions::differ(&mut pair.reference, &pair.executor).map_or(Ok(()), |why| Err(pair.broken(&why)))?;
        let settings = pair.executor.settings.clone();
        if verdict != Some(Verdict::Done(Done::Set { allowed, settings: settings.clone() })) {
            let outcome = if allowed { "accepted" } else { "refused" };
            return Err(pair.broken(&format!("does not answer that the act was {outcome}, with its settings")));
        }
        fields::note("Registrations", || settings.as_ref().map(|it| &it.registered[..]).unwrap_or_default());
        let Some(depth) = *depth else { return Ok(Next::End) };
        fields::note("Done", || Done::<()>::Set { allowed, settings });
        Ok(if allowed { Next::To(AppliedStates { first: slot + 1, depth, ..pair }) } else { Next::End })
    }

    fn inspect(&self, _: &AppliedStates, pair: &AppliedStates, _: &mut Findings) -> Check {
        let why = pair.reference.settings.as_ref().and_then(|logged| self.check_derived_values(&pair.executor, logged));
        why.map_or(Ok(()), |why| Err(pair.broken(&why)))
    }

    /// Leaves out the reference model, because each step has checked that it matches the executor.
    fn fingerprint(&self, pair: &AppliedStates, salt: u64) -> u64 {
        salted(salt, &(&pair.executor, pair.first, pair.depth))
    }

    fn describe(&self, step: &SettingsStep) -> String {
        match step {
            SettingsStep::Act { act, .. } => format!("{} ({act:?})", display::act::<Audit>(act)),
            SettingsStep::NoopsUntil(end) => format!("no-ops up to slot {end}"),
        }
    }

    fn show(&self, pair: &AppliedStates) -> String {
        format!("{} slots are applied\n{:#?}", pair.executor.applied, pair.executor.settings)
    }
}

impl Operations {
    /// Checks what nodes and operators derive from the settings, and how the settings are sent.
    fn check_derived_values(&self, executor: &Executor<Audit>, logged: &LoggedSettings) -> Option<String> {
        let state = started(&self.replica, 0, executor.clone());
        let settings = executor.settings.as_ref()?;
        let is_wrong = |node: &Id| state.has_left(*node) != logged.has_left(*node, executor.applied);
        if let Some(node) = (0..5).map(Id::from).find(is_wrong) {
            return Some(format!("is wrong about whether {} may be switched off", display::node(node)));
        }
        let voters = logged.latest().1.values().filter(|role| **role == Role::Voter).count();
        if settings.latest().may_fail() != voters - (voters / 2 + 1) {
            return Some("is wrong about how many voters may fail".into());
        }
        let values = settings.values();
        if values.iter().any(|change| change.to(11).value() != 11 || change.to(11).to(change.value()) != *change) {
            return Some("turns a change of one setting into that of another".into());
        }
        let sent = postcard::to_vec(&**settings).unwrap_or_default();
        if postcard::from_bytes::<Settings>(&sent).as_ref() != Ok(settings) {
            return Some("has settings that are not read as they were written".into());
        }
        let size = Executor::<Audit>::piece_bytes(&SnapshotKey::Settings, &SnapshotItem::Settings(settings.clone()));
        (size < sent.len()).then(|| format!("counts {size} bytes for settings that take {}", sent.len()))
    }
}

fn explore() -> Found {
    let replica = Replica::new(file_members(), Options::default());
    let mut pair = AppliedStates { first: 1, ..AppliedStates::default() };
    pair.apply(&Entry::Batch(session_openings(3).collect()));
    let operations = Operations { replica, unconditional: [level_raises(), setting_changes()].concat() };
    SpaceModel::new(operations, SCOPE.property, vec![(vec!["slot 0 opens 3 sessions".into()], Ok(pair))]).found()
}
