//! The scopes of the replicated store. Each host takes a snapshot every two slots and keeps no log
//! before it, so a host that misses two slots needs a snapshot.

use super::Level2Scope;
use super::action::Action::{
    self, Busy, Delegate, Freeze, Outage, Outcomes, Pass, Poll, PollAll, Reload, Restart, Resume, Run, UnnoticedOutage,
    Upgrade,
};
use super::action::Ask::{
    self, Compact, Enforce, Forbid, Grant, Learner, LocalRange, Permit, Put, PutLeased, Raise, Range, RemoveUser,
    Renew, Retry, Revoke, Session, Txn, UnmigratedWrite, Watch,
};
use super::action::Others::{CutOff, Paused};
use super::action::{Group, Loss, hosts};
use super::checker::{
    ANSWERED_BEHIND, BOOTSTRAPPED_AT, EXPIRED, EXPIRY_VOID, FOLLOWER_EXPIRES, INHERITED, OUTCOME_IGNORED, OVERLAPPED,
    RAISE_OVERTAKEN, RAISE_REFUSED, RAISED, READ_DENIED, RENEWED_TWICE, REPLY_KEPT, REPLY_WITHHELD, REPORTED,
    SENT_AGAIN, SET_BACK, SNAPSHOT_INSTALLED, WATCH_AHEAD, WATCH_COMPACTED, WATCH_CUT, WATCH_DENIED, WATCH_WOKEN,
    WRITE_DENIED,
};
use super::world::HostConfig;
use paxos_store::NEWEST_LEVEL;

/// All scopes of the replicated store.
pub fn scopes() -> Vec<Level2Scope> {
    vec![
        transactions(),
        watches(),
        watches_compacted(),
        leases_renewed(),
        leases_delegated(),
        leases_end(),
        leases_in_an_outage(),
        lease_granted_again(),
        permissions(),
        raise_amid_writes(),
        raise_amid_a_change(),
        raise_to_level_3(),
        raise_to_level_4(),
        bootstrap("founded-at-level-2", "Three new nodes bootstrap a cluster at level 2.", [2, 2, 2], &[2]),
        bootstrap("founded-beside-level-2", "One of three new stores is of a release of level 2.", [3, 3, 2], &[2, 3]),
        bootstrap("founded-beside-level-3", "One of three new stores is of a release of level 3.", [4, 4, 3], &[3, 4]),
        bootstrap(
            "founded-with-mixed-marks",
            "One of three new stores is of a release of level 1.",
            [3, 3, 1],
            &[1, 3],
        ),
        bootstrap("founded-beside-no-mark", "Two new nodes connect to one without a mark.", [3, 3, 0], &[0, 3]),
        longer("transactions-longer", "As transactions, with one more step of the first set.", transactions()),
        longer("watches-longer", "As watches, with one more step of the first set.", watches()),
        longer("leases-renewed-longer", "As leases-renewed, with one more step of the first set.", leases_renewed()),
    ]
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<Level2Scope> {
    scopes().into_iter().find(|scope| scope.name == name)
}

/// A client asks `host`, and no message of the group is lost.
fn at(host: usize, ask: Ask, group: Group) -> Action {
    Action::Ask(host, ask, group, Loss::Nothing)
}

/// A client asks the host that leads the group.
fn ask(ask: Ask, group: Group) -> Action {
    at(hosts(group).next().expect("a group has a host"), ask, group)
}

fn run(group: Group) -> Action {
    Run(group, Loss::Nothing)
}

/// A scope in which three hosts bootstrap a cluster at the newest level and open a session. Then
/// `script` follows.
fn scope(name: &'static str, description: &'static str, script: &[Action]) -> Level2Scope {
    let host_configs = vec![HostConfig { supports: NEWEST_LEVEL, mark: NEWEST_LEVEL }; 3];
    let script = [&[ask(Session, "012")], script].concat();
    let (moves, recovering, witnesses) = Default::default();
    Level2Scope { name, description, default: true, host_configs, script, moves, recovering, witnesses }
}

fn longer(name: &'static str, description: &'static str, mut scope: Level2Scope) -> Level2Scope {
    scope.moves[0].0 += 1;
    Level2Scope { name, description, default: false, ..scope }
}

fn transactions() -> Level2Scope {
    let description = "Transactions, retries and ranges meet a deposed leader, a lagging host and a restart.";
    let writes = vec![
        ask(Txn, "01"),
        ask(Txn, "12"),
        Action::Ask(0, Txn, "01", Loss::Votes),
        Action::Ask(0, Txn, "02", Loss::Heartbeats),
        at(2, Retry, "12"),
    ];
    Level2Scope {
        moves: vec![(2, writes), (2, vec![ask(Range, "0"), ask(Range, "20"), at(1, LocalRange, ""), Restart(1)])],
        witnesses: vec![SNAPSHOT_INSTALLED, SET_BACK, INHERITED, OVERLAPPED, REPLY_KEPT],
        ..scope("transactions", description, &[ask(Range, "012"), ask(Txn, "01"), at(1, Range, "01")])
    }
}

fn watches() -> Level2Scope {
    let description = "Watchers move between hosts that lag, restart and catch up by snapshots.";
    Level2Scope {
        moves: vec![
            (2, vec![ask(Txn, "01"), ask(Put("b"), "21"), Restart(1), Reload(1)]),
            (4, vec![Poll, PollAll, Resume(1), Resume(2)]),
        ],
        witnesses: vec![SNAPSHOT_INSTALLED, SET_BACK, WATCH_AHEAD, WATCH_CUT, WATCH_WOKEN],
        ..scope("watches", description, &[ask(Txn, "01"), Resume(1)])
    }
}

fn watches_compacted() -> Level2Scope {
    let description = "The history is compacted while watchers wait at a host that may miss it.";
    Level2Scope {
        moves: vec![
            (3, vec![ask(Txn, "01"), ask(Put("b"), "02"), ask(Compact, "02")]),
            (3, vec![Poll, PollAll, Resume(1)]),
        ],
        witnesses: vec![SNAPSHOT_INSTALLED, WATCH_WOKEN, WATCH_COMPACTED],
        ..scope("watches-compacted", description, &[ask(Txn, "012"), Resume(2)])
    }
}

/// A scope that begins with a granted lease that has two keys.
fn leased(name: &'static str, description: &'static str, script: &[Action]) -> Level2Scope {
    scope(name, description, &[&[ask(Grant, "012"), ask(PutLeased, "012")], script].concat())
}

fn leases_renewed() -> Level2Scope {
    let description = "A lease is renewed while hosts are paused or cut off, and expiries come late.";
    Level2Scope {
        moves: vec![
            (3, vec![Pass(1, "12", CutOff), Pass(1, "01", Paused), Pass(3, "20", Paused), Outage(2), Freeze(4)]),
            (1, vec![ask(Renew, "12"), ask(Renew, "01")]),
        ],
        witnesses: vec![EXPIRED, EXPIRY_VOID, SNAPSHOT_INSTALLED],
        ..leased("leases-renewed", description, &[Pass(3, "012", Paused)])
    }
}

fn leases_delegated() -> Level2Scope {
    let description = "A lagging host delegates renewals, also to a deposed leader, and their outcomes come late.";
    let users = [ask(Enforce, "012"), ask(Permit, "012")];
    let lease = [ask(Grant, "012"), ask(PutLeased, "012")];
    Level2Scope {
        moves: vec![
            (1, vec![Delegate(Renew, "01"), Delegate(Renew, "0"), Delegate(Put("b"), "01")]),
            (2, vec![Pass(3, "01", CutOff), Pass(2, "12", Paused), ask(Forbid, "01"), Restart(2)]),
            (1, vec![Outcomes]),
        ],
        witnesses: vec![ANSWERED_BEHIND, OUTCOME_IGNORED, RENEWED_TWICE, EXPIRED, WRITE_DENIED],
        ..scope("leases-delegated", description, &[&users[..], &lease, &[Delegate(Renew, "01")]].concat())
    }
}

fn leases_end() -> Level2Scope {
    let description = "A lease runs out over changes of the leader, an outage, a restart and a full disk.";
    Level2Scope {
        moves: vec![
            (3, vec![Pass(3, "01", Paused), Pass(3, "12", CutOff), Pass(2, "20", Paused)]),
            (2, vec![Restart(0), Reload(1), Outage(1)]),
        ],
        witnesses: vec![EXPIRED, FOLLOWER_EXPIRES, SET_BACK, REPORTED],
        ..leased("leases-end", description, &[ask(Renew, "01")])
    }
}

fn leases_in_an_outage() -> Level2Scope {
    let description = "Read barriers fail: in an outage that no election timer notices, and at busy hosts.";
    Level2Scope {
        moves: vec![
            (3, vec![Pass(1, "012", Paused), Pass(3, "12", Paused), Busy(3)]),
            (2, vec![UnnoticedOutage(4), UnnoticedOutage(5), ask(Renew, "01")]),
        ],
        witnesses: vec![EXPIRED],
        ..leased("leases-in-an-outage", description, &[])
    }
}

fn lease_granted_again() -> Level2Scope {
    let description = "A deposed leader holds an expiry while the lease is revoked, and its ID is granted again.";
    let script = [Pass(1, "012", Paused), ask(Renew, "12"), Pass(3, "12", CutOff)];
    Level2Scope {
        moves: vec![(
            4,
            vec![ask(Revoke, "12"), ask(Grant, "12"), ask(PutLeased, "21"), run("01"), Pass(1, "12", CutOff)],
        )],
        witnesses: vec![EXPIRED, EXPIRY_VOID],
        ..leased("lease-granted-again", description, &script)
    }
}

fn permissions() -> Level2Scope {
    let description = "A user loses a permission, and asks hosts that have not heard of it.";
    let requests =
        vec![ask(Txn, "01"), at(0, Retry, ""), at(2, Retry, "12"), ask(Range, "0"), ask(Watch, "20"), PollAll];
    Level2Scope {
        moves: vec![
            (1, vec![ask(Forbid, "12"), ask(RemoveUser, "01")]),
            (2, requests),
            (1, vec![run("102"), Restart(1)]),
        ],
        witnesses: vec![SNAPSHOT_INSTALLED, WRITE_DENIED, READ_DENIED, WATCH_DENIED, REPLY_KEPT, REPLY_WITHHELD],
        ..scope("permissions", description, &[ask(Enforce, "012"), ask(Permit, "012"), ask(Txn, "012"), Resume(0)])
    }
}

/// A cluster at level 1, whose hosts support these levels.
fn at_level_1(name: &'static str, description: &'static str, supported: &[u32]) -> Level2Scope {
    let host_configs = supported.iter().map(|supports| HostConfig { supports: *supports, mark: 0 }).collect();
    Level2Scope { host_configs, ..scope(name, description, &[ask(Raise(1), "012")]) }
}

fn raise_amid_writes() -> Level2Scope {
    let description = "The level is raised to 2 while writes of both levels wait, and are sent again.";
    let writes = vec![at(2, UnmigratedWrite, ""), ask(UnmigratedWrite, "01"), ask(Txn, "01"), ask(Retry, "10")];
    Level2Scope {
        moves: vec![
            (1, vec![ask(Raise(2), "012"), Action::Ask(0, Raise(2), "012", Loss::Votes)]),
            (2, writes),
            (2, vec![run("21"), Restart(1)]),
        ],
        witnesses: vec![RAISED, SENT_AGAIN, SNAPSHOT_INSTALLED, INHERITED],
        ..at_level_1("raise-amid-writes", description, &[2, 2, 2])
    }
}

fn raise_amid_a_change() -> Level2Scope {
    let description = "The level is raised to 2 while hosts are upgraded, one joins, or one is demoted.";
    Level2Scope {
        moves: vec![
            (1, vec![at(1, Raise(2), "")]),
            (1, vec![ask(Learner(3), "02"), ask(Learner(2), "02")]),
            (3, vec![Upgrade(2), Upgrade(3), run("0123"), run("210")]),
        ],
        witnesses: vec![RAISED, RAISE_REFUSED, RAISE_OVERTAKEN],
        ..at_level_1("raise-amid-a-change", description, &[2, 2, 1, 1])
    }
}

fn raise_to_level_3() -> Level2Scope {
    let description = "The level is raised to 3 while a host is upgraded, and a lease runs out.";
    let mut scope = leased("raise-to-level-3", description, &[]);
    scope.host_configs = [3, 3, 2].map(|supports| HostConfig { supports, mark: 2 }).to_vec();
    Level2Scope {
        moves: vec![(1, vec![at(1, Raise(3), "")]), (4, vec![Upgrade(2), Restart(1), Pass(2, "012", Paused)])],
        witnesses: vec![RAISED, REPORTED, EXPIRED],
        ..scope
    }
}

fn raise_to_level_4() -> Level2Scope {
    let description = "The level is raised to 4, which skips serial numbers, while a lease is renewed or runs out.";
    Level2Scope {
        host_configs: vec![HostConfig { supports: 4, mark: 3 }; 3],
        moves: vec![
            (1, vec![at(1, Raise(4), "")]),
            (1, vec![ask(Renew, "01"), Restart(1)]),
            (3, vec![Pass(2, "012", Paused)]),
        ],
        witnesses: vec![RAISED, EXPIRED],
        ..leased("raise-to-level-4", description, &[])
    }
}

/// A scope that begins with empty stores that have these bootstrap marks. For each of `levels`,
/// some run must bootstrap a cluster at that level.
fn bootstrap(name: &'static str, description: &'static str, marks: [u32; 3], levels: &[usize]) -> Level2Scope {
    let runs = vec![run("012"), run("10"), run("21"), Run("01", Loss::Votes), Run("20", Loss::Votes)];
    Level2Scope {
        host_configs: marks.map(|mark| HostConfig { supports: if mark == 0 { 3 } else { mark }, mark }).to_vec(),
        script: Vec::new(),
        moves: vec![(3, runs), (1, vec![Restart(0), ask(Range, "12")])],
        witnesses: levels.iter().map(|level| BOOTSTRAPPED_AT[*level]).chain([INHERITED]).collect(),
        ..scope(name, description, &[])
    }
}
