//! Decides from the injected faults when progress is due, and checks that a leader is named then.
//!
//! Progress is due at a member if it belongs to a majority of the voters that all run and reach
//! each other, and if no fault has begun or ended for a while.

use super::cluster::{Cluster, Member};
use super::plan::FaultKind;
use super::{journal, rules, system};
use stateright::actor::Id;
use std::time::Duration;
use tokio::time::sleep;

/// The time for an election and for new connections, on fast links and disks.
const RECOVERY_TIME_MIN: Duration = Duration::from_secs(10);
/// A recovery may also take this many rounds, each a round trip and a commit.
const RECOVERY_ROUNDS: u32 = 30;
/// The election alone takes at most the recovery time divided by this.
const ELECTIONS_PER_RECOVERY: u32 = 2;
/// How long the slowest link needs to deliver what the buffers of its connection hold.
const LINK_DRAIN_TIME: Duration = Duration::from_secs(10);
/// A process listens for clients after this time, unless its disk is slow.
const START_TIME: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Which members can count towards a quorum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Speed {
    /// Only those whose links and disks are not slowed.
    Normal,
    Any,
}

/// How a wait for a member's answer has ended.
pub(super) enum Waited<T> {
    Answered(T),
    /// The member's process has ended, or the member is leaving.
    MemberIsGone,
    /// The member has had a healthy quorum for the whole recovery time.
    Overdue,
}

impl Cluster {
    /// Returns how long the cluster may take to recover from a disturbance, or to answer.
    pub(super) fn recovery_time(&self, speed: Speed) -> Duration {
        let mut latency = self.plan.link.latency;
        let mut commit_time = self.plan.commit_time.end;
        for fault in &self.plan.faults {
            let is_in_force =
                |count: fn(&Member) -> u32| speed == Speed::Any && self.members.iter().any(|it| count(it) > 0);
            match fault.kind {
                FaultKind::SlowLink { latency_ms, .. } if is_in_force(|it| it.state().slow_links) => {
                    latency = latency.max(Duration::from_millis(latency_ms));
                }
                FaultKind::SlowDisk { commit_ms } if is_in_force(|it| it.state().slow_disks) => {
                    commit_time = commit_time.max(Duration::from_millis(commit_ms));
                }
                _ => {}
            }
        }
        RECOVERY_TIME_MIN + RECOVERY_ROUNDS * (2 * (latency + self.plan.link.jitter) + commit_time)
    }

    fn is_healthy(&self, member: &Member, speed: Speed) -> bool {
        let is_current = member.is_current();
        let state = member.state();
        let is_slow = state.slow_links + state.slow_disks > 0;
        let has_fault = state.outages + state.pauses + state.lossy_links + state.broken_disks > 0;
        is_current && state.node.is_some() && !has_fault && (speed == Speed::Any || !is_slow)
    }

    /// Whether no fault is in force at `member`, or on a link from it.
    pub(super) fn has_no_fault_at(&self, member: &Member) -> bool {
        let is_cut = self.cuts.lock().iter().any(|((from, _), count)| *from == member.index && *count > 0);
        self.is_healthy(member, Speed::Normal) && !is_cut
    }

    /// Whether `member` and a majority of the voters are healthy, and all reach each other.
    fn is_in_healthy_quorum(&self, member: &Member, speed: Speed) -> bool {
        // While the members change, the old voters are needed until their last slot is decided.
        let in_effect = self.invariants.lock().voters_in_effect();
        [in_effect, self.voters()].iter().all(|voters| self.is_in_healthy_quorum_of(voters, member, speed))
    }

    fn is_in_healthy_quorum_of(&self, voters: &[Id], member: &Member, speed: Speed) -> bool {
        let is_voter = |it: &&Member| it.state().id.is_some_and(|id| voters.contains(&id));
        let healthy = Vec::from_iter(self.members.iter().filter(is_voter).filter(|it| self.is_healthy(it, speed)));
        let cuts = self.cuts.lock();
        let reaches = |from: &Member, to: &Member| {
            from.index == to.index || cuts.get(&(from.index, to.index)).is_none_or(|it| *it == 0)
        };
        let is_quorum = |subset: u32| {
            let chosen =
                || (0..).zip(&healthy).filter(|(bit, _)| subset >> bit & 1 == 1).map(|(_, it)| *it).chain([member]);
            2 * subset.count_ones() as usize > voters.len() && chosen().all(|from| chosen().all(|to| reaches(from, to)))
        };
        self.is_healthy(member, speed) && (0..1 << healthy.len()).any(is_quorum)
    }

    /// Whether a leader has a healthy quorum, but no link to or from `member`. That member rightly
    /// names no leader and deposes none. It must still answer, by relaying its requests.
    fn is_cut_from_working_leader(&self, member: &Member) -> bool {
        self.leader().is_some_and(|leader| {
            let is_cut =
                |from: &Member, to: &Member| self.cuts.lock().get(&(from.index, to.index)).is_some_and(|it| *it > 0);
            (is_cut(leader, member) || is_cut(member, leader)) && self.is_in_healthy_quorum(leader, Speed::Any)
        })
    }

    /// Whether the cluster has had its time to recover, and `member` has a healthy quorum.
    pub(super) fn is_settled_at(&self, member: &Member, speed: Speed) -> bool {
        self.quiet_time() >= self.recovery_time(speed) && self.is_in_healthy_quorum(member, speed)
    }

    /// Whether `member` must answer requests now. A slow leader may keep leading, and then slows
    /// all members.
    pub(super) fn must_answer_at(&self, member: &Member) -> bool {
        let is_slow = |leader: &Member| !self.is_healthy(leader, Speed::Normal) && self.is_healthy(leader, Speed::Any);
        self.is_settled_at(member, Speed::Normal) && !self.leader().is_some_and(is_slow)
    }

    /// Whether `member` has had to answer requests all the time since `time`.
    pub(super) fn has_had_to_answer_since(&self, member: &Member, time: Duration) -> bool {
        self.quiet_time() >= system::elapsed() - time + self.recovery_time(Speed::Normal) && self.must_answer_at(member)
    }

    /// Whether `member` has had no reason since `time` to stop serving its clients.
    pub(super) fn has_served_since(&self, member: &Member, time: Duration) -> bool {
        let state = member.state();
        let has_started = state.node.is_some() && state.started_at + START_TIME < time;
        has_started && member.machine.is_running() && state.terminate.is_some() && state.broken_disks == 0
    }

    /// Waits for `answer` from `member` through all faults, as a client without a deadline does.
    /// The connection to `member` must be new.
    pub(super) async fn wait_without_deadline<T>(&self, member: &Member, answer: impl Future<Output = T>) -> Waited<T> {
        let ended_before = member.state().ended_processes;
        let give_up = async {
            let mut due_since = system::elapsed();
            let is_there =
                || member.is_current() && member.machine.is_running() && member.state().ended_processes == ended_before;
            // After a violation, faults never end.
            while is_there() && !journal::has_failed() {
                if !self.must_answer_at(member) {
                    due_since = system::elapsed();
                }
                if system::elapsed() - due_since >= self.recovery_time(Speed::Normal) {
                    return Waited::Overdue;
                }
                sleep(CHECK_INTERVAL).await;
            }
            Waited::MemberIsGone
        };
        tokio::select! {
            answer = answer => Waited::Answered(answer),
            why = give_up => why,
        }
    }
}

/// Checks for the whole run that leaders are named in time, and that no healthy node is fenced.
pub(super) async fn watch(cluster: &'static Cluster) {
    let mut leader_named_at = vec![Duration::ZERO; cluster.members.len()];
    let mut ballot = None;
    let mut led_at = Duration::ZERO;
    let mut late_heartbeats_at = Duration::ZERO;
    loop {
        sleep(CHECK_INTERVAL).await;
        let leading = cluster.leader().and_then(Member::status).map(|status| status.ballot);
        if leading > ballot {
            ballot = leading;
            journal::count("leaders");
        }
        // A slow link goes on delivering the heartbeats of a leader that is gone, until its queue
        // is empty. The member behind it supports no election until then.
        let hears_old_leader = |member: &Member| {
            let names_leader = member.status().is_some_and(|status| status.leader.is_some());
            names_leader && member.state().slow_links > 0
        };
        if leading.is_some() {
            led_at = system::elapsed();
        } else if system::elapsed() < led_at + LINK_DRAIN_TIME && cluster.current_members().any(hears_old_leader) {
            late_heartbeats_at = system::elapsed();
        }
        for member in cluster.current_members() {
            if let Some(why) = member.state().node.as_ref().and_then(|node| node.fenced()) {
                journal::violate(rules::STAYS_UP, format_args!("m{} is fenced: {why}", member.index));
            }
            let named_at = &mut leader_named_at[member.index];
            if member.status().is_none_or(|status| status.leader.is_some()) {
                *named_at = system::elapsed();
            }
            let leaderless = system::elapsed() - *named_at;
            let election_time = cluster.recovery_time(Speed::Any) / ELECTIONS_PER_RECOVERY;
            let have_links_drained = system::elapsed() - late_heartbeats_at >= election_time / 2;
            let is_due = leaderless.min(cluster.quiet_time()) >= election_time && have_links_drained;
            // A needed vote may also wait behind large values on a slow link.
            let may_wait_for_values = cluster.plan.features.bulk.is_some()
                && leaderless < election_time + 2 * LINK_DRAIN_TIME
                && !cluster.is_in_healthy_quorum(member, Speed::Normal);
            if is_due
                && !may_wait_for_values
                && cluster.is_in_healthy_quorum(member, Speed::Any)
                && !cluster.is_cut_from_working_leader(member)
            {
                let why = format!("m{} has had no leader for {leaderless:?}: {}", member.index, describe(cluster));
                journal::violate(rules::LEADER, why);
            }
        }
    }
}

/// Describes the running members in one line.
pub(super) fn describe(cluster: &Cluster) -> String {
    let describe_member = |member: &Member| {
        let status = member.status()?;
        let full = if status.full { ", full" } else { "" };
        Some(format!("m{} is {} in {} at slot {}{full}", member.index, status.role, status.ballot, status.decided))
    };
    Vec::from_iter(cluster.members.iter().filter_map(describe_member)).join("; ")
}
