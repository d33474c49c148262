//! The running process of a node: the real loop, with a disk whose syncs take time.

use super::{Msg, Time, instant};
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::room::Report;
use paxos_runtime::config::Config;
use paxos_runtime::node::{DiskJob, Envelope, Links, NumberedRequest, OutputRouter, Peers, ReplicaDriver, Settings};
use paxos_runtime::storage::Store;
use paxos_runtime::storage::memory::MemoryStore;
use paxos_runtime::transport::codec;
use stateright::actor::Id;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) enum Frame {
    Message(Box<Envelope<Mvcc>>),
    Probe(Vec<u8>),
}

/// Collects the frames of a node, each with its receiver and its size.
#[derive(Default)]
pub(super) struct Wire {
    pub(super) links: Arc<Links>,
    frames: Mutex<Vec<(Id, usize, Frame)>>,
}

impl Wire {
    pub(super) fn take(&self) -> Vec<(Id, usize, Frame)> {
        std::mem::take(&mut self.frames.lock().expect("no panic"))
    }
}

impl Peers<Mvcc> for Wire {
    fn send(&self, dst: Id, message: Msg) {
        self.send_with_report(vec![(vec![dst], message)], Report::UNLIMITED);
    }

    fn send_with_report(&self, messages: Vec<(Vec<Id>, Msg)>, report: Report) {
        for (to, message) in messages {
            let report = Report::goes_with::<Mvcc>(&message).then_some(report);
            let bytes = codec::encode_for::<Mvcc>(&message).expect("every message fits").len();
            let bytes = bytes + report.map_or(0, |report| codec::with_report(&[], &report).len());
            let frames = to.into_iter().map(|dst| (dst, bytes, Frame::Message((message.clone(), report).into())));
            self.frames.lock().expect("no panic").extend(frames);
        }
    }

    fn links(&self) -> Option<Arc<Links>> {
        Some(self.links.clone())
    }

    fn send_probe(&self, dst: Id, body: Vec<u8>) {
        self.frames.lock().expect("no panic").push((dst, body.len(), Frame::Probe(body)));
    }
}

pub(super) struct Process {
    pub(super) driver: ReplicaDriver<Mvcc>,
    pub(super) router: Arc<OutputRouter<Mvcc>>,
    pub(super) wire: Arc<Wire>,
    pub(super) writes: VecDeque<NumberedRequest<Mvcc>>,
    /// When the loop runs next.
    pub(super) wake: Time,
    store: MemoryStore<Mvcc>,
    /// The commit that is under way, and when it ends.
    job: Option<(Time, DiskJob<Mvcc>)>,
    /// The pause between heartbeats.
    keepalive_interval: Duration,
    /// When the keepalive thread runs next.
    next_keepalive: Time,
}

impl Process {
    /// Starts node `id` of `voters`, with the default options.
    pub(super) fn start(id: usize, voters: usize, mut store: MemoryStore<Mvcc>, seed: u64, now: Time) -> Process {
        let wire = Arc::<Wire>::default();
        let options = Config::default().options();
        let router = Arc::new(OutputRouter::new(id.into(), wire.clone(), None));
        let keepalive_interval = options.resend;
        let settings =
            Settings { id: id.into(), configuration: Configuration::of_voters(voters), options, inputs_max: 0 };
        let stored = store.load().expect("memory can be read");
        router.start_granting(&mut store, stored.as_ref());
        let driver = ReplicaDriver::new(&settings, stored, store.usage(), router.clone(), seed, instant(now));
        Process {
            driver,
            router,
            wire,
            writes: VecDeque::new(),
            wake: now,
            store,
            job: None,
            keepalive_interval,
            next_keepalive: now,
        }
    }

    /// One iteration of the loop. A commit that begins in it ends at `synced`.
    pub(super) fn iterate(&mut self, time: Time, synced: Time) {
        let now = instant(time);
        if let Some((_, job)) = self.job.take_if(|(end, _)| *end <= time) {
            let report = job.run(&mut self.store, &self.router, &|| now);
            self.driver.handle_disk_completion(report, now).expect("memory does not fail");
        }
        while self.driver.take_own(now) {}
        while self.driver.admits()
            && let Some(write) = self.writes.pop_front()
        {
            self.driver.take_request(write, now);
        }
        self.driver.run_timers(now);
        if let Some(job) = self.driver.next_disk_job(now) {
            self.job = Some((synced, job));
        }
        if self.next_keepalive <= time {
            self.router.keep_alive(self.keepalive_interval, now);
            self.next_keepalive = time + self.keepalive_interval.as_micros() as Time;
        }
        let has_more =
            self.driver.has_own() && !self.driver.is_stalled() || self.driver.admits() && !self.writes.is_empty();
        let timer = self
            .driver
            .next_wake()
            .map(|at| at.saturating_duration_since(instant(0)).as_nanos().div_ceil(1000) as Time);
        let events = [has_more.then_some(time), timer, self.job.as_ref().map(|(end, _)| *end)];
        self.wake = events.into_iter().flatten().fold(self.next_keepalive, Time::min).max(time + 10);
    }
}
