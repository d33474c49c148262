//! Plans the steps of a membership change that an operator requests.
//!
//! The request names the desired membership rather than the steps that lead to it, so anyone can
//! safely repeat it after an interruption. Each step is a log operation conditional on the current
//! settings. If the settings change before the step is applied, the step has no effect and is
//! planned again.

use crate::{CLUSTER_MEMBERS_MAX, Command};
use paxos_consensus::machine::Value;
use paxos_consensus::node::limits::allows_member_count;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::settings::Settings;
use stateright::actor::Id;
use std::collections::BTreeMap;

/// The membership change that an operator requests, stated as its result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants explain their fields")]
pub enum Desired {
    /// Add a member with the peer address `rpc` and the client address `http`. `promotion` says
    /// whether the new member becomes a voter. One that replaces a member inherits that member's
    /// role.
    Add {
        rpc: String,
        http: String,
        /// Whether the operator gave `http`, the client address, explicitly.
        is_told: bool,
        promotion: Promotion,
    },
    /// The node becomes a voter once it has caught up.
    Votes(Id),
    /// The node becomes, or remains, a learner (a non-voting member).
    Learns(Id),
    /// The node is removed from the cluster.
    Gone(Id),
    /// Change the peer address (`rpc`) or the client address (`http`) of `node`. `None` leaves an
    /// address unchanged.
    At { node: Id, rpc: Option<String>, http: Option<String> },
}

/// The next step of a membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The change is complete. Holds the node that the request is about.
    Done(Id),
    /// The caller must submit this operation to the log.
    Act(Act<Command>),
    /// The caller must wait until the previous membership change is complete.
    Wait,
    /// The desired membership cannot be reached, for this reason.
    Refused(String),
}

type RolesByMember = BTreeMap<Id, Role>;

fn member_roles(settings: &Settings) -> RolesByMember {
    settings.latest().members.iter().map(|(node, role)| (*node, *role)).collect()
}

/// Returns a refusal if the addresses in `new` collide with those that `node` has registered
/// (`known`). The case that both have the same peer (`rpc`) address is left to the caller.
fn refusal_for_address_conflict(node: Id, known: &Registration, new: &Registration) -> Option<Step> {
    let is_known = !new.http.is_empty() && [&known.http, &known.rpc].contains(&&new.http);
    let address = if is_known { &new.http } else { Some(&new.rpc).filter(|rpc| **rpc == known.http)? };
    Some(Step::Refused(format!("node {} has {address} as its address already", usize::from(node))))
}

/// Whether `known` is the registration of a member that was added to replace `node`. Such a member
/// may use the addresses of `node`.
fn was_added_to_replace_node(node: Id, known: &Registration) -> bool {
    known.promotion == Promotion::Replaces(node)
}

/// If the member `old` is a learner without a vote of its own to pass on, returns its promotion,
/// which its successor inherits. [`Promotion::Replaces`] would always make the successor a voter.
fn promotion_to_inherit(settings: &Settings, old: Id) -> Option<Promotion> {
    let members = &settings.latest().members;
    let promotion = settings.registration(old).map_or(Promotion::Never, |known| known.promotion);
    let has_no_vote = match promotion {
        Promotion::Never => true,
        Promotion::Votes => false,
        Promotion::Replaces(other) => members.contains_key(&other),
    };
    let has_successor = settings
        .registered
        .iter()
        .any(|(node, known)| members.contains_key(node) && was_added_to_replace_node(old, known));
    (members.get(&old) == Some(&Role::Learner) && has_no_vote && !has_successor).then_some(promotion)
}

/// If the learner `old` has been replaced already, returns its successor at the peer address `rpc`.
/// The log does not record that relation, so any later learner at that address counts.
fn successor_of_removed_learner(settings: &Settings, old: Id, rpc: &str) -> Option<Id> {
    let members = &settings.latest().members;
    if members.contains_key(&old) {
        return None;
    }
    let is_successor = |(node, known): &&(Id, Registration)| {
        *node > old
            && *known.rpc == *rpc
            && members.get(node) == Some(&Role::Learner)
            && known.promotion != Promotion::Votes
    };
    settings.registered.iter().find(is_successor).map(|(node, _)| *node)
}

fn registration_step(settings: &Settings, node: Id, registration: Registration) -> Step {
    Step::Act(Act::Register { based_on: settings.since, node, registration: registration.into() })
}

impl Desired {
    /// Returns the existing member that the request is about.
    fn affected_member(&self) -> Option<Id> {
        match *self {
            Desired::Add { .. } => None,
            Desired::Votes(node) | Desired::Learns(node) | Desired::Gone(node) | Desired::At { node, .. } => Some(node),
        }
    }

    /// Plans the next step. `is_complete` says whether the latest membership change is complete.
    pub fn next_step(&self, settings: &Settings, is_complete: bool) -> Step {
        self.step(settings, is_complete, |node| format!("kv member remove {node}"))
    }

    /// Plans the next step, like [`Desired::next_step`]. Some refusals advise the operator to
    /// remove a member; `removal` returns the command line for that, given the member's number.
    pub fn step(&self, settings: &Settings, is_complete: bool, removal: fn(usize) -> String) -> Step {
        let members = member_roles(settings);
        let registration = |node| settings.registration(node).cloned().unwrap_or_default();

        if let Some(node) = self.affected_member().filter(|node| !members.contains_key(node)) {
            let number = usize::from(node);
            return match self {
                _ if !settings.has_had(node) => Step::Refused(format!("there is no node {number}")),
                // Until the removal is complete, the others may need data that only this node has.
                Desired::Gone(_) if !is_complete => Step::Wait,
                Desired::Gone(_) => Step::Done(node),
                _ => Step::Refused(format!("node {number} was removed, and its number is not used again")),
            };
        }
        match self {
            Desired::Add { rpc, http, is_told, promotion } => {
                let new = Registration {
                    rpc: rpc.as_str().into(),
                    http: http.as_str().into(),
                    promotion: *promotion,
                    ..Default::default()
                };
                let plan_addition =
                    |members, new| self.plan_member_addition(settings, members, new, *is_told, is_complete, removal);
                let Promotion::Replaces(old) = *promotion else { return plan_addition(&members, new) };
                if let Some(successor) = successor_of_removed_learner(settings, old, rpc) {
                    return Step::Done(successor);
                }
                let Some(promotion) = promotion_to_inherit(settings, old) else { return plan_addition(&members, new) };
                // The old learner goes last, so that a repeated request still finds its role.
                let mut others = members.clone();
                others.remove(&old);
                match plan_addition(&others, Registration { promotion, ..new }) {
                    Step::Done(_) => Desired::Gone(old).plan_member_change(settings, is_complete),
                    step => step,
                }
            }
            Desired::Votes(node) => {
                let known = registration(*node);
                if members.get(node) == Some(&Role::Voter) || known.promotion != Promotion::Never {
                    Step::Done(*node)
                } else {
                    registration_step(settings, *node, Registration { promotion: Promotion::Votes, ..known })
                }
            }
            Desired::Learns(node) => {
                let known = registration(*node);
                if known.promotion != Promotion::Never {
                    registration_step(settings, *node, Registration { promotion: Promotion::Never, ..known })
                } else if members.get(node) == Some(&Role::Learner) {
                    Step::Done(*node)
                } else {
                    self.plan_member_change(settings, is_complete)
                }
            }
            Desired::Gone(_) => self.plan_member_change(settings, is_complete),
            Desired::At { node, rpc, http } => {
                let known = registration(*node);
                let or_keep = |new: &Option<String>, old| new.as_deref().map_or(old, Into::into);
                let moved = Registration {
                    rpc: or_keep(rpc, known.rpc.clone()),
                    http: or_keep(http, known.http.clone()),
                    ..known.clone()
                };
                // Check only that no other member has the new addresses. Whether the node answers
                // at a new peer address is checked by the caller.
                let mut others =
                    settings.registered.iter().filter(|(other, _)| other != node && members.contains_key(other));
                let taken = others.find_map(|(other, theirs)| {
                    let is_theirs =
                        moved.rpc != known.rpc && moved.rpc == theirs.rpc && !was_added_to_replace_node(*node, theirs);
                    let taken = || {
                        Step::Refused(format!("node {} has {} as its address already", usize::from(*other), moved.rpc))
                    };
                    refusal_for_address_conflict(*other, theirs, &moved).or_else(|| is_theirs.then(taken))
                });
                match taken {
                    _ if moved == known => Step::Done(*node),
                    Some(taken) => taken,
                    None => registration_step(settings, *node, moved),
                }
            }
        }
    }

    /// Plans the next step in adding a member that has the addresses in `new`.
    fn plan_member_addition(
        &self,
        settings: &Settings,
        members: &RolesByMember,
        new: Registration,
        is_http_explicit: bool,
        is_complete: bool,
        removal: fn(usize) -> String,
    ) -> Step {
        let promotion = new.promotion;
        let already_votes =
            |node| Step::Refused(format!("node {} has this address, and is already a voter", usize::from(node)));
        let registered_members = || settings.registered.iter().filter(|(node, _)| members.contains_key(node));
        let mut at_address = registered_members().filter(|(_, known)| known.rpc == new.rpc);
        let old = if let Promotion::Replaces(old) = promotion { Some(old) } else { None };
        let taken = registered_members().find_map(|(node, known)| {
            // A replacement may use the addresses of the node that it replaces.
            if Some(*node) != old && known.rpc != new.rpc {
                refusal_for_address_conflict(*node, known, &new)
            } else {
                None
            }
        });
        if let Some((node, known)) = at_address.clone().find(|(_, known)| known.promotion == promotion) {
            let has_wrong_http = is_http_explicit && known.store.is_empty() && known.http != new.http;
            return match (members.get(node), promotion) {
                // Only the client address of a node that has never started is corrected here. After
                // its first start, the node registers that address itself.
                _ if has_wrong_http => taken.unwrap_or_else(|| {
                    registration_step(settings, *node, Registration { http: new.http, ..known.clone() })
                }),
                (Some(Role::Voter), Promotion::Never) => already_votes(*node),
                _ => Step::Done(*node),
            };
        }
        if let Some(old) = old {
            let number = usize::from(old);
            if !members.contains_key(&old) {
                return Step::Refused(format!("there is no node {number}"));
            }
            let replaces = |(node, known): &&(Id, Registration)| {
                known.promotion == promotion && members.get(node) == Some(&Role::Learner)
            };
            if let Some((other, _)) = registered_members().find(replaces) {
                let other = usize::from(*other);
                return Step::Refused(format!(
                    "node {other} is already replacing node {number}; `{}` cancels that replacement",
                    removal(other)
                ));
            }
        }
        if let Some((node, known)) = at_address.find(|(node, _)| Some(*node) != old) {
            return match (members.get(node), old) {
                (Some(Role::Voter), None) if promotion == Promotion::Votes => Step::Done(*node),
                (Some(Role::Voter), _) => already_votes(*node),
                _ if matches!(known.promotion, Promotion::Replaces(_)) => Step::Refused(format!(
                    "node {0} has this address, and is already replacing another node; `{1}` cancels that \
                     replacement",
                    usize::from(*node),
                    removal(usize::from(*node))
                )),
                _ => registration_step(settings, *node, Registration { promotion, ..known.clone() }),
            };
        }
        if let Some(taken) = taken {
            return taken;
        }
        // An interrupted request may have added a learner without registering its address.
        let is_latest = |node: &Id| usize::from(*node) + 1 == settings.next_number;
        let is_unregistered = |(node, role): &(&Id, &Role)| {
            **role == Role::Learner && is_latest(node) && settings.registration(**node).is_none()
        };
        match members.iter().find(is_unregistered) {
            Some((node, _)) => registration_step(settings, *node, new),
            None => self.plan_member_change(settings, is_complete),
        }
    }

    /// Plans the operation that changes the set of members or their roles.
    fn plan_member_change(&self, settings: &Settings, is_complete: bool) -> Step {
        let mut members = member_roles(settings);
        match self {
            Desired::Add { .. } if !allows_member_count(members.len(), members.len() + 1) => {
                return Step::Refused(format!(
                    "a cluster has at most {CLUSTER_MEMBERS_MAX} members, including learners: remove one first"
                ));
            }
            Desired::Add { .. } => {
                members.insert(settings.next_number.into(), Role::Learner);
            }
            Desired::Learns(node) => {
                members.insert(*node, Role::Learner);
            }
            Desired::Gone(node) => {
                members.remove(node);
            }
            Desired::Votes(_) | Desired::At { .. } => {}
        }
        if !members.values().any(|role| *role == Role::Voter) {
            return Step::Refused("this change would leave no voter: the member is the only node that votes".into());
        }
        if !is_complete {
            return Step::Wait;
        }
        Step::Act(Act::ChangeMembers { based_on: settings.since, members: members.into_iter().collect() })
    }

    /// Returns the learners that await promotion, except the node that this request is about.
    /// [`Desired::voters`] includes them when it counts the voters after the change.
    pub fn not_voting_yet(&self, settings: &Settings) -> Vec<u64> {
        let members = member_roles(settings);

        let is_pending = |(node, known): &&(Id, Registration)| {
            members.get(node) == Some(&Role::Learner)
                && known.promotion != Promotion::Never
                && self.affected_member() != Some(*node)
        };
        settings.registered.iter().filter(is_pending).map(|(node, _)| usize::from(*node) as u64).collect()
    }

    /// Returns the role that the member which this request adds will have in the end.
    pub fn role_of_added_member(&self, settings: &Settings) -> Option<Role> {
        let Desired::Add { rpc, promotion, .. } = self else { return None };
        let inherited = match *promotion {
            Promotion::Replaces(old) => successor_of_removed_learner(settings, old, rpc)
                .and_then(|successor| Some(settings.registration(successor)?.promotion))
                .or(promotion_to_inherit(settings, old)),
            Promotion::Never | Promotion::Votes => None,
        };
        Some(if inherited.unwrap_or(*promotion) == Promotion::Never { Role::Learner } else { Role::Voter })
    }

    /// Returns the number of voters before and after this change.
    pub fn voters(&self, settings: &Settings) -> (usize, usize) {
        let voters = |members: &RolesByMember| members.values().filter(|role| **role == Role::Voter).count();
        let before = member_roles(settings);
        let mut after = before.clone();
        // Learners that await promotion count as voters after the change.
        for node in self.not_voting_yet(settings).into_iter().map(|node| Id::from(node as usize)) {
            after.insert(node, Role::Voter);
            if let Some(Promotion::Replaces(old)) = settings.registration(node).map(|known| known.promotion) {
                after.remove(&old);
            }
        }
        match self {
            Desired::Add { promotion, rpc, .. } => {
                let is_at_address = |(node, known): &&(Id, Registration)| {
                    before.contains_key(node) && *known.rpc == **rpc && *promotion != Promotion::Replaces(*node)
                };
                let known = settings.registered.iter().find(is_at_address).map(|(node, _)| *node);
                let node = known.unwrap_or(settings.next_number.into());
                if self.role_of_added_member(settings) == Some(Role::Voter) {
                    after.insert(node, Role::Voter);
                }
                if let Promotion::Replaces(old) = promotion {
                    after.remove(old);
                }
            }
            Desired::Votes(node) => {
                after.insert(*node, Role::Voter);
            }
            Desired::Learns(node) | Desired::Gone(node) => {
                after.remove(node);
            }
            Desired::At { .. } => {}
        }
        (voters(&before), voters(&after))
    }
}

/// Returns the voters after `act`, or `None` if `act` does not change the voters in `settings`.
pub fn voters_after_operation<C: Value>(settings: &Settings, act: &Act<C>) -> Option<Vec<(Id, Role)>> {
    let Act::ChangeMembers { members, .. } = act else { return None };
    let voters = Vec::from_iter(members.iter().copied().filter(|(_, role)| *role == Role::Voter));
    (!settings.latest().voters().eq(voters.iter().map(|(node, _)| *node))).then_some(voters)
}

/// Converts an operation for a state machine with commands of type `A` into the same operation for
/// one with commands of type `B`. Returns `None` if `act` is itself such a command.
pub fn cast_operation_command_type<A: Value, B: Value>(act: Act<A>) -> Option<Act<B>> {
    Some(match act {
        Act::Apply(_) => return None,
        Act::OpenSession => Act::OpenSession,
        Act::ExpireSession(session) => Act::ExpireSession(session),
        Act::ExpireUnused(since) => Act::ExpireUnused(since),
        Act::RaiseLevel(settings) => Act::RaiseLevel(settings),
        Act::ChangeSettings(changes) => Act::ChangeSettings(changes),
        Act::ChangeMembers { based_on, members } => Act::ChangeMembers { based_on, members },
        Act::Register { based_on, node, registration } => Act::Register { based_on, node, registration },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Common;
    use paxos_consensus::kv::Kv;
    use paxos_consensus::replica::Options;
    use paxos_consensus::replica::configuration::Configuration;
    use paxos_consensus::replica::executor::Executor;
    use paxos_consensus::replica::message::{Entry, Operation, OperationId, SessionId};
    use std::sync::Arc;

    /// The applied state of a cluster, to which the tests apply the planned steps.
    struct Cluster(Executor<Kv>);

    impl Cluster {
        fn new(voters: usize) -> Cluster {
            let settings = Settings::of_file(&Configuration::of_voters(voters), &Options::default());
            Cluster(Executor { settings: Some(Arc::new(settings)), ..Executor::default() })
        }

        fn settings(&self) -> &Settings {
            self.0.settings.as_ref().expect("it has settings")
        }

        fn apply(&mut self, act: Option<Act<Command>>) {
            let slot = self.0.applied;
            let id = OperationId { session: SessionId { slot, position: 0 }, sequence: 1 };
            let entry = match act {
                None => Entry::Noop,
                Some(act) => {
                    let node = Id::from(9);
                    let open = Operation::Open { node, incarnation: slot + 1 };
                    Entry::Batch([open, Operation::InSession { id, by_node: true, acknowledged_below: 1, act }].into())
                }
            };
            self.0.apply(slot, &entry, &Configuration::of_voters(1));
        }

        /// Plans and applies steps until the membership is as `desired`. Returns the number of the
        /// node that was added or changed.
        fn carry_out(&mut self, desired: &Desired) -> Result<usize, String> {
            for _ in 0..1000 {
                match desired.next_step(self.settings(), Common::from_state(&self.0).is_complete) {
                    Step::Done(node) => return Ok(node.into()),
                    Step::Refused(why) => return Err(why),
                    Step::Act(act) => self.apply(Some(act)),
                    Step::Wait => self.apply(None),
                }
            }
            Err("it never ends".into())
        }

        fn members(&self) -> Vec<(usize, Role)> {
            member_roles(self.settings()).into_iter().map(|(node, role)| (node.into(), role)).collect()
        }
    }

    fn add(rpc: &str, promotion: Promotion) -> Desired {
        Desired::Add { rpc: rpc.into(), http: format!("http-{rpc}"), is_told: false, promotion }
    }

    #[test]
    fn a_repeated_request_takes_effect_only_once() {
        let mut cluster = Cluster::new(2);
        assert_eq!(cluster.carry_out(&add("a:1", Promotion::Votes)), Ok(2));
        assert_eq!(cluster.carry_out(&add("a:1", Promotion::Votes)), Ok(2));
        assert_eq!(cluster.carry_out(&add("b:1", Promotion::Never)), Ok(3));
        let since = cluster.settings().since;
        assert_eq!(cluster.carry_out(&Desired::Learns(3.into())), Ok(3));
        assert_eq!(cluster.settings().since, since, "nothing had to change");
        assert_eq!(cluster.carry_out(&Desired::Votes(3.into())), Ok(3));
        assert_eq!(cluster.settings().registration(3.into()).map(|of| of.promotion), Some(Promotion::Votes));
        assert_eq!(cluster.carry_out(&Desired::Learns(1.into())), Ok(1));
        assert_eq!(cluster.carry_out(&Desired::Gone(2.into())), Ok(2));
        assert_eq!(cluster.carry_out(&Desired::Gone(2.into())), Ok(2));
        use Role::{Learner, Voter};
        assert_eq!(cluster.members(), [(0, Voter), (1, Learner), (3, Learner)]);
        assert_eq!(cluster.carry_out(&add("a:1", Promotion::Votes)), Ok(4), "the number is not used again");
        let to = Desired::At { node: 4.into(), rpc: Some("c:1".into()), http: None };
        assert_eq!((cluster.carry_out(&to), cluster.carry_out(&to)), (Ok(4), Ok(4)));
        let registration = cluster.settings().registration(4.into()).expect("it has registered");
        assert_eq!((&*registration.rpc, &*registration.http), ("c:1", "http-a:1"));
        let at = |rpc: &str, http: &str| Desired::Add {
            rpc: rpc.into(),
            http: http.into(),
            is_told: true,
            promotion: Promotion::Votes,
        };
        for wrong in [at("d:1", "http-a:1"), at("d:1", "c:1"), at("http-a:1", "d:1")] {
            assert!(cluster.carry_out(&wrong).is_err_and(|why| why.starts_with("node 4 has ")), "{wrong:?}");
        }
        let to = Desired::At { node: 3.into(), rpc: None, http: Some("c:1".into()) };
        assert!(cluster.carry_out(&to).is_err());
    }

    #[test]
    fn a_membership_change_is_complete_once_all_slots_below_complete_at_are_applied() {
        let mut cluster = Cluster::new(1);
        assert!(Common::from_state(&cluster.0).is_complete, "nothing was changed");
        let desired = add("a:1", Promotion::Votes);
        let Step::Act(act) = desired.next_step(cluster.settings(), true) else { panic!("a member is added") };
        cluster.apply(Some(act));
        while !Common::from_state(&cluster.0).is_complete {
            cluster.apply(None);
        }
        assert_eq!(cluster.0.applied, cluster.settings().complete_at());
    }

    #[test]
    fn an_interrupted_addition_is_resumed() {
        let mut cluster = Cluster::new(1);
        let desired = add("a:1", Promotion::Votes);
        let Step::Act(act) = desired.next_step(cluster.settings(), true) else { panic!("a member is added") };
        cluster.apply(Some(act));
        assert_eq!(cluster.carry_out(&desired), Ok(1));
        assert_eq!(cluster.members().len(), 2);
    }

    #[test]
    fn impossible_changes_are_refused() {
        let mut cluster = Cluster::new(1);
        for (desired, why) in [
            (Desired::Gone(0.into()), "only node that votes"),
            (Desired::Learns(0.into()), "only node that votes"),
            (Desired::Gone(1.into()), "no node 1"),
            (add("a:1", Promotion::Replaces(1.into())), "no node 1"),
        ] {
            let refused = cluster.carry_out(&desired).expect_err("it is refused");
            assert!(refused.contains(why), "{refused}");
        }
        assert_eq!(cluster.carry_out(&add("a:1", Promotion::Never)), Ok(1));
        let other = Desired::Add { rpc: "a:1".into(), http: "h:2".into(), is_told: true, promotion: Promotion::Never };
        assert_eq!(cluster.carry_out(&other), Ok(1), "a mistyped address is corrected");
        assert_eq!(cluster.settings().registration(1.into()).map(|of| &*of.http), Some("h:2"));
        let replace = |rpc, old: usize| add(rpc, Promotion::Replaces(old.into()));
        assert!(cluster.carry_out(&replace("a:1", 7)).is_err_and(|why| why.contains("no node 7")), "a known address");
        assert_eq!(cluster.carry_out(&add("b:1", Promotion::Votes)), Ok(2));
        assert_eq!(cluster.carry_out(&replace("b:1", 2)), Ok(3), "the new node has the address of the old one");
        assert_eq!(cluster.carry_out(&replace("b:1", 2)), Ok(3));
        assert!(cluster.carry_out(&replace("c:1", 2)).is_err_and(|why| why.contains("already")));
        assert_eq!(
            (cluster.carry_out(&Desired::Gone(3.into())), cluster.carry_out(&Desired::Gone(2.into()))),
            (Ok(3), Ok(2))
        );
        assert_eq!(cluster.carry_out(&Desired::Gone(1.into())), Ok(1));
        assert!(cluster.carry_out(&Desired::Votes(1.into())).is_err_and(|why| why.contains("was removed")));
    }

    #[test]
    fn the_successor_of_a_learner_inherits_its_promotion() {
        for (promotion, voters) in [(Promotion::Never, 3), (Promotion::Replaces(1.into()), 3)] {
            for address in ["a:1", "b:1"] {
                let mut cluster = Cluster::new(3);
                assert_eq!(cluster.carry_out(&add("a:1", promotion)), Ok(3));
                let replace = add(address, Promotion::Replaces(3.into()));
                for _repeated in 0..2 {
                    assert_eq!(replace.voters(cluster.settings()), (3, voters), "{promotion:?} at {address}");
                    assert_eq!(cluster.carry_out(&replace), Ok(4));
                    assert_eq!(cluster.settings().registration(4.into()).map(|it| it.promotion), Some(promotion));
                    assert!(!cluster.settings().latest().members.contains_key(&Id::from(3)));
                }
            }
        }
    }

    #[test]
    fn a_full_cluster_adds_a_member_only_after_a_removal() {
        let mut cluster = Cluster::new(CLUSTER_MEMBERS_MAX - 1);
        let last = CLUSTER_MEMBERS_MAX - 1;
        assert_eq!(cluster.carry_out(&add("a:1", Promotion::Never)), Ok(last));
        assert_eq!(cluster.carry_out(&add("a:1", Promotion::Never)), Ok(last), "a repetition adds no member");
        for promotion in [Promotion::Never, Promotion::Votes, Promotion::Replaces(0.into())] {
            assert!(cluster.carry_out(&add("b:1", promotion)).is_err_and(|why| why.contains("at most 64 members")));
        }
        assert_eq!(cluster.carry_out(&Desired::Gone(0.into())), Ok(0));
        assert_eq!(cluster.carry_out(&add("b:1", Promotion::Never)), Ok(last + 1));
    }

    #[test]
    fn a_request_predicts_the_number_of_voters() {
        let mut cluster = Cluster::new(3);
        for (desired, after) in [
            (add("a:1", Promotion::Votes), 4),
            (add("a:1", Promotion::Never), 3),
            (add("a:1", Promotion::Replaces(1.into())), 3),
            (Desired::Gone(1.into()), 2),
            (Desired::Learns(1.into()), 2),
            (Desired::Votes(1.into()), 3),
        ] {
            assert_eq!(desired.voters(cluster.settings()), (3, after), "{desired:?}");
        }
        // A node that was added votes once it has caught up.
        assert_eq!(cluster.carry_out(&add("a:1", Promotion::Votes)), Ok(3));
        assert_eq!(add("b:1", Promotion::Votes).voters(cluster.settings()), (3, 5));
        assert_eq!(Desired::Gone(0.into()).not_voting_yet(cluster.settings()), [3]);
    }
}
