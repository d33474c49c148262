//! User-defined scopes in which a node loses its disk.
//!
//! A voter loses its disk at the worst moment: a bare majority that includes this voter has just
//! voted for a write. With an odd number of voters, the wiped voter and the voters that missed the
//! write then form a majority that knows nothing of the write.

use super::{item, leak_description, source};
use crate::cli::{Ballots, Bounds, Crashes, Rejoin};
use crate::rules::bounds::OWN;
use crate::rules::properties::audit::Tagged;
use crate::rules::properties::participants::{ClientOf, WantOf};
use crate::rules::properties::specified::Specified;
use crate::rules::scopes::ScopeOf;
use crate::rules::scopes::identity::{self, Action, Bootstrap, HostConfig, IdentityScope};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::message::{Act, OperationId, SessionId};

/// The disk ID of the replacement disk. It differs from the ID of the first disk, which is 0.
const NEW_STORE: u64 = 1 << 4;
/// The number of slots that the scripts fill with sessions and writes.
const SLOTS: u64 = 3;

/// The voters other than the wiped one, split by whether they voted for the last write.
struct VoterGroups {
    /// The voters that voted for the write. The first of them is the leader.
    voted: Vec<usize>,
    missed: Vec<usize>,
}

impl VoterGroups {
    fn of(voters: usize, wiped: usize) -> VoterGroups {
        let mut voted: Vec<usize> = (0..voters).filter(|node| *node != wiped).collect();
        let missed = voted.split_off(voters / 2);
        VoterGroups { voted, missed }
    }
}

/// Returns sample command `number`, with a tag that the options `clients` and `values` never use.
fn command<M: Specified>(number: u8) -> Tagged<M::Command> {
    Tagged { tag: 201 + number, command: M::sample(number) }
}

/// Builds the scope for `bounds`. By default it has just enough slots for the script, and no other
/// clients.
fn scripted<M: Specified>(bounds: Bounds) -> Result<ScopeOf<M>, String> {
    let slots = bounds.slots.or(Some(SLOTS));
    let clients = bounds.clients.or(Some(0));
    let scope = ScopeOf::own(&Bounds { slots, clients, ..bounds })?;
    if scope.slots < SLOTS {
        return Err(format!("`wipe` needs at least {SLOTS} `slots`, for the writes before and after the disk is lost"));
    }
    Ok(scope)
}

/// Builds a scope in which a wiped learner rejoins under its old number, and then serves a read of
/// data that it has lost.
pub(super) fn wiped_learner<M: Specified>(bounds: &Bounds, node: usize) -> Result<ScopeOf<M>, String> {
    let mut scope = scripted(Bounds { ballots: bounds.ballots.clone().or(Some(Ballots(vec![0]))), ..bounds.clone() })?;
    let client = scope.replicas + scope.clients.len();
    let write = |number| item(WantOf::Command(command::<M>(number)), 0);
    // The learner hears of the leader through the second write.
    let script = vec![write(0), write(1), item(WantOf::Read(M::question(0)), node)];
    scope.clients.push(ClientOf::Script(script));
    scope.prefix = vec![
        SetupStep::Fire(0, Timer::Election),
        SetupStep::Admit(client),
        SetupStep::Fire(0, Timer::Resend),
        SetupStep::ReplaceDisk(node, NEW_STORE),
    ];
    scope.witnesses = vec![Witness::ReadAnswered];
    scope.description = leak_description(format!(
        "Learner {node} loses its disk after a write, and a client writes again and reads there."
    ));
    Ok(scope)
}

/// Builds a scope with only the replicas, without the handshakes that keep a wiped voter out.
pub(super) fn unchecked<M: Specified>(bounds: &Bounds, node: usize) -> Result<ScopeOf<M>, String> {
    let mut scope = scripted(bounds.clone())?;
    let voters = scope.replicas - scope.learners.len();
    if voters.is_multiple_of(2) {
        return Err(format!(
            "any two majorities of {voters} voters share two nodes, so one wiped disk does no harm: give an odd number \
             of voters"
        ));
    }
    let VoterGroups { voted, missed } = VoterGroups::of(voters, node);
    let leader = voted[0];
    let rival = missed[0];
    if bounds.ballots.is_none() {
        scope.elections = (0..scope.replicas).map(|other| u8::from(other == rival)).collect();
    }
    if scope.elections[rival] == 0 || !scope.timers.election {
        return Err(format!(
            "node {rival} misses the write and must campaign: give it a ballot and the election timer"
        ));
    }
    // Its session was never opened, so the operation can be chosen but changes nothing.
    let id = OperationId { session: SessionId { slot: 1000, position: 0 }, sequence: 202 };
    let client = scope.replicas + scope.clients.len();
    let script = vec![item(WantOf::Session, leader), item(WantOf::Command(command::<M>(0)), leader)];
    scope.clients.extend([ClientOf::Script(script), source(rival, id, Act::Apply(command::<M>(1)))]);
    scope.prefix = vec![
        SetupStep::Fire(leader, Timer::Election),
        SetupStep::Admit(client),
        SetupStep::Fire(leader, Timer::Resend),
        SetupStep::AdmitWithout(client, missed),
        SetupStep::ReplaceDisk(node, NEW_STORE),
    ];
    scope.description = leak_description(format!(
        "Node {node} votes for a write that node {rival} misses, loses its disk, and votes again under its number. \
         Deployed nodes refuse such a node."
    ));
    Ok(scope)
}

/// Builds a scope with a wiped voter in which the hosts verify each other in handshakes, as
/// deployed nodes do.
pub(super) fn wiped_voter(bounds: &Bounds, node: usize, rejoin: Rejoin) -> Result<IdentityScope, String> {
    let hosts = bounds.replicas.unwrap_or(3);
    let crashes = bounds.crashes;
    if *bounds != (Bounds { replicas: bounds.replicas, crashes, ..Bounds::default() }) {
        return Err("a wiped voter is checked in whole exchanges between hosts, which only `replicas` and `crashes` \
                    bound; `--rejoin unchecked` takes the other bounds"
            .into());
    }
    let Crashes(Some(crashes)) = crashes.unwrap_or(Crashes(Some(0))) else {
        return Err("with a wiped voter, `crashes` must be a number".into());
    };
    let VoterGroups { voted, missed } = VoterGroups::of(hosts, node);
    let all: Vec<usize> = (0..hosts).collect();
    let others = [&missed[..], &voted].concat();
    let forgetful = [&missed[..], &[node]].concat();
    let wiped_first = [&[node], &missed[..]].concat();
    let write = |group: &[usize]| Action::Write(group[0], group.to_vec());
    let read = |group: &[usize]| Action::Read(group[0], group.to_vec());

    let mut script: Vec<Action> = all.iter().map(|host| Action::Empty(*host, Bootstrap::Implicit)).collect();
    script.extend([Action::Listen, write(&all), Action::AllBackgroundTasks(all.clone())]);
    script.extend([write(&[&voted[..], &[node]].concat()), Action::Empty(node, Bootstrap::Implicit)]);
    let mut host_configs = HostConfig::short_horizon(hosts, hosts);
    let mut requests = vec![write(&forgetful), read(&forgetful), write(&wiped_first), read(&others)];
    let (listed, how, mut moves) = match rejoin {
        Rejoin::Replaced => {
            script.push(Action::Replace(missed[0], node));
            let group = [&others[..], &[node]].concat();
            ("replaced-at-level-1", "after `node replace`", vec![(5, vec![Action::BackgroundTask(group)])])
        }
        Rejoin::NewNumber => {
            host_configs = HostConfig::short_horizon(hosts + 1, hosts);
            let group = [&others[..], &[hosts]].concat();
            script.extend([Action::Add(hosts, others.clone()), Action::Empty(hosts, Bootstrap::Implicit)]);
            script.push(Action::Run(group.clone()));
            requests.push(read(&[&[hosts], &missed[..]].concat()));
            let moves =
                vec![(1, vec![Action::AllBackgroundTasks(group.clone())]), (1, vec![Action::Remove(node, group)])];
            ("removed-node-returns", "while a new number takes its place", moves)
        }
        _ => {
            requests.extend([Action::Listen, write(&others)]);
            ("replaced-by-a-blank-store", "although nobody admits it", Vec::new())
        }
    };
    moves.push((if moves.is_empty() { 3 } else { 2 }, requests));
    if crashes > 0 {
        moves.push((crashes, (0..host_configs.len()).map(Action::Restart).collect()));
    }
    // Start from the built-in scope for this way of rejoining, because it has the right witness.
    let mut scope = identity::find(listed).ok_or_else(|| format!("there is no scope `{listed}`"))?;
    scope.description = leak_description(format!(
        "Node {node} votes for a write that node {} misses, loses its disk, and starts again {how}.",
        missed[0]
    ));
    scope.name = OWN;
    scope.default = false;
    scope.recovering = if rejoin == Rejoin::Replaced { all } else { Vec::new() };
    scope.host_configs = host_configs;
    scope.script = script;
    scope.moves = moves;
    Ok(scope)
}
