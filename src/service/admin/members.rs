//! Lists and changes the members.
//!
//! A caller names the membership that should result, not the steps to get there ([`Desired`]). So
//! it is always safe to repeat a request, at any node.

use super::cluster::Cluster;
use super::join_command::{is_loopback, join_command, usual_http, word};
use crate::service::auth::Audited;
use crate::service::level::require_settings;
use crate::service::node::of_replica;
use crate::service::request::{Context, Error, Unavailable};
use paxos_model::mvcc::{Command, Label, LabelKind, Maintenance, Mvcc, Required};
use paxos_model::replica::configuration::{Configuration, Role};
use paxos_model::replica::message::Act;
use paxos_model::replica::registration::Promotion;
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::Member;
use paxos_runtime::cluster::desired::{Desired, Step};
use paxos_runtime::config::{check_advertised, split};
use paxos_runtime::node::{Common, Consistency};
use paxos_runtime::transport;
use stateright::actor::Id;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{timeout, timeout_at};

/// How long the address of a new node may take to show that somebody listens there.
const PROBE_TIME: Duration = Duration::from_millis(500);

pub(crate) struct Membership {
    pub(crate) members: Vec<ListedMember>,
    /// Whether the latest change is complete.
    pub(crate) is_complete: bool,
    /// Whether, beyond that, no learner is still to become a voter.
    pub(crate) is_settled: bool,
}

pub(crate) struct ListedMember {
    pub(crate) node: u64,
    pub(crate) standing: Standing,
    pub(crate) addresses: Member,
    /// The identity of its store, once it has registered one.
    pub(crate) store: Option<String>,
    /// Its name, and its URLs for peers and for clients, if clients asked and it has them.
    pub(crate) labels: [Option<Arc<str>>; 3],
}

/// What a member does at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Voter,
    /// With what becomes of it once it has caught up.
    Learner(Promotion),
    /// It was removed, and the others may need it until the change is complete.
    Leaving,
}

/// A node to add.
pub(crate) struct NewMember {
    pub(crate) rpc: String,
    /// Its address for clients; `None` derives one from `rpc`.
    pub(crate) http: Option<String>,
    /// `None` stands for a voter.
    pub(crate) role: Option<Role>,
    /// The member that is removed once this one votes.
    pub(crate) replaces: Option<u64>,
}

/// How a change is made.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct How {
    /// Changes nothing, and only says what the change would mean.
    pub(crate) dry_run: bool,
    /// Makes the change even if too few voters answer, or an address seems wrong.
    pub(crate) force: bool,
}

/// What a change means for the cluster. Pairs have the number before it and after it.
pub(crate) struct Changed {
    pub(crate) voters: (usize, usize),
    pub(crate) may_fail: (usize, usize),
    pub(crate) not_voting_yet: Vec<u64>,
    /// The node that the change is about, if it was made.
    pub(crate) node: Option<u64>,
    /// The command that starts that node, if it is new.
    pub(crate) command: Option<String>,
}

/// The port of a valid `address`. An error names the `field`.
fn port_of(field: &str, address: &str) -> Result<u16, Error> {
    check_advertised(address).map_err(|why| Error::invalid(format!("{field}: {why}")))
}

fn id(number: u64) -> Id {
    Id::from(usize::try_from(number).unwrap_or(usize::MAX))
}

fn standing(settings: &Settings, node: Id) -> Standing {
    match settings.latest().members.get(&node) {
        None => Standing::Leaving,
        Some(Role::Voter) => Standing::Voter,
        Some(Role::Learner) => {
            Standing::Learner(settings.registration(node).map_or(Promotion::Never, |of| of.promotion))
        }
    }
}

/// For the audit trail.
fn in_words(desired: &Desired) -> String {
    let number = |node: &Id| usize::from(*node);
    match desired {
        Desired::Add { rpc, promotion: Promotion::Replaces(old), .. } => {
            format!("replace node {} by {rpc}", number(old))
        }
        Desired::Add { rpc, promotion: Promotion::Never, .. } => format!("add a learner at {rpc}"),
        Desired::Add { rpc, .. } => format!("add a voter at {rpc}"),
        Desired::Votes(node) => format!("make node {} a voter", number(node)),
        Desired::Learns(node) => format!("make node {} a learner", number(node)),
        Desired::Gone(node) => format!("remove node {}", number(node)),
        Desired::At { node, rpc, http } => {
            let [rpc, http] = [rpc, http].map(|address| address.as_deref().unwrap_or("unchanged"));
            format!("move node {}: rpc {rpc}, http {http}", number(node))
        }
    }
}

impl Cluster {
    /// The members. With `until_settled` the call waits until they are, or until the deadline.
    pub(crate) async fn members(&self, context: &Context<'_>, until_settled: bool) -> Result<Membership, Error> {
        self.gate.authorize(context, &Required::Health, Consistency::Local).await?;
        let mut common =
            Common::of(&*self.auth.authorized_state(context, &Required::Health, Consistency::Linearizable).await?);
        if until_settled && !self.is_settled(&common) {
            let mut changes = self.node.common().clone();
            let settled = changes.wait_for(|common| self.is_settled(common));
            if timeout_at(context.deadline, settled).await.is_ok_and(|found| found.is_ok()) {
                let state = self.node.applied_state(context.deadline, 0).await?;
                self.auth.authorize_against(context, &Required::Health, &state.machine.permissions())?;
                common = Common::of(&state);
            }
            self.gate.authorize(context, &Required::Health, Consistency::Local).await?;
        }
        let members = self.listed_members(&common);
        Ok(Membership { members, is_complete: common.is_complete, is_settled: self.is_settled(&common) })
    }

    /// The members, for clients that look for other nodes to ask. Any user may know them.
    pub(crate) async fn members_for_clients(
        &self,
        context: &Context<'_>,
        consistency: Consistency,
    ) -> Result<Vec<ListedMember>, Error> {
        self.gate.authorize(context, &Required::User, consistency).await?;
        let state = self.auth.authorized_state(context, &Required::User, consistency).await?;
        let mut members = self.listed_members(&Common::of(&state));
        for ListedMember { node, labels, .. } in &mut members {
            // This node puts its own into the log soon after its start.
            let own = |kind| self.node.deployment.serving.labels.iter().find(|it| (it.node, it.kind) == (*node, kind));
            let label = |kind| state.machine.label(*node, kind).or_else(|| Some(&own(kind)?.text)).cloned();
            *labels = [LabelKind::Name, LabelKind::PeerUrls, LabelKind::ClientUrls].map(label);
        }
        Ok(members)
    }

    /// Notes the `urls` by which the operator has named a member, separated by commas.
    pub(crate) async fn label_peer_urls(&self, context: &Context<'_>, node: u64, urls: String) -> Result<(), Error> {
        self.auth.authorize_by_quorum(context, &Required::Admin).await?;
        let label = Label { node, kind: LabelKind::PeerUrls, text: urls.into() };
        self.node.apply(context, Maintenance::Label(vec![label]).into()).await.map(drop)
    }

    fn listed_members(&self, common: &Common) -> Vec<ListedMember> {
        let settings = self.gate.membership(common.settings.clone());
        let listed = |(node, addresses)| {
            let store =
                settings.registration(id(node)).map(|of| of.store.to_string()).filter(|store| !store.is_empty());
            ListedMember { node, standing: standing(&settings, id(node)), addresses, store, labels: Default::default() }
        };
        self.node.members.of(Some(&settings)).into_iter().chain(self.node.members.leaving(common)).map(listed).collect()
    }

    /// Whether no change is under way, and no learner is to vote.
    fn is_settled(&self, common: &Common) -> bool {
        let settings = self.gate.membership(common.settings.clone());
        let stays =
            |node: &Id| matches!(standing(&settings, *node), Standing::Voter | Standing::Learner(Promotion::Never));
        common.is_complete && settings.latest().members.keys().all(stays)
    }

    /// Adds a node, unless there is one at its addresses.
    pub(crate) async fn add_member(&self, context: &Context<'_>, new: NewMember, how: How) -> Result<Changed, Error> {
        self.gate.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        port_of("rpc", &new.rpc)?;
        let is_told = new.http.is_some();
        let http = new.http.clone().unwrap_or_else(|| self.usual_http(&new));
        port_of("http", &http)?;
        if http == new.rpc {
            return Err(Error::invalid("http: clients need another address than the other nodes"));
        }
        let promotion = match (new.replaces, new.role) {
            (Some(_), Some(Role::Learner)) => {
                return Err(Error::invalid("a node that replaces another one votes, too"));
            }
            (Some(old), _) => Promotion::Replaces(id(old)),
            (None, Some(Role::Learner)) => Promotion::Never,
            (None, _) => Promotion::Votes,
        };
        self.change_members(context, Desired::Add { rpc: new.rpc, http, is_told, promotion }, how).await
    }

    /// Guesses the client address of a new node: its peer port plus the difference between this
    /// node's own client and peer ports, or 4000 if that gives no usable port. If another member
    /// has that address, the next free port is taken, since etcd's API cannot name a different one.
    fn usual_http(&self, new: &NewMember) -> String {
        let members = self.node.members.all();
        let usual = usual_http(&new.rpc, members.get(&self.node.about.node).map(|own| [&*own.rpc, &*own.store]));
        let others = members.iter().filter(|(node, other)| Some(**node) != new.replaces && *other.rpc != *new.rpc);
        let taken: Vec<&str> = others.flat_map(|(_, other)| [&*other.rpc, &*other.store]).chain([&*new.rpc]).collect();
        let free = split(&usual).and_then(|(host, first)| {
            (first..=u16::MAX).map(|port| format!("{host}:{port}")).find(|http| !taken.contains(&http.as_str()))
        });
        free.unwrap_or(usual)
    }

    /// Makes a member a learner, or a voter once it has caught up.
    pub(crate) async fn set_role(
        &self,
        context: &Context<'_>,
        node: u64,
        role: Role,
        how: How,
    ) -> Result<Changed, Error> {
        self.gate.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        let desired = match role {
            Role::Voter => Desired::Votes(id(node)),
            Role::Learner => Desired::Learns(id(node)),
        };
        self.change_members(context, desired, how).await
    }

    /// Changes where peers and clients reach a member. `None` leaves an address as it is.
    pub(crate) async fn set_addresses(
        &self,
        context: &Context<'_>,
        node: u64,
        (rpc, http): (Option<String>, Option<String>),
        how: How,
    ) -> Result<Changed, Error> {
        self.gate.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        for (field, address) in [("rpc", &rpc), ("http", &http)] {
            address.as_deref().map(|address| port_of(field, address)).transpose()?;
        }
        self.change_members(context, Desired::At { node: id(node), rpc, http }, how).await
    }

    pub(crate) async fn remove_member(&self, context: &Context<'_>, node: u64, how: How) -> Result<Changed, Error> {
        self.gate.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        self.change_members(context, Desired::Gone(id(node)), how).await
    }

    /// Takes the steps that lead to the `desired` membership.
    async fn change_members(&self, context: &Context<'_>, desired: Desired, how: How) -> Result<Changed, Error> {
        let How { dry_run, force } = how;
        let (confirmed, mut common) = {
            let state = self.auth.authorized_state(context, &Required::Admin, Consistency::Linearizable).await?;
            if let Desired::Votes(node) = desired
                && let Standing::Learner(_) = standing(&self.gate.membership(state.settings.clone()), node)
                && Mvcc::has_outgrown(&state, usize::from(node) as u64)
            {
                return Err(Error::invalid("the learner has too little memory for the data: give it more first"));
            }
            (state.applied, Common::of(&state))
        };
        // An upgrade needs every node, so it is no remedy for a lost disk.
        let what = "if a node has lost its disk, start it on a new directory, and run the `node replace` \
                    commands that it prints. If all nodes serve, members can be changed";
        let before = require_settings(common.settings.clone(), what)?;
        // It begins with the first step that changes something.
        let mut audited: Option<Audited> = None;
        // A refusal would say that nothing was done.
        let stopped = |has_acted: bool, error: Error| {
            if has_acted { Error::write_unknown(&format!("the change was begun, but then: {error}")) } else { error }
        };
        loop {
            let settings = common.settings.as_ref().unwrap_or(&before);
            match desired.next_step(settings, common.is_complete) {
                Step::Refused(why) => return Err(Error::invalid(why)),
                Step::Done(node) => {
                    audited.into_iter().for_each(Audited::done);
                    return Ok(self.changed(&desired, &before, Some((node, settings))));
                }
                Step::Wait if dry_run => return Ok(self.changed(&desired, &before, None)),
                Step::Wait => {
                    let (mut changes, mut status) = (self.node.common().clone(), self.node.status().clone());
                    let complete = async {
                        tokio::select! {
                            _ = changes.wait_for(|common| common.is_complete) => {}
                            _ = status.wait_for(|status| status.removed) => {}
                        }
                    };
                    if timeout_at(context.deadline, complete).await.is_err() {
                        let why = "a change of the members is not complete; give the command again";
                        return Err(Error::write_unknown(why));
                    }
                    // Its peers tell a node that its removal is complete, and send it no more
                    // entries.
                    if self.node.is_removed() {
                        let own = id(self.node.about.node);
                        if desired == Desired::Gone(own) {
                            audited.into_iter().for_each(Audited::done);
                            return Ok(self.changed(&desired, &before, Some((own, settings))));
                        }
                        return Err(Error::write_unknown("this node was removed meanwhile; ask another one"));
                    }
                }
                Step::Act(act) => {
                    let act = of_replica(act).ok_or_else(|| Error::unexpected(&desired))?;
                    // A dry run connects to no new address.
                    if !force && !dry_run {
                        self.probe(&desired, &act).await?;
                    }
                    if let Act::ChangeMembers { members, .. } = &act
                        && !force
                        && !self.has_quorum(members).await
                    {
                        return Err(Unavailable::TooFewVoters.because(
                            "too few of the nodes that would vote answer, so the cluster could not decide anything; \
                             nothing was changed",
                        ));
                    }
                    if dry_run {
                        return Ok(self.changed(&desired, &before, None));
                    }
                    // The caller may have been removed during a wait or a probe.
                    let authorized = self.auth.authorize_by_quorum(context, &Required::Admin).await;
                    authorized.map_err(|error| stopped(audited.is_some(), error))?;
                    audited
                        .get_or_insert_with(|| self.audit.begin(context.caller, "change members", in_words(&desired)));
                    self.node.act_in_temporary_session(context.deadline, act).await?;
                }
            }
            let state = self.node.applied_state(context.deadline, confirmed).await?;
            let authorized = self.auth.authorize_against(context, &Required::Admin, &state.machine.permissions());
            authorized.map_err(|error| stopped(audited.is_some(), error))?;
            common = Common::of(&state);
        }
    }

    /// Whether most voters among `members` answer now.
    async fn has_quorum(&self, members: &[(Id, Role)]) -> bool {
        match &self.node.deployment.transport {
            Some((book, pins)) => transport::has_quorum(members, book, pins).await,
            None => members.iter().all(|(node, role)| *role == Role::Learner || *node == id(self.node.about.node)),
        }
    }

    /// Checks the peer address in a membership change by connecting to it. If a member's address is
    /// being changed, the member must answer at the new address. If a node is being added, nothing
    /// may listen at its address: the node has not been started yet, so a listener is some other
    /// process, perhaps a node of another cluster.
    async fn probe(&self, desired: &Desired, act: &Act<Command>) -> Result<(), Error> {
        let refuse = |why: String| {
            Err(Unavailable::WrongAddress
                .because(format!("{why}; nothing was changed, and `force` (--force) does it all the same")))
        };
        match (desired, act) {
            (Desired::At { node, rpc: Some(rpc), .. }, _) => {
                let (node, Some((book, pins))) = (usize::from(*node), &self.node.deployment.transport) else {
                    return Ok(());
                };
                let answered = transport::answers(node as u64, rpc.clone(), book, pins).await;
                answered.or_else(|why| refuse(format!("node {node} does not answer at {rpc}: {why}")))
            }
            // A proxy may listen there, and etcd's tools cannot force the change.
            (Desired::Add { rpc, .. }, Act::ChangeMembers { .. }) if !self.node.deployment.serving.is_like_etcd => {
                match timeout(PROBE_TIME + self.node.timeouts().round, TcpStream::connect(rpc)).await {
                    Ok(Ok(_)) => {
                        refuse(format!("something listens at {rpc} already, and the new node is not started yet"))
                    }
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// What the change to `desired` means. `done` has its node and the settings, if it was made.
    fn changed(&self, desired: &Desired, before: &Settings, done: Option<(Id, &Settings)>) -> Changed {
        let voters = desired.voters(before);
        let may_fail = |voters| Configuration::of_voters(voters).may_fail();
        let added = done.filter(|_| matches!(desired, Desired::Add { .. }));
        Changed {
            voters,
            may_fail: (may_fail(voters.0), may_fail(voters.1)),
            not_voting_yet: desired.not_voting_yet(done.map_or(before, |(_, settings)| settings)),
            node: done.map(|(node, _)| usize::from(node) as u64),
            command: added.and_then(|(node, settings)| self.command_to_start(node, settings)),
        }
    }

    /// The command that starts a new node. `None` once it has registered its store, and so runs.
    fn command_to_start(&self, node: Id, settings: &Settings) -> Option<String> {
        let registration = settings.registration(node).filter(|registration| registration.store.is_empty())?;
        let (number, rpc, http) = (usize::from(node) as u64, &registration.rpc, &registration.http);
        let cluster = (&*self.node.about.cluster, settings.cluster_id);
        let option = match &self.node.deployment.tls {
            // A configuration file has the options for TLS.
            Some(_) if self.node.deployment.demands_certificates => " --client-cert-auth --config FILE",
            Some(_) => " --config FILE",
            None if is_loopback(rpc) && is_loopback(http) => "",
            None => " --insecure",
        };
        let mut command = join_command(cluster, number, rpc, http, &format!("data/node{number}"));
        // Without the log, the new node cannot tell which host's certificate stands for a member.
        if self.node.deployment.tls.as_ref().is_some_and(|tls| !tls.has_node_name()) {
            for (peer, member) in self.node.members.of(Some(settings)).into_iter().filter(|(peer, _)| *peer != number) {
                command.extend(split(&member.rpc).map(|(host, _)| format!(" --peer-host {peer}={}", word(host))));
            }
        }
        Some(command + option)
    }
}
