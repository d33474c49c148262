//! The clients that only the simulator has. They check their own answers, partly by what they know
//! of the faults. The other clients are in [`crate::workload`].

pub(super) mod bulk;
pub(super) mod locks;
pub(super) mod monitoring;
pub(super) mod new_watches;
pub(super) mod probes;

use super::cluster::{Cluster, Member};
use crate::random::Random;
use crate::workload::Load;
use crate::workload::grpc::{Call, CallStream, Connections, Failure};
use crate::workload::http::{Attempt, HttpRequest, Sender};
use crate::workload::protobuf::Message;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;

/// A client of both APIs, with the administrator's permissions.
pub(super) struct Client {
    pub(super) cluster: &'static Cluster,
    pub(super) load: &'static Load,
    /// No other client has this number.
    pub(super) number: u64,
    pub(super) random: Random,
    pub(super) sender: Sender,
    connections: Connections,
}

impl Client {
    pub(super) fn new(cluster: &'static Cluster, load: &'static Load, number: u64) -> Client {
        let random = Random::new(cluster.plan.seed, 5000 + number);
        Client { cluster, load, number, random, sender: load.sender(), connections: Connections::default() }
    }

    /// Picks one of the members that are meant to stay. It may be down.
    pub(super) fn any_member(&mut self) -> &'static Member {
        let members = Vec::from_iter(self.cluster.current_members());
        members[self.random.below(members.len() as u64) as usize]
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
        self.connections
            .unary(Call { to: at.client_address(), path, token: self.sender.token(), timeout }, request)
            .await
    }

    /// Opens a streaming call, and sends its first request.
    pub(super) async fn open(&mut self, at: &Member, path: &str, request: Message) -> Result<CallStream, Failure> {
        let call = Call { to: at.client_address(), path, token: self.sender.token(), timeout: Duration::from_secs(1) };
        let mut stream = self.connections.open(call).await?;
        stream.send(request);
        Ok(stream)
    }

    pub(super) async fn send(&self, at: &Member, request: HttpRequest<'_>, timeout: Duration) -> Attempt {
        self.sender.send(at.client_address(), request, &[], timeout.as_millis() as u64).await
    }

    /// Closes all connections. One that was open during a power cut would never answer.
    pub(super) fn disconnect(&mut self) {
        self.connections = Connections::default();
    }
}
