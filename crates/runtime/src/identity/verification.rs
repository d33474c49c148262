//! Decides which peers may talk to this node.
//!
//! Two nodes exchange handshakes before they exchange messages. This module checks the cluster
//! name, the node numbers and the versions in a handshake, and leaves disk IDs to
//! [`paxos_consensus::identity`]. While neither node has the members from the log, their
//! configuration files must also list the same number of nodes.

use super::explanation;
use super::other_clusters::ClusterSummary;
use super::peer_disk_ids::RECORD_FILE;
use super::peer_disk_ids::{PeerDiskIds, node_id_from_number, now_ms};
use super::refused_stores::RefusalReason;
use crate::identity::address_book::AddressBook;
use crate::identity::handshake::{DiskPositions, Handshake, HandshakeIdentity, Reserved};
use crate::identity::roster::HandshakeAdvertisement;
use crate::machine::DataSummary;
use crate::storage::identity::StoreId;
use crate::wire::codec::{HandshakeHeader, PROTOCOL};
use crate::wire::rejection::Rejection;
use paxos_consensus::identity::Abandoned;
use paxos_consensus::identity::{Contact, HandshakeMessage, History, Holder, Known, Refusal};
use paxos_consensus::replica::registration::TEXT_MAX;
use stateright::actor::Id;

/// The maximum number of peers whose last handshake is remembered. The limit is needed because a
/// handshake can claim any unassigned node number.
const REMEMBERED_HANDSHAKES_MAX: usize = 128;

/// Why a handshake is refused.
#[derive(Clone, Debug)]
pub(crate) enum HandshakeRefusal {
    /// The peer's cluster name, node numbers or versions are not acceptable.
    Outright(Rejection),
    /// The peer's disk ID or this node's own is not acceptable.
    Store(Refusal),
}

impl HandshakeRefusal {
    /// Whether the peer was refused because its data directory is the wrong one, such as a copy or
    /// another cluster's. False for a new data directory that only has yet to be admitted.
    pub(crate) fn is_for_wrong_disk(&self) -> bool {
        matches!(
            self,
            HandshakeRefusal::Store(Refusal::OtherCluster | Refusal::OtherStore | Refusal::Copy | Refusal::Displaced)
        )
    }

    /// Whether the peer has started again since its handshake. If this ends an open connection,
    /// it is no sign of a copy: a process that loses power leaves its connections open. If the
    /// old process does still run, its next handshake is refused with the reason.
    pub(crate) fn is_for_earlier_run(&self) -> bool {
        matches!(self, HandshakeRefusal::Store(Refusal::Displaced))
    }

    /// Converts the reason to a [`Rejection`], which is sent to the peer.
    /// `hello` is the `HandshakeHeader` of the refused peer.
    pub(crate) fn to_rejection(&self, hello: &HandshakeHeader) -> Rejection {
        match self {
            HandshakeRefusal::Outright(rejection) => rejection.clone(),
            HandshakeRefusal::Store(Refusal::OtherCluster) => Rejection::SameClusterName(hello.cluster.clone()),
            HandshakeRefusal::Store(Refusal::Stranger) => Rejection::Sender(hello.from),
            HandshakeRefusal::Store(Refusal::Removed) => Rejection::Removed(hello.from),
            HandshakeRefusal::Store(
                Refusal::OtherStore | Refusal::NotAdmittedYet | Refusal::Copy | Refusal::Displaced,
            ) => Rejection::Store(hello.from),
            // This node is not the node that the peer is dialing, or cannot act as that node yet.
            HandshakeRefusal::Store(_) => Rejection::Recipient(hello.to),
        }
    }
}

impl AddressBook {
    /// Builds this node's side of a handshake with `peer`.
    pub(crate) fn build_handshake(&self, peer: u64, contact: Contact, peer_disk_ids: &PeerDiskIds) -> Handshake {
        peer_disk_ids.set_own_node_and_disk_id(self.me.from, self.me.store);
        let connected = peer_disk_ids.versions.levels().into_keys().map(node_id_from_number);
        let (mut greeting, lacks_quorum) =
            peer_disk_ids.apply_identity_rule_with_node_count(self.me.nodes, |identity, view| {
                (
                    identity.handshake_message(node_id_from_number(peer), contact, view),
                    identity.lacks_quorum(node_id_from_number(peer), connected, view),
                )
            });
        // An empty peer takes part once all members have recorded its disk. So a record that a
        // crash could lose must not be reported.
        if matches!(greeting.disk_evidence.of_receiver, Known::Pinned { holder: Holder::Met(_), .. })
            && peer_disk_ids.lock().has_unsaved_changes_for_peer(node_id_from_number(peer))
        {
            greeting.disk_evidence.of_receiver = Known::Nothing;
        }
        let members = greeting.members.iter().map(|node| usize::from(*node) as u64);
        let members = members
            .map(|node| (node, peer_disk_ids.roster.addresses_of(node, self).into_iter().next().unwrap_or_default()));
        let abandoned = peer_disk_ids.roster.known.borrow().dialing.abandoned_to_advertise();
        Handshake {
            hello: HandshakeHeader { to: peer, ..self.me.clone() },
            versions: peer_disk_ids.versions.own(),
            advertised: peer_disk_ids.roster.advertisement(greeting.cluster.unwrap_or(0)),
            identity: HandshakeIdentity {
                disk_evidence: greeting.disk_evidence,
                is_probe: false,
                refusal: None,
                abandoned,
            },
            hosts: peer_disk_ids
                .tls
                .as_ref()
                .map(|_| peer_disk_ids.roster.expected_certificate_hosts(self))
                .unwrap_or_default(),
            successor: greeting.successor,
            digests: peer_disk_ids.versions.capabilities(self.me.from).digests,
            lacks_quorum,
            data_summary: peer_disk_ids.data_summary(),
            predecessors: peer_disk_ids.predecessors_to_advertise(),
            initial_members_digest: peer_disk_ids.roster.initial_members_digest(),
            positions: DiskPositions {
                position: greeting.position,
                run_ends: greeting.run_ends,
                seen_position: greeting.seen_position,
                members: members.collect(),
            },
            reserved_0: Reserved::default(),
            reserved_1: Reserved::default(),
            reserved_2: Reserved::default(),
            reserved_3: Reserved::default(),
            reserved_4: Reserved::default(),
        }
    }

    /// Checks everything in a `HandshakeHeader` except its disk ID. `knows_cluster` says whether
    /// the peer has a cluster ID.
    pub(crate) fn check_hello_except_disk_id(
        &self,
        hello: &HandshakeHeader,
        knows_cluster: bool,
        peer_disk_ids: &PeerDiskIds,
    ) -> Result<(), Rejection> {
        if hello.protocol != PROTOCOL {
            return Err(Rejection::Protocol(hello.protocol));
        }
        if hello.cluster != self.me.cluster {
            return Err(Rejection::Cluster(hello.cluster.clone()));
        }
        if hello.nodes != self.me.nodes && !peer_disk_ids.roster.has_members_from_log() && !knows_cluster {
            return Err(Rejection::Members(hello.nodes, self.me.nodes));
        }
        if hello.to != self.me.from {
            return Err(Rejection::Recipient(hello.to));
        }
        if hello.from == self.me.from {
            return Err(Rejection::Sender(hello.from));
        }
        peer_disk_ids.set_own_node_and_disk_id(self.me.from, self.me.store);
        Ok(())
    }

    /// Checks a peer's handshake, and records the address, versions and capabilities in it. If this
    /// node opened the connection, `verdict` says whether the peer has accepted this node.
    pub(crate) fn check_handshake(
        &self,
        peer: &Handshake,
        verdict: Option<Result<(), Refusal>>,
        contact: Contact,
        peer_disk_ids: &PeerDiskIds,
    ) -> Result<(), HandshakeRefusal> {
        let Handshake { hello, versions, advertised, .. } = peer;
        let greeting = peer.to_identity_greeting();
        self.check_hello_except_disk_id(hello, greeting.cluster.is_some(), peer_disk_ids)
            .map_err(HandshakeRefusal::Outright)?;
        let checked =
            peer_disk_ids.apply_identity_rule_with_node_count(self.me.nodes, |identity, view| match verdict {
                None => identity.meet(&greeting, contact, view),
                Some(verdict) => identity.answered((&greeting, verdict), contact, view),
            });
        if let Some(record) = peer_disk_ids.lock().identity.successor(&greeting, now_ms()) {
            peer_disk_ids.successor.send_replace(Some(record));
        }
        if checked == Err(Refusal::Bootstrapping) {
            self.learn_addresses_of_members(peer, peer_disk_ids);
        }
        peer_disk_ids.apply_admission_decision(&greeting, checked)?;
        peer_disk_ids.refused.clear_refusal(hello.from);
        peer_disk_ids.refused.other_clusters.forget_node_at_address(&advertised.address);
        peer_disk_ids.versions.update_capabilities(hello.from, |it| {
            it.digests = peer.digests;
            it.snapshot_every_max = Some(advertised.snapshot_every_max);
        });
        peer_disk_ids.predecessors.merge_advertised_predecessors(&peer.predecessors);
        peer_disk_ids.versions.record_and_check_versions(hello.from, *versions).map_err(HandshakeRefusal::Outright)?;
        let mut state = peer_disk_ids.lock();
        let has_capacity = state.handshakes.len() < REMEMBERED_HANDSHAKES_MAX
            || state.identity.record().peer_disk_ids.contains_key(&greeting.node);
        let before = has_capacity.then(|| state.handshakes.insert(hello.from, (greeting, Ok(())))).flatten();
        drop(state);
        if before.is_some() {
            // The peer may have restarted while its previous process is still connected. Wake the
            // existing connections, so that each checks again whether its peer is admitted.
            peer_disk_ids.admission.send_modify(|_| ());
        }
        adopt_abandoned_addresses(hello.from, &advertised.address, &peer.identity.abandoned, peer_disk_ids);
        peer_disk_ids.roster.record_certificate_hosts(advertised.since, &peer.hosts);
        peer_disk_ids.roster.record_advertised_address(hello.from, advertised, self);
        Ok(())
    }

    /// Makes this node, which starts late with an empty disk, dial the members that `peer` lists.
    /// Those that have joined since the bootstrap are not in its configuration.
    fn learn_addresses_of_members(&self, peer: &Handshake, peer_disk_ids: &PeerDiskIds) {
        peer_disk_ids.roster.record_certificate_hosts(peer.advertised.since, &peer.hosts);
        for (node, address) in &peer.positions.members {
            if *node != self.me.from && address.len() <= TEXT_MAX {
                let cluster_id = peer.advertised.cluster_id;
                let reported = HandshakeAdvertisement { address: address.clone(), cluster_id, ..Default::default() };
                peer_disk_ids.roster.record_advertised_address(*node, &reported, self);
            }
        }
    }

    /// Checks whether this node would admit `peer` now, without recording anything about it.
    pub(crate) fn check_peer_without_recording(
        &self,
        peer: &HandshakeMessage,
        peer_disk_ids: &PeerDiskIds,
    ) -> Result<(), HandshakeRefusal> {
        let checked = peer_disk_ids.apply_identity_rule_with_node_count(self.me.nodes, |identity, view| {
            identity.clone().admit(peer, Contact::default(), view)
        });
        checked.map_err(HandshakeRefusal::Store)
    }

    /// Waits until this node would refuse `peer`, which it admitted earlier.
    pub(crate) async fn wait_until_peer_refused(
        &self,
        peer: &Handshake,
        peer_disk_ids: &PeerDiskIds,
    ) -> HandshakeRefusal {
        let mut changes = peer_disk_ids.admission.subscribe();
        let greeting = peer.to_identity_greeting();
        loop {
            if let Err(refused) = self.check_peer_without_recording(&greeting, peer_disk_ids) {
                return refused;
            }
            if let Err(rejection) = peer_disk_ids.versions.check_feature_level_support(peer.versions) {
                return HandshakeRefusal::Outright(rejection);
            }
            // This cannot fail, because `peer_disk_ids` owns the sender.
            let _ = changes.changed().await;
        }
    }

    /// Checks the `HandshakeHeader` of a datagram, and returns the peer's node number. The result
    /// is that of the peer's last handshake over TCP.
    pub fn check(&self, hello: &HandshakeHeader, peer_disk_ids: &PeerDiskIds) -> Result<Id, Rejection> {
        let last_handshake = peer_disk_ids.lock().handshakes.get(&hello.from).and_then(|(greeting, verdict)| {
            (greeting.store == hello.store.0).then_some((greeting.cluster.is_some(), *verdict))
        });
        self.check_hello_except_disk_id(
            hello,
            last_handshake.is_some_and(|(knows_cluster, _)| knows_cluster),
            peer_disk_ids,
        )?;
        let (_, verdict) = last_handshake.ok_or(Rejection::Store(hello.from))?;
        verdict.map_err(|refusal| HandshakeRefusal::Store(refusal).to_rejection(hello))?;
        Ok(node_id_from_number(hello.from))
    }

    /// Returns the first frame that this node sends when it dials `peer`.
    pub fn encoded_handshake(&self, peer: u64, peer_disk_ids: &PeerDiskIds) -> Vec<u8> {
        self.build_handshake(peer, Contact::default(), peer_disk_ids).encode_into(Vec::new())
    }

    /// Explains to the operator why this node refused the sender of `hello`. If the sender's data
    /// directory was the cause, the text also says how to fix that.
    pub(crate) fn explain_refusal(
        &self,
        refused: &HandshakeRefusal,
        hello: &HandshakeHeader,
        peer_disk_ids: &PeerDiskIds,
    ) -> String {
        let rejection = refused.to_rejection(hello);
        let advice = peer_disk_ids
            .refused
            .refused_peers_with_advice(self.me.from)
            .into_iter()
            .find(|(node, _)| rejection == Rejection::Store(*node));
        let in_words = match refused {
            HandshakeRefusal::Store(refusal) => {
                explanation::explain_handshake_refusal(*refusal, self.me.from, hello.from)
            }
            HandshakeRefusal::Outright(_) => None,
        };
        advice
            .map(|(_, why)| why)
            .or(in_words)
            .unwrap_or_else(|| peer_disk_ids.refused.advice(self.me.from).rejection(&rejection))
    }
}

impl PeerDiskIds {
    fn data_summary(&self) -> Option<DataSummary> {
        self.refused.other_clusters.own_data_summary()
    }

    /// Reports the refused `peer` to the operator, if it has the data of another cluster.
    pub(crate) fn record_peer_of_other_cluster(&self, peer: &Handshake) {
        let greeting = peer.to_identity_greeting();
        let record = self.lock().identity.record().clone();
        let has_data = greeting.disk_evidence.history != History::Empty;
        let is_foreign = match record.cluster.zip(greeting.cluster) {
            Some((own, other)) => own != other,
            None => {
                has_data
                    && record
                        .peer_disk_ids
                        .get(&greeting.node)
                        .is_none_or(|pin| pin.holder.store().is_some_and(|it| it != greeting.store))
            }
        };
        // A peer without data may be barred from the cluster by this handshake. It then shows a
        // summary of this node's data to the operator, so compute the summary in that case too.
        if is_foreign || !has_data {
            self.refused.other_clusters.request_data_summary();
        }
        if is_foreign {
            self.refused.other_clusters.record_handshake(
                self.refused.advice(self.roster.own_node_id()),
                ClusterSummary {
                    address: self.roster.own_address(),
                    cluster_id: record.cluster,
                    data_summary: self.data_summary(),
                },
                ClusterSummary {
                    address: peer.advertised.address.clone(),
                    cluster_id: greeting.cluster,
                    data_summary: peer.data_summary,
                },
            );
        }
    }

    /// Acts on this node's decision whether to admit `peer`, and returns the final result. A
    /// refusal is recorded for the operator. If the peer has a new disk, wakes the task that admits
    /// replacement disks. An accepted peer is still refused if its disk ID could not be saved.
    pub(crate) fn apply_admission_decision(
        &self,
        peer: &HandshakeMessage,
        verdict: Result<(), Refusal>,
    ) -> Result<(), HandshakeRefusal> {
        let node = usize::from(peer.node) as u64;
        if peer.disk_evidence.floor > 0 {
            self.wake_replacement_task.notify_one();
        }
        let is_awaited = || {
            self.lock().identity.record().peer_disk_ids.get(&peer.node).is_some_and(|pin| pin.holder.store().is_none())
        };
        match verdict {
            Ok(()) if self.lock().has_unsaved_changes_for_peer(peer.node) => {
                self.refused.record_refusal(node, RefusalReason::NotSaved);
                return Err(HandshakeRefusal::Outright(Rejection::Store(node)));
            }
            Err(Refusal::NotAdmittedYet) => {
                let store = StoreId(peer.store);
                self.newcomers.send_if_modified(|newcomers| newcomers.insert(node, store) != Some(store));
                self.wake_replacement_task.notify_one();
                self.refused.record_refusal(node, RefusalReason::NotSafeYet);
            }
            Err(Refusal::OtherCluster) if is_awaited() => self.refused.record_refusal(node, RefusalReason::NotEmpty),
            Err(Refusal::OtherStore) => self.refused.record_refusal(node, RefusalReason::Unexpected),
            Err(Refusal::Copy | Refusal::Displaced) => self.refused.record_refusal(node, RefusalReason::Copy),
            Err(Refusal::Removed) => self.refused.clear_refusal(node),
            Ok(()) | Err(_) => {}
        }
        verdict.map_err(HandshakeRefusal::Store)
    }
}

/// Stops dialing the outdated member addresses (`abandoned`) that the peer `node` reports it has
/// stopped dialing. This node may have no other way to learn that the cluster has moved to new
/// addresses. The peer's current `address` stays in use.
fn adopt_abandoned_addresses(node: u64, address: &str, abandoned: &Abandoned, peer_disk_ids: &PeerDiskIds) {
    let known = &peer_disk_ids.roster.known;
    if known.send_if_modified(|known| known.dialing.follow(abandoned) | known.dialing.met_at(node, address)) {
        warn_if_peer_records_unsaved(
            peer_disk_ids
                .edit_and_save_files(|content| content.abandoned.clone_from(known.borrow().dialing.abandoned())),
        );
    }
    if known.send_if_modified(|known| known.dialing.end_wait_for_incoming_dial()) {
        let number = peer_disk_ids.roster.own_node_id();
        let address = peer_disk_ids.roster.own_address();
        warn_if_peer_records_unsaved(
            peer_disk_ids.edit_and_save_files(|content| drop(content.addresses.insert(number, address))),
        );
    }
}

/// Logs a warning if saving the identity files has failed.
pub(crate) fn warn_if_peer_records_unsaved(saved: std::io::Result<()>) {
    if let Err(error) = saved {
        tracing::warn!(%error, "{RECORD_FILE} cannot be written, so a change to this node's records of its peers \
            is not saved");
    }
}
