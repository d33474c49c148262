//! Makes the configuration of a node of etcd's flags, and of what its first start has decided.

use super::bootstrap::Bootstrap;
use super::flags::Flags;
use super::urls::{self, Url};
use super::{feature_gates, security};
use paxos::daemon::directory::EtcdDirectory;
use paxos::daemon::serve::Seat;
use paxos::model::mvcc::{
    HistoryRetention, LABEL_BYTES_MAX, Label, LabelKind, LoginLifetime, PasswordHash, RequestLimits, RevisionJump,
};
use paxos::typed::{MILLISECONDS, SECONDS, go_duration};
use paxos_runtime::memory::Gauge;
use paxos_runtime::options::{Listen, NodeConfig, Options, OwnLimits, PasswordLogin, Serving};
use paxos_runtime::storage::ETCD_SUBDIRECTORY;
use std::path::Path;
use std::time::Duration;

/// A smaller store has no room for its log.
const STORE_MIB_MIN: u64 = 8;

/// A limit of requests, if it was given.
fn limit(flags: &Flags, name: &str, most: usize) -> Result<Option<usize>, String> {
    let wanted = flags.number(name)?;
    if wanted > most as u64 {
        tracing::warn!("--{name} is lowered to {most}, the most that this store takes");
    } else if wanted == 0 {
        tracing::warn!("--{name}=0 has no effect: the cluster's own limit applies");
    }
    Ok(Some(wanted.min(most as u64) as usize).filter(|limit| *limit > 0 && flags.given(name).is_some()))
}

fn kept(flags: &Flags) -> Result<Option<HistoryRetention>, String> {
    const FLAG: &str = "auto-compaction-retention";
    let kept = if flags.one_of("auto-compaction-mode", &["periodic", "revision"])? == "revision" {
        // As in etcd, a time counts by its nanoseconds.
        let of_time = |why| go_duration(flags.text(FLAG)).map(|time| time.as_nanos() as u64).ok_or(why);
        HistoryRetention::Revisions(flags.number(FLAG).or_else(of_time)?)
    } else {
        let text = flags.text(FLAG);
        let time = go_duration(text).or_else(|| go_duration(&format!("{text}h")));
        HistoryRetention::Time(
            time.ok_or_else(|| flags.wrong(FLAG, "a number of hours, or a time such as 30m"))?.as_millis() as u64,
        )
    };
    Ok(Some(kept).filter(|kept| !matches!(kept, HistoryRetention::Time(0) | HistoryRetention::Revisions(0))))
}

/// Sets the options that are the same for all nodes. Returns the quota, if one was given.
fn tune(flags: &Flags, config: &mut Options) -> Result<Option<u64>, String> {
    let heartbeat = flags.time("heartbeat-interval", MILLISECONDS)?;
    let election = flags.time("election-timeout", MILLISECONDS)?;
    if heartbeat == 0 || election > 50_000 || election / 5 < heartbeat {
        return Err("--election-timeout must be at least 5 times --heartbeat-interval, and at most 50000 ms".into());
    }
    if flags.given("heartbeat-interval").or(flags.given("election-timeout")).is_some() {
        (config.resend_ms, config.election_timeout_ms) = (heartbeat, [election, 2 * election]);
    }
    // etcd's own time for a request.
    config.request_timeout_ms = (5000 + 2 * election as u32).min(paxos::TIMEOUT_MS_MAX);
    // A negative quota stands for none.
    let quota =
        if flags.text("quota-backend-bytes").starts_with('-') { 0 } else { flags.number("quota-backend-bytes")? };
    if quota > 0 {
        // A store refuses values at nine tenths of its size.
        let mib = (quota / 9).saturating_mul(10).div_ceil(1 << 20).max(STORE_MIB_MIN);
        config.store_max_mib = mib.min(paxos::storage::STORE_MIB_MAX as u64) as usize;
    }
    Ok(Some(quota).filter(|quota| *quota > 0))
}

/// etcd's default. Many programs take each answer of a watch for a change.
const ETCD_WATCH_PROGRESS: Duration = Duration::from_secs(600);

fn watch_progress(flags: &Flags) -> Result<Option<Duration>, String> {
    let names = ["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"];
    let Some(name) = names.into_iter().find(|name| flags.given(name).is_some()) else { return Ok(None) };
    let time = go_duration(flags.text(name)).ok_or_else(|| flags.wrong(name, "a time such as 5s"))?;
    Ok((!time.is_zero()).then(|| time.clamp(Duration::from_millis(100), Duration::from_secs(86_400))))
}

fn logins(flags: &Flags) -> Result<LoginLifetime, String> {
    let mut options = flags.text("auth-token").split(',').map(str::trim);
    match (options.next(), flags.time("auth-token-ttl", SECONDS)?) {
        (Some("simple"), 0) => Ok(LoginLifetime::default()),
        (Some("simple"), seconds) => Ok(LoginLifetime::Unused(seconds.saturating_mul(1000))),
        (Some("jwt"), _) => go_duration(options.find_map(|option| option.strip_prefix("ttl=")).unwrap_or("5m"))
            .map(|time| LoginLifetime::Fixed(time.as_millis() as u64))
            .ok_or_else(|| flags.wrong("auth-token", "jwt with a time such as ttl=10m")),
        _ => Err(flags.wrong("auth-token", "simple, or jwt with its options")),
    }
}

fn revision_jump(flags: &Flags) -> Result<RevisionJump, String> {
    let most = RevisionJump::known_max();
    let floor = flags.number("revision-floor")?.try_into().ok().filter(|floor| *floor <= most);
    let floor = floor.ok_or_else(|| flags.wrong("revision-floor", &format!("at most {most}")))?;
    Ok(RevisionJump { is_short: true, floor })
}

fn password_login(flags: &Flags) -> PasswordLogin {
    let options = flags.list("auth-token");
    let has = |key| options.iter().any(|option| option.strip_prefix(key).is_some_and(|file| !file.is_empty()));
    if has("pub-key=") || has("priv-key=") || has("sign-method=") {
        tracing::warn!("the keys and the sign-method of --auth-token have no effect: the cluster signs its own tokens");
    }
    if flags.is_blank("auth-token") {
        tracing::warn!("--auth-token is empty, so this member accepts no login with a password");
        PasswordLogin::Off
    } else if flags.text("auth-token").starts_with("jwt") && has("pub-key=") && !has("priv-key=") {
        tracing::warn!("--auth-token has no priv-key, so users must log in at another member");
        PasswordLogin::Elsewhere
    } else {
        PasswordLogin::On
    }
}

fn root_password(flags: &Flags, cost: Option<u32>) -> Result<Option<PasswordHash>, String> {
    const FLAG: &str = "initial-root-password-file";
    // An unset variable in a script must not leave the cluster open.
    if flags.is_blank(FLAG) {
        return Err(flags.wrong(FLAG, "the path of a file"));
    }
    let Some(file) = flags.given(FLAG).map(paxos::typed::path) else { return Ok(None) };
    let hash = paxos::hash_of_password_file(&file, cost);
    hash.map(Some).map_err(|why| format!("--{FLAG} {}: {why}", file.display()))
}

fn first_address(urls: &str) -> Result<String, String> {
    Ok(Url::parse("initial-cluster", urls.split(',').next().unwrap_or_default())?.address)
}

fn labels(name: &str, client_urls: &[Url], bootstrap: &Bootstrap) -> Vec<Label> {
    let label = |node, kind, text: &str| Label { node, kind, text: text.into() };
    let mut labels = vec![
        label(bootstrap.node, LabelKind::Name, name),
        label(bootstrap.node, LabelKind::PeerUrls, &bootstrap.peer_urls),
        label(bootstrap.node, LabelKind::ClientUrls, &urls::joined(client_urls)),
    ];
    for (node, (name, urls)) in (0..).zip(&bootstrap.founders).filter(|(node, _)| *node != bootstrap.node) {
        labels.extend([label(node, LabelKind::Name, name), label(node, LabelKind::PeerUrls, urls)]);
    }
    labels
}

/// The founders, each at the address that the present flags have for its name. A copy of a cluster
/// that was given new addresses must not call the old ones.
fn founders(flags: &Flags, bootstrap: &Bootstrap, own: &NodeConfig) -> Result<Vec<NodeConfig>, String> {
    let present = urls::initial_cluster(flags)?;
    let founder = |(node, (name, urls)): (u64, &(String, String))| {
        let rpc = present.get(name).map_or_else(|| first_address(urls), |urls| Ok(urls[0].address.clone()))?;
        // Where clients reach another founder is known once it has started.
        let store = format!("{}:0", paxos_runtime::options::split(&rpc).map_or("", |(host, _)| host));
        let other = NodeConfig { data: format!("the data of node {node}").into(), rpc, store, transport: None };
        Ok(if node == bootstrap.node { own.clone() } else { other })
    };
    (0..).zip(&bootstrap.founders).map(founder).collect()
}

/// Whether the member advertises the IP address behind the name that its SRV record gave it. That
/// address may differ at each start, and the other members still reach it by the name.
fn is_behind_srv_target(flags: &Flags, bootstrap: &Bootstrap, advertised: &Url) -> bool {
    let Some(domain) = flags.given("discovery-srv") else { return false };
    let Ok(known) = Url::parse("initial-cluster", bootstrap.peer_urls.split(',').next().unwrap_or_default()) else {
        return false;
    };
    let is_in_domain = known.bare_host().contains(&format!(".{}", domain.trim_end_matches('.').to_ascii_lowercase()));
    // A restored snapshot gives the member its name without discovery.
    let is_srv_target = bootstrap.advertised_at_discovery.is_some() || is_in_domain;
    is_srv_target && known.has_host_name() && !advertised.has_host_name() && known.port() == advertised.port()
}

/// What the flags say, whichever member this is.
pub(crate) struct Translation<'a> {
    flags: &'a Flags,
    config: Options,
    client_urls: Vec<Url>,
    peer_urls: Vec<Url>,
}

impl<'a> Translation<'a> {
    /// Reads all flags but those of TLS.
    pub(crate) fn read(flags: &'a Flags, memory: Gauge) -> Result<Translation<'a>, String> {
        let name = flags.text("name");
        let mut config = Options { memory, ..Options::default() };
        if name.len() > LABEL_BYTES_MAX {
            return Err(flags.wrong("name", &format!("at most {LABEL_BYTES_MAX} bytes long")));
        }
        let advertises = flags.given("advertise-client-urls").is_some();
        let client_urls = urls::of(flags, if advertises { "advertise-client-urls" } else { "listen-client-urls" })?;
        let quota_bytes = tune(flags, &mut config)?;
        let kept = kept(flags)?;
        let ports = urls::ports(flags)?;
        config.own_limits = OwnLimits {
            operations: limit(flags, "max-txn-ops", RequestLimits::CEILING.operations)?,
            bytes: limit(flags, "max-request-bytes", RequestLimits::CEILING.bytes)?,
        };
        config.watch_progress = watch_progress(flags)?.unwrap_or(ETCD_WATCH_PROGRESS).max(Duration::from_millis(1));
        let peer_urls = urls::of(flags, "initial-advertise-peer-urls")?;
        let mut serving = Serving { is_like_etcd: true, ports, kept, quota_bytes, ..Serving::default() };
        (serving.is_auth_open, serving.has_etcd_snapshots, serving.logins) = (true, true, logins(flags)?);
        // etcd goes by its default, too, if bcrypt has no such cost.
        serving.bcrypt_cost =
            Some(flags.number("bcrypt-cost")?).filter(|cost| (4..=31).contains(cost)).map(|it| it as u32);
        serving.root_password = root_password(flags, serving.bcrypt_cost)?;
        serving.password_login = password_login(flags);
        serving.revision_jump = revision_jump(flags)?;
        serving.peer_source = feature_gates::peer_source(flags, &peer_urls);
        serving.allowed_http_hosts = urls::allowed_http_hosts(flags);
        if flags.given("wal-dir").is_some() {
            tracing::warn!("--wal-dir has no effect on this store's own files, which are all in --data-dir");
        }
        Ok(Translation { flags, config: Options { serving, ..config }, client_urls, peer_urls })
    }

    /// Reads the flags of TLS. Self-signed certificates are made below `folder`.
    pub(crate) fn secure(&mut self, folder: &Path) -> Result<(), String> {
        let Translation { flags, config, client_urls, peer_urls } = self;
        let serving = &mut config.serving;
        let hosts = |urls: &[Url]| Vec::from_iter(urls.iter().map(|url| url.bare_host().to_owned()));
        serving.peer_tls =
            security::of_peers(flags, &serving.ports, (&folder.join("fixtures/peer"), hosts(peer_urls)))?;
        let (options, tls) =
            security::of_clients(flags, &serving.ports, (&folder.join("fixtures/client"), hosts(client_urls)))?.unzip();
        (config.tls, serving.tls) = (options, tls.unwrap_or_default());
        serving.tls.queries_peers_without_tls = !urls::first_tcp(client_urls).is_https;
        if serving.has_gateway_certificate_login() {
            tracing::warn!("unlike in etcd, certificates log in at the gateway: --enable-grpc-gateway=false closes it");
        }
        Ok(())
    }

    /// A configuration without nodes.
    pub(crate) fn config(&self) -> Options {
        self.config.clone()
    }

    /// The limits of requests, that of the store in MiB, and the memory quota.
    pub(crate) fn limits(&self) -> (RequestLimits, usize, u64) {
        (self.config.own_limits.over(RequestLimits::default()), self.config.store_max_mib, self.config.memory.quota())
    }

    /// The configuration of the member that `bootstrap` describes, and which node it is.
    pub(crate) fn of_member(
        &self,
        bootstrap: &Bootstrap,
        directory: &EtcdDirectory,
        has_store: bool,
    ) -> Result<(Options, Seat), String> {
        let Translation { flags, ref client_urls, ref peer_urls, .. } = *self;
        let config = self.config.clone();
        let mut serving = self.config.serving.clone();
        let name = flags.text("name");
        let data = directory.path.join(ETCD_SUBDIRECTORY);
        // Only a first start knows that it has peers, which will check its certificate.
        if let Some((_, rules)) = &mut serving.peer_tls {
            rules.starts_untrusted = bootstrap.others.is_empty() || has_store;
        }
        serving.seed = bootstrap.snapshot.map(|_| directory.seed());
        if bootstrap.others.iter().any(|other| other == name) {
            return Err(format!(
                "{} holds the store of another member than {name:?}. A member never starts on a copy of another's",
                data.display()
            ));
        }
        (serving.labels, serving.founders) = (labels(name, client_urls, bootstrap), bootstrap.digest_of_founders());
        // As in etcd, a member that has joined starts even if this flag is unusable.
        let named = urls::initial_cluster(flags).unwrap_or_default().into_iter();
        serving.named_peers = named.map(|(name, urls)| (name, urls[0].address.clone())).collect();
        let is_listed = |url: &Url| flags.list("initial-cluster").iter().any(|it| it.ends_with(&url.address));
        // After `member update`, the flags have the address at which the node is now.
        let has_moved = flags.given("initial-advertise-peer-urls").is_some()
            && peer_urls[0].socket.is_none()
            && bootstrap.advertised_at_discovery.as_ref() != Some(&peer_urls[0].address)
            && !is_behind_srv_target(flags, bootstrap, &peer_urls[0])
            && !bootstrap.peer_urls.split(',').any(|url| url.ends_with(&format!("//{}", peer_urls[0].address)))
            && (is_listed(&peer_urls[0]) || !flags.text("initial-cluster").contains(&bootstrap.peer_urls));
        // If this is a copy, the founders that the flags leave out are its originals.
        let is_outdated = |name: &String| has_moved && serving.named_peers.iter().all(|(listed, _)| listed != name);
        serving.outdated_peers =
            (0..).zip(&bootstrap.founders).filter(|(_, (name, _))| is_outdated(name)).map(|(node, _)| node).collect();
        let rpc = if has_moved { peer_urls[0].address.clone() } else { first_address(&bootstrap.peer_urls)? };
        if !serving.listens_for_peers() && (bootstrap.founders.len() > 1 || bootstrap.cluster_id != 0) {
            return Err("--listen-peer-urls has only Unix sockets, but this member has peers, which need TCP".into());
        }
        let own = NodeConfig { data, rpc, store: urls::first_tcp(client_urls).address.clone(), transport: None };
        let (config, seat) = if bootstrap.founders.is_empty() {
            let config = config.of_joining(bootstrap.cluster.clone(), own, Listen::default());
            let config = config.and_then(|config| config.with_peer_hosts(bootstrap.hosts.clone()));
            (config.map_err(|error| error.to_string())?, Seat::Joins(bootstrap.node, bootstrap.cluster_id))
        } else {
            let cluster = bootstrap.cluster.clone();
            let nodes = founders(flags, bootstrap, &own)?;
            (Options { cluster, nodes, ..config }, Seat::InFile(bootstrap.node as usize))
        };
        let config = Options { serving, ..config };
        config.validate().map_err(|error| error.to_string())?;
        Ok((config, seat))
    }
}
