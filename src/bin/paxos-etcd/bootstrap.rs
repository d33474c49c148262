//! Which node a data directory belongs to. etcd's `--initial-*` flags say that once, and a file
//! beside the store remembers it.

use super::bootstrap_marker;
use super::flags::Flags;
use super::urls::{self, Url};
use paxos::model::identity::lineage;
use paxos_runtime::addresses::NodeSockets;
use paxos_runtime::options::Options;
use paxos_runtime::transport::joining::{Place, find_place, is_new_to_all};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// What the first start has decided.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Bootstrap {
    pub(crate) cluster: String,
    pub(crate) node: u64,
    /// Its first URLs for peers, separated by commas.
    pub(crate) peer_urls: String,
    /// The names and the URLs of the founders, in the order of their numbers. None if it has
    /// joined.
    pub(crate) founders: Vec<(String, String)>,
    /// The names that other members had at its first start.
    pub(crate) others: Vec<String>,
    /// The digest of the snapshot that the founders restore.
    pub(crate) snapshot: Option<u64>,
    /// If it has joined: the ID of its cluster, and the hosts of the members then.
    pub(crate) cluster_id: u64,
    pub(crate) hosts: BTreeMap<u64, String>,
}

/// This member's URLs for peers, as the flags have them.
pub(crate) fn own_urls(flags: &Flags) -> Result<Vec<Url>, String> {
    let (name, advertised) = (flags.text("name"), urls::of(flags, "initial-advertise-peer-urls")?);
    let listed = urls::initial_cluster(flags)?.remove(name);
    let listed = listed.ok_or_else(|| format!("--initial-cluster has no member with the --name {name:?}"))?;
    // etcd resolves names to compare them.
    let is_name = |url: &Url| url.host().trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    let may_be = |one: &Url, other: &Url| {
        let has_same_port = one.address.rsplit(':').next() == other.address.rsplit(':').next();
        one == other || (is_name(one) || is_name(other)) && has_same_port && one.is_https == other.is_https
    };
    let is_listed = advertised.iter().all(|url| listed.iter().any(|other| may_be(url, other)));
    if flags.given("initial-advertise-peer-urls").is_some() && !is_listed {
        let [advertised, listed] = [advertised, listed].map(|urls| urls::joined(&urls));
        return Err(format!(
            "--initial-advertise-peer-urls has {advertised}, but --initial-cluster has {name}={listed}"
        ));
    }
    Ok(listed)
}

/// The name of the cluster that the flags found.
pub(crate) fn name_of_token(flags: &Flags) -> String {
    let token = flags.text("initial-cluster-token");
    if lineage::is_unambiguous(token) { token.into() } else { format!("{:x}", digest(token)) }
}

/// Whether an empty data directory means a new cluster.
fn may_bootstrap(flags: &Flags) -> Result<bool, String> {
    let state = flags.one_of("initial-cluster-state", &["new", "existing"])?;
    if flags.given("bootstrap-once").is_some() {
        return Ok(bootstrap_marker::missing(flags)?.is_some());
    }
    Ok(state == "new")
}

impl Bootstrap {
    /// Decides by the flags. `config` has the certificates for peers.
    pub(crate) async fn of_flags(flags: &Flags, config: &Options) -> Result<Bootstrap, String> {
        let (own, members) = (own_urls(flags)?, urls::initial_cluster(flags)?);
        let (peer_urls, name) = (urls::joined(&own), flags.text("name"));
        if members.values().flatten().any(|url| url.is_https != config.serving.peer_tls.is_some()) {
            return Err(
                "--initial-cluster and --listen-peer-urls must have all URLs with http, or all with https".into()
            );
        }
        let founder = Bootstrap {
            cluster: name_of_token(flags),
            node: members.keys().take_while(|other| *other != name).count() as u64,
            peer_urls,
            founders: members.iter().map(|(name, urls)| (name.clone(), urls::joined(urls))).collect(),
            others: members.keys().filter(|other| *other != name).cloned().collect(),
            ..Bootstrap::default()
        };
        let others = members.iter().filter(|(other, _)| *other != name).flat_map(|(_, urls)| urls);
        let others = Vec::from_iter(others.map(|url| url.address.clone()));
        let own = Vec::from_iter(own.into_iter().map(|url| url.address));
        if may_bootstrap(flags)?
            && (!flags.is_set("bootstrap-with-all") || founder.is_new_to(&others, &own[0], config).await?)
        {
            return Ok(founder);
        }
        if others.is_empty() {
            return Err("--initial-cluster-state is existing, and --initial-cluster has no other member to ask".into());
        }
        let place = find_place(&others, &own, (founder.digest_of_founders(), founder.node), config).await?;
        let Place { cluster, cluster_id, node, hosts } = place;
        tracing::info!(cluster, node, "this node joins a cluster");
        Ok(Bootstrap { cluster, node, founders: Vec::new(), cluster_id, hosts, ..founder })
    }

    /// Whether the cluster is new to all `others`. They may be asking this member the same.
    async fn is_new_to(&self, others: &[String], own: &str, config: &Options) -> Result<bool, String> {
        let listeners = NodeSockets::bind_without_warning(config, 0).await?.peers;
        is_new_to_all(others, (own, &listeners), (self.digest_of_founders(), self.node), config).await
    }

    /// A number that only founders with the same list and snapshot have; 0 if it has joined.
    pub(crate) fn digest_of_founders(&self) -> u64 {
        let each =
            self.founders.iter().flat_map(|(name, urls)| urls.split(',').map(move |url| format!("{name}={url}")));
        let mut each = Vec::from_iter(each);
        each.sort();
        each.extend(self.snapshot.map(|digest| digest.to_string()));
        if each.is_empty() { 0 } else { digest(&each.join(",")).max(1) }
    }
}

fn digest(text: &str) -> u64 {
    u64::from_be_bytes(*Sha256::digest(text).first_chunk().expect("the hash is longer"))
}
