//! The operator of a run: it turns on users and changes the members, while
//! faults go on. It repeats each call until that succeeds.

use super::clients::Client;
use super::cluster::{Arguments, Cluster, Member};
use super::health::{self, Speed};
use super::plan::{Change, Fault, FaultKind, Moment, Target};
use super::rules;
use super::{faults, journal, system};
use crate::workload::grpc::Failure;
use crate::workload::http::{Attempt, HttpRequest, Sender};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::{Message, message};
use futures_util::future::join_all;
use paxos_store::NEWEST_LEVEL;
use serde_json::json;
use std::fs;
use std::time::Duration;
use tokio::time::sleep;

const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a learner that has caught up may stay without a vote, once the cluster has settled.
const PROMOTION_TIME_MAX: Duration = Duration::from_secs(20);
/// A learner that lacks at most this many slots has caught up.
const CAUGHT_UP_SLOTS: u64 = 100;
/// etcd's ID of a member is its node number plus this.
const MEMBER_ID_BASE: i64 = 0x1000;

pub(super) struct Operator {
    pub(super) client: Client,
}

impl Operator {
    fn cluster(&self) -> &'static Cluster {
        self.client.cluster
    }

    /// Calls `method` at any member until it succeeds, or fails with a message that has `or_says`:
    /// then an earlier attempt has succeeded.
    pub(super) async fn call_until_done(&mut self, method: &str, request: Message, or_says: &str) -> Option<Message> {
        let path = format!("/etcdserverpb.{method}");
        loop {
            let member = self.client.any_member();
            self.cluster().record_disturbance();
            match self.client.call(member, &path, request.clone(), CALL_TIMEOUT).await {
                Ok(response) => return Some(response),
                Err(failure) if failure.says(or_says) => return None,
                Err(failure) => self.pause_after(method, member, &failure).await,
            }
        }
    }

    async fn pause_after(&self, method: &str, member: &Member, failure: &Failure) {
        if *failure != Failure::NotSent {
            journal::note(format_args!("operator: {method} at m{} fails: {failure:?}", member.index));
        }
        sleep(RETRY_PAUSE).await;
    }

    /// Turns on authentication as `etcdctl` does, and returns a token of root.
    pub(super) async fn enable_users(&mut self) -> String {
        let root = || message().with(1, "root");
        self.call_until_done("Auth/UserAdd", root().with(2, "secret"), "already exists").await;
        self.call_until_done("Auth/RoleAdd", root(), "already exists").await;
        self.call_until_done("Auth/UserGrantRole", root().with(2, "root"), "never").await;
        self.call_until_done("Auth/AuthEnable", message(), "user name is empty").await;
        self.log_in().await
    }

    /// Returns a new token of root.
    pub(super) async fn log_in(&mut self) -> String {
        self.client.sender = Sender::default();
        let login =
            self.call_until_done("Auth/Authenticate", message().with(1, "root").with(2, "secret"), "never").await;
        login.expect("the call was repeated until it succeeded").text(2)
    }

    /// Waits until the cluster has raised itself to the newest feature level.
    pub(super) async fn await_raise(&mut self) {
        while self.cluster().level() < NEWEST_LEVEL {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Carries out the plan's changes one after the other, spread over the time of the faults.
    pub(super) async fn run(mut self) {
        let plan = &self.cluster().plan;
        let pause_ms_max = plan.duration.as_millis() as u64 / (plan.features.changes.len() as u64 + 1) * 3 / 2;
        self.await_raise().await;
        for change in &plan.features.changes {
            self.client.pause(0..pause_ms_max).await;
            self.make(*change).await;
        }
    }

    async fn make(&mut self, change: Change) {
        let cluster = self.cluster();
        let voters = cluster.voters().len();
        let member = self.client.any_member();
        match change {
            Change::AddVoter if voters < 6 => self.add(false).await,
            Change::AddLearner if voters < 6 => self.add(true).await,
            Change::Remove if voters > 1 => self.remove(member).await,
            Change::RemoveAndReturn if voters > 2 => self.remove_and_return(member).await,
            Change::LoseDisk if voters > 2 => {
                self.wipe(member).await;
                self.remove(member).await;
                self.add(false).await;
            }
            Change::MoveLeader => {
                let leader = cluster.leader().unwrap_or(member);
                let request = message().with_number(1, member_id(member));
                journal::note(format_args!("operator: moves the leadership to m{}", member.index));
                cluster.record_disturbance();
                let _ = self.client.call(leader, "/etcdserverpb.Maintenance/MoveLeader", request, CALL_TIMEOUT).await;
            }
            Change::ChangeSetting => {
                let body = json!({"snapshot_every": *self.client.random.pick(&[20, 100, 1000])}).to_string();
                journal::note(format_args!("operator: sets {body}"));
                self.client.send(member, HttpRequest::new("PUT", "/config", &body), CALL_TIMEOUT).await;
            }
            _ => return,
        }
        cluster.record_disturbance();
        journal::count(&format!("changes: {change:?}"));
    }

    /// Adds a member on an unused machine, starts it, and waits until it votes.
    async fn add(&mut self, as_learner: bool) {
        let cluster = self.cluster();
        let is_unused = |member: &&Member| member.state().id.is_none() && !member.is_current();
        let new = cluster.members.iter().find(is_unused).expect("there are enough machines");
        journal::note(format_args!("operator: adds m{}", new.index));
        let url = format!("http://{}", new.peer_address());
        let request = message().with(1, &url).with_number(2, as_learner.into());
        self.call_until_done("Cluster/MemberAdd", request, "already exists").await;
        let list = self.call_until_done("Cluster/MemberList", message().with_number(1, 1), "never").await;
        let Some(entry) = list.unwrap_or_default().all(2).into_iter().find(|entry| entry.text(3) == url) else {
            return journal::violate(rules::ADMINISTRATION, format_args!("m{} is added, but not listed", new.index));
        };
        let number = (entry.number(1) - MEMBER_ID_BASE) as u64;
        let cluster_id = cluster.settings().map_or(0, |settings| settings.cluster_id);
        let peers = cluster.current_members().map(|member| member.index).collect();
        self.client.pause(0..2000).await;
        new.state().id = Some((number as usize).into());
        new.set_arguments(Some(Arguments::Joining { number, cluster_id, peers }));
        self.client.load.change_targets(|targets| targets.push(new.index));
        if self.client.random.percent(60) {
            self.disturb_join(new).await;
        }
        if as_learner {
            self.client.pause(0..3000).await;
        }
        if !self.wait_for_vote(new, as_learner).await {
            self.remove(new).await;
        }
    }

    /// Injects a fault into the few moments in which `new` catches up and gets its vote.
    async fn disturb_join(&mut self, new: &Member) {
        let cluster = self.cluster();
        // Half of these faults wait until the log has recorded the new member's disk.
        let is_registered =
            || cluster.settings().zip(new.state().id).is_some_and(|(all, id)| all.registration(id).is_some());
        let end = system::elapsed() + Duration::from_secs(*self.client.random.pick(&[0, 2]));
        while !is_registered() && system::elapsed() < end {
            sleep(Duration::from_millis(1)).await;
        }
        let mut fault = self.draw_fault(&[Target::Leader, Target::Leader, Target::Machine(new.index)]);
        if is_registered() {
            // Only a fault within about one delay leaves the promotion to the next leader.
            fault.at /= 20;
        }
        faults::inject(cluster, &fault).await;
    }

    /// Draws a fault that begins within the step that the operator is about to take.
    fn draw_fault(&mut self, targets: &[Target]) -> Fault {
        let random = &mut self.client.random;
        let at_ms_max = *random.pick(&[5, 50, 500]);
        let cut = FaultKind::ISOLATION;
        Fault::new(
            Duration::from_millis(random.below(at_ms_max)),
            Duration::from_millis(random.below(10_000)),
            *random.pick(&[cut, FaultKind::Pause, FaultKind::DiskHangs, FaultKind::Crash(Moment::Now)]),
            *random.pick(targets),
        )
    }

    /// Returns false if the member does not get its vote in time.
    async fn wait_for_vote(&mut self, new: &Member, mut must_promote: bool) -> bool {
        let cluster = self.cluster();
        let mut waiting_since = system::elapsed();
        while !new.state().id.is_some_and(|id| cluster.voters().contains(&id)) {
            if must_promote {
                let member = self.client.any_member();
                let request = message().with_number(1, member_id(new));
                match self.client.call(member, "/etcdserverpb.Cluster/MemberPromote", request, CALL_TIMEOUT).await {
                    Ok(_) => must_promote = false,
                    Err(failure) => self.pause_after("MemberPromote", member, &failure).await,
                }
            }
            sleep(RETRY_PAUSE).await;
            let status = new.status().unwrap_or_default();
            let leader = cluster.leader().and_then(Member::status).unwrap_or_default();
            let has_caught_up = status.decided > 0 && status.decided + CAUGHT_UP_SLOTS >= leader.decided;
            if !(has_caught_up && cluster.is_settled_at(new, Speed::Normal) && cluster.must_answer_at(new)) {
                waiting_since = system::elapsed();
            }
            if system::elapsed() - waiting_since > PROMOTION_TIME_MAX {
                let why = format!("m{} is still a learner: {}", new.index, health::describe(cluster));
                journal::violate(rules::VOTES, why);
                return false;
            }
        }
        true
    }

    /// Removes `member`, and switches its machine off a little later.
    async fn remove(&mut self, member: &Member) {
        self.remove_from_members(member).await;
        self.client.pause(0..3000).await;
        self.switch_off(member);
    }

    /// Removes `member` while it is off. When it starts again, it still takes itself for a member.
    async fn remove_and_return(&mut self, member: &Member) {
        member.begin_outage();
        member.machine.kill();
        self.remove_from_members(member).await;
        member.end_outage();
        self.expect_no_answers(member).await;
        // A node that never finds out keeps the operator from finishing. `paxos-etcd` exits when it
        // does, and is started again.
        let status = HttpRequest::new("GET", "/status", "");
        let reports_removal =
            |answer| matches!(answer, Attempt::Answer(_, body) if body["removed"] == true || body["code"] == "removed");
        while !reports_removal(self.client.send(member, status, CALL_TIMEOUT).await) {
            sleep(RETRY_PAUSE).await;
        }
        self.switch_off(member);
    }

    /// Returns once the change is complete.
    async fn remove_from_members(&mut self, member: &Member) {
        journal::note(format_args!("operator: removes m{}", member.index));
        member.state().is_leaving = true;
        let cluster = self.cluster();
        let fault = self.client.random.percent(40).then(|| self.draw_fault(&[Target::Leader, Target::All]));
        let request = message().with_number(1, member_id(member));
        let removal = self.call_until_done("Cluster/MemberRemove", request, "member not found");
        tokio::join!(removal, join_all(fault.iter().map(|fault| faults::inject(cluster, fault))));
        // The others may need the node until the change is complete.
        let is_settled = |answer| matches!(answer, Attempt::Answer(200, members) if members["settled"] == true);
        loop {
            let asked = self.client.any_member();
            if is_settled(
                self.client.send(asked, HttpRequest::new("GET", "/members?settled=true", ""), CALL_TIMEOUT).await,
            ) {
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
        if member.state().id.is_some_and(|id| cluster.voters().contains(&id)) {
            journal::violate(rules::ADMINISTRATION, format_args!("m{} is removed, but still votes", member.index));
        }
    }

    fn switch_off(&self, member: &Member) {
        self.client.load.change_targets(|targets| targets.retain(|target| *target != member.index));
        member.set_arguments(None);
        member.machine.kill();
        self.cluster().record_disturbance();
    }

    /// Deletes the files of `member`, and lets it start with its old arguments.
    async fn wipe(&mut self, member: &Member) {
        journal::note(format_args!("FAULT: m{} loses its disk", member.index));
        member.state().has_lost_disk = true;
        let delete = || {
            fs::remove_dir_all(member.machine.directory()).expect("the member has had files");
            self.cluster().invariants.lock().take_disk(member.index);
        };
        member.while_down(delete).await;
        self.expect_no_answers(member).await;
    }

    /// Checks for a few seconds that `member` answers nothing that needs a quorum.
    pub(super) async fn expect_no_answers(&mut self, member: &Member) {
        for _ in 0..self.client.random.within(2..10) {
            sleep(RETRY_PAUSE).await;
            let method = *self.client.random.pick(&["GET", "DELETE"]);
            let path = format!("/kvstore/{FILLER_PREFIX}excluded");
            let request = HttpRequest::new(method, &path, "");
            if matches!(self.client.send(member, request, Duration::from_secs(1)).await, Attempt::Answer(200, _)) {
                journal::violate(rules::EXCLUDED, format_args!("m{} answers {method}", member.index));
            }
        }
    }
}

fn member_id(member: &Member) -> i64 {
    MEMBER_ID_BASE + member.state().id.map_or(0, usize::from) as i64
}
