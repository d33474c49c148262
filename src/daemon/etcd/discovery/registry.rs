//! `--discovery-token`: etcd's v3 discovery, in which another cluster lists the initial members.
//!
//! The operator puts the cluster's size at `/_etcd/registry/TOKEN/_config/size`. Each member puts
//! its `name=URL` pairs below `/_etcd/registry/TOKEN/members/`. The members whose keys were created
//! first become the initial members, so all members compute the same list.

use super::grpc::{Connection, DiscoveryError, DiscoverySettings};
use super::messages::KeyValue;
use crate::daemon::etcd::bootstrap::sha256_prefix_u64;
use crate::daemon::etcd::flags::Flags;
use crate::daemon::etcd::initial_cluster::InitialCluster;
use crate::daemon::etcd::urls::{self, Url};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;

/// The first pause before a retry, after all discovery endpoints have failed. The pause doubles
/// after each further round of failures, up to `DISCOVERY_RETRY_PAUSE_MAX`.
const FIRST_DISCOVERY_RETRY_PAUSE: Duration = Duration::from_millis(250);
const DISCOVERY_RETRY_PAUSE_MAX: Duration = Duration::from_secs(8);

/// The keys in the discovery cluster that belong to one discovery token, and the value with which
/// this member registers there.
struct DiscoveryRegistration {
    size_key: String,
    members_prefix: String,
    own_key: String,
    /// `name=URL` for each of this member's peer URLs, separated by commas.
    own_value: String,
}

/// Registers this member, and waits until all initial members have done so. Like etcd, it waits for
/// the discovery cluster without a time limit.
pub(super) async fn discover(flags: &Flags, token: &str) -> Result<InitialCluster, String> {
    let settings = DiscoverySettings::from_flags(flags)?;
    let name = flags.value_or_default("name");
    let registration =
        DiscoveryRegistration::new(token, name, &urls::parse_url_list_flag(flags, "initial-advertise-peer-urls")?);
    let mut pause = FIRST_DISCOVERY_RETRY_PAUSE;
    loop {
        for endpoint in &settings.endpoints {
            let attempt = async { registration.wait_for_members(Connection::open(endpoint, &settings).await?).await };
            match attempt.await {
                Ok(entries) => {
                    return Ok(InitialCluster {
                        members: parse_registry_entries(&entries)?,
                        own_name: name.into(),
                        token: token.into(),
                    });
                }
                Err(DiscoveryError::Permanent(why)) => return Err(why),
                Err(DiscoveryError::Transient(why)) => {
                    tracing::warn!(
                        endpoint = endpoint.address,
                        why,
                        "a request to the discovery cluster has failed; trying again"
                    );
                }
            }
        }
        sleep(pause).await;
        pause = (2 * pause).min(DISCOVERY_RETRY_PAUSE_MAX);
    }
}

impl DiscoveryRegistration {
    fn new(token: &str, name: &str, peer_urls: &[Url]) -> DiscoveryRegistration {
        let pairs = peer_urls.iter().map(|url| format!("{name}={}", urls::to_comma_list(std::slice::from_ref(url))));
        let own_value = Vec::from_iter(pairs).join(",");
        // Derive the key from the peer URLs, so that a member that restarts during discovery does
        // not register twice.
        let member_id = sha256_prefix_u64(&urls::to_comma_list(peer_urls));
        let root = format!("/_etcd/registry/{}", token.trim_matches('/'));
        DiscoveryRegistration {
            size_key: format!("{root}/_config/size"),
            members_prefix: format!("{root}/members/"),
            own_key: format!("{root}/members/{member_id:x}"),
            own_value,
        }
    }

    /// Registers this member, waits for the others, and returns the registry values of all initial
    /// members, including this one.
    async fn wait_for_members(&self, mut connection: Connection<'_>) -> Result<Vec<String>, DiscoveryError> {
        let size = self.cluster_size(&mut connection).await?;
        let mut logged_count = 0;
        loop {
            let mut listing = connection.get_prefix(&self.members_prefix).await?;
            listing.kvs.sort_by_key(|entry| entry.create_revision);
            listing.kvs.truncate(size);
            let value = |entry: &KeyValue| String::from_utf8_lossy(&entry.value).trim().to_owned();
            let own = listing.kvs.iter().find(|entry| entry.key == self.own_key.as_bytes()).map(value);
            let count = listing.kvs.len();
            match own {
                Some(own) if own == self.own_value && count == size => {
                    return Ok(listing.kvs.iter().map(value).collect());
                }
                Some(own) if own == self.own_value => {
                    if std::mem::replace(&mut logged_count, count) != count {
                        tracing::info!(
                            registered = count,
                            size,
                            "discovery waits for the other initial members to register"
                        );
                    }
                    connection.wait_for_change_under_prefix(&self.members_prefix, listing.revision()).await?;
                }
                // This member's key exists with a different value. Do not overwrite the value,
                // since other members may have read it already.
                Some(own) => {
                    return Err(DiscoveryError::Permanent(format!(
                        "this member's peer URLs are registered as {own:?} in the discovery cluster. Use the --name \
                         given there, or a new --discovery-token"
                    )));
                }
                None if count == size => {
                    return Err(DiscoveryError::Permanent(format!(
                        "the cluster is full: {size} other members have registered. Add this member with \
                         `etcdctl member add`, and start it with --initial-cluster"
                    )));
                }
                None => connection.put(&self.own_key, &self.own_value).await?,
            }
        }
    }

    async fn cluster_size(&self, connection: &mut Connection<'_>) -> Result<usize, DiscoveryError> {
        let key = &self.size_key;
        let found = connection.get(key).await?;
        let Some(entry) = found.kvs.first() else {
            return Err(DiscoveryError::Permanent(format!(
                "the key {key} does not exist in the discovery cluster: set it to the number of initial members"
            )));
        };
        let text = String::from_utf8_lossy(&entry.value);
        let size = text.trim().parse().ok().filter(|size| *size > 0);
        size.ok_or_else(|| {
            DiscoveryError::Permanent(format!(
                "the discovery key {key} has the value {text:?}, but must be the number of members"
            ))
        })
    }
}

/// Parses the registry's `entries`. Fails unless each entry describes a distinct member.
fn parse_registry_entries(entries: &[String]) -> Result<BTreeMap<String, Vec<Url>>, String> {
    let members = urls::parse_initial_cluster_members("discovery-token", &entries.join(","))?;
    let mut addresses = BTreeSet::new();
    let are_distinct = members.values().flatten().all(|url| addresses.insert(&url.address));
    if members.len() != entries.len() || !are_distinct {
        return Err(format!(
            "each member needs its own --name and peer URLs, but the entries {entries:?} have registered. Correct the flags, and \
             use a new token"
        ));
    }
    Ok(members)
}
