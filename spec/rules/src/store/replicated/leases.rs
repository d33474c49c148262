//! Simulates time and the hosts' lease timers, and checks when the lease ends.

use super::action::{Ask, Group, Loss, Others, hosts};
use super::checker::{EXPIRED, EXPIRY_VOID, FOLLOWER_EXPIRES, LEASE_ENDS, LEASE_LASTS, REPORTED};
use super::serial::SerialStore;
use super::world::{VOTERS, World};
use paxos_store::{LeaseId, LeaseTimerInput, LeaseTimers, Maintenance};

/// The ID of the lease.
pub(super) const LEASE: LeaseId = 7;
/// The lease's time to live, which is the shortest that the store grants.
pub(super) const TTL_MS: u64 = 2000;
/// The unit in which time passes.
pub(super) const TICK_MS: u64 = 500;
/// How late a lease may end.
const LATE_MS_MAX: u64 = 1000;

/// A host's lease timers, and the time that the checker has measured there. A crash loses both.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Clock {
    timers: LeaseTimers,
    /// The time since the host last read its clock.
    unread_ms: u64,
    /// How long the host has run within a quorum since it applied the last renewal.
    served_ms: u64,
}

impl World {
    /// Runs one tick of the lease timers of `host`. Its read barrier passes at once, unless the
    /// hosts are busy.
    pub(super) fn read_clock(&mut self, host: usize) {
        self.read_clock_with_barrier(host, !self.is_busy);
    }

    fn read_clock_with_barrier(&mut self, host: usize, passes: bool) {
        let knows_leader = self.state(host).following.is_some();
        let state = self.state(host).executor.clone();
        let Clock { timers, unread_ms, .. } = &mut self.hosts[host].clock;
        let elapsed_ms = std::mem::take(unread_ms);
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
        for host in 0..self.hosts.len() {
            self.hosts[host].clock.unread_ms += TICK_MS;
            if is_awake(host) {
                self.read_clock(host);
                let due = self.hosts[host].clock.timers.due(self.leads(host));
                if !due.is_empty() && !self.clients.is_expiring(host) {
                    self.witness(FOLLOWER_EXPIRES, !self.leads(host));
                    self.submit(host, Maintenance::Expire(due).into());
                }
                if let Some(report) = self.hosts[host].clock.timers.take_report() {
                    self.witness(REPORTED, true);
                    self.hosts[host].clock.timers.record_report_outcome(true);
                    self.submit(host, report.into());
                }
            }
        }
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
