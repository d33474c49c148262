//! Describes an action of an identity scope for the Explorer: its label, which hosts communicated,
//! what changed, and why that matters.

use super::card;
use crate::display::{self, listed};
use crate::explorer::coarse::{TakenStep, host_name};
use crate::rules::scopes::identity::{Action, Bootstrap, Event, IdentityScope, World};
use paxos_consensus::identity::Refusal;
use paxos_consensus::replica::configuration::Role;
use serde_json::{Value, json};

fn hosts(group: &[usize]) -> String {
    match group {
        [] => "no host".into(),
        [only] => host_name(*only),
        [first @ .., last] => format!("hosts {} and {last}", listed(first, usize::to_string)),
    }
}

/// Returns the host in whose lane of the sequence diagram an action appears, and the action's
/// label.
pub(super) fn headline(action: &Action) -> (usize, String) {
    let in_group = |group: &[usize], what: &str| match group {
        [first, others @ ..] if !others.is_empty() => (*first, format!("with {}: {what}", hosts(others))),
        _ => (group.first().copied().unwrap_or_default(), format!("alone: {what}")),
    };
    match action {
        Action::Empty(host, Bootstrap::RequireInit) => (*host, "empty disk, must not bootstrap".into()),
        Action::Empty(host, Bootstrap::Restore) => (*host, "restored snapshot".into()),
        Action::Empty(host, Bootstrap::Init) => (*host, "empty disk, `node init`".into()),
        Action::Empty(host, Bootstrap::Majority) => (*host, "empty disk, a majority is enough".into()),
        Action::Empty(host, _) => (*host, "empty disk".into()),
        Action::Stop(host) => (*host, "crashes".into()),
        Action::Restart(host) => (*host, "restarts".into()),
        Action::Image(host) => (*host, "its disk is copied".into()),
        Action::Restore(from, host) => (*host, format!("starts on the image of host {from}")),
        Action::SnapshotMachine(host) => (*host, "its disk and memory are copied".into()),
        Action::RevertMachine(host) => (*host, "is reverted to its snapshot".into()),
        Action::Upgrade(host) => (*host, "is upgraded".into()),
        Action::Listen => (0, "all hosts stop listening".into()),
        Action::Call(caller, callee) => (*caller, format!("dials host {callee}")),
        Action::Meet(group) => in_group(group, "handshakes"),
        Action::Run(group) => in_group(group, "tries to lead"),
        Action::Write(host, group) => in_group(group, &format!("a write at host {host}")),
        Action::WriteAndBreak(group) => in_group(group, "a write, then a partition"),
        Action::Read(host, group) => in_group(group, &format!("a read at host {host}")),
        Action::Hold(group) => in_group(group, "a write, other messages held"),
        Action::BackgroundTask(group) => in_group(group, "one background task"),
        Action::BackgroundTaskAndBreak(group) => in_group(group, "one background task, then a partition"),
        Action::AllBackgroundTasks(group) => in_group(group, "all background tasks"),
        Action::Replace(host, lost) => (*host, format!("`node replace` for host {lost}")),
        Action::Damage(host) => (*host, "reports its store as damaged".into()),
        Action::Raise(group) | Action::RaiseAgain(group) => in_group(group, "raises the feature level"),
        Action::Add(host, group) => in_group(group, &format!("adds host {host}")),
        Action::Remove(host, group) => in_group(group, &format!("removes host {host}")),
        other => (0, other.to_string()),
    }
}

/// The handshakes and messages between two hosts in one action.
struct Contact {
    /// The host that initiated the contact, then its peer.
    pair: [usize; 2],
    /// Why the last handshake failed, if it did.
    refused: Option<String>,
    messages: usize,
}

impl Contact {
    fn label(&self) -> String {
        match (&self.refused, self.messages) {
            (None, 0) => "admitted".into(),
            (None, 1) => "admitted, 1 message".into(),
            (None, count) => format!("admitted, {count} messages"),
            (Some(why), 0) => format!("refused: {why}"),
            (Some(why), _) => format!("admitted, then refused: {why}"),
        }
    }
}

/// Returns why `host` refuses a connection with `peer`.
fn reason(host: usize, peer: usize, refusal: Refusal) -> String {
    match refusal {
        Refusal::OtherCluster => "they belong to different clusters".into(),
        Refusal::Stranger => format!("host {peer} is not a member"),
        Refusal::Removed => format!("host {peer} was removed"),
        Refusal::OtherStore => format!("host {peer} has an unknown store"),
        Refusal::NotAdmittedYet => format!("host {peer} is not admitted yet"),
        Refusal::Copy => format!("host {peer} runs on a copy"),
        Refusal::Displaced => format!("a copy has displaced host {peer}"),
        Refusal::PeerExcluded => format!("host {peer} does not participate"),
        Refusal::Excluded => format!("host {host} does not participate"),
        Refusal::BelowFloor => format!("host {peer} lacks what the lost store voted on"),
        Refusal::Bootstrapping => format!("host {host} waits for all initial members"),
        other => format!("{other:?}"),
    }
}

fn contacts(events: &[Event]) -> Vec<Contact> {
    let mut contacts: Vec<Contact> = Vec::new();
    for event in events {
        let (Event::Handshake([from, to], _) | Event::Message([from, to])) = *event else { continue };
        if from == to {
            continue;
        }
        let known = contacts.iter().position(|contact| contact.pair == [from, to] || contact.pair == [to, from]);
        let index = known.unwrap_or_else(|| {
            contacts.push(Contact { pair: [from, to], refused: None, messages: 0 });
            contacts.len() - 1
        });
        let Event::Handshake(_, [caller, callee]) = *event else {
            contacts[index].messages += 1;
            continue;
        };
        let refusals = [(from, to, caller), (to, from, callee)];
        let refusals = refusals.into_iter().filter_map(|(host, peer, verdict)| Some((host, peer, verdict.err()?)));
        // If both sides refuse, prefer the more specific reason to "does not participate".
        let best = refusals.min_by_key(|(.., refusal)| matches!(refusal, Refusal::Excluded | Refusal::PeerExcluded));
        contacts[index].refused = best.map(|(host, peer, refusal)| reason(host, peer, refusal));
    }
    contacts
}

/// Returns the fields of the page's data that describe the step: `step`, `meets` and `say`.
pub(super) fn describe(scope: &IdentityScope, taken: &TakenStep<World>, after: &World) -> Value {
    let contacts = contacts(&taken.findings.events);
    let met = |contact: &Contact| format!("{}: {}", hosts(&contact.pair), contact.label());
    let mut changes: Vec<String> = contacts.iter().map(met).collect();
    changes.extend(
        taken.changes(after, scope.host_configs.len(), |it, host| card::fields(it, host, &scope.host_configs[host])),
    );
    changes.extend(answer(taken));
    let meet = |contact: &Contact| json!({"src": contact.pair[0], "dst": contact.pair[1], "label": contact.label()});
    let outcome = outcome(scope, taken, &contacts, after).map(|outcome| format!("; {outcome}")).unwrap_or_default();
    taken.to_step_json(changes, contacts.iter().map(meet).collect(), &(lesson(taken, after) + &outcome))
}

/// Describes the answer to the action's client. Returns `None` if the action has no client.
fn answer(taken: &TakenStep<World>) -> Option<String> {
    let answered = taken.findings.events.iter().find_map(|event| match event {
        Event::Written(tag) => Some(format!("write {tag} is answered")),
        Event::Read => Some("the read is answered".into()),
        _ => None,
    });
    let asks =
        matches!(taken.action, Action::Write(..) | Action::WriteAndBreak(_) | Action::Hold(_) | Action::Read(..));
    asks.then(|| answered.unwrap_or_else(|| "the client gets no answer".into()))
}

/// Explains what an action does, regardless of its outcome.
fn lesson(taken: &TakenStep<World>, after: &World) -> String {
    let among = |group: &[usize]| match group {
        [only] => format!("host {only} reaches nobody"),
        _ => format!("{} reach each other", hosts(group)),
    };
    match &taken.action {
        Action::Empty(host, _) if after.seen(*host).is_some_and(|seen| seen.is_successor) => {
            format!("host {host} starts on an empty disk: it has lost the promises and votes that Paxos relies on")
        }
        Action::Empty(host, _) => format!("host {host} starts for the first time, and creates its store"),
        Action::Stop(host) => format!("host {host} crashes, and keeps only what it has saved"),
        Action::Restart(host) => format!("host {host} restarts from what it has saved"),
        Action::Image(host) => format!("the disk of host {host} is copied, and the copy will lack every later vote"),
        Action::Restore(from, host) if from == host => {
            format!("host {host} starts on an earlier disk of its own, which lacks all that happened since")
        }
        Action::Restore(from, host) => {
            format!("host {host} starts on an earlier disk of host {from}, which lacks all that happened since")
        }
        Action::Listen => "new nodes stop waiting for a peer to say that their disk was lost, and may vote".into(),
        Action::Call(caller, callee) => format!("host {caller} dials host {callee}, and they compare their stores"),
        Action::Meet(group) => format!("{} compare their stores in handshakes", hosts(group)),
        Action::Run(group) => format!("{}, and {} tries to lead", among(group), hosts(&group[..group.len().min(1)])),
        Action::Write(host, group) => format!("a client writes at host {host} while {}", among(group)),
        Action::Read(host, group) => format!("a client reads at host {host} while {}", among(group)),
        Action::WriteAndBreak(group) => {
            format!("a client writes while {}, and the connections break before the decision spreads", among(group))
        }
        Action::Hold(group) => format!("a client writes while {}, and messages to others are delayed", among(group)),
        Action::Arrive => "the delayed messages arrive, and count only where their sender is still admitted".into(),
        Action::BackgroundTask(group) | Action::BackgroundTaskAndBreak(group) => {
            format!("{} take the next step in registering, admitting or promoting a store", hosts(group))
        }
        Action::AllBackgroundTasks(group) => {
            format!("the stores of {} are registered and admitted as far as is safe", hosts(group))
        }
        Action::Replace(host, lost) => {
            format!(
                "the operator reports to host {host} that host {lost} has lost its disk, so that it admits a new one"
            )
        }
        Action::Raise(group) => {
            format!("the feature level is raised at {}, so that the log holds members and stores", hosts(group))
        }
        Action::Add(host, group) => format!("the operator adds host {host} while {}", among(group)),
        Action::Remove(host, group) => format!("the operator removes host {host} while {}", among(group)),
        other => other.to_string(),
    }
}

/// Describes a membership change as the acting host sees it, if there is one.
fn change_of_members(scope: &IdentityScope, taken: &TakenStep<World>, after: &World) -> Option<String> {
    let (host, _) = headline(&taken.action);
    let members = |world: &World| {
        let seen = world.seen(host).filter(|seen| seen.running.is_some() && seen.durable.decided > 0)?;
        Some(card::members(&seen, &scope.host_configs[host]))
    };
    let old = members(&taken.before)?;
    let new = members(after)?;
    let (node, role) = new.into_iter().find(|member| !old.contains(member))?;
    let role = if role == Role::Voter { "a voter" } else { "a learner, which counts in no quorum" };
    Some(format!("{} becomes {role}", display::node(node)))
}

/// Describes the assumption about disks that an action breaks. The checker reports only that some
/// assumption is broken, so this lists every one that the hosts of the action could have broken.
fn broken_assumption(scope: &IdentityScope, contacts: &[Contact], after: &World) -> String {
    let takes_part = |host: &usize| contacts.is_empty() || contacts.iter().any(|contact| contact.pair.contains(host));
    let suspects = (0..scope.host_configs.len()).filter(takes_part).filter_map(|host| match after.seen(host)? {
        seen if seen.is_old_copy => {
            Some(format!("an old copy of a disk (host {host}) reaches only nodes that can tell it from the original"))
        }
        seen if seen.is_successor => {
            Some(format!("a new disk (host {host}) takes part only after the lost one is safely replaced"))
        }
        _ => None,
    });
    let mut all: Vec<String> = suspects.collect();
    if all.is_empty() {
        all.push("nodes of different clusters connect only if they can tell each other apart".into());
    }
    format!("this breaks the assumption that {}", all.join(", or that "))
}

/// Describes the outcome of an action: the answer to its client, and its most important effect.
fn outcome(scope: &IdentityScope, taken: &TakenStep<World>, contacts: &[Contact], after: &World) -> Option<String> {
    if let Some((property, why)) = taken.findings.violated.first_key_value() {
        return Some(format!("{why}, which violates {property}"));
    }
    let fence = |world: &World, host| world.seen(host).and_then(|seen| seen.record.fence);
    let replaces = |host: usize| after.seen(host).is_some_and(|seen| seen.record.is_replacement);
    let fenced =
        (0..scope.host_configs.len()).find_map(|host| match (fence(&taken.before, host), fence(after, host)) {
            (old, Some(new)) if old != Some(new) => {
                Some(format!("host {host} is fenced (it neither votes nor serves) because {}", card::why_fenced(new)))
            }
            _ => None,
        });
    let admitted = (0..scope.host_configs.len())
        .find(|host| replaces(*host) && taken.before.seen(*host).is_some_and(|seen| !seen.record.is_replacement))
        .map(|host| format!("the new store of host {host} is admitted in the place of the lost one"));
    let voter = taken.findings.voters.iter().find(|host| replaces(**host));
    let votes = voter.map(|host| format!("host {host} votes with its new store"));
    let refused = contacts.iter().find_map(|contact| {
        Some(format!("{} do not connect because {}", hosts(&contact.pair), contact.refused.as_ref()?))
    });
    let is_assumed = taken.findings.seen.contains("sometimes an assumption is broken");
    let assumption = is_assumed.then(|| broken_assumption(scope, contacts, after));
    let members = change_of_members(scope, taken, after);
    let news = [fenced, votes, members, admitted, refused].into_iter().flatten().next();
    let all: Vec<String> = answer(taken).into_iter().chain(news).chain(assumption).collect();
    (!all.is_empty()).then(|| all.join(", and "))
}
