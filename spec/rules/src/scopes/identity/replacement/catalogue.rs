//! The scopes that check a disk replacement with single messages. Node 1 is replaced: host 1 has
//! the lost store, and the last host has its successor. A group of hosts is written as a string of
//! digits, and its first host tries to lead.

use super::ReplacementScope;
use super::refinement::{
    BELOW_FLOOR, LOST_PROMISE_DROPPED, LOST_PROMISE_TAKEN, LOST_STORE_COUNTS, READ_CONFIRMED, SNAPSHOT_AT_CANDIDATE,
    SUCCESSOR_COUNTS, SUCCESSOR_HEARS_OLD_BALLOT, SUCCESSOR_LEADS,
};
use super::step::Step::{self, Coarse, Deliver, Fire, Raise, Read, Write};
use crate::scopes::identity::Action::{self, AllBackgroundTasks, BackgroundTask, Empty, Listen, Replace, Restart, Run};
use crate::scopes::identity::Bootstrap::{Implicit, RequireInit};
use crate::scopes::identity::HostConfig;
use crate::scopes::identity::catalogue::{hosts_in, with_second_host_1};
use paxos_consensus::replica::Timer::{Election, Flush};

/// All scopes of replacement.
pub fn scopes() -> Vec<ReplacementScope> {
    vec![
        during_demotion(),
        during_promotion(),
        late_promise("replacement-late-promise", "A promise of the lost store arrives after its replacement.", 0),
        late_promise("replacement-in-a-snapshot", "As replacement-late-promise, and a snapshot reports it.", 4),
        old_leader(
            "replacement-old-leader",
            "A leader has missed the demotion, and connects to the empty successor.",
            3,
        ),
        old_leader("replacement-old-leader-later", "As replacement-old-leader, once the successor has caught up.", 4),
        lost_store_runs(),
        lost_store_votes(),
        successor_leads(),
        catching_up(),
        promoted_with_faults(),
    ]
}

fn scope(name: &'static str, description: &'static str, nodes: usize, script: &[&[Step]]) -> ReplacementScope {
    let host_configs = with_second_host_1(HostConfig::old_disks(nodes, nodes));
    let script = script.concat();
    let (moves, recovering, witnesses) = Default::default();
    ReplacementScope { name, description, default: true, host_configs, script, moves, recovering, witnesses }
}

fn coarse<const N: usize>(actions: [Action; N]) -> [Step; N] {
    actions.map(Coarse)
}

fn write(group: &str) -> Action {
    Action::Write(hosts_in(group)[0], hosts_in(group))
}

fn open(hosts: &str, slots: u64) -> [Step; 1] {
    [Step::Open { hosts: hosts_in(hosts), slots }]
}

/// The steps by which the hosts start, raise the feature level, and register their disk IDs. Host 0
/// leads.
fn raised(group: &str, horizon: u64, snapshot_every: u64) -> Vec<Step> {
    let bootstrapped =
        hosts_in(group).into_iter().map(|host| Empty(host, Implicit)).chain([Listen, Run(hosts_in(group))]).map(Coarse);
    bootstrapped.chain([Raise { horizon, snapshot_every }, Coarse(AllBackgroundTasks(hosts_in(group)))]).collect()
}

/// The successor starts at `host`, and the operator declares the loss at host 0.
fn declared(host: usize) -> [Step; 2] {
    coarse([Empty(host, RequireInit), Replace(0, 1)])
}

/// The next `count` background tasks of the hosts in `group`. After a declaration, the first is the
/// read with which a node catches up.
fn tasks(group: &str, count: usize) -> Vec<Step> {
    vec![Coarse(BackgroundTask(hosts_in(group))); count]
}

fn during_demotion() -> ReplacementScope {
    let description = "A lost store is demoted, and its successor, which keeps dialing, is registered.";
    let script: [&[Step]; 4] = [&raised("012", 2, 0), &declared(3), &tasks("023", 2), &open("023", 6)];
    ReplacementScope { witnesses: vec![BELOW_FLOOR], ..scope("replacement-demotion", description, 3, &script) }
}

fn catching_up() -> ReplacementScope {
    let description = "The successor has been registered. It is admitted, and catches up.";
    let script: [&[Step]; 4] = [&raised("012", 1, 0), &declared(3), &tasks("023", 4), &open("023", 1)];
    let scope = scope("replacement-catching-up", description, 3, &script);
    ReplacementScope { default: false, witnesses: vec![BELOW_FLOOR], ..scope }
}

fn during_promotion() -> ReplacementScope {
    let description = "The successor has caught up, and is promoted.";
    let admitted = [tasks("023", 5), vec![Coarse(Run(hosts_in("023")))]].concat();
    let script: [&[Step]; 4] = [&raised("012", 1, 0), &declared(3), &admitted, &open("023", 2)];
    ReplacementScope { witnesses: vec![SUCCESSOR_COUNTS], ..scope("replacement-promotion", description, 3, &script) }
}

fn promoted_with_faults() -> ReplacementScope {
    ReplacementScope {
        name: "replacement-promotion-faults",
        description: "As replacement-promotion, and the successor tries to lead or restarts before it has voted.",
        default: false,
        moves: vec![(1, vec![Fire(3, Election), Coarse(Restart(3))])],
        witnesses: vec![SUCCESSOR_COUNTS, SUCCESSOR_LEADS],
        ..during_promotion()
    }
}

/// A scope in which host 4 begins a ballot above all later ones, and the lost store promises it.
fn late_promise(name: &'static str, description: &'static str, snapshot_every: u64) -> ReplacementScope {
    let promised = [vec![Fire(4, Election); 7], vec![Deliver(4, 1, "Prepare")]].concat();
    let replaced = coarse([AllBackgroundTasks(hosts_in("0235"))]);
    let script: [&[Step]; 5] =
        [&raised("01234", 1, snapshot_every), &promised, &declared(5), &replaced, &open("345", 1)];
    let snapshot = (snapshot_every > 0).then_some(SNAPSHOT_AT_CANDIDATE);
    ReplacementScope {
        witnesses: [LOST_PROMISE_TAKEN, LOST_PROMISE_DROPPED, SUCCESSOR_HEARS_OLD_BALLOT, SUCCESSOR_COUNTS]
            .into_iter()
            .chain(snapshot)
            .collect(),
        ..scope(name, description, 5, &script)
    }
}

/// A scope in which host 4 leads and is then cut off. The third background task registers the
/// successor, and the fourth lets it catch up.
fn old_leader(name: &'static str, description: &'static str, count: usize) -> ReplacementScope {
    let admitted = [tasks("0235", count), vec![Coarse(Run(hosts_in("0235")))]].concat();
    let script: [&[Step]; 5] =
        [&raised("01234", 1, 0), &coarse([write("40123")]), &declared(5), &admitted, &open("45", 1)];
    ReplacementScope {
        moves: vec![(1, vec![Write(4), Read(4)])],
        witnesses: vec![BELOW_FLOOR],
        ..scope(name, description, 5, &script)
    }
}

fn lost_store_runs() -> ReplacementScope {
    let description = "The lost store still runs after its replacement, and it or another node tries to lead.";
    let script: [&[Step]; 4] =
        [&raised("012", 1, 0), &declared(3), &coarse([AllBackgroundTasks(hosts_in("023"))]), &open("123", 1)];
    ReplacementScope {
        moves: vec![(1, vec![Fire(1, Election), Fire(2, Election)]), (1, vec![Read(2)])],
        witnesses: vec![SUCCESSOR_COUNTS, READ_CONFIRMED],
        ..scope("replacement-lost-store-runs", description, 3, &script)
    }
}

fn lost_store_votes() -> ReplacementScope {
    let description = "A store that was declared lost in error votes for its own demotion.";
    let asked = [tasks("203", 2), vec![Step::BackgroundTask(0), Fire(0, Flush), Deliver(0, 2, "Forward")]].concat();
    let script: [&[Step]; 4] = [&raised("012", 1, 0), &declared(3), &asked, &open("12", 1)];
    ReplacementScope { witnesses: vec![LOST_STORE_COUNTS], ..scope("replacement-in-error", description, 3, &script) }
}

fn successor_leads() -> ReplacementScope {
    let description = "The lost store has led, and its successor tries to lead.";
    let led = coarse([write("102")]);
    let script: [&[Step]; 5] =
        [&raised("012", 1, 0), &led, &declared(3), &coarse([AllBackgroundTasks(hosts_in("023"))]), &open("23", 1)];
    ReplacementScope {
        moves: vec![(2, vec![Fire(3, Election), Coarse(Restart(3))])],
        witnesses: vec![SUCCESSOR_LEADS],
        ..scope("replacement-successor-leads", description, 3, &script)
    }
}
