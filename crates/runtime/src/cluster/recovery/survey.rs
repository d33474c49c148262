//! Asks the members of the old cluster whether they still run, before a recovery ends that cluster.
//! [`OldCluster`] judges the answers.
//!
//! The question is a probe in the survivor's name: a handshake that every release answers, and
//! after which neither side records anything.

use super::OldStore;
use crate::addresses::resolve_and_connect;
use crate::identity::address_book::AddressBook;
use crate::identity::handshake::{BadHandshake, Handshake};
use crate::identity::identity_files::IdentityFiles;
use crate::identity::peer_disk_ids::{PeerDiskIds, fence_in, last_configured_peer_address};
use crate::machine::RuntimeMachine;
use crate::options::{Options, TlsMode, split_host_port};
use crate::tls::{self, MaybeTlsStream, Tls};
use crate::wire::codec::{HandshakeHeader, PROTOCOL, Seal};
use crate::wire::tcp_frames::{HANDSHAKE_BYTES_MAX, read_frame, write_frame};
use futures_util::future::join_all;
use paxos_consensus::identity::{Contact, History, Identity, Known};
use paxos_storage::planner::{MemberAnswer, OldCluster, OldClusterRuns};
use stateright::actor::Id;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;

/// The timeout for connecting to a member, and separately for its answer. It is long enough for TCP
/// to resend two lost SYNs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

impl<M: RuntimeMachine> OldStore<M> {
    /// Fails if a recovery from this directory would end a cluster that still runs. `new` has the
    /// peer addresses of the new cluster. `config` has the certificates for calling peers, and the
    /// name of the cluster in the members' certificates. `listed` has the peer addresses of the
    /// initial members, for those that the log has none for.
    pub async fn refuse_if_cluster_runs(&self, new: &[&str], listed: &[&str], config: &Options) -> Result<(), String> {
        let cluster = self.old_cluster(listed);
        if cluster.is_drill(new) {
            return Ok(());
        }
        let survey = Survey::new(self, &cluster, config)?;
        let mut answers = survey.ask(|node| node != cluster.survivor).await;
        // The survivor's own address comes last, and only if it matters. This process may listen
        // there already, and would not answer.
        if cluster.check(&answers).is_err() {
            answers.extend(survey.ask(|node| node == cluster.survivor).await);
        }
        cluster.check(&answers).map_err(|runs| refusal_message(&cluster, &runs))
    }

    fn old_cluster(&self, listed: &[&str]) -> OldCluster {
        let survivor = self.identity.node as usize;
        let settings = self.voted.settings.as_ref();
        let all = self.voted.configurations(&self.replica.configurations);
        let configurations = vec![all.at(self.stored.decided).clone(), all.latest().1.clone()];
        let mut addresses = Vec::from_iter(
            last_configured_peer_address(&self.data, self.identity.node).map(|address| (survivor, address)),
        );
        for node in configurations.iter().flat_map(|it| it.members.keys()).map(|node| usize::from(*node)) {
            let in_log = settings.and_then(|it| it.registration(Id::from(node))).map(|it| &*it.rpc);
            // In a drill, the file has a new address for the survivor.
            let in_file = listed.get(node).copied().filter(|_| addresses.iter().all(|(known, _)| *known != node));
            addresses.extend(in_log.filter(|it| !it.is_empty()).or(in_file).map(|it| (node, it.to_owned())));
        }
        addresses.sort();
        addresses.dedup();
        OldCluster {
            id: settings.map(|it| it.cluster_id),
            survivor,
            disk: self.identity.store.0,
            decided: self.stored.decided,
            is_fenced: matches!(fence_in(&self.data), Ok(Some(_))),
            configurations,
            addresses,
        }
    }
}

/// What is needed to call the old members in the survivor's name.
struct Survey<'a> {
    cluster: &'a OldCluster,
    book: AddressBook,
    /// The survivor's identity, in memory only.
    peer_disk_ids: PeerDiskIds,
    tls: Option<Tls>,
    source: Option<IpAddr>,
}

impl<'a> Survey<'a> {
    fn new<M: RuntimeMachine>(
        old: &OldStore<M>,
        cluster: &'a OldCluster,
        config: &Options,
    ) -> Result<Survey<'a>, String> {
        let node = old.identity.node;
        // Without its record, the members refuse the survivor, but they still answer.
        let saved = IdentityFiles::new(&old.data).read_identity_file().ok().flatten().unwrap_or_default();
        let identity = Identity::start(Id::from(cluster.survivor), saved.record.clone(), None);
        let me = HandshakeHeader {
            protocol: PROTOCOL,
            cluster: old.identity.cluster.clone(),
            nodes: old.replica.configurations.at(0).members.len() as u64,
            from: node,
            to: node,
            store: old.identity.store,
        };
        Ok(Survey {
            cluster,
            book: AddressBook { me, addresses: Default::default() },
            peer_disk_ids: PeerDiskIds::for_repair(node, identity, saved)?,
            tls: Survey::open_tls(old, cluster, config),
            source: config.serving.peer_source,
        })
    }

    /// Loads the peer certificates. A failure must not prevent the recovery: the new node cannot
    /// start without them either, and asks the members again when it does.
    fn open_tls<M: RuntimeMachine>(old: &OldStore<M>, cluster: &OldCluster, config: &Options) -> Option<Tls> {
        let for_all = config.tls.clone().map(|files| (files, config.serving.tls.clone()));
        let (files, rules) = config.serving.peer_tls.clone().or(for_all)?;
        let own = cluster.addresses.iter().find(|(node, _)| *node == cluster.survivor).map_or("", |(_, own)| own);
        tls::open(config, &files, rules, old.identity.node, own)
            .inspect_err(|why| tracing::warn!(why, "the old members cannot be asked over TLS whether they still run"))
            .ok()
    }

    /// Returns the answers from the addresses of the members for which `is_asked` is true.
    async fn ask(&self, is_asked: impl Fn(usize) -> bool) -> Vec<MemberAnswer> {
        let asked = self.cluster.addresses.iter().filter(|(node, _)| is_asked(*node));
        join_all(asked.map(|(node, address)| self.ask_member(*node, address))).await.into_iter().flatten().collect()
    }

    async fn ask_member(&self, node: usize, address: &str) -> Option<MemberAnswer> {
        let mode = self.tls.as_ref().map_or(TlsMode::Off, Tls::peer_tls_mode);
        let mut peer = self.probe(node, address, self.tls.as_ref().filter(|_| mode != TlsMode::Off)).await;
        if peer.is_none() && mode == TlsMode::Optional {
            peer = self.probe(node, address, None).await;
        }
        let greeting = match peer? {
            Ok(peer) => peer.to_identity_greeting(),
            Err(BadHandshake::Malformed) => return None,
            // What a release before 0.6 says cannot be read. Assume that it still serves.
            Err(BadHandshake::Refused(_)) => {
                let OldCluster { id, disk, decided, .. } = *self.cluster;
                return Some(MemberAnswer {
                    node,
                    disk: 0,
                    cluster: id,
                    survivor_disk: Some(disk),
                    takes_part: true,
                    decided,
                });
            }
        };
        let disk_evidence = greeting.disk_evidence;
        Some(MemberAnswer {
            node: greeting.node.into(),
            disk: greeting.store,
            cluster: greeting.cluster,
            survivor_disk: match disk_evidence.of_receiver {
                Known::Pinned { holder, .. } => holder.store(),
                _ => None,
            },
            takes_part: disk_evidence.history != History::Empty && !disk_evidence.is_excluded,
            decided: disk_evidence.stored,
        })
    }

    /// Returns the handshake with which the node at `address` answers, even if it refuses the
    /// survivor.
    async fn probe(&self, node: usize, address: &str, tls: Option<&Tls>) -> Option<Result<Handshake, BadHandshake>> {
        let stream = timeout(ANSWER_TIMEOUT, resolve_and_connect(address, self.source)).await.ok()?.ok()?;
        let mut own = self.book.build_handshake(node as u64, Contact::default(), &self.peer_disk_ids);
        own.identity.is_probe = true;
        own.identity.disk_evidence.stored = self.cluster.decided;
        let exchange = async {
            let mut stream = match tls {
                Some(tls) => {
                    let host = split_host_port(address).map(|(host, _)| host);
                    tls.connect(stream, &tls.accepted_peer_certificate_names(node as u64, host)).await.ok()?
                }
                None => MaybeTlsStream::plain(stream),
            };
            write_frame(&mut stream, &own.encode_into(Vec::new())).await.ok()?;
            read_frame(&mut stream, Seal::NONE, HANDSHAKE_BYTES_MAX).await.ok()
        };
        Handshake::decode_verdict_and_handshake(&timeout(ANSWER_TIMEOUT, exchange).await.ok()??)
            .map(|(_, peer)| peer)
            .transpose()
    }
}

fn refusal_message(cluster: &OldCluster, runs: &OldClusterRuns) -> String {
    let name = |node: &usize| match cluster.addresses.iter().find(|(member, _)| member == node) {
        Some((_, address)) => format!("node {node} at {address}"),
        None => format!("node {node}"),
    };
    match runs {
        OldClusterRuns::Quorum(nodes) => format!(
            "the old cluster has not lost its majority, and a recovery would end it. These members answer: {}. \
             Start this node as usual on its old data directory, or replace it. To recover anyway, first stop \
             those members",
            Vec::from_iter(nodes.iter().map(name)).join(", ")
        ),
        OldClusterRuns::MemberIsAhead(node) => format!(
            "{} still runs, and has writes that this node lacks. Stop that member, and recover from its data",
            name(node)
        ),
    }
}
