//! Builds a node's configuration from etcd's flags and from the identity recorded at its first
//! start.

use super::bootstrap::BootstrapIdentity;
use super::flags::Flags;
use super::urls::{self, Url};
use super::{feature_gates, security};
use crate::daemon::directory::EtcdDirectory;
use crate::daemon::serve::LocalNodeId;
use crate::restore_size::RestoreLimits;
use crate::server::Config;
use crate::service::{PasswordLogin, RequestLimitOverrides, StoreOptions};
use crate::typed::{MILLISECONDS, SECONDS, parse_go_duration};
use paxos_runtime::memory::Gauge;
use paxos_runtime::options::{Listen, NamedPeer, NodeConfig, Options, ServingOptions};
use paxos_runtime::storage::ETCD_SUBDIRECTORY;
use paxos_runtime::storage::{EtcdQuota, restore_limit_bytes};
use paxos_store::{
    HistoryRetention, LABEL_BYTES_MAX, LoginLifetime, MemberLabel, MemberLabelKind, PasswordHash, RequestLimits,
    RevisionBumpOptions,
};
use std::path::Path;
use std::time::Duration;

/// Reads the flag `name`, which sets a limit on requests, and caps its value at `max`. Returns
/// `None` if the flag is absent or 0.
fn parse_request_limit_flag(flags: &Flags, name: &str, max: usize) -> Result<Option<usize>, String> {
    let wanted = flags.parse_u64(name)?;
    if wanted > max as u64 {
        tracing::warn!("--{name} is lowered to {max}, the maximum that this store supports");
    } else if wanted == 0 {
        tracing::warn!("--{name}=0 has no effect: the cluster's own limit applies");
    }
    Ok(Some(wanted.min(max as u64) as usize).filter(|limit| *limit > 0 && flags.explicit_value(name).is_some()))
}

/// Reads how much history to keep from the `--auto-compaction-*` flags.
fn parse_history_retention(flags: &Flags) -> Result<Option<HistoryRetention>, String> {
    const FLAG_NAME: &str = "auto-compaction-retention";
    let retention = if flags.parse_choice("auto-compaction-mode", &["periodic", "revision"])? == "revision" {
        // As in etcd, a duration is converted to nanoseconds, and that number is taken as the count
        // of revisions.
        let of_time =
            |why| parse_go_duration(flags.value_or_default(FLAG_NAME)).map(|time| time.as_nanos() as u64).ok_or(why);
        HistoryRetention::Revisions(flags.parse_u64(FLAG_NAME).or_else(of_time)?)
    } else {
        let text = flags.value_or_default(FLAG_NAME);
        let time = parse_go_duration(text).or_else(|| parse_go_duration(&format!("{text}h")));
        HistoryRetention::Time(
            time.ok_or_else(|| flags.invalid_value_message(FLAG_NAME, "a number of hours, or a time such as 30m"))?
                .as_millis() as u64,
        )
    };
    Ok(Some(retention)
        .filter(|retention| !matches!(retention, HistoryRetention::Time(0) | HistoryRetention::Revisions(0))))
}

/// Sets the timeouts and the maximum store size in `config`. Returns `--quota-backend-bytes`, if it
/// is positive.
fn set_timeouts_and_quota(flags: &Flags, config: &mut Options) -> Result<Option<u64>, String> {
    let heartbeat = flags.parse_duration_in_unit("heartbeat-interval", MILLISECONDS)?;
    let election = flags.parse_duration_in_unit("election-timeout", MILLISECONDS)?;
    if heartbeat == 0 || election > 50_000 || election / 5 < heartbeat {
        return Err("--election-timeout must be at least 5 times --heartbeat-interval, and at most 50000 ms".into());
    }
    if flags.explicit_value("heartbeat-interval").or(flags.explicit_value("election-timeout")).is_some() {
        config.resend_ms = heartbeat;
        config.election_timeout_ms = [election, 2 * election];
    }
    // This is how etcd computes its request timeout.
    config.request_timeout_ms = (5000 + 2 * election as u32).min(crate::TIMEOUT_MS_MAX);
    // A negative quota means no quota.
    let quota = if flags.value_or_default("quota-backend-bytes").starts_with('-') {
        0
    } else {
        flags.parse_u64("quota-backend-bytes")?
    };
    if quota > 0 {
        let mib = EtcdQuota::new(quota).store_limit_bytes().div_ceil(1 << 20);
        config.store_max_mib = mib.min(paxos_runtime::storage::STORE_MIB_MAX as u64) as usize;
    }
    Ok(Some(quota).filter(|quota| *quota > 0))
}

fn parse_watch_progress_interval(flags: &Flags) -> Result<Option<Duration>, String> {
    let names = ["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"];
    let Some(name) = names.into_iter().find(|name| flags.explicit_value(name).is_some()) else { return Ok(None) };
    let time = parse_go_duration(flags.value_or_default(name))
        .ok_or_else(|| flags.invalid_value_message(name, "a time such as 5s"))?;
    Ok((!time.is_zero()).then(|| time.clamp(Duration::from_millis(100), Duration::from_secs(86_400))))
}

fn parse_login_lifetime(flags: &Flags) -> Result<LoginLifetime, String> {
    let mut options = flags.value_or_default("auth-token").split(',').map(str::trim);
    match (options.next(), flags.parse_duration_in_unit("auth-token-ttl", SECONDS)?) {
        (Some("simple"), 0) => Ok(LoginLifetime::default()),
        (Some("simple"), seconds) => Ok(LoginLifetime::Unused(seconds.saturating_mul(1000))),
        (Some("jwt"), _) => parse_go_duration(options.find_map(|option| option.strip_prefix("ttl=")).unwrap_or("5m"))
            .map(|time| LoginLifetime::Fixed(time.as_millis() as u64))
            .ok_or_else(|| flags.invalid_value_message("auth-token", "jwt with a token lifetime such as ttl=10m")),
        _ => Err(flags.invalid_value_message("auth-token", "`simple`, or `jwt` followed by its options")),
    }
}

fn parse_revision_floor(flags: &Flags) -> Result<RevisionBumpOptions, String> {
    let max = RevisionBumpOptions::backup_revision_max();
    let floor = flags.parse_u64("revision-floor")?.try_into().ok().filter(|floor| *floor <= max);
    let floor = floor.ok_or_else(|| flags.invalid_value_message("revision-floor", &format!("at most {max}")))?;
    Ok(RevisionBumpOptions { prefers_14_digits: true, floor })
}

fn parse_password_login_mode(flags: &Flags) -> PasswordLogin {
    let options = flags.comma_separated_values("auth-token");
    let has = |key| options.iter().any(|option| option.strip_prefix(key).is_some_and(|file| !file.is_empty()));
    if has("pub-key=") || has("priv-key=") || has("sign-method=") {
        tracing::warn!("the keys and the sign-method of --auth-token have no effect: the cluster signs its own tokens");
    }
    if flags.is_set_to_empty_value("auth-token") {
        tracing::warn!("--auth-token is empty, so this member accepts no login with a password");
        PasswordLogin::Off
    } else if flags.value_or_default("auth-token").starts_with("jwt") && has("pub-key=") && !has("priv-key=") {
        tracing::warn!(
            "--auth-token has a pub-key but no priv-key, so this member accepts tokens but issues none: users must log in at another member"
        );
        PasswordLogin::TokensOnly
    } else {
        PasswordLogin::On
    }
}

fn read_root_password_hash(flags: &Flags, cost: Option<u32>) -> Result<Option<PasswordHash>, String> {
    const FLAG_NAME: &str = "initial-root-password-file";
    // An empty value probably comes from an unset shell variable. Reject it, since the cluster
    // would otherwise start without authentication.
    if flags.is_set_to_empty_value(FLAG_NAME) {
        return Err(flags.invalid_value_message(FLAG_NAME, "the path of a file"));
    }
    let Some(file) = flags.explicit_value(FLAG_NAME).map(crate::typed::path) else { return Ok(None) };
    let hash = crate::hash_of_password_file(&file, cost);
    hash.map(Some).map_err(|why| format!("--{FLAG_NAME} {}: {why}", file.display()))
}

/// Returns the `host:port` of the first URL in the comma-separated list `urls`.
fn address_of_first_url(urls: &str) -> Result<String, String> {
    Ok(Url::parse("initial-cluster", urls.split(',').next().unwrap_or_default())?.address)
}

/// Returns the names and URLs that this member publishes in the member list: its own, and those of
/// the other initial members.
fn member_names_and_urls(name: &str, client_urls: &[Url], bootstrap: &BootstrapIdentity) -> Vec<MemberLabel> {
    let label = |node, kind, text: &str| MemberLabel { node, kind, text: text.into() };
    let mut labels = vec![
        label(bootstrap.node, MemberLabelKind::Name, name),
        label(bootstrap.node, MemberLabelKind::PeerUrls, &bootstrap.peer_urls),
        label(bootstrap.node, MemberLabelKind::ClientUrls, &urls::to_comma_list(client_urls)),
    ];
    for (node, (name, urls)) in (0..).zip(&bootstrap.initial_members).filter(|(node, _)| *node != bootstrap.node) {
        labels.extend([label(node, MemberLabelKind::Name, name), label(node, MemberLabelKind::PeerUrls, urls)]);
    }
    labels
}

/// Returns the configuration of each initial member. A member's address comes from the current
/// `--initial-cluster` if that lists the member, and otherwise from `bootstrap`. The flag wins so
/// that a copy of a cluster, started at new addresses, does not connect to the original cluster.
fn initial_member_configs(
    flags: &Flags,
    bootstrap: &BootstrapIdentity,
    own: &NodeConfig,
) -> Result<Vec<NodeConfig>, String> {
    let current_members = urls::parse_initial_cluster_flag(flags)?;
    let config_of_member = |(node, (name, urls)): (u64, &(String, String))| {
        let rpc =
            current_members.get(name).map_or_else(|| address_of_first_url(urls), |urls| Ok(urls[0].address.clone()))?;
        // Another member's client port is unknown until that member has started.
        let store = format!("{}:0", paxos_runtime::options::split_host_port(&rpc).map_or("", |(host, _)| host));
        let other = NodeConfig { data: format!("the data of node {node}").into(), rpc, store, transport: None };
        Ok(if node == bootstrap.node { own.clone() } else { other })
    };
    (0..).zip(&bootstrap.initial_members).map(config_of_member).collect()
}

/// Returns whether the member advertises an IP address, while its peers know it by the host name in
/// an SRV record with the same port. A change of that IP address does not count as a change of the
/// member's address, since its peers still reach it by name.
fn advertises_ip_of_srv_target(flags: &Flags, bootstrap: &BootstrapIdentity, advertised: &Url) -> bool {
    let Some(domain) = flags.explicit_value("discovery-srv") else { return false };
    let Ok(known) = Url::parse("initial-cluster", bootstrap.peer_urls.split(',').next().unwrap_or_default()) else {
        return false;
    };
    let is_in_domain =
        known.host_without_brackets().contains(&format!(".{}", domain.trim_end_matches('.').to_ascii_lowercase()));
    // A member that was restored from a snapshot never ran discovery, so `advertised_at_discovery`
    // is unset. Its host name counts as an SRV target if it lies in the discovery domain.
    let is_srv_target = bootstrap.advertised_at_discovery.is_some() || is_in_domain;
    is_srv_target && known.has_host_name() && !advertised.has_host_name() && known.port() == advertised.port()
}

/// A node's limits on requests, disk space and memory.
pub(crate) struct NodeLimits {
    pub(crate) requests: RequestLimits,
    pub(crate) restore: RestoreLimits,
}

/// The configuration that follows from the flags alone, before the member's identity is known.
pub(crate) struct ConfigFromFlags<'a> {
    flags: &'a Flags,
    config: Options,
    pub(crate) store: StoreOptions,
    client_urls: Vec<Url>,
    peer_urls: Vec<Url>,
}

impl<'a> ConfigFromFlags<'a> {
    /// Reads all flags except the TLS flags.
    pub(crate) fn parse_non_tls_flags(flags: &'a Flags, memory: Gauge) -> Result<ConfigFromFlags<'a>, String> {
        let name = flags.value_or_default("name");
        let mut config = Options { memory, ..Options::default() };
        if name.len() > LABEL_BYTES_MAX {
            return Err(flags.invalid_value_message("name", &format!("at most {LABEL_BYTES_MAX} bytes long")));
        }
        let advertises = flags.explicit_value("advertise-client-urls").is_some();
        let client_urls =
            urls::parse_url_list_flag(flags, if advertises { "advertise-client-urls" } else { "listen-client-urls" })?;
        let quota_bytes = set_timeouts_and_quota(flags, &mut config)?;
        let history_retention = parse_history_retention(flags)?;
        let ports = urls::listen_ports(flags)?;
        let own_limits = RequestLimitOverrides {
            operations: parse_request_limit_flag(flags, "max-txn-ops", RequestLimits::HARD_LIMITS.operations)?,
            bytes: parse_request_limit_flag(flags, "max-request-bytes", RequestLimits::HARD_LIMITS.bytes)?,
        };
        let watch_progress = parse_watch_progress_interval(flags)?.map(|time| time.max(Duration::from_millis(1)));
        let peer_urls = urls::parse_url_list_flag(flags, "initial-advertise-peer-urls")?;
        let mut serving = ServingOptions { is_like_etcd: true, ports, quota_bytes, ..ServingOptions::default() };
        let mut store = StoreOptions { own_limits, watch_progress, history_retention, ..StoreOptions::default() };
        store.is_auth_open = true;
        store.snapshots_without_quorum = true;
        store.login_lifetime = parse_login_lifetime(flags)?;
        // Like etcd, use the default if the cost is outside bcrypt's range.
        store.bcrypt_cost =
            Some(flags.parse_u64("bcrypt-cost")?).filter(|cost| (4..=31).contains(cost)).map(|it| it as u32);
        store.root_password = read_root_password_hash(flags, store.bcrypt_cost)?;
        store.password_login = parse_password_login_mode(flags);
        store.revision_jump = parse_revision_floor(flags)?;
        serving.peer_source = feature_gates::peer_source_ip(flags, &peer_urls);
        store.allowed_http_hosts = urls::allowed_http_hosts(flags);
        store.host_aliases = flags.comma_separated_values("host-alias");
        store.host_aliases.extend(store.allowed_http_hosts.iter().cloned());
        store.host_aliases.extend(client_urls.iter().map(|url| url.address.clone()));
        if flags.explicit_value("wal-dir").is_some() {
            tracing::warn!(
                "--wal-dir has no effect on where this server writes: its log and all its other files are in --data-dir"
            );
        }
        Ok(ConfigFromFlags { flags, config: Options { serving, ..config }, store, client_urls, peer_urls })
    }

    /// Reads the TLS flags. Self-signed certificates are created below `folder`.
    pub(crate) fn apply_tls_flags(&mut self, folder: &Path) -> Result<(), String> {
        let ConfigFromFlags { flags, config, client_urls, peer_urls, .. } = self;
        let serving = &mut config.serving;
        let self_signed = |subdirectory: &str, urls: &[Url]| security::SelfSignedCertificateOptions {
            directory: folder.join(subdirectory),
            hosts: Vec::from_iter(urls.iter().map(|url| url.host_without_brackets().to_owned())),
        };
        serving.peer_tls = security::peer_tls_settings(flags, &serving.ports, self_signed("fixtures/peer", peer_urls))?;
        let (options, tls) =
            security::client_tls_settings(flags, &serving.ports, self_signed("fixtures/client", client_urls))?.unzip();
        config.tls = options;
        serving.tls = tls.unwrap_or_default();
        serving.tls.queries_peers_without_tls = !urls::first_tcp_url(client_urls).is_https;
        if serving.has_gateway_certificate_login() {
            tracing::warn!(
                "unlike in etcd, clients can log in with a certificate at the HTTP gateway. To turn the gateway off, \
                 set --enable-grpc-gateway=false"
            );
        }
        Ok(())
    }

    /// Returns the configuration so far. Its list of nodes is still empty.
    pub(crate) fn config(&self) -> Options {
        self.config.clone()
    }

    /// Returns the node's limits, within which an etcd snapshot must fit to be restored.
    pub(crate) fn limits(&self) -> NodeLimits {
        NodeLimits {
            requests: self.store.own_limits.effective_limits(RequestLimits::default()),
            restore: RestoreLimits {
                page_bytes: restore_limit_bytes((self.config.store_max_mib as u64) << 20),
                quota_bytes: self.config.serving.quota_bytes,
                memory_bytes: Some(self.config.memory.quota_bytes()),
            },
        }
    }

    /// Completes the configuration for the member that `bootstrap` describes. Also returns which
    /// node of that configuration this member is.
    pub(crate) fn to_member_config(
        &self,
        bootstrap: &BootstrapIdentity,
        directory: &EtcdDirectory,
        has_store: bool,
    ) -> Result<(Config, LocalNodeId), String> {
        let ConfigFromFlags { flags, ref client_urls, ref peer_urls, .. } = *self;
        let config = self.config.clone();
        let mut serving = self.config.serving.clone();
        let name = flags.value_or_default("name");
        let data = directory.path.join(ETCD_SUBDIRECTORY);
        // A certificate that peers would reject stops the start only if this is the member's first
        // start and there are other members. Later starts are allowed, because the member may have
        // no peers by then.
        if let Some((_, rules)) = &mut serving.peer_tls {
            rules.may_start_with_untrusted_certificate = bootstrap.other_names.is_empty() || has_store;
        }
        serving.seed = bootstrap.snapshot_digest.map(|_| directory.seed());
        if bootstrap.other_names.iter().any(|other| other == name) {
            return Err(format!(
                "{} holds the store of another member, not of {name:?}. A member never starts on a copy of \
                 another member's data",
                data.display()
            ));
        }
        let store = StoreOptions { labels: member_names_and_urls(name, client_urls, bootstrap), ..self.store.clone() };
        serving.initial_members_digest = bootstrap.digest_of_initial_members();
        serving.bootstraps_with_majority = !flags.is_true("bootstrap-with-all");
        // As in etcd, an invalid `--initial-cluster` does not prevent the start of a member that
        // has already joined.
        let named = urls::parse_initial_cluster_flag(flags).unwrap_or_default().into_iter();
        serving.named_peers = named.map(|(name, urls)| NamedPeer { name, address: urls[0].address.clone() }).collect();
        let is_listed =
            |url: &Url| flags.comma_separated_values("initial-cluster").iter().any(|it| it.ends_with(&url.address));
        // Detect a new peer address. After `etcdctl member update`, the flags have the new address,
        // while `bootstrap` still has the old one.
        let has_moved = flags.explicit_value("initial-advertise-peer-urls").is_some()
            && peer_urls[0].socket.is_none()
            && bootstrap.advertised_at_discovery.as_ref() != Some(&peer_urls[0].address)
            && !advertises_ip_of_srv_target(flags, bootstrap, &peer_urls[0])
            && !bootstrap.peer_urls.split(',').any(|url| url.ends_with(&format!("//{}", peer_urls[0].address)))
            && (is_listed(&peer_urls[0]) || !flags.value_or_default("initial-cluster").contains(&bootstrap.peer_urls));
        // If this member's peer address has changed, the member may be part of a copy of a cluster
        // that runs at new addresses. Initial members that `--initial-cluster` no longer lists then
        // belong to the original cluster, so mark them as outdated.
        let is_outdated = |name: &String| has_moved && serving.named_peers.iter().all(|peer| peer.name != *name);
        serving.outdated_peers = (0..)
            .zip(&bootstrap.initial_members)
            .filter(|(_, (name, _))| is_outdated(name))
            .map(|(node, _)| node)
            .collect();
        let rpc = if has_moved { peer_urls[0].address.clone() } else { address_of_first_url(&bootstrap.peer_urls)? };
        if !serving.listens_for_peers() && (bootstrap.initial_members.len() > 1 || bootstrap.cluster_id != 0) {
            return Err("--listen-peer-urls has only Unix sockets, but this member has peers, which need TCP".into());
        }
        let own = NodeConfig { data, rpc, store: urls::first_tcp_url(client_urls).address.clone(), transport: None };
        let (config, local_node) = if bootstrap.initial_members.is_empty() {
            let config = config.of_joining(bootstrap.cluster.clone(), own, Listen::default());
            let config = config.and_then(|config| config.with_peer_hosts(bootstrap.hosts.clone()));
            (
                config.map_err(|error| error.to_string())?,
                LocalNodeId::Joining { number: bootstrap.node, cluster_id: bootstrap.cluster_id },
            )
        } else {
            let cluster = bootstrap.cluster.clone();
            let nodes = initial_member_configs(flags, bootstrap, &own)?;
            (Options { cluster, nodes, ..config }, LocalNodeId::InFile(bootstrap.node as usize))
        };
        let config = Options { serving, ..config };
        config.validate().map_err(|error| error.to_string())?;
        Ok((Config { node: config, store }, local_node))
    }
}
