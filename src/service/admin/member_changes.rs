//! Changes the members.
//!
//! A caller names the membership that should result, not the steps to get there ([`Desired`]). So
//! it is always safe to repeat a request, at any node.

use super::cluster::Cluster;
use super::join_command::{is_loopback, join_command, usual_http, word};
use super::members::{ListedMember, Standing, id, standing};
use super::unfinished::Unfinished;
use crate::service::auth::Audited;
use crate::service::level::require_settings;
use crate::service::node::{State, of_replica};
use crate::service::request::{Context, Error, Unavailable};
use futures_util::future::OptionFuture;
use paxos_model::mvcc::{Command, Mvcc, Required};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::{Configuration, Role};
use paxos_model::replica::message::Act;
use paxos_model::replica::registration::Promotion;
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::desired::{Desired, Step, new_voters};
use paxos_runtime::node::{Common, Consistency, Waiter};
use paxos_runtime::options::{check_advertised, split};
use paxos_runtime::transport;
use stateright::actor::Id;
use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

/// How long the address of a new node may take to show that somebody listens there.
const PROBE_TIME: Duration = Duration::from_millis(500);
/// How long the answers of the voters count, while an earlier change completes.
const ANSWERS_AGE_MAX: Duration = Duration::from_secs(2);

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
    /// Whether the members run `paxos-etcd`, which needs no such command to join.
    pub(crate) is_like_etcd: bool,
}

/// A change whose caller a quorum has authorized. Nothing is changed yet.
pub(crate) struct Prepared {
    /// The members at that moment.
    pub(crate) members: Vec<ListedMember>,
    /// The URLs by which the operator has named the member, separated by commas.
    pub(crate) peer_urls: Option<String>,
    desired: Desired,
    how: How,
    confirmed: Slot,
    common: Common,
    asked: Option<Asked>,
}

/// Voters that were asked, whether most of them answered, and when.
type Asked = (Vec<(Id, Role)>, bool, Instant);

/// The port of a valid `address`. An error names the `field`.
fn port_of(field: &str, address: &str) -> Result<u16, Error> {
    check_advertised(address).map_err(|why| Error::invalid(format!("{field}: {why}")))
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
    /// Adds a node, unless there is one at its addresses.
    pub(crate) async fn add_member(&self, context: &Context<'_>, new: NewMember, how: How) -> Result<Changed, Error> {
        self.carry_out(context, self.prepare_to_add(context, new, how).await?).await
    }

    pub(crate) async fn prepare_to_add(
        &self,
        context: &Context<'_>,
        new: NewMember,
        how: How,
    ) -> Result<Prepared, Error> {
        self.gate.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        if !self.node.deployment.serving.listens_for_peers() {
            return Err(Error::invalid(
                "this member's peer URL is a Unix socket, which no other member can reach. Restart it with TCP URLs in \
                 --listen-peer-urls and --initial-advertise-peer-urls",
            ));
        }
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
        self.prepare(context, Desired::Add { rpc: new.rpc, http, is_told, promotion }, how).await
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
        self.change_members(context, Desired::At { node: id(node), rpc, http }, how).await
    }

    pub(crate) async fn remove_member(&self, context: &Context<'_>, node: u64, how: How) -> Result<Changed, Error> {
        self.change_members(context, Desired::Gone(id(node)), how).await
    }

    async fn change_members(&self, context: &Context<'_>, desired: Desired, how: How) -> Result<Changed, Error> {
        self.carry_out(context, self.prepare(context, desired, how).await?).await
    }

    /// Authorizes a change. Meanwhile it asks the voters that would be left, which takes longer.
    pub(crate) async fn prepare(&self, context: &Context<'_>, desired: Desired, how: How) -> Result<Prepared, Error> {
        self.gate.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        if let Desired::At { rpc, http, .. } = &desired {
            for (field, address) in [("rpc", rpc), ("http", http)] {
                address.as_deref().map(|address| port_of(field, address)).transpose()?;
            }
        }
        let local = self.node.common().borrow().settings.clone();
        let local = self.gate.membership(local);
        let voters = match desired.next_step(&local, true) {
            Step::Act(act) if !how.force => new_voters(&local, &act),
            _ => None,
        };
        let asking = OptionFuture::from(
            voters.map(|it| async move { (it.clone(), self.has_quorum(&it).await, Instant::now()) }),
        );
        let authorizing =
            async { Ok::<_, Error>(self.node.confirmed_state(context, Consistency::Linearizable).await?.applied) };
        let (confirmed, asked) = tokio::try_join!(authorizing, async { Ok(asking.await) })?;
        let state = self.state_for_administrator(context, confirmed).await?;
        if let Desired::Votes(node) = desired
            && let Standing::Learner(_) = standing(&self.gate.membership(state.settings.clone()), node)
            && Mvcc::has_outgrown(&state, usize::from(node) as u64)
        {
            return Err(Error::invalid("the learner has too little memory for the data: give it more first"));
        }
        let common = Common::of(&state);
        Ok(Prepared { members: self.listed_members(&common), peer_urls: None, desired, how, confirmed, common, asked })
    }

    async fn state_for_administrator(&self, context: &Context<'_>, slot: Slot) -> Result<State, Error> {
        let state = self.node.applied_state(context.limit(), slot).await?;
        self.auth.authorize_against(context, &Required::Admin, &state.machine.permissions())?;
        Ok(state)
    }

    /// Takes the steps that lead to the desired membership.
    pub(crate) async fn carry_out(&self, context: &Context<'_>, prepared: Prepared) -> Result<Changed, Error> {
        let Prepared { peer_urls, desired, how, confirmed, mut common, mut asked, .. } = prepared;
        // An upgrade needs every node, so it is no remedy for a lost disk.
        let what = "if a node has lost its disk, start it on a new directory, and run the `node replace` \
                    commands that it prints. If all nodes serve, members can be changed";
        let before = require_settings(common.settings.clone(), what)?;
        let mut unfinished = Unfinished::new(self.clone(), desired.clone(), peer_urls, how.force);
        // It begins with the first step that changes something.
        let mut audited: Option<Audited> = None;
        let mut has_waited = false;
        loop {
            let settings = common.settings.as_ref().unwrap_or(&before);
            let done = match desired.next_step(settings, common.is_complete) {
                Step::Refused(why) => return Err(unfinished.stopped_by(Error::invalid(why))),
                Step::Done(node) => Some(node),
                Step::Wait if how.dry_run => return Ok(self.changed(&desired, &before, None)),
                Step::Wait => {
                    has_waited = true;
                    tokio::select! {
                        done = self.until_complete(context, &desired) => done?,
                        Some(node) = self.as_good_as_gone(context, &desired, (&before, settings)) => Some(node),
                    }
                }
                Step::Act(act) => {
                    let act = of_replica(act).ok_or_else(|| Error::unexpected(&desired))?;
                    let checked = async {
                        has_waited |= self.check_step(&desired, (settings, &act), how, asked.take()).await?;
                        // The caller may have been removed meanwhile.
                        if std::mem::take(&mut has_waited) {
                            self.auth.authorize_by_quorum(context, &Required::Admin).await?;
                        }
                        Ok(())
                    };
                    checked.await.map_err(|error| unfinished.stopped_by(error))?;
                    if how.dry_run {
                        return Ok(self.changed(&desired, &before, None));
                    }
                    audited
                        .get_or_insert_with(|| self.audit.begin(context.caller, "change members", in_words(&desired)));
                    unfinished.perform(context, settings, act).await?;
                    None
                }
            };
            if let Some(node) = done {
                audited.into_iter().for_each(Audited::done);
                unfinished.finish(node).await;
                return Ok(self.changed(&desired, &before, Some((node, settings))));
            }
            let state = self.state_for_administrator(context, confirmed).await;
            common = Common::of(&*state.map_err(|error| unfinished.stopped_by(error))?);
        }
    }

    /// Waits until the latest change is complete. Returns this node if it was removed as `desired`.
    async fn until_complete(&self, context: &Context<'_>, desired: &Desired) -> Result<Option<Id>, Error> {
        let mut changes = self.node.common().clone();
        let mut status = self.node.status().clone();
        let complete = async {
            tokio::select! {
                _ = changes.wait_for(|common| common.is_complete) => {}
                _ = status.wait_for(|status| status.removed) => {}
            }
        };
        if self.node.while_advancing(context, pin!(complete)).await.is_none() {
            return Err(Error::write_unknown("a change of the members is not complete; give the command again"));
        }
        // Its peers tell a node that its removal is complete, and send it no more entries.
        match Some(id(self.node.about.node)).filter(|_| self.node.is_removed()) {
            Some(own) if *desired != Desired::Gone(own) => {
                Err(Error::write_unknown("this node was removed meanwhile; ask another one"))
            }
            removed => Ok(removed),
        }
    }

    /// A removal completes by itself, but that of a leader takes an election, and etcd's tools
    /// allow little time. Just before their deadline, returns the node if it may be switched off
    /// already.
    async fn as_good_as_gone(
        &self,
        context: &Context<'_>,
        desired: &Desired,
        (before, now): (&Settings, &Settings),
    ) -> Option<Id> {
        let (&Desired::Gone(node), Waiter::Sliding(_)) = (desired, context.waiter) else { return None };
        (before.latest().members.contains_key(&node) && !now.latest().members.contains_key(&node)).then_some(())?;
        sleep_until(context.limit().checked_sub(PROBE_TIME + self.node.timeouts().round)?).await;
        let peers = self.node.vitals().read().peers.into_iter().filter(|peer| peer.link.is_some());
        let others = peers.map(|peer| peer.node).chain([self.node.about.node]).map(id).filter(|other| *other != node);
        before.latest().is_quorum(&others.collect()).then_some(node)
    }

    /// Refuses a step to a wrong address, or to voters that do not answer. Returns whether it had
    /// to ask another host. If the voters stay, the read barrier has shown that they answer.
    async fn check_step(
        &self,
        desired: &Desired,
        (settings, act): (&Settings, &Act<Command>),
        How { dry_run, force }: How,
        asked: Option<Asked>,
    ) -> Result<bool, Error> {
        // A dry run connects to no new address.
        let has_probed = !force && !dry_run && self.probe(desired, act).await?;
        let Some(voters) = new_voters(settings, act).filter(|_| !force) else { return Ok(has_probed) };
        let known = asked.filter(|(asked, _, at)| *asked == voters && at.elapsed() < ANSWERS_AGE_MAX).map(|it| it.1);
        if known == Some(true) || known.is_none() && self.has_quorum(&voters).await {
            return Ok(has_probed || known.is_none());
        }
        Err(Unavailable::TooFewVoters.because(
            "too few of the nodes that would vote answer, so the cluster could not decide anything; \
             nothing was changed",
        ))
    }

    /// Whether most voters among `members` answer now.
    pub(super) async fn has_quorum(&self, members: &[(Id, Role)]) -> bool {
        match &self.node.deployment.transport {
            Some((book, pins)) => transport::has_quorum(members, book, pins).await,
            None => members.iter().all(|(node, role)| *role == Role::Learner || *node == id(self.node.about.node)),
        }
    }

    /// Checks the peer address in a membership change by connecting to it. If a member's address is
    /// being changed, the member must answer at the new address. If a node is being added, nothing
    /// may listen at its address: the node has not been started yet, so a listener is some other
    /// process, perhaps a node of another cluster. Returns whether there was an address to check.
    async fn probe(&self, desired: &Desired, act: &Act<Command>) -> Result<bool, Error> {
        let refuse = |why: String| {
            Err(Unavailable::WrongAddress
                .because(format!("{why}; nothing was changed, and `force` (--force) does it all the same")))
        };
        match (desired, act) {
            (Desired::At { node, rpc: Some(rpc), .. }, _) => {
                let (node, Some((book, pins))) = (usize::from(*node), &self.node.deployment.transport) else {
                    return Ok(false);
                };
                let answered = transport::answers(node as u64, rpc.clone(), book, pins).await;
                answered.map(|()| true).or_else(|why| refuse(format!("node {node} does not answer at {rpc}: {why}")))
            }
            // A proxy may listen there, and etcd's tools cannot force the change.
            (Desired::Add { rpc, .. }, Act::ChangeMembers { .. }) if !self.node.deployment.serving.is_like_etcd => {
                match timeout(PROBE_TIME + self.node.timeouts().round, TcpStream::connect(rpc)).await {
                    Ok(Ok(_)) => {
                        refuse(format!("something listens at {rpc} already, and the new node is not started yet"))
                    }
                    _ => Ok(true),
                }
            }
            _ => Ok(false),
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
            is_like_etcd: self.node.deployment.serving.is_like_etcd,
        }
    }

    /// The command that starts a new node. `None` once it has registered its store, and so runs.
    fn command_to_start(&self, node: Id, settings: &Settings) -> Option<String> {
        let registration = settings.registration(node).filter(|registration| registration.store.is_empty())?;
        let number = usize::from(node) as u64;
        let rpc = &registration.rpc;
        let http = &registration.http;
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
