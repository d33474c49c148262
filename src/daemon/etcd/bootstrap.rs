//! Determines the identity of a member: its cluster, its node number and its initial peers. etcd's
//! `--initial-*` flags decide the identity at the first start, and the file `bootstrap.json` in the
//! data directory records it.

use super::discovery;
use super::flags::Flags;
use super::initial_cluster::InitialCluster;
use super::urls::{self, Url};
use paxos_consensus::identity::lineage;
use paxos_runtime::options::Options;
use paxos_runtime::transport::joining::{ClusterJoinParameters, InitialMemberId, fetch_join_parameters};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The member's identity, as decided at its first start. This is the content of `bootstrap.json`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct BootstrapIdentity {
    pub(crate) cluster: String,
    pub(crate) node: u64,
    /// The member's peer URLs at its first start, separated by commas.
    pub(crate) peer_urls: String,
    /// The first address in `--initial-advertise-peer-urls` at the first start. Set only if
    /// `peer_urls` came from a DNS SRV record. The two can differ although the member has not
    /// moved: for example, one may be an IP address and the other a host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) advertised_at_discovery: Option<String>,
    /// The name and the peer URLs of each initial member, ordered by node number. Empty if this
    /// member joined later.
    #[serde(rename = "founders")]
    pub(crate) initial_members: Vec<(String, String)>,
    /// The names of the other members at this member's first start.
    #[serde(rename = "others")]
    pub(crate) other_names: Vec<String>,
    /// The digest of the etcd snapshot that the initial members restore.
    #[serde(rename = "snapshot")]
    pub(crate) snapshot_digest: Option<u64>,
    /// The ID of the existing cluster that this member joined, or 0 for an initial member.
    pub(crate) cluster_id: u64,
    /// The hosts of the members at the time when this member joined, by node number.
    pub(crate) hosts: BTreeMap<u64, String>,
}

/// Returns this member's peer URLs according to the flags.
pub(crate) fn own_peer_urls(flags: &Flags) -> Result<Vec<Url>, String> {
    Ok(InitialCluster::from_flags(flags)?.own_peer_urls().to_vec())
}

/// Returns the name of the cluster that is bootstrapped with `token`.
pub(crate) fn cluster_name_for_token(token: &str) -> String {
    if lineage::is_usable_as_cluster_name(token) { token.into() } else { format!("{:x}", sha256_prefix_u64(token)) }
}

/// Returns whether the member may bootstrap a new cluster on an empty data directory.
/// `lacks_marker` says that the file named by `--bootstrap-once` does not exist.
fn may_bootstrap(flags: &Flags, lacks_marker: bool) -> Result<bool, String> {
    let state = flags.parse_choice("initial-cluster-state", &["new", "existing"])?;
    Ok(if flags.explicit_value("bootstrap-once").is_some() { lacks_marker } else { state == "new" })
}

impl BootstrapIdentity {
    /// Decides a new member's cluster, node number and initial peers from the flags, and asks the
    /// other members if necessary. `config` has the certificates for connecting to them.
    /// `lacks_marker` is true if the marker file named by `--bootstrap-once` does not exist.
    pub(crate) async fn from_flags(
        flags: &Flags,
        config: &Options,
        lacks_marker: bool,
    ) -> Result<BootstrapIdentity, String> {
        let may_bootstrap = may_bootstrap(flags, lacks_marker)?;
        let initial = discovery::discover_initial_cluster(flags).await?;
        let members = &initial.members;
        let has_own_scheme = |url: &&Url| url.is_https == config.serving.peer_tls.is_some();
        // Peers connect only to a member's first URL.
        if !members.values().map(|urls| &urls[0]).all(|url| has_own_scheme(&url)) {
            let problem =
                "the first URL of each member in --initial-cluster must have the scheme of --listen-peer-urls";
            if members.len() > 1 {
                return Err(problem.into());
            }
            tracing::warn!("{problem}; otherwise no other member can join this cluster");
        }
        let advertised = urls::parse_url_list_flag(flags, "initial-advertise-peer-urls")?;
        let is_from_dns = flags.explicit_value("discovery-srv").is_some();
        let initial_member = BootstrapIdentity {
            cluster: cluster_name_for_token(&initial.token),
            node: members.keys().take_while(|other| **other != initial.own_name).count() as u64,
            peer_urls: urls::to_comma_list(initial.own_peer_urls()),
            advertised_at_discovery: is_from_dns.then(|| advertised[0].address.clone()),
            initial_members: members.iter().map(|(name, urls)| (name.clone(), urls::to_comma_list(urls))).collect(),
            other_names: initial.other_members().map(|(name, _)| name.clone()).collect(),
            ..BootstrapIdentity::default()
        };
        if may_bootstrap {
            return Ok(initial_member);
        }
        let other_urls = initial.other_members().flat_map(|(_, urls)| urls).filter(has_own_scheme);
        let others = Vec::from_iter(other_urls.map(|url| url.address.clone()));
        let mut own = Vec::from_iter(initial.own_peer_urls().iter().map(|url| url.address.clone()));
        if others.is_empty() {
            return Err(
                "--initial-cluster-state is existing, but --initial-cluster lists no other member to join through"
                    .into(),
            );
        }
        // `member add` may have named the member by its SRV record, or by its advertised URL.
        own.extend(initial_member.advertised_at_discovery.clone().filter(|advertised| *advertised != own[0]));
        let join_info = fetch_join_parameters(
            &others,
            &own,
            InitialMemberId::new(initial_member.digest_of_initial_members(), initial_member.node),
            config,
        )
        .await?;
        let ClusterJoinParameters { cluster, cluster_id, node, hosts } = join_info;
        tracing::info!(cluster, node, "this node joins an existing cluster instead of bootstrapping a new one");
        Ok(BootstrapIdentity { cluster, node, initial_members: Vec::new(), cluster_id, hosts, ..initial_member })
    }

    /// Returns a digest of the list of initial members, and of the etcd snapshot that they restore,
    /// if any. Returns 0 if this member joined an existing cluster.
    pub(crate) fn digest_of_initial_members(&self) -> u64 {
        let entries = self
            .initial_members
            .iter()
            .flat_map(|(name, urls)| urls.split(',').map(move |url| format!("{name}={url}")));
        let mut entries = Vec::from_iter(entries);
        entries.sort();
        entries.extend(self.snapshot_digest.map(|digest| digest.to_string()));
        if entries.is_empty() { 0 } else { sha256_prefix_u64(&entries.join(",")).max(1) }
    }
}

pub(crate) fn sha256_prefix_u64(text: &str) -> u64 {
    u64::from_be_bytes(*Sha256::digest(text).first_chunk().expect("a SHA-256 hash should have at least 8 bytes"))
}
