//! Checks what `RaiseLevel`, `ChangeSettings`, `ChangeMembers` and `Register` do to the applied
//! state, against the reference in [`crate::properties::logged_settings`].
//!
//! A few operations lead from one situation to the next, and so do no-ops up to the slots around
//! which a membership change takes effect and completes. In each situation, the scope tries a long
//! list of operations, with each number on both sides of its limits.

use crate::display;
use crate::properties::audit::{Audit, Tagged};
use crate::properties::logged_settings::LoggedSettings;
use crate::properties::sessions::{self, Twin};
use crate::scopes::fields;
use crate::scopes::probe::{Broken, Tally, configuration, naming, openings, operation, started, subsets};
use crate::scopes::standalone::Alone;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::{Configuration, Configurations, Role};
use paxos_model::replica::executor::{Executor, Verdict};
use paxos_model::replica::message::{Act, Done, Entry};
use paxos_model::replica::registration::{Promotion, Registration};
use paxos_model::replica::settings::{Change, Settings};
use paxos_model::replica::snapshot_items::{SnapshotItem, SnapshotKey};
use paxos_model::replica::{Options, Replica};
use stateright::actor::Id;

pub(super) const SCOPE: Alone = Alone {
    name: "settings-operations",
    description: "Operations on members, registrations, settings and the level do what a reference does.",
    bounds: "no replicas; 4 node numbers, each limit from both sides; after up to 3 changes with window 2 and \
             horizon 5, and after 1 with window 32 and horizon 64",
    default: true,
    property: "settings-as-specified",
    explore: || Tally::run(explore),
};

/// The members of the configuration file.
fn file() -> Configuration {
    configuration(&[0], &[1])
}

/// Valid settings. No two of their numbers are equal, so that none can stand in for another.
fn valid() -> Settings {
    Settings {
        level: 1,
        cluster_id: 77,
        since: 99,
        configurations: Configurations::new(Configuration { replies_max: 6, ..file() }),
        next_number: 2,
        registered: Vec::new(),
        window: 2,
        horizon: 5,
        snapshot_every: 9,
    }
}

fn raisings() -> Vec<Act<Tagged>> {
    let with = |configuration| Settings { configurations: Configurations::new(configuration), ..valid() };
    let limits = [0, 1, 1 << 16, (1 << 16) + 1];
    let mut all = vec![with(configuration(&[], &[0, 1])), with(configuration(&[0], &[2]))];
    all.extend([0, 1, 2, 3].map(|level| Settings { level, ..valid() }));
    let widths = [(0, 5), (1, 1), (5, 5), (6, 5), (32, 64), (33, 64), (1, 1 << 16), (1, (1 << 16) + 1)];
    all.extend(widths.map(|(window, horizon)| Settings { window, horizon, ..valid() }));
    all.extend([0, 1 << 20, (1 << 20) + 1].map(|snapshot_every| Settings { snapshot_every, ..valid() }));
    all.extend(limits.map(|sessions_max| with(Configuration { sessions_max, ..file() })));
    all.extend(limits.map(|count| with(Configuration { replies_max: count as u64, ..file() })));
    all.into_iter().map(|settings| Act::RaiseLevel(settings.into())).collect()
}

fn changes() -> Vec<Act<Tagged>> {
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

/// The operations that name the settings on which they are based. The right ones begin at `since`.
fn based(since: Slot) -> Vec<Act<Tagged>> {
    let mut all = Vec::new();
    for members in subsets(&[0, 1, 2]).map(Vec::from_iter) {
        for voters in subsets(&members).map(Vec::from_iter) {
            let learners: Vec<usize> = members.iter().copied().filter(|node| !voters.contains(node)).collect();
            all.push(naming(since, &configuration(&voters, &learners)));
        }
    }
    all.extend([3, 4, (1 << 16) - 1, 1 << 16].map(|node| naming(since, &configuration(&[0], &[node]))));
    all.push(naming(since, &configuration(&[0, 3], &[])));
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
        all.extend([naming(wrong, &file()), register(wrong, 0, [1, 1, 1])]);
    }
    all
}

/// The operations that lead to further situations, if they are accepted.
fn followed(since: Slot) -> [Act<Tagged>; 7] {
    [
        naming(since, &configuration(&[0, 1], &[])),
        naming(since, &configuration(&[1], &[])),
        naming(since, &configuration(&[0], &[])),
        naming(since, &configuration(&[0], &[1, 3])),
        register(since, 0, [260, 200, 100]),
        register(since, 1, [3, 2, 1]),
        Act::ChangeSettings(vec![Change::Window(3), Change::SessionsMax(3), Change::RepliesMax(7)]),
    ]
}

/// The applied state of a replica and of the reference, after the same log.
#[derive(Clone, Default)]
struct Pair {
    executor: Executor<Audit>,
    reference: Twin,
}

struct Search<'a> {
    tally: &'a Tally,
    replica: Replica<Audit>,
    /// The operations that are the same in every situation.
    unconditional: Vec<Act<Tagged>>,
    /// The operations that led to the present situation, with their slots.
    path: Vec<(Slot, Act<Tagged>)>,
}

impl Search<'_> {
    fn broken(&self, pair: &Pair, why: &str) -> Broken {
        let tell = |(slot, act): &(Slot, Act<Tagged>)| format!("slot {slot}: {} ({act:?})", display::act::<Audit>(act));
        let path = ["slot 0 opens 3 sessions; slots that are not listed have no-ops".to_owned()];
        let why = format!("a replica that has applied {} slots {why}", pair.executor.applied);
        (path.into_iter().chain(self.path.iter().map(tell)).collect(), why)
    }

    fn apply(&self, pair: &mut Pair, entry: &Entry<Tagged>) -> Option<Verdict<Audit>> {
        self.tally.step(self.path.len());
        let (slot, file) = (pair.executor.applied, self.replica.configurations.at(0));
        pair.reference.apply(slot, entry, file);
        pair.executor.apply(slot, entry, file).pop().map(|(_, verdict)| verdict)
    }

    /// Applies `act` in the next slot, and compares the outcome. If the act is accepted, goes on
    /// with the situations up to `depth` further changes away.
    fn try_act(&mut self, before: &Pair, act: Act<Tagged>, depth: Option<usize>) -> Result<(), Broken> {
        let (slot, mut pair) = (before.executor.applied, before.clone());
        self.path.push((slot, act.clone()));
        fields::note("Act", || &act);
        let allowed = LoggedSettings::after(before.reference.settings.as_ref(), slot, &act).is_some();
        let verdict = self.apply(&mut pair, &Entry::Batch([operation(slot, act)].into()));
        if let Some(why) = sessions::differ(&mut pair.reference, &pair.executor) {
            return Err(self.broken(&pair, &why));
        }
        if verdict != Some(Verdict::Done(Done::Set { allowed, settings: pair.executor.settings.clone() })) {
            let outcome = if allowed { "accepted" } else { "refused" };
            return Err(self.broken(&pair, &format!("does not answer that the act was {outcome}, with its settings")));
        }
        fields::note("Registrations", || {
            pair.executor.settings.as_ref().map(|it| &it.registered[..]).unwrap_or_default()
        });
        if depth.is_some() {
            fields::note("Done", || Done::<()>::Set { allowed, settings: pair.executor.settings.clone() });
        }
        if let Some(depth) = depth.filter(|_| allowed) {
            self.visit(pair, depth)?;
        }
        self.path.pop();
        Ok(())
    }

    /// Tries everything in this situation, and in those to which no-ops lead.
    fn visit(&mut self, mut pair: Pair, depth: usize) -> Result<(), Broken> {
        let (first, logged) = (pair.executor.applied, pair.reference.settings.clone());
        let since = logged.as_ref().map_or(0, LoggedSettings::since);
        let (ruling, complete) = logged.as_ref().map_or((0, 0), |logged| (logged.latest().0, logged.complete_at()));
        let later = [ruling, complete].into_iter().flat_map(|slot| [slot.saturating_sub(1), slot]);
        let based = based(since);
        for slot in [first].into_iter().chain(later.filter(|slot| *slot > first)) {
            while pair.executor.applied < slot {
                self.apply(&mut pair, &Entry::Noop);
            }
            self.tally.situation();
            if let Some(why) = logged.as_ref().and_then(|logged| self.shows_otherwise(&pair.executor, logged)) {
                return Err(self.broken(&pair, &why));
            }
            // The slot matters to these only by whether a change is pending.
            let is_edge = slot == first || slot == complete;
            let unconditional = if is_edge { self.unconditional.clone() } else { Vec::new() };
            for act in based.iter().cloned().chain(unconditional) {
                self.try_act(&pair, act, None)?;
            }
            if is_edge && depth > 0 {
                for act in followed(since) {
                    self.try_act(&pair, act, Some(depth - 1))?;
                }
            }
        }
        Ok(())
    }

    /// Checks what nodes and operators derive from the settings, and how the settings are sent.
    fn shows_otherwise(&self, executor: &Executor<Audit>, logged: &LoggedSettings) -> Option<String> {
        let (state, settings) = (started(&self.replica, 0, executor.clone()), executor.settings.as_ref()?);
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
        let sent = postcard::to_stdvec(&**settings).unwrap_or_default();
        if postcard::from_bytes::<Settings>(&sent).as_ref() != Ok(settings) {
            return Some("has settings that are not read as they were written".into());
        }
        let size = Executor::<Audit>::piece_bytes(&SnapshotKey::Settings, &SnapshotItem::Settings(settings.clone()));
        (size < sent.len()).then(|| format!("counts {size} bytes for settings that take {}", sent.len()))
    }
}

fn explore(tally: &Tally) -> Result<(), Broken> {
    let replica = Replica::new(file(), Options::default());
    let mut search = Search { tally, replica, unconditional: [raisings(), changes()].concat(), path: Vec::new() };
    let mut pair = Pair::default();
    search.apply(&mut pair, &Entry::Batch(openings(3).collect()));
    search.visit(pair.clone(), 0)?;
    search.try_act(&pair, Act::RaiseLevel(Settings { window: 32, horizon: 64, ..valid() }.into()), Some(1))?;
    search.try_act(&pair, Act::RaiseLevel(valid().into()), Some(3))
}
