//! Adds, removes, promotes, demotes and readdresses members.
//!
//! A caller specifies the desired membership ([`Desired`]), not the steps that lead to it. A
//! request is therefore always safe to repeat, at any node.

use super::cluster::ClusterAdmin;
use super::join_command::{ExistingNodeAddresses, guess_client_address, is_loopback, join_command, shell_quote};
use super::members::{ListedMember, MemberState, member_state, to_node_id};
use super::unfinished::PendingMembershipChange;
use crate::service::auth::AuditRecord;
use crate::service::node::AppliedState;
use crate::service::request::{Context, Error, UnavailableReason};
use futures_util::future::OptionFuture;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::Promotion;
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::addresses::resolve_and_connect;
use paxos_runtime::cluster::desired::cast_operation_command_type;
use paxos_runtime::cluster::desired::{Desired, Step, voters_after_operation};
use paxos_runtime::node::{Common, Consistency, WaitMode};
use paxos_runtime::options::{check_advertised_address, split_host_port};
use paxos_runtime::transport;
use paxos_store::{Command, Mvcc, Required};
use stateright::actor::Id;
use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// The connection timeout when probing whether something already listens at a new node's address.
const ADDRESS_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the result of a [`NewVotersQuorumCheck`] stays valid. If a membership change had to
/// wait longer than this for an earlier change, it checks the quorum again.
const QUORUM_CHECK_AGE_MAX: Duration = Duration::from_secs(2);

/// A node to add.
pub(crate) struct NewMember {
    /// The address at which peers reach the node.
    pub(crate) rpc: String,
    /// The address at which clients reach the node. If `None`, it is derived from `rpc`.
    pub(crate) http: Option<String>,
    /// The role of the node. `None` means voter, or the role of the member that it replaces.
    pub(crate) role: Option<Role>,
    /// The member whose place the new node takes.
    pub(crate) replaces: Option<u64>,
}

/// Options of a membership change.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MembershipChangeOptions {
    /// If true, only reports the effect that the change would have.
    pub(crate) dry_run: bool,
    /// If true, makes the change even if too few voters respond, or an address seems wrong.
    pub(crate) force: bool,
}

/// A count, such as the number of voters, before and after a membership change.
pub(crate) struct CountBeforeAndAfter {
    pub(crate) before: usize,
    pub(crate) after: usize,
}

/// The effect of a membership change on the cluster.
pub(crate) struct MemberChangeReport {
    /// The number of voters.
    pub(crate) voters: CountBeforeAndAfter,
    /// The number of voter failures that the cluster tolerates.
    pub(crate) may_fail: CountBeforeAndAfter,
    /// The other learners that are waiting to be promoted to voters. They are already included in
    /// the number of voters after the change, `voters.after`.
    pub(crate) not_voting_yet: Vec<u64>,
    /// The node that was added, changed or removed. `None` if a dry run stopped before making the
    /// change.
    pub(crate) node: Option<u64>,
    /// The shell command with which the operator starts the added node. `None` if no node was
    /// added, or if the node has already been started.
    pub(crate) command: Option<String>,
    /// Whether the members run the binary `paxos-etcd`. A new member then joins with etcd's flags,
    /// and does not need `command`.
    pub(crate) is_like_etcd: bool,
}

/// A membership change that is authorized, but has not begun.
pub(crate) struct PreparedMembershipChange {
    /// The cluster's members at the time when the change was authorized.
    pub(crate) members: Vec<ListedMember>,
    /// The member's peer URLs as the operator gave them, separated by commas.
    pub(crate) peer_urls: Option<String>,
    desired: Desired,
    options: MembershipChangeOptions,
    /// The slot up to which this node had applied the log when the caller was authorized by a
    /// linearizable read. Later steps use states that are at least this new.
    authorized_at_slot: Slot,
    /// The cluster-wide settings at the time of the authorization.
    common: Common,
    quorum_check: Option<NewVotersQuorumCheck>,
}

/// The result of checking whether a majority responds among the nodes that will be voters after a
/// membership change.
struct NewVotersQuorumCheck {
    members: Vec<(Id, Role)>,
    has_quorum: bool,
    checked_at: Instant,
}

/// Validates `address` and returns its port. The error message begins with the name of the `field`.
fn validate_address(field: &str, address: &str) -> Result<u16, Error> {
    check_advertised_address(address).map_err(|why| Error::invalid_argument(format!("{field}: {why}")))
}

/// Describes a membership change for the audit trail.
fn describe_for_audit(desired: &Desired) -> String {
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

/// A change of the members that has been made.
#[derive(Clone, Copy)]
struct CompletedChange<'a> {
    /// The affected node.
    node: Id,
    /// The settings after the change.
    settings: &'a Settings,
}

impl ClusterAdmin {
    /// Adds a node, unless a member already has its addresses.
    pub(crate) async fn add_member(
        &self,
        context: &Context<'_>,
        new: NewMember,
        options: MembershipChangeOptions,
    ) -> Result<MemberChangeReport, Error> {
        self.execute_change(context, self.prepare_add_member(context, new, options).await?).await
    }

    /// Validates and authorizes the addition of a node. [`ClusterAdmin::execute_change`] then adds
    /// it.
    pub(crate) async fn prepare_add_member(
        &self,
        context: &Context<'_>,
        new: NewMember,
        options: MembershipChangeOptions,
    ) -> Result<PreparedMembershipChange, Error> {
        self.auth.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        if !self.node.deployment.serving.listens_for_peers() {
            return Err(Error::invalid_argument(
                "this member's peer URL is a Unix socket, which no other member can reach. Restart this member with \
                 TCP URLs in --listen-peer-urls and --initial-advertise-peer-urls",
            ));
        }
        validate_address("rpc", &new.rpc)?;
        let has_explicit_http = new.http.is_some();
        let http = new.http.clone().unwrap_or_else(|| self.guess_client_address(&new));
        validate_address("http", &http)?;
        if http == new.rpc {
            return Err(Error::invalid_argument("http: the client address must differ from the peer address"));
        }
        let promotion = match (new.replaces, new.role) {
            (Some(old), _) => Promotion::Replaces(to_node_id(old)),
            (None, Some(Role::Learner)) => Promotion::Never,
            (None, _) => Promotion::Votes,
        };
        let desired = Desired::Add { rpc: new.rpc, http, is_told: has_explicit_http, promotion };
        let prepared = self.prepare_change(context, desired, options).await?;
        let role =
            prepared.desired.role_of_added_member(&self.node.settings_or_initial(prepared.common.settings.clone()));
        if new.role.is_some() && new.role != role {
            return Err(Error::invalid_argument(
                "role: a node that replaces another one gets that node's role. Leave out `role`, and change it afterwards",
            ));
        }
        Ok(prepared)
    }

    /// Guesses the client address of a new node from its peer address, because a caller of etcd's
    /// API cannot specify one.
    ///
    /// The client port gets the same offset from the peer port as on this node. If that gives no
    /// usable port, it is 4000. If another member already has the resulting address, the next free
    /// port is used.
    fn guess_client_address(&self, new: &NewMember) -> String {
        let members = self.node.members.all();
        let guess = guess_client_address(
            &new.rpc,
            members.get(&self.node.about.node).map(|own| ExistingNodeAddresses { rpc: &own.rpc, http: &own.store }),
        );
        let others = members.iter().filter(|(node, other)| Some(**node) != new.replaces && *other.rpc != *new.rpc);
        let taken: Vec<&str> = others.flat_map(|(_, other)| [&*other.rpc, &*other.store]).chain([&*new.rpc]).collect();
        let free = split_host_port(&guess).and_then(|(host, first)| {
            (first..=u16::MAX).map(|port| format!("{host}:{port}")).find(|http| !taken.contains(&http.as_str()))
        });
        free.unwrap_or(guess)
    }

    /// Demotes a member to a learner, or promotes it to a voter once it has caught up.
    pub(crate) async fn set_role(
        &self,
        context: &Context<'_>,
        node: u64,
        role: Role,
        options: MembershipChangeOptions,
    ) -> Result<MemberChangeReport, Error> {
        let desired = match role {
            Role::Voter => Desired::Votes(to_node_id(node)),
            Role::Learner => Desired::Learns(to_node_id(node)),
        };
        self.change_members(context, desired, options).await
    }

    /// Changes a member's peer address (`rpc`) and client address (`http`). An address that is
    /// `None` stays unchanged.
    pub(crate) async fn set_addresses(
        &self,
        context: &Context<'_>,
        node: u64,
        rpc: Option<String>,
        http: Option<String>,
        options: MembershipChangeOptions,
    ) -> Result<MemberChangeReport, Error> {
        self.change_members(context, Desired::At { node: to_node_id(node), rpc, http }, options).await
    }

    pub(crate) async fn remove_member(
        &self,
        context: &Context<'_>,
        node: u64,
        options: MembershipChangeOptions,
    ) -> Result<MemberChangeReport, Error> {
        self.change_members(context, Desired::Gone(to_node_id(node)), options).await
    }

    async fn change_members(
        &self,
        context: &Context<'_>,
        desired: Desired,
        options: MembershipChangeOptions,
    ) -> Result<MemberChangeReport, Error> {
        self.execute_change(context, self.prepare_change(context, desired, options).await?).await
    }

    /// Authorizes a membership change. Also checks that a majority of the nodes that will be voters
    /// after the change responds. That check is slower than the authorization, so the two run
    /// concurrently.
    pub(crate) async fn prepare_change(
        &self,
        context: &Context<'_>,
        desired: Desired,
        options: MembershipChangeOptions,
    ) -> Result<PreparedMembershipChange, Error> {
        self.auth.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        if let Desired::At { rpc, http, .. } = &desired {
            for (field, address) in [("rpc", rpc), ("http", http)] {
                address.as_deref().map(|address| validate_address(field, address)).transpose()?;
            }
        }
        let local_settings = self.node.cluster_settings().borrow().settings.clone();
        let local_settings = self.node.settings_or_initial(local_settings);
        let voters = match desired.next_step(&local_settings, true) {
            Step::Act(act) if !options.force => voters_after_operation(&local_settings, &act),
            _ => None,
        };
        let checking = OptionFuture::from(voters.map(|members| async move {
            let has_quorum = self.is_quorum_reachable(&members).await;
            NewVotersQuorumCheck { members, has_quorum, checked_at: Instant::now() }
        }));
        let authorizing =
            async { Ok::<_, Error>(self.node.state_at_consistency(context, Consistency::Linearizable).await?.applied) };
        let (authorized_at_slot, quorum_check) = tokio::try_join!(authorizing, async { Ok(checking.await) })?;
        let state = self.wait_for_state_and_check_admin(context, authorized_at_slot).await?;
        if let Desired::Votes(node) = desired
            && let MemberState::Learner(_) = member_state(&self.node.settings_or_initial(state.settings.clone()), node)
            && Mvcc::is_node_short_of_memory(&state, usize::from(node) as u64)
        {
            return Err(Error::invalid_argument(
                "the learner has too little memory for the data: raise its memory quota before you promote it",
            ));
        }
        let common = Common::from_state(&state);
        Ok(PreparedMembershipChange {
            members: self.listed_members(&common),
            peer_urls: None,
            desired,
            options,
            authorized_at_slot,
            common,
            quorum_check,
        })
    }

    /// Waits for a state in which all slots below `slot` are applied, and returns it. Fails if the
    /// caller is not an administrator in that state.
    async fn wait_for_state_and_check_admin(&self, context: &Context<'_>, slot: Slot) -> Result<AppliedState, Error> {
        let state = self.node.applied_state(context.latest_deadline(), slot).await?;
        self.auth.authorize_with_permissions(context, &Required::Admin, &state.machine.permissions())?;
        Ok(state)
    }

    /// Executes a prepared change step by step, until the cluster has the desired membership.
    pub(crate) async fn execute_change(
        &self,
        context: &Context<'_>,
        prepared: PreparedMembershipChange,
    ) -> Result<MemberChangeReport, Error> {
        let PreparedMembershipChange {
            peer_urls,
            desired,
            options,
            authorized_at_slot,
            mut common,
            mut quorum_check,
            ..
        } = prepared;
        let before = self.node.settings_or_initial(common.settings.clone());
        let mut unfinished = PendingMembershipChange::new(self.clone(), desired.clone(), peer_urls, options.force);
        // The audit record is created at the first step that changes something.
        let mut audited: Option<AuditRecord> = None;
        let mut has_waited = false;
        loop {
            let settings = common.settings.as_ref().unwrap_or(&before);
            let done = match desired.next_step(settings, common.is_complete) {
                Step::Refused(why) => return Err(unfinished.handle_step_error(Error::invalid_argument(why))),
                Step::Done(node) => Some(node),
                Step::Wait if options.dry_run => return Ok(self.build_member_change_report(&desired, &before, None)),
                Step::Wait => {
                    has_waited = true;
                    tokio::select! {
                        done = self.wait_until_change_is_complete(context, &desired) => done?,
                        Some(node) = self.wait_until_removal_is_safe_to_report(context, &desired, &before, settings) => Some(node),
                    }
                }
                Step::Act(act) => {
                    let act = cast_operation_command_type(act).ok_or_else(|| Error::unexpected_reply(&desired))?;
                    let checked = async {
                        has_waited |=
                            self.check_membership_step(&desired, settings, &act, options, quorum_check.take()).await?;
                        // The caller's permission may have been revoked during the wait.
                        if std::mem::take(&mut has_waited) {
                            self.auth.authorize_by_quorum(context, &Required::Admin).await?;
                        }
                        Ok(())
                    };
                    checked.await.map_err(|error| unfinished.handle_step_error(error))?;
                    if options.dry_run {
                        return Ok(self.build_member_change_report(&desired, &before, None));
                    }
                    audited.get_or_insert_with(|| {
                        self.audit.begin_record(context.caller, "change members", describe_for_audit(&desired))
                    });
                    unfinished.propose_step(context, settings, act).await?;
                    None
                }
            };
            if let Some(node) = done {
                audited.into_iter().for_each(AuditRecord::log_as_done);
                unfinished.finish(node).await;
                return Ok(self.build_member_change_report(
                    &desired,
                    &before,
                    Some(CompletedChange { node, settings }),
                ));
            }
            let state = self.wait_for_state_and_check_admin(context, authorized_at_slot).await;
            common = Common::from_state(&*state.map_err(|error| unfinished.handle_step_error(error))?);
        }
    }

    /// Waits until the latest membership change is complete. Returns this node's ID if the
    /// `desired` change has removed this node.
    async fn wait_until_change_is_complete(
        &self,
        context: &Context<'_>,
        desired: &Desired,
    ) -> Result<Option<Id>, Error> {
        let mut changes = self.node.cluster_settings().clone();
        let mut status = self.node.status().clone();
        let complete = async {
            tokio::select! {
                _ = changes.wait_for(|common| common.is_complete) => {}
                _ = status.wait_for(|status| status.removed) => {}
            }
        };
        if self.node.run_until_extensible_deadline(context, pin!(complete)).await.is_none() {
            return Err(Error::unknown_write_outcome(
                "timed out while waiting for a membership change to complete; repeat the command",
            ));
        }
        // A removed node receives no more log entries, so it cannot learn from the log that its
        // removal is complete. Its peers notify it instead.
        match self.node.is_removed().then(|| to_node_id(self.node.about.node)) {
            Some(own) if *desired != Desired::Gone(own) => Err(Error::unknown_write_outcome(
                "this node was removed during the change; repeat the request at another node",
            )),
            removed => Ok(removed),
        }
    }

    /// Decides whether an incomplete removal may already be reported as done. Waits until shortly
    /// before the caller's deadline. Then returns the removed node if that node can safely be
    /// switched off, because the other connected members form a quorum. `before` and `current` are
    /// the settings before the change and now.
    ///
    /// This exists because removing the leader takes an election, which can outlast the short
    /// timeouts of etcd's tools. The removal completes even after the caller has got its response.
    async fn wait_until_removal_is_safe_to_report(
        &self,
        context: &Context<'_>,
        desired: &Desired,
        before: &Settings,
        current: &Settings,
    ) -> Option<Id> {
        let (&Desired::Gone(node), WaitMode::Sliding(_)) = (desired, context.waiter) else { return None };
        (before.latest().members.contains_key(&node) && !current.latest().members.contains_key(&node)).then_some(())?;
        sleep_until(context.latest_deadline().checked_sub(ADDRESS_PROBE_TIMEOUT + self.node.timeouts().round)?).await;
        let peers = self.node.health_samples().read().peers.into_iter().filter(|peer| peer.link.is_some());
        let others =
            peers.map(|peer| peer.node).chain([self.node.about.node]).map(to_node_id).filter(|other| *other != node);
        before.latest().is_majority(&others.collect()).then_some(node)
    }

    /// Checks `act`, the next step of a membership change. Refuses the step if it sets a wrong
    /// address, or if too few of the resulting voters respond. Returns whether the check had to
    /// contact another host, and so may have taken some time.
    ///
    /// A step that does not change the set of voters needs no quorum check. The linearizable read
    /// that authorized the caller has already shown that a quorum responds.
    async fn check_membership_step(
        &self,
        desired: &Desired,
        settings: &Settings,
        act: &Act<Command>,
        MembershipChangeOptions { dry_run, force }: MembershipChangeOptions,
        quorum_check: Option<NewVotersQuorumCheck>,
    ) -> Result<bool, Error> {
        // A dry run does not connect to the new address.
        let has_probed = !force && !dry_run && self.probe_peer_address(desired, settings, act).await?;
        let Some(voters) = voters_after_operation(settings, act).filter(|_| !force) else { return Ok(has_probed) };
        let is_valid =
            |check: &NewVotersQuorumCheck| check.members == voters && check.checked_at.elapsed() < QUORUM_CHECK_AGE_MAX;
        let earlier_result = quorum_check.filter(is_valid).map(|check| check.has_quorum);
        if earlier_result == Some(true) || earlier_result.is_none() && self.is_quorum_reachable(&voters).await {
            return Ok(has_probed || earlier_result.is_none());
        }
        Err(UnavailableReason::TooFewVoters.into_error(
            "too few of the future voters respond, so the cluster would have no quorum after this change; \
             nothing was changed",
        ))
    }

    /// Returns whether a majority of the voters among `members` responds now.
    pub(super) async fn is_quorum_reachable(&self, members: &[(Id, Role)]) -> bool {
        match &self.node.deployment.transport {
            Some((address_book, peer_disk_ids)) => transport::has_quorum(members, address_book, peer_disk_ids).await,
            None => {
                members.iter().all(|(node, role)| *role == Role::Learner || *node == to_node_id(self.node.about.node))
            }
        }
    }

    /// Checks the peer address in a membership change by connecting to it. If a member's address is
    /// being changed, the member must answer at the new address. If a node is being added, nothing
    /// may listen at its address: the node has not been started yet, so a listener is some other
    /// process, perhaps a node of another cluster. Returns whether there was an address to check.
    async fn probe_peer_address(
        &self,
        desired: &Desired,
        settings: &Settings,
        act: &Act<Command>,
    ) -> Result<bool, Error> {
        let refuse = |why: String| {
            Err(UnavailableReason::WrongAddress
                .into_error(format!("{why}; nothing was changed, and `force` (--force) skips this check")))
        };
        match (desired, act) {
            (Desired::At { node, rpc: Some(rpc), .. }, _) => {
                let (node, Some((address_book, peer_disk_ids))) = (usize::from(*node), &self.node.deployment.transport)
                else {
                    return Ok(false);
                };
                let answered = transport::answers(node as u64, rpc.clone(), address_book, peer_disk_ids).await;
                answered.map(|()| true).or_else(|why| refuse(format!("node {node} does not answer at {rpc}: {why}")))
            }
            // The binary `paxos-etcd` skips this check. A proxy may legitimately listen at the new
            // member's address, and etcd's tools have no option to override a refusal.
            (Desired::Add { rpc, .. }, Act::ChangeMembers { members, .. })
                if !self.node.deployment.serving.is_like_etcd && members.len() > settings.latest().members.len() =>
            {
                match timeout(ADDRESS_PROBE_TIMEOUT + self.node.timeouts().round, resolve_and_connect(rpc, None)).await
                {
                    Ok(Ok(_)) => refuse(format!(
                        "something listens at {rpc} already, although the new node has not been started yet"
                    )),
                    _ => Ok(true),
                }
            }
            _ => Ok(false),
        }
    }

    /// Builds the report of how the `desired` change affects the cluster. `done` is `None` if the
    /// change was not made.
    fn build_member_change_report(
        &self,
        desired: &Desired,
        before: &Settings,
        done: Option<CompletedChange<'_>>,
    ) -> MemberChangeReport {
        let (voters_before, voters_after) = desired.voters(before);
        let may_fail = |voters| Configuration::of_voters(voters).may_fail();
        let added = done.filter(|_| matches!(desired, Desired::Add { .. }));
        MemberChangeReport {
            voters: CountBeforeAndAfter { before: voters_before, after: voters_after },
            may_fail: CountBeforeAndAfter { before: may_fail(voters_before), after: may_fail(voters_after) },
            not_voting_yet: desired.not_voting_yet(done.map_or(before, |done| done.settings)),
            node: done.map(|done| usize::from(done.node) as u64),
            command: added.and_then(|done| self.start_command_for_new_node(done.node, done.settings)),
            is_like_etcd: self.node.deployment.serving.is_like_etcd,
        }
    }

    /// Returns the command that starts a new node, or `None` if the node has already run and
    /// registered its disk ID.
    fn start_command_for_new_node(&self, node: Id, settings: &Settings) -> Option<String> {
        let registration = settings.registration(node).filter(|registration| registration.store.is_empty())?;
        let number = usize::from(node) as u64;
        let rpc = &registration.rpc;
        let http = &registration.http;
        let cluster = (&*self.node.about.cluster, settings.cluster_id);
        let serving = &self.node.deployment.serving;
        let option = match &self.node.deployment.tls {
            // The TLS options can only be given in a configuration file.
            Some(_) if self.node.deployment.demands_certificates => " --client-cert-auth --config FILE",
            Some(_) if serving.is_insecure && !serving.is_like_etcd => " --insecure --config FILE",
            Some(_) => " --config FILE",
            None if is_loopback(rpc) && is_loopback(http) => "",
            None => " --insecure",
        };
        let mut command = join_command(cluster, number, rpc, http, &format!("data/node{number}"));
        // The new node checks its peers' certificates against their host names. It has no log yet
        // from which to learn these names, so pass them on the command line.
        if self.node.deployment.tls.as_ref().is_some_and(|tls| !tls.certificate_has_node_name()) {
            for (peer, member) in self.node.members.of(Some(settings)).into_iter().filter(|(peer, _)| *peer != number) {
                command.extend(
                    split_host_port(&member.rpc).map(|(host, _)| format!(" --peer-host {peer}={}", shell_quote(host))),
                );
            }
        }
        Some(command + option)
    }
}
