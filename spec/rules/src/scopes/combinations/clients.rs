//! The clients of a random run. They generate their scripts during the run, because the members
//! change.

use super::Draw;
use super::cluster::{Checked, Cluster, DEADLINE, Envelope};
use super::workload::Workload;
use crate::engine::Random;
use crate::properties::audit::Tagged;
use crate::properties::participants::{ATTEMPTS, ItemOf, MsgOf, WantOf};
use crate::properties::sequential::RetOf;
use crate::properties::step_checker::StepChecker;
use paxos_consensus::replica::message::{Act, Message, OperationId, Request, SessionId};
use stateright::actor::Id;

/// The maximum number of reads and writes in a run. The time that `linearizable` takes grows
/// steeply with this, and with the number of writes whose outcome stays unknown.
pub(super) const OPERATIONS_MAX: u8 = 24;
const UNKNOWN_MAX: usize = 3;
/// The number of the first client. Later ones have lower numbers: `linearizable` then tries the
/// writes without an outcome last.
const FIRST: usize = 60;
/// The number of requests that a search from a run's state adds.
pub(super) const NEW_REQUESTS: usize = 3;
/// The tag of the write among them. Clients of the run count their tags from 1.
const NEW_WRITE_TAG: u8 = 0;

/// Returns a write and two reads of new clients, one for each of `nodes`, and tells `checker` of
/// them.
pub(super) fn new_requests<M: Workload>(
    checker: &mut StepChecker<M>,
    random: &mut Random,
    nodes: [usize; NEW_REQUESTS],
) -> Vec<Envelope<M>> {
    let write = WantOf::Command(Tagged { tag: NEW_WRITE_TAG, command: M::write(random, "new") });
    let wants = [write, WantOf::Read(M::read(random)), WantOf::Read(M::read(random))];
    let mut requests = Vec::new();
    for ((client, node), want) in (FIRST + 1..).map(Id::from).zip(nodes.map(Id::from)).zip(wants) {
        checker.scripts.insert(client, vec![ItemOf { want: want.clone(), nodes: vec![node] }]);
        requests.push((client, node, Client::new(client.into()).request(want, 0)));
    }
    requests
}

/// A client with one operation at a time.
pub(super) struct Client {
    id: Id,
    /// Its session, and the number of its latest operation there.
    pub(super) session: Option<(SessionId, u64)>,
    /// The number of attempts at the current operation, and the round of the latest attempt. `None`
    /// if the operation has ended.
    attempts: Option<(usize, u64)>,
}

impl Client {
    pub(super) fn new(id: usize) -> Self {
        Client { id: id.into(), session: None, attempts: None }
    }

    /// Begins the operation `want`, by sending it to the first of `nodes`.
    pub(super) fn begin<M: Workload>(&mut self, cluster: &mut Cluster<M>, want: WantOf<M>, nodes: Vec<Id>) -> Checked {
        if let Some((_, sequence)) = &mut self.session {
            *sequence += 1;
        }
        cluster.checker.scripts.entry(self.id).or_default().push(ItemOf { want, nodes });
        self.attempt(cluster, 0)
    }

    fn item<M: Workload>(&self, cluster: &Cluster<M>) -> (usize, ItemOf<M>) {
        let script = &cluster.checker.scripts[&self.id];
        (script.len() - 1, script[script.len() - 1].clone())
    }

    fn attempt<M: Workload>(&mut self, cluster: &mut Cluster<M>, attempt: usize) -> Checked {
        let (index, ItemOf { want, nodes }) = self.item(cluster);
        self.attempts = Some((attempt + 1, cluster.round));
        cluster.deliver(self.id, nodes[attempt], self.request(want, index as u64 * ATTEMPTS + attempt as u64))
    }

    fn request<M: Workload>(&self, want: WantOf<M>, number: u64) -> MsgOf<M> {
        let session = self.session.map(|(session, sequence)| (OperationId { session, sequence }, sequence));
        let request = match want {
            WantOf::Command(command) => Request::Write { session, act: Act::Apply(command) },
            WantOf::Read(query) => Request::Read(query),
            WantOf::LocalRead(query) => Request::LocalRead(query),
            _ => Request::Write { session: None, act: Act::OpenSession },
        };
        Message::Request { number, timeout_ms: 1000, request }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.attempts.is_none()
    }

    /// Advances the current operation: takes its answer, or tries the next node, or gives up. The
    /// client never gives up on a write that has reached a node.
    pub(super) fn advance<M: Workload>(&mut self, cluster: &mut Cluster<M>) -> Checked {
        let Some((attempts, _)) = self.attempts else { return Ok(()) };
        let (index, item) = self.item(cluster);
        let progress = cluster.now.record.operations.get(&(self.id, index)).cloned().unwrap_or_default();
        if let Some(RetOf::Session(session)) = progress.done {
            self.session = Some((session, 0));
        }
        if !progress.returned {
            if attempts < item.nodes.len() {
                return self.attempt(cluster, attempts);
            }
            if !self.is_overdue(cluster) || progress.invoked && matches!(item.want, WantOf::Command(_)) {
                return Ok(());
            }
            // A read without an answer constrains the history no more than a refused one.
            let in_history = progress.invoked && matches!(item.want, WantOf::Read(_));
            cluster.now.record.answer(self.id, index, RetOf::Refused, in_history);
        }
        self.attempts = None;
        Ok(())
    }

    fn is_overdue<M: Workload>(&self, cluster: &Cluster<M>) -> bool {
        self.attempts.is_some_and(|(_, since)| cluster.round > since + DEADLINE)
    }
}

/// The clients that read and write.
pub(super) struct Clients {
    all: Vec<Client>,
    operations: u8,
    unknown: usize,
}

impl Clients {
    pub(super) fn new(count: usize) -> Self {
        Clients { all: (0..count).map(|index| Client::new(FIRST - index)).collect(), operations: 0, unknown: 0 }
    }

    /// Lets one random client take a step.
    pub(super) fn act<M: Workload>(&mut self, cluster: &mut Cluster<M>) -> Checked {
        let successor = FIRST - self.all.len() - self.unknown;
        let index = cluster.random.next_below(self.all.len());
        let client = &mut self.all[index];
        client.advance(cluster)?;
        if client.is_overdue(cluster) && self.unknown < UNKNOWN_MAX {
            // The write may take effect at any later time, so its client can begin nothing else.
            *client = Client::new(successor);
            self.unknown += 1;
        }
        if !client.is_idle() || self.operations == OPERATIONS_MAX {
            return Ok(());
        }
        self.operations += 1;
        let tag = self.operations;
        let query = M::read(&mut cluster.random);
        let (want, attempts) = match cluster.random.next_below(8) {
            0..3 => (WantOf::Read(query), 2),
            3 => (WantOf::LocalRead(query), 1),
            4..6 if client.session.is_none() => (WantOf::Session, 1),
            // Only a session makes it safe to send a write again.
            _ => (
                WantOf::Command(Tagged { tag, command: M::write(&mut cluster.random, &tag.to_string()) }),
                if client.session.is_some() { 4 } else { 1 },
            ),
        };
        let up: Vec<Id> = cluster.up.iter().copied().map(Id::from).collect();
        let nodes = (0..attempts).map(|_| cluster.random.pick(&up)).collect();
        client.begin(cluster, want, nodes)
    }
}
