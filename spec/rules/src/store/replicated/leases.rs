//! Simulates time and the hosts' lease timers, and checks when the lease ends.

use super::action::{Ask, Group, Loss, Others, hosts};
use super::checker::{EXPIRED, EXPIRY_VOID, FOLLOWER_EXPIRES, LEASE_ENDS, LEASE_LASTS, REPORTED};
use super::serial::SerialStore;
use super::world::{VOTERS, World};
use crate::store::nodes::Step;
use paxos_consensus::node::ClientAnswer;
use paxos_consensus::replica::message::{Act, Outcome, Request};
use paxos_store::lease_driver::{LeaseTask, LeaseTick, Purpose};
use paxos_store::{LeaseId, LeaseTimerInput};
use std::mem::take;

/// The ID of the lease.
pub(super) const LEASE: LeaseId = 7;
/// The lease's time to live, which is the shortest that the store grants.
pub(super) const TTL_MS: u64 = 2000;
/// The unit in which time passes.
pub(super) const TICK_MS: u64 = 500;
/// How late a lease may end.
const LATE_MS_MAX: u64 = 1000;

/// The time that the checker has measured at a host since it started.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Clock {
    /// The time since the host last read its clock.
    unread_ms: u64,
    /// How long the host has run within a quorum since it applied the last renewal.
    served_ms: u64,
}

impl World {
    /// Advances the lease timers of `host`, and proposes nothing. Its read barrier passes at once,
    /// unless the hosts are busy.
    pub(super) fn read_clock(&mut self, host: usize) {
        self.read_clock_with_barrier(host, !self.is_busy);
    }

    fn read_clock_with_barrier(&mut self, host: usize, passes: bool) {
        let knows_leader = self.state(host).following.is_some();
        let state = self.state(host).executor.clone();
        let timers = &mut self.cluster.hosts[host].leases.timers;
        let elapsed_ms = take(&mut self.hosts[host].clock.unread_ms);
        let input = LeaseTimerInput { elapsed_ms, knows_leader, has_barrier_passed: false, allowance_ms: 0 };
        timers.advance(input, &state);
        if timers.needs_read_barrier() && passes {
            timers.advance(LeaseTimerInput { elapsed_ms: 0, has_barrier_passed: true, ..input }, &state);
        }
    }

    /// See [`super::Action::UnnoticedOutage`]. A host cannot distinguish an outage of up to 2
    /// seconds from a slow quorum, so one tick of it may count against the lease.
    pub(super) fn unnoticed_outage(&mut self, half_seconds: u8) {
        self.checker.now += if half_seconds <= 4 { TICK_MS } else { 0 };
        self.cluster.take(&Step::Pass(u64::from(half_seconds) * TICK_MS));
        for host in 0..self.hosts.len() {
            let passes = self.reads_alone(host);
            for _ in 0..half_seconds {
                self.hosts[host].clock.unread_ms += TICK_MS;
                self.read_clock_with_barrier(host, passes);
            }
        }
    }

    /// See [`super::Action::Busy`].
    pub(super) fn busy(&mut self, half_seconds: u8) {
        self.run("012", Loss::Nothing);
        self.is_busy = true;
        for _ in 0..half_seconds {
            self.pass(1, "012", Others::Paused);
            self.ask(0, Ask::Put("b"));
            self.run("012", Loss::Nothing);
        }
        self.is_busy = false;
    }

    /// Half a second passes. The hosts that are awake tick, and propose what is due.
    fn tick(&mut self, is_awake: impl Fn(usize) -> bool) {
        self.cluster.take(&Step::Pass(TICK_MS));
        for host in 0..self.hosts.len() {
            self.hosts[host].clock.unread_ms += TICK_MS;
            if is_awake(host) && self.tick_driver(host, !self.is_busy) {
                self.tick_driver(host, false);
            }
        }
    }

    /// Runs a tick of the lease driver of `host`. Returns whether a read barrier has passed.
    fn tick_driver(&mut self, host: usize, barrier_passes: bool) -> bool {
        let leader = self.state(host).following.map(|ballot| ballot.node.into());
        let elapsed_ms = take(&mut self.hosts[host].clock.unread_ms);
        let tick = LeaseTick { node: host, leader, elapsed_ms, allowance_ms: 0, round_trip_ms: 0 };
        let state = self.state(host).executor.clone();
        let mut has_passed = false;
        for task in self.cluster.hosts[host].leases.tick_timers(tick, &state) {
            match task {
                LeaseTask::Submit(purpose, Request::Write { act: Act::Apply(command), .. }) => {
                    self.witness(FOLLOWER_EXPIRES, purpose == Purpose::Expiry && !self.leads(host));
                    self.witness(REPORTED, purpose == Purpose::Report);
                    self.submit(host, command, Some(purpose));
                }
                _ => {
                    has_passed = barrier_passes;
                    let passed = ClientAnswer::Outcome(Outcome::Passed { applied: 0 });
                    let answer = if barrier_passes { passed } else { ClientAnswer::Interrupted };
                    self.cluster.hosts[host].leases.on_answer(Purpose::Barrier, &answer);
                }
            }
        }
        has_passed
    }

    /// See [`super::Action::Pass`]. The group must be a quorum.
    pub(super) fn pass(&mut self, half_seconds: u8, group: Group, others: Others) {
        assert!(2 * group.len() > VOTERS, "time passes within a quorum");
        self.run(group, Loss::Nothing);
        for _ in 0..half_seconds {
            self.checker.now += TICK_MS;
            let had_lease = self.checker.latest().has_lease;
            for host in hosts(group) {
                let knows_renewal = had_lease && self.applied(host) > self.checker.renewed_in;
                self.hosts[host].clock.served_ms += if knows_renewal { TICK_MS } else { 0 };
            }
            self.tick(|host| others == Others::CutOff || hosts(group).any(|member| member == host));
            self.run(group, Loss::Nothing);
            let served = hosts(group).map(|host| self.hosts[host].clock.served_ms).max().unwrap_or(0);
            if had_lease {
                let is_in_time = !self.checker.latest().has_lease || served < TTL_MS + LATE_MS_MAX;
                let why = || format!("the lease lasts, {served} ms with a quorum after a host has applied its renewal");
                self.findings.require(LEASE_ENDS, is_in_time, why);
            }
        }
    }

    /// See [`super::Action::Outage`]. The checker's clock stands still.
    pub(super) fn outage(&mut self, half_seconds: u8) {
        (0..self.hosts.len()).for_each(|host| self.time_out(host));
        for _ in 0..half_seconds {
            self.tick(|_| true);
        }
        self.deliver("", Loss::Nothing);
    }

    /// See [`super::Action::Freeze`]. A host cannot distinguish a pause from a slow tick, so one
    /// tick of it may count against the lease.
    pub(super) fn freeze(&mut self, half_seconds: u8) {
        self.checker.now += TICK_MS;
        self.cluster.take(&Step::Pass(u64::from(half_seconds) * TICK_MS));
        self.hosts.iter_mut().for_each(|host| host.clock.unread_ms += u64::from(half_seconds) * TICK_MS);
    }

    /// Records that the command with this sequence number has granted or renewed the lease.
    pub(super) fn note_renewal(&mut self, sequence: u64) {
        self.checker.renewed_in = self.checker.decided();
        self.checker.renewal_sent_at = self.checker.renewal_sent_at.max(self.clients.command(sequence).sent_at_ms);
        self.hosts.iter_mut().for_each(|host| host.clock.served_ms = 0);
    }

    /// Checks that the lease does not end early. `host` is the first to apply an expiry while the
    /// lease exists.
    pub(super) fn check_expiry(&mut self, host: usize, serial: &mut SerialStore) {
        let has_ended = self.store(host).lease(LEASE).is_none();
        let age = self.checker.now - self.checker.renewal_sent_at;
        let why = || format!("the lease ends {age} ms with a quorum after its renewal was sent");
        self.findings.require_at_event(LEASE_LASTS, has_ended, !has_ended || age >= TTL_MS, why);
        self.witness(if has_ended { EXPIRED } else { EXPIRY_VOID }, true);
        if has_ended {
            serial.end_lease();
        }
    }
}
