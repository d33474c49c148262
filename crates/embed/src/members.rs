//! Adds, replaces and removes members, and moves the leader. [`Desired`] plans the steps of each
//! change, as it does for the standalone server.

use crate::Hosted;
use crate::{Error, Handle, Ticket};
use paxos_consensus::replica::message::Request;
use paxos_consensus::replica::registration::Promotion;
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::cluster::desired::{Desired, Step, cast_operation_command_type, voters_after_operation};
use paxos_runtime::cluster::leadership::{Transfer, TransferError};
use paxos_runtime::node::Common;
use paxos_runtime::options::{check_advertised_address, split_host_port};
use paxos_runtime::transport::has_quorum;
use stateright::actor::Id;
use std::sync::Arc;
use tokio::time::{Instant, timeout};

/// The timeout of a membership change, as a multiple of the request timeout. A change takes several
/// writes, and may need an election.
const MEMBERSHIP_CHANGE_TIMEOUT_FACTOR: u32 = 4;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The member's number, which is never reused.
    pub number: u64,
    /// The address at which the other members reach it.
    pub address: String,
    /// Whether the member votes. False until a new member has caught up.
    pub is_voter: bool,
    /// Whether the member is a learner that does not become a voter by itself.
    pub stays_learner: bool,
}

fn node_id(number: u64) -> Id {
    Id::from(usize::try_from(number).unwrap_or(usize::MAX))
}

/// Until a promotion is complete, the cluster needs a majority of the earlier voters. So the new
/// voter counts only afterwards, when a program may rely on it and stop another.
fn votes(settings: &Settings, is_complete: bool, node: Id) -> bool {
    let (effective_from, latest) = settings.configurations.latest();
    latest.is_voter(node)
        && (is_complete || settings.configurations.at(effective_from.saturating_sub(1)).is_voter(node))
}

/// Each membership change specifies the desired result, so it is safe to repeat after any error, on
/// any member.
impl<M: Hosted> Handle<M> {
    /// Returns the members according to this node's applied state, which may be stale.
    pub fn members(&self) -> Vec<Member> {
        let Common { settings, is_complete } = self.node.common().borrow().clone();
        let is_voter = |number| settings.as_ref().is_none_or(|settings| votes(settings, is_complete, node_id(number)));
        let members = self.members.of(settings.as_deref()).into_iter();
        let is_promoted = |number| {
            let registration = settings.as_ref().and_then(|settings| settings.registration(node_id(number)));
            registration.is_some_and(|registration| registration.promotion != Promotion::Never)
        };
        let members = members.map(|(number, member)| {
            let is_voter = is_voter(number);
            Member { number, address: member.rpc, is_voter, stays_learner: !is_voter && !is_promoted(number) }
        });
        members.collect()
    }

    /// Adds a member at `address`, which is `host:port`. Start the member with
    /// [`Node::join`](crate::Node::join). It votes only once it has caught up, so a wrong address
    /// does not reduce availability.
    pub async fn add(&self, address: &str) -> Result<Ticket, Error> {
        self.add_member(address, Promotion::Votes).await
    }

    /// Like [`Handle::add`], but the member stays a learner: it has the whole state, and serves
    /// reads and writes, but neither votes nor leads.
    pub async fn add_learner(&self, address: &str) -> Result<Ticket, Error> {
        self.add_member(address, Promotion::Never).await
    }

    /// Makes the learner `number` a voter, as soon as it has caught up. This call does not wait for
    /// that: [`Handle::members`] shows it.
    pub async fn promote(&self, number: u64) -> Result<(), Error> {
        self.change_members(&Desired::Votes(node_id(number))).await.map(drop)
    }

    /// Makes member `number` a learner. Fails if too few of the remaining voters respond to form a
    /// quorum.
    pub async fn demote(&self, number: u64) -> Result<(), Error> {
        self.change_members(&Desired::Learns(node_id(number))).await.map(drop)
    }

    /// Hands the leadership over to the voter `to`, or to the nearest one if that is `None`.
    /// Returns the new leader. Call this at the leader: at another member it fails, and names the
    /// leader, unless `to` leads already.
    pub async fn move_leader(&self, to: Option<u64>) -> Result<u64, Error> {
        // A barrier confirms who leads, and shows the latest members.
        self.barrier().await?;
        let leader = self.status().borrow().leader.map(|leader| usize::from(leader) as u64);
        let is_successor =
            |it: &Member| it.is_voter && it.number != self.number() && to.is_none_or(|to| to == it.number);
        let why = match (leader, to) {
            (Some(leader), Some(to)) if leader == to => return Ok(to),
            (None, _) => "there is no leader now".into(),
            (Some(leader), _) if leader != self.number() => format!("node {leader} leads: call `move_leader` there"),
            _ if self.members().iter().any(is_successor) => return self.home.run(self.transfer_leadership(to)).await,
            (_, Some(to)) => format!("node {to} is not a voter"),
            (_, None) => "this node is the only voter".into(),
        };
        Err(Error::NotDone(why))
    }

    async fn transfer_leadership(&self, to: Option<u64>) -> Result<u64, Error> {
        let timeouts = self.node.timeouts();
        let deadline = Instant::now() + self.timeout.for_admin_change(timeouts);
        let transfer = Transfer { from: self.number(), to, deadline, round: timeouts.round };
        transfer.run(self.status(), |to| self.node.hand_over(to)).await.map_err(|error| match error {
            TransferError::OtherLeader(why) => Error::NotDone(why),
            TransferError::TimedOut(why) => Error::Unknown(why),
        })
    }

    /// Adds a member like [`Handle::add`], to replace member `number`, which may have lost its
    /// disk. The new member inherits its role. A voter is removed once the new member votes, and a
    /// learner at once. If the old member is down, the new member may use the old member's address.
    pub async fn replace(&self, number: u64, address: &str) -> Result<Ticket, Error> {
        self.add_member(address, Promotion::Replaces(node_id(number))).await
    }

    /// Removes member `number`. Fails if too few of the remaining members respond to form a quorum.
    /// If the removed node is running, it stops.
    pub async fn remove(&self, number: u64) -> Result<(), Error> {
        match self.change_members(&Desired::Gone(node_id(number))).await {
            // A node that removes itself may never receive the confirmation, because it gets no
            // further entries.
            Err(_) if number == self.number() && self.node.is_removed() => Ok(()),
            result => result.map(drop),
        }
    }

    async fn add_member(&self, address: &str, promotion: Promotion) -> Result<Ticket, Error> {
        check_advertised_address(address).map_err(Error::NotDone)?;
        if self.members().iter().any(|member| split_host_port(&member.address).is_some_and(|(_, port)| port == 0)) {
            return Err(Error::NotDone(
                "cannot add a member, because the new member could not connect to this node's configured port 0: \
                 restart this node with a fixed port first"
                    .into(),
            ));
        }
        self.refuse_accidental_promotion(address, promotion).await?;
        let (node, settings) = self
            .change_members(&Desired::Add { rpc: address.into(), http: String::new(), is_told: false, promotion })
            .await?;
        let is_initial = settings.registration(node).is_some_and(|known| known.promotion == Promotion::Never);
        if is_initial && promotion == Promotion::Votes {
            let number = usize::from(node);
            return Err(Error::NotDone(format!(
                "cannot add a member, because node {number} has this address. If that node has lost its disk, call \
                 `Handle::replace`"
            )));
        }
        let host = |(number, member): (u64, paxos_runtime::cluster::Member)| {
            Some((number, split_host_port(&member.rpc)?.0.to_owned()))
        };
        Ok(Ticket {
            cluster: self.book.me.cluster.clone(),
            machine: M::NAME.into(),
            cluster_id: settings.cluster_id,
            number: usize::from(node) as u64,
            address: address.into(),
            hosts: self.members.of(Some(&settings)).into_iter().filter_map(host).collect(),
        })
    }

    /// Fails if adding a member would give a vote to one that stays a learner.
    async fn refuse_accidental_promotion(&self, address: &str, promotion: Promotion) -> Result<(), Error> {
        self.barrier().await?;
        let members = self.members();
        let gives_vote = match promotion {
            Promotion::Never => false,
            Promotion::Votes => true,
            Promotion::Replaces(old) => members.iter().any(|it| node_id(it.number) == old && !it.stays_learner),
        };
        let learner = members.into_iter().find(|it| gives_vote && it.stays_learner && it.address == address);
        learner.map_or(Ok(()), |Member { number, .. }| {
            Err(Error::NotDone(format!(
                "node {number} stays a learner. To make it a voter, call `Handle::promote`. To replace it, call \
                 `Handle::replace` with its number"
            )))
        })
    }

    /// Carries out the change `desired`. Returns the affected member, and the settings that include
    /// the change.
    async fn change_members(&self, desired: &Desired) -> Result<(Id, Arc<Settings>), Error> {
        // Catch up with a linearizable read first. Otherwise this node's outdated view of the
        // membership could suggest that the change is already complete.
        self.barrier().await?;
        let time_max = MEMBERSHIP_CHANGE_TIMEOUT_FACTOR * self.timeout.for_admin_change(self.node.timeouts());
        let mut has_begun = false;
        let result = timeout(time_max, self.home.run(self.run_membership_change_steps(desired, &mut has_begun))).await;
        let result =
            result.unwrap_or_else(|_| Err("the membership change did not complete in time: repeat the call".into()));
        result.map_err(if has_begun { Error::Unknown } else { Error::NotDone })
    }

    async fn run_membership_change_steps(
        &self,
        desired: &Desired,
        has_begun: &mut bool,
    ) -> Result<(Id, Arc<Settings>), String> {
        let mut changes = self.node.common();
        loop {
            let Common { settings, is_complete } = changes.borrow_and_update().clone();
            let settings = settings.ok_or(
                "changing members requires feature level 1, which the cluster has not reached yet: start all nodes, \
                 and try again",
            )?;
            match desired.step(&settings, is_complete, |node| format!("Handle::remove({node})")) {
                Step::Done(node) => return Ok((node, settings)),
                Step::Refused(why) => return Err(why),
                Step::Wait => changes.changed().await.map_err(|_| self.node_ended_message())?,
                Step::Act(act) => {
                    if let Some(voters) = voters_after_operation(&settings, &act)
                        && !has_quorum(&voters, &self.book, &self.peer_disk_ids).await
                    {
                        return Err(
                            "too few of the future voters respond, so the cluster would have no quorum after this change"
                                .into(),
                        );
                    }
                    *has_begun = true;
                    // The write takes effect only if the cluster's settings have not changed in the
                    // meantime, so it is safe to repeat.
                    let request = Request::Write {
                        session: None,
                        act: cast_operation_command_type(act)
                            .expect("a membership step should convert, because it contains no state machine command"),
                    };
                    self.submit_with_retries(request, |_| true)
                        .await
                        .map_err(|(Error::NotDone(why) | Error::Unknown(why))| why)?;
                    if !changes.has_changed().unwrap_or(true) {
                        return Err("the cluster has refused the membership change: the cluster may already have the \
                             maximum number of members"
                            .into());
                    }
                }
            }
        }
    }
}
