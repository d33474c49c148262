//! The clients that only the simulator has. They check their own answers, partly by what they know
//! of the faults. The other clients are in [`crate::workload`].

pub(super) mod bulk;
pub(super) mod doctor;
pub(super) mod expiries;
pub(super) mod fresh_reads;
pub(super) mod locks;
pub(super) mod long_polls;
pub(super) mod monitoring;
pub(super) mod outcomes;
pub(super) mod permissions;
pub(super) mod probes;
pub(super) mod retries;
pub(super) mod sessions;

use super::cluster::{Cluster, MACHINES, Member};
use crate::random::Random;
use crate::workload::Load;
use crate::workload::grpc::{Call, CallStream, Connections, Failure, code};
use crate::workload::http::{Attempt, HttpRequest, Sender};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::Message;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A client of both APIs, with the administrator's permissions.
pub(super) struct Client {
    pub(super) cluster: &'static Cluster,
    pub(super) load: &'static Load,
    /// No other client has this number.
    pub(super) number: u64,
    pub(super) random: Random,
    pub(super) sender: Sender,
    connections: Connections,
    /// How many processes had ended on each machine when this client last called it.
    ended_processes: [u32; MACHINES],
}

impl Client {
    pub(super) fn new(cluster: &'static Cluster, load: &'static Load, number: u64) -> Client {
        let random = Random::new(cluster.plan.seed, 5000 + number);
        Client {
            cluster,
            load,
            number,
            random,
            sender: load.sender(),
            connections: Connections::default(),
            ended_processes: [0; MACHINES],
        }
    }

    /// Returns a client with the same connections, for a request that runs beside this client's.
    pub(super) fn fork(&mut self) -> Client {
        let random = Random::new(self.random.next_u64(), 0);
        let sender = Sender::with_token(self.sender.token());
        Client { random, sender, connections: self.connections.clone(), ..*self }
    }

    /// Picks one of the members that are meant to stay. It may be down. The member that is furthest
    /// behind is picked more often, because stale answers come from there.
    pub(super) fn any_member(&mut self) -> &'static Member {
        let members = Vec::from_iter(self.cluster.current_members());
        let any = *self.random.pick(&members);
        if self.random.percent(75) {
            return any;
        }
        let running = [any].into_iter().chain(members).filter_map(|member| Some((member, member.decided()?)));
        running.min_by_key(|(_, decided)| *decided).map_or(any, |(member, _)| member)
    }

    /// Waits for a random number of milliseconds.
    pub(super) async fn pause(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.within(ms))).await;
    }

    pub(super) async fn call(
        &mut self,
        at: &Member,
        path: &str,
        request: Message,
        timeout: Duration,
    ) -> Result<Message, Failure> {
        self.close_dead_connection(at);
        self.connections
            .unary(Call { to: at.client_address(), path, token: self.sender.token(), timeout }, request)
            .await
    }

    pub(super) async fn call_any_member(
        &mut self,
        path: &str,
        request: Message,
        timeout: Duration,
    ) -> Result<Message, Failure> {
        let member = self.any_member();
        self.call(member, path, request, timeout).await
    }

    /// Makes a call without a deadline, so that the node's own timeouts apply.
    pub(super) async fn call_without_deadline(
        &mut self,
        at: &Member,
        path: &str,
        request: Message,
    ) -> Result<Message, Failure> {
        let mut stream = self.open(at, path, request).await?;
        stream.close_sending();
        stream.next().await
    }

    /// Opens a streaming call, and sends its first request.
    pub(super) async fn open(&mut self, at: &Member, path: &str, request: Message) -> Result<CallStream, Failure> {
        let mut stream = self.open_silently(at, path).await?;
        stream.send(request);
        Ok(stream)
    }

    pub(super) async fn open_silently(&mut self, at: &Member, path: &str) -> Result<CallStream, Failure> {
        self.close_dead_connection(at);
        let call = Call { to: at.client_address(), path, token: self.sender.token(), timeout: CONNECT_TIMEOUT };
        self.connections.open(call).await
    }

    /// Opens a connection for this client and its forks, if the member is up.
    pub(super) async fn connect(&mut self, at: &Member) {
        self.close_dead_connection(at);
        let _ = timeout(CONNECT_TIMEOUT, self.connections.connect(at.client_address())).await;
    }

    /// Makes a call with a stream of responses, and passes each to `handle`. Each must arrive
    /// within `wait`.
    pub(super) async fn receive_all(
        &mut self,
        at: &Member,
        path: &str,
        request: Message,
        wait: Duration,
        mut handle: impl FnMut(Message),
    ) -> Result<(), Failure> {
        let mut stream = self.open(at, path, request).await?;
        stream.close_sending();
        loop {
            match timeout(wait, stream.next()).await.unwrap_or(Err(Failure::Lost)) {
                Ok(response) => handle(response),
                Err(end) if end.has_code(code::OK) => return Ok(()),
                Err(failure) => return Err(failure),
            }
        }
    }

    pub(super) async fn send(&self, at: &Member, request: HttpRequest<'_>, timeout: Duration) -> Attempt {
        self.sender.send(at.client_address(), request, &[], timeout.as_millis() as u64).await
    }

    /// Repeats a write until `member` carries it out. It is a delete, which a full store allows.
    pub(super) async fn write_at(&self, member: &Member) {
        let path = format!("/kvstore/{FILLER_PREFIX}progress");
        let request = HttpRequest::new("DELETE", &path, "");
        while !matches!(self.send(member, request, Duration::from_secs(3)).await, Attempt::Answer(200, _)) {
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// After a power cut nobody closes the connection. A real client notices that by its pings.
    fn close_dead_connection(&mut self, at: &Member) {
        let ended = at.state().ended_processes;
        if std::mem::replace(&mut self.ended_processes[at.index], ended) != ended {
            self.connections.close(at.client_address());
        }
    }

    /// Closes all connections.
    pub(super) fn disconnect(&mut self) {
        self.connections = Connections::default();
    }
}
