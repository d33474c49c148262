//! A host, its operator, and the writes that were acknowledged to its clients. The properties read
//! only this history and the files, never the planner's facts.

use super::actions::{Action, Command, Fault};
use super::host::{Db, Disk, Host, IN_PLACE, Writes};
use super::run::Ending;
use super::{DATA_SURVIVES, FLAG_SPLITS_NOTHING, NO_WRITE_UNDONE, PROCEDURES_SUCCEED, REFUSAL_CHANGES_NOTHING};
use crate::scopes::identity::Findings;
use paxos_consensus::identity::{Identity, Origin, Participation, Record, View};
use paxos_storage::planner::{Outcome, Precondition, Step};

/// The first data, and two later writes.
const ALL_WRITES: Writes = 0b111;

pub(super) const WITNESSES: [&str; 5] = [FINISHED, GIVEN_UP, SECOND_TIME, FLAG_IGNORED, VOTE_REPLACED];
const FINISHED: &str = "sometimes a start without the flag finishes an interrupted recovery";
const GIVEN_UP: &str = "sometimes the old cluster takes a write beside a store that was made from it";
const SECOND_TIME: &str = "sometimes a second operation leads to a node that serves a later write";
const FLAG_IGNORED: &str = "sometimes a cluster that has grown restarts with a forgotten flag";
const VOTE_REPLACED: &str = "sometimes a write replaces a vote, and is stored only as a vote";

/// The data that a process runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum RunsOn {
    Store,
    Etcd,
    Recovered(usize),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct World {
    host: Host,
    runs: Option<RunsOn>,
    others_run: bool,
    /// The writes that were acknowledged to clients.
    written: Writes,
    /// The acknowledged writes that the directory `member` served, or that were restored there.
    of_member: Writes,
    /// For each `--into` directory: the writes that were answered elsewhere since `node recover`
    /// made it.
    missed: [Writes; 2],
    /// For each `--into` directory: whether no other store has been put to use since it was made.
    is_latest: [bool; 2],
    /// Whether the previous start had `--force-new-cluster`. `None` if that start was interrupted,
    /// so that it may or may not count.
    had_force_flag: Option<bool>,
    /// Whether the operator has taken files away, or mixed two directories.
    is_mishandled: bool,
    operations: u8,
    has_failed: bool,
}

impl World {
    /// The hosts with which the search begins, each with its description.
    pub(super) fn all() -> [(&'static str, World); 4] {
        let world_with =
            |host| World { host, written: 1, of_member: 1, had_force_flag: Some(false), ..World::default() };
        let member = |open_votes| {
            let store = Some(Disk { data: 1, open_votes, has_peers: true, ..Disk::default() });
            Host { store, is_blocked: true, ..Host::default() }
        };
        let etcd = |has_peers| Host { etcd: Some(Db { data: 1, has_peers }), has_wal: true, ..Host::default() };
        [
            ("a member of a cluster is stopped", world_with(member(0))),
            ("a member is stopped, with votes for two proposals that were not chosen", world_with(member(2))),
            ("the only member of etcd is stopped", world_with(etcd(false))),
            ("a snapshot is restored for three members", world_with(etcd(true))),
        ]
    }

    /// Whether `command` is an ordinary start, as far as the operator knows.
    fn is_ordinary(&self, command: Command) -> bool {
        match command {
            Command::Start { force_new_cluster } => {
                self.host.store.is_some() && (!force_new_cluster || self.had_force_flag == Some(true))
            }
            Command::Recover { .. } => false,
            Command::StartRecovered(_) => true,
        }
    }

    /// The possible actions, if at most `operations_max` commands may try to replace a store.
    /// Ordinary starts are not counted.
    pub(super) fn actions(&self, operations_max: u8) -> Vec<Action> {
        let host = &self.host;
        let may_operate = self.operations < operations_max;
        let recover =
            |into, accepts_loss, has_floor| Command::Recover { into, accepts_loss, has_floor, allows_retired: false };
        let mut commands =
            vec![Command::Start { force_new_cluster: false }, Command::Start { force_new_cluster: true }];
        commands.extend([recover(0, false, false), recover(0, true, false)]);
        if host.attempts[0].is_some() {
            commands.extend([recover(0, true, true), recover(1, true, false), Command::StartRecovered(0)]);
        }
        commands.extend(host.attempts[1].map(|_| Command::StartRecovered(1)));
        if host.store.is_some_and(|it| it.retired_for.is_some()) {
            let insist = |into| Command::Recover { into, accepts_loss: true, has_floor: false, allows_retired: true };
            commands.extend([0, 1].map(insist));
        }
        let mut actions = Vec::new();
        for command in commands.into_iter().filter(|command| may_operate || self.is_ordinary(*command)) {
            actions.extend(self.faults(command).into_iter().map(|fault| Action::Run(command, fault)));
        }
        let is_usable = host.store.is_some_and(|it| it.data != 0 && it.retired_for.is_none()) && host.etcd.is_none();
        let may_write = self.runs.is_some() && self.written != ALL_WRITES;
        let may_mishandle = may_operate && !self.is_mishandled;
        let others = [
            (Action::Write { is_decided: true }, may_write),
            (Action::Write { is_decided: false }, may_write && self.runs == Some(RunsOn::Store)),
            (Action::Grow, self.runs == Some(RunsOn::Store)),
            (Action::Drill(0), host.attempts[0].is_some_and(|it| it.disk.is_some())),
            (Action::StartEtcd, host.etcd.is_some_and(|db| !db.has_peers) && !self.is_mishandled),
            (Action::StartRelease, is_usable && host.attempts[IN_PLACE].is_some()),
            (Action::Restore { has_peers: false }, may_operate && self.runs.is_some()),
            (Action::Restore { has_peers: true }, may_operate && self.runs.is_some()),
            (Action::CopyOver, may_mishandle && host.is_blocked),
            (Action::LoseData, may_mishandle),
            (Action::OthersStart, host.etcd.or(host.seed).is_some_and(|db| db.has_peers)),
        ];
        actions.extend(others.into_iter().filter(|(_, is_possible)| *is_possible).map(|(action, _)| action));
        actions
    }

    /// The faults with which `command` can run. An operator's mistake does not use up the one
    /// allowed fault, so it can occur any number of times.
    fn faults(&self, command: Command) -> Vec<Fault> {
        let mut faults = vec![Fault::None];
        faults.extend([Precondition::Start, Precondition::Permission, Precondition::Space].map(Fault::Lacks));
        if self.runs == Some(RunsOn::Store) && !matches!(command, Command::StartRecovered(_)) {
            faults.push(Fault::StillRuns);
        }
        if matches!(command, Command::Start { .. }) {
            faults.push(Fault::StoreIsMounted);
        }
        if let (false, Ok(plan)) = (self.has_failed, self.host.plan(command, Fault::None)) {
            let changes = (0..plan.steps.len()).filter(|at| !matches!(plan.steps[*at], Step::Check(_)));
            faults.extend(changes.flat_map(|at| [Fault::KilledAmid(at), Fault::KilledAfter(at), Fault::FullAt(at)]));
            if matches!(plan.result, Outcome::Seeded { .. }) {
                faults.extend([Fault::KilledEmpty, Fault::KilledSeeded]);
            }
        }
        faults
    }

    pub(super) fn apply(&mut self, action: Action, found: &mut Findings) {
        let host = &mut self.host;
        match action {
            Action::Run(command, fault) => self.run(command, fault, found),
            Action::Write { is_decided } => self.write(is_decided, found),
            Action::Grow => host.store.iter_mut().for_each(|disk| disk.has_peers = true),
            Action::Drill(into) => host.attempts[into].iter_mut().for_each(|it| it.has_run = true),
            Action::StartEtcd => self.runs = Some(RunsOn::Etcd),
            Action::StartRelease => {
                self.runs = Some(RunsOn::Store);
                host.has_marker = false;
                self.had_force_flag = Some(false);
            }
            Action::Restore { has_peers } => {
                let etcd = Some(Db { data: self.written, has_peers });
                // A restore leaves nothing by which a recovered store could detect that it is
                // outdated.
                *host = Host { etcd, has_wal: true, disks: host.disks, ..Host::default() };
                (self.runs, self.others_run, self.is_mishandled, self.missed, self.is_latest) = Default::default();
                self.of_member = self.written;
                self.had_force_flag = Some(false);
            }
            Action::CopyOver => {
                host.etcd = Some(Db { data: self.of_member, has_peers: false });
                host.is_blocked = false;
                self.runs = None;
                self.is_mishandled = true;
            }
            Action::LoseData => {
                (host.store, host.etcd, host.has_wal, self.runs, self.missed) = Default::default();
                self.is_mishandled = true;
            }
            Action::OthersStart => self.others_run = true,
        }
    }

    fn write(&mut self, is_decided: bool, found: &mut Findings) {
        let write = self.written + 1;
        let host = &mut self.host;
        self.written |= write;
        let disk = match self.runs {
            Some(RunsOn::Recovered(into)) => host.attempts[into].as_mut().and_then(|it| it.disk.as_mut()),
            _ => {
                self.of_member |= write;
                found.seen.extend(host.attempts.iter().flatten().find(|it| !it.has_run).map(|_| GIVEN_UP));
                host.etcd.iter_mut().for_each(|db| db.data |= write);
                host.store.as_mut()
            }
        };
        if let Some(disk) = disk {
            found.seen.extend((disk.open_votes > 0 && !is_decided).then_some(VOTE_REPLACED));
            disk.open_votes = disk.open_votes.saturating_sub(1);
            disk.data |= write;
            disk.voted = if is_decided { 0 } else { disk.voted | write };
        }
        // A recovered store learns of other writes only from the survivor's directory.
        let survivor = host.store.filter(|it| self.runs == Some(RunsOn::Store) || it.retired_for.is_some());
        for into in 0..2 {
            if let Some(from) = host.attempts[into].filter(|it| it.names_survivor).map(|it| it.from) {
                let is_warned = from.retired_for.is_some();
                let is_heir = |it: Disk| it.id == from.id || it.ancestors >> from.id & 1 == 1;
                self.missed[into] |= if survivor.is_some_and(is_heir) && !is_warned { write } else { 0 };
            }
        }
        self.is_latest = [false; 2];
    }

    fn run(&mut self, command: Command, fault: Fault, found: &mut Findings) {
        let before = *self;
        let ending = self.host.run(command, fault, self.others_run);
        if matches!(fault, Fault::None) || fault == Fault::Lacks(Precondition::Space) && before.is_ordinary(command) {
            self.check_success(&before, command, ending, found);
        }
        let mut unchanged = before.host;
        // A start on an empty directory may leave placeholders.
        unchanged.is_blocked |=
            self.host.is_blocked && (unchanged.store, unchanged.etcd, unchanged.seed) == (None, None, None);
        let may_not_act = fault == Fault::StillRuns || matches!(command, Command::Recover { accepts_loss: false, .. });
        if ending == Ending::Refused || may_not_act {
            found.require(REFUSAL_CHANGES_NOTHING, self.host == unchanged, || {
                format!("the command cannot succeed, and has changed {:?} into {:?}", before.host, self.host)
            });
            return;
        }
        self.operations += u8::from(!before.is_ordinary(command));
        self.has_failed |= !matches!(fault, Fault::None | Fault::Lacks(_) | Fault::StoreIsMounted);
        self.runs = None;
        let ids = |host: Host| host.store.map(|disk| (disk.id, disk.retired_for));
        for into in (0..2).filter(|into| *into != command.attempt() && ids(self.host) != ids(before.host)) {
            self.is_latest[into] = false;
        }
        match (command, ending) {
            (Command::Recover { into, .. }, _) => self.recovered(&before, command, into, ending, found),
            (Command::StartRecovered(into), Ending::Runs(disk)) => {
                let is_decided = before.host.attempts[into].is_some_and(|it| !it.names_survivor);
                found.require(NO_WRITE_UNDONE, is_decided || self.missed[into] == 0 && disk.data != 0, || {
                    format!("new{into} begins to serve without the writes since it was made")
                });
                self.runs = Some(RunsOn::Recovered(into));
            }
            (Command::Start { force_new_cluster }, Ending::Runs(disk)) => {
                self.started(&before, force_new_cluster, disk, found)
            }
            (Command::Start { force_new_cluster }, _) => {
                self.had_force_flag = self.had_force_flag.filter(|had_force_flag| *had_force_flag == force_new_cluster)
            }
            (Command::StartRecovered(_), _) => {}
        }
    }

    fn recovered(&mut self, before: &World, command: Command, into: usize, ending: Ending, found: &mut Findings) {
        let earlier = before.host.attempts[into];
        let attempt = self.host.attempts[into];
        found.require(NO_WRITE_UNDONE, earlier.is_none_or(|it| !it.has_run), || {
            format!("a recovery takes new{into}, whose store has run")
        });
        if earlier.and_then(|it| it.disk) != attempt.and_then(|it| it.disk) {
            self.missed[into] = 0;
            self.is_latest[into] = false;
        }
        let Ending::Built(disk) = ending else { return };
        self.is_latest[into] = true;
        let successor = before.host.store.and_then(|it| it.retired_for);
        let insists = matches!(command, Command::Recover { allows_retired: true, .. });
        found.require(NO_WRITE_UNDONE, insists || successor.is_none_or(|id| id == disk.id), || {
            format!("new{into} is made from a retired store, without the writes of its successor")
        });
        let has_options = attempt.is_some_and(|it| it.has_floor == command.has_floor());
        found.require(NO_WRITE_UNDONE, disk.data == self.of_member && has_options, || {
            format!("the survivor has the writes {:#b}, and the command ends with {attempt:?}", self.of_member)
        });
    }

    fn started(&mut self, before: &World, force_new_cluster: bool, disk: Disk, found: &mut Findings) {
        // An empty member waits for its peers.
        let serves = disk.data != 0 || !disk.has_peers;
        self.runs = serves.then_some(RunsOn::Store);
        self.had_force_flag = Some(force_new_cluster);
        let old = before.host.store;
        found.require(NO_WRITE_UNDONE, !serves || disk.data == self.of_member, || {
            format!("the member has answered the writes {:#b}, and now serves {:#b}", self.of_member, disk.data)
        });
        found.require(NO_WRITE_UNDONE, old.is_none_or(|it| it.retired_for.is_none()), || {
            "a retired store starts".into()
        });
        found.require(DATA_SURVIVES, before.host.etcd.is_none() || old.is_none() && disk.uses_seed, || {
            "etcd's files are overwritten, and their data is not taken over".into()
        });
        if !force_new_cluster || before.had_force_flag == Some(true) {
            found.seen.extend((force_new_cluster && disk.has_peers).then_some(FLAG_IGNORED));
            found.require(FLAG_SPLITS_NOTHING, old.is_none_or(|it| it.id == disk.id), || {
                "the member leaves its cluster, although this start has no flag that the previous one lacked".into()
            });
        }
        let has_left_others = before.host.etcd.or(before.host.seed).is_some_and(|db| db.has_peers) && !disk.has_peers;
        if has_left_others && disk.uses_seed && old.is_none_or(|it| it.id != disk.id) {
            found.require(
                FLAG_SPLITS_NOTHING,
                force_new_cluster && !self.others_run && late_initial_member_waits(),
                || "the member restores alone, and the other members of the restore serve, too".into(),
            );
        }
        found.seen.extend((!force_new_cluster && old.is_none() && disk.ancestors != 0).then_some(FINISHED));
        found.seen.extend((before.operations == 1 && self.operations == 2 && disk.data > 1).then_some(SECOND_TIME));
    }

    /// Checks what the manual promises for a command that runs without a fault.
    fn check_success(&self, before: &World, command: Command, ending: Ending, found: &mut Findings) {
        let old = before.host.store;
        let attempt = before.host.attempts[command.attempt()];
        let host = &self.host;
        let successor = old.and_then(|it| it.retired_for);
        // The first start on this attempt was interrupted after it had retired the survivor.
        let is_committed = attempt.is_some_and(|it| {
            it.has_floor == command.has_floor() && it.disk.is_some_and(|disk| Some(disk.id) == successor)
        });
        let is_right = match (command, ending) {
            (Command::Recover { into, .. }, Ending::Built(disk)) => {
                // A repeated `node recover` must keep the store, so that the commands it printed
                // before stay valid.
                let is_repeated = before.is_latest[into]
                    && attempt
                        .is_some_and(|it| it.has_floor == command.has_floor() && it.from == old.unwrap_or_default());
                !(is_repeated || is_committed) || attempt.and_then(|it| it.disk) == Some(disk)
            }
            (Command::Recover { accepts_loss, allows_retired, .. }, _) => {
                let is_taken = attempt.is_some_and(|it| it.has_run || !it.names_survivor);
                let must_insist = successor.is_some() && !is_committed && !allows_retired;
                !accepts_loss || must_insist || is_taken || old.is_none_or(|it| it.data == 0)
            }
            (Command::StartRecovered(_), Ending::Runs(_)) => {
                let survivor = attempt.filter(|it| it.names_survivor).map(|it| it.from.id);
                host.store
                    .is_none_or(|it| if Some(it.id) == survivor { it.retired_for.is_some() } else { Some(it) == old })
            }
            (Command::StartRecovered(into), _) => !before.is_latest[into] && attempt.is_none_or(|it| it.names_survivor),
            _ if before.is_mishandled || old.is_some_and(|it| it.retired_for.is_some()) => true,
            (Command::Start { force_new_cluster }, Ending::Runs(disk)) => {
                let is_tidy =
                    host.is_blocked && !host.has_wal && host.seed.is_none() && host.attempts[IN_PLACE].is_none();
                let is_kept = old.is_none_or(|it| it.has_peers || it.id == disk.id);
                let is_ignored = force_new_cluster && before.had_force_flag == Some(false) && disk.has_peers;
                let is_slowed = *host == before.host && before.host.has_check(command);
                disk.data != 0 && is_tidy && is_kept && !is_ignored && !is_slowed
            }
            (Command::Start { force_new_cluster }, _) => {
                force_new_cluster && self.others_run && old.is_none_or(|it| it.data == 0)
            }
        };
        found.require(PROCEDURES_SUCCEED, is_right, || format!("the command ends as {ending:?}, and leaves {host:?}"));
    }

    /// Checks that a start without a flag would serve every write that `member` has answered,
    /// whatever was interrupted before.
    pub(super) fn inspect(&self, found: &mut Findings) {
        let serves = |command| match self.host.clone().run(command, Fault::None, self.others_run) {
            Ending::Runs(disk) => disk.data & self.of_member == self.of_member,
            _ => false,
        };
        let is_served = match self.host.store.and_then(|disk| disk.retired_for) {
            None => serves(Command::Start { force_new_cluster: false }),
            Some(_) => (0..2).map(Command::StartRecovered).any(serves),
        };
        found.require(DATA_SURVIVES, is_served || self.is_mishandled, || {
            format!("no start serves the data of {:?}", self.host)
        });
    }
}

/// Whether a restored member stays excluded once it has reached a member that restored alone, even
/// after restarts.
fn late_initial_member_waits() -> bool {
    let mut identity = Identity::start(1.into(), Record::new(1, Origin::Implicit, true, 1), None);
    let mut view = View::default();
    view.file = 3;
    view.is_restored = true;
    identity.compare_initial_members(0.into(), true, 3, 1, &view);
    let mut identity = Identity::start(1.into(), identity.record().clone(), None);
    identity.compare_initial_members(2.into(), false, 3, 3, &view);
    identity.listened();
    (0..2).for_each(|_| identity.end_pause_unless_renewed(&view));
    identity.participation(&view) == Participation::Excluded
}
