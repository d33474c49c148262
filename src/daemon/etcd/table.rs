//! Defines how each flag of etcd 3.5 to 3.7 is handled. `--help` prints this table, and a test
//! compares it with `docs/reference/etcd-flags.md`.

/// What `paxos-etcd` does when the user sets a flag: honours it, ignores it, or refuses to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlagHandling {
    Honoured,
    /// The flag is ignored, with a warning in the log. No flag that restricts access is ignored.
    Ignored,
    /// The flag prevents startup unless it has its default value. In a configuration file, it does
    /// so only if the data directory is empty.
    Refused,
}

/// A group of flags that are handled in the same way, for the same reason.
pub(crate) struct FlagGroup {
    pub(crate) handling: FlagHandling,
    /// The flags as `name=default`, separated by spaces. A flag whose default is `true` or `false`
    /// is a boolean flag, which may be given without a value.
    pub(crate) flags: &'static str,
    /// The remark that `--help` prints for these flags, and that the log gives as the reason for
    /// ignoring or refusing them.
    pub(crate) why: &'static str,
    /// Whether the flags affect security.
    pub(crate) affects_security: bool,
}

const fn flag_group(handling: FlagHandling, flags: &'static str, why: &'static str) -> FlagGroup {
    FlagGroup { handling, flags, why, affects_security: false }
}

const fn security_flag_group(handling: FlagHandling, flags: &'static str, why: &'static str) -> FlagGroup {
    FlagGroup { handling, flags, why, affects_security: true }
}

use FlagHandling::{Honoured, Ignored, Refused};

pub(crate) const FLAG_GROUPS: &[FlagGroup] = &[
    flag_group(Honoured, "config-file= name=default data-dir=", "as in etcd"),
    flag_group(
        Honoured,
        "initial-advertise-peer-urls=http://localhost:2380 initial-cluster= initial-cluster-state=new \
         initial-cluster-token=etcd-cluster",
        "these flags set the member's identity, and apply only if the data directory is empty",
    ),
    flag_group(
        Honoured,
        "listen-peer-urls=http://localhost:2380 listen-client-urls=http://localhost:2379 listen-client-http-urls= \
         listen-metrics-urls= advertise-client-urls=",
        "each flag takes a list of http, https, unix or unixs URLs. Peers connect to a member's first URL, over TCP",
    ),
    flag_group(
        Honoured,
        "force-new-cluster=false",
        "the flag takes effect only once, and is ignored if the member's previous start also used the flag",
    ),
    flag_group(Honoured, "wal-dir=", "only used to find etcd's WAL when migrating a member"),
    flag_group(Honoured, "log-outputs=default", "logs go to stderr or stdout, and are copied to each listed file"),
    flag_group(
        Honoured,
        "enable-grpc-gateway=true",
        "if set to `false`, keys are served neither by etcd's JSON gateway nor by the native HTTP API",
    ),
    flag_group(
        Honoured,
        "heartbeat-interval=100 election-timeout=1000",
        "if neither flag is set, the node uses its own default timing instead of etcd's",
    ),
    flag_group(
        Honoured,
        "quota-backend-bytes=0",
        "if the value is 0, the node's memory quota and a store of 64 GiB limit the data",
    ),
    flag_group(
        Honoured,
        "max-txn-ops=128 max-request-bytes=1572864",
        "the highest allowed values are 65,536 operations per transaction and 10 MiB per request",
    ),
    flag_group(
        Honoured,
        "auto-compaction-mode=periodic auto-compaction-retention=0",
        "with --auto-compaction-retention=0, up to 2 GiB of history are kept, memory permitting",
    ),
    flag_group(
        Honoured,
        "watch-progress-notify-interval=0s experimental-watch-progress-notify-interval=0s log-level=info \
         log-format=json",
        "as in etcd",
    ),
    flag_group(
        Honoured,
        "memory-max-mib=0 allow-network-disk=false revision-floor=0 host-alias=",
        "not etcd flags; each works like the flag of the same name in the `node` binary",
    ),
    security_flag_group(
        Honoured,
        "require-checked=false",
        "not an etcd flag; the member starts only if its binary was built from protocol code that passed the model \
         checker",
    ),
    flag_group(
        Honoured,
        "bootstrap-once=",
        "not an etcd flag; --initial-cluster-state counts as `new` until the member has created this file, and as \
         `existing` afterwards",
    ),
    flag_group(
        Honoured,
        "bootstrap-with-all=true",
        "not an etcd flag; if set to `false`, a majority of empty members bootstraps a cluster, even if another \
         member has the data of an earlier one",
    ),
    security_flag_group(
        Honoured,
        "initial-root-password-file=",
        "not an etcd flag; if authentication is disabled at the start, `root` gets the password in this file and \
         authentication is enabled",
    ),
    security_flag_group(
        Honoured,
        "cert-file= key-file= trusted-ca-file= client-cert-auth=false client-crl-file= client-cert-allowed-hostname= \
         auto-tls=false self-signed-cert-validity=1",
        "as in etcd, setting a CA is enough to require client certificates",
    ),
    security_flag_group(
        Honoured,
        "peer-cert-file= peer-key-file= peer-trusted-ca-file= peer-client-cert-auth=false peer-crl-file= \
         peer-cert-allowed-cn= peer-cert-allowed-hostname= peer-auto-tls=false \
         peer-skip-client-san-verification=false experimental-peer-skip-client-san-verification=false",
        "with a CA, a peer's certificate must be valid for both server and client use, unless \
         --peer-client-cert-file is set",
    ),
    security_flag_group(
        Honoured,
        "client-cert-allowed-cn=",
        "etcd has this option only in its configuration file, as `client-transport-security.allowed-cn`",
    ),
    security_flag_group(
        Honoured,
        "cipher-suites= tls-min-version=TLS1.2 tls-max-version=",
        "these flags apply only to clients; peers always use TLS 1.3",
    ),
    security_flag_group(
        Honoured,
        "client-cert-file= client-key-file= peer-client-cert-file= peer-client-key-file=",
        "these flags set separate certificates that this member presents when it connects to other members",
    ),
    security_flag_group(
        Honoured,
        "auth-token=simple auth-token-ttl=300 bcrypt-cost=10",
        "tokens are not JWTs: the `ttl` of `jwt` applies, but its key files are not read",
    ),
    security_flag_group(
        Honoured,
        "host-whitelist=*",
        "an HTTP request without TLS for a host that is not in this list gets status 403",
    ),
    flag_group(
        Honoured,
        "socket-reuse-port=false socket-reuse-address=false",
        "address reuse (`SO_REUSEADDR`) is always on",
    ),
    flag_group(
        Honoured,
        "discovery-srv= discovery-srv-name= discovery-token= discovery-endpoints= discovery-dial-timeout=2s \
         discovery-request-timeout=5s",
        "discovery replaces --initial-cluster, and runs only if the data directory is empty",
    ),
    security_flag_group(
        Honoured,
        "discovery-insecure-transport=true discovery-insecure-skip-tls-verify=false discovery-cert= discovery-key= \
         discovery-cacert= discovery-server-name= discovery-user= discovery-password=",
        "these flags secure the connection to --discovery-endpoints. etcd takes the server name only from its \
         configuration file",
    ),
    flag_group(
        Honoured,
        "feature-gates=",
        "only `SetMemberLocalAddr` has an effect. For any other gate, the log says why it has no effect",
    ),
    flag_group(Refused, "discovery=", "v2 discovery is not supported: use --discovery-token"),
    flag_group(Refused, "proxy=off", "there is no proxy: give clients the URLs of the members"),
    flag_group(
        Ignored,
        "cors=*",
        "web pages of other origins can never write keys or read responses, whatever this flag lists",
    ),
    flag_group(
        Ignored,
        "discovery-keepalive-time= discovery-keepalive-timeout=",
        "during discovery, a member that waits for the others repeats its request every 10 s",
    ),
    flag_group(
        Ignored,
        "discovery-fallback= discovery-proxy= proxy-failure-wait= proxy-refresh-interval= proxy-dial-timeout= \
         proxy-write-timeout= proxy-read-timeout=",
        "there is no v2 discovery and no proxy",
    ),
    flag_group(
        Ignored,
        "cluster-active-size=false cluster-remove-delay=false cluster-sync-interval=false config=false force=false \
         max-result-buffer=false max-retry-attempts=false peer-heartbeat-interval=false peer-election-timeout=false \
         retry-interval=false snapshot=false v=false vv=false",
        "these flags are obsolete, and etcd ignores them too",
    ),
    flag_group(Ignored, "enable-v2=false v2-deprecation= experimental-enable-v2v3=", "the v2 API is not served"),
    flag_group(
        Ignored,
        "snapshot-count= snapshot-catchup-entries= experimental-snapshot-catchup-entries= max-snapshots= \
         max-wals= backend-batch-interval= backend-batch-limit= backend-bbolt-freelist-type= \
         bootstrap-defrag-threshold-megabytes= experimental-bootstrap-defrag-threshold-megabytes= \
         experimental-stop-grpc-service-on-defrag=false compaction-batch-limit= experimental-compaction-batch-limit= \
         compaction-sleep-interval= experimental-compaction-sleep-interval= memory-mlock=false \
         experimental-memory-mlock=false experimental-txn-mode-write-with-shared-buffer=true unsafe-no-fsync=false",
        "the store has neither etcd's WAL nor bbolt, keeps everything in the data directory, and always syncs",
    ),
    flag_group(
        Ignored,
        "initial-election-tick-advance=true pre-vote=true strict-reconfig-check=true max-learners= \
         experimental-max-learners= raft-read-timeout= raft-write-timeout= downgrade-check-time= \
         experimental-downgrade-check-time=",
        "nodes always use pre-vote, and check the quorum before a membership change",
    ),
    flag_group(
        Ignored,
        "experimental-initial-corrupt-check=false corrupt-check-time= experimental-corrupt-check-time= \
         experimental-compact-hash-check-enabled=false compact-hash-check-time= experimental-compact-hash-check-time= \
         experimental-enable-lease-checkpoint=false experimental-enable-lease-checkpoint-persist=false",
        "nodes always check their files for damage, compare their data with each other, and checkpoint leases",
    ),
    flag_group(
        Ignored,
        "max-concurrent-streams= grpc-keepalive-min-time= grpc-keepalive-interval= grpc-keepalive-timeout=",
        "each connection is limited by a memory budget, pings are not limited, and a dead host is dropped after a \
         minute",
    ),
    flag_group(
        Ignored,
        "logger= enable-log-rotation=false log-rotation-config-json= warning-apply-duration= \
         experimental-warning-apply-duration= warning-unary-request-duration= \
         experimental-warning-unary-request-duration= metrics= enable-pprof=false",
        "no log file is rotated, all metrics are served, and there is no profiler",
    ),
    flag_group(
        Ignored,
        "enable-distributed-tracing=false distributed-tracing-address= distributed-tracing-service-name= \
         distributed-tracing-instance-id= distributed-tracing-sampling-rate= \
         experimental-enable-distributed-tracing=false experimental-distributed-tracing-address= \
         experimental-distributed-tracing-service-name= experimental-distributed-tracing-instance-id= \
         experimental-distributed-tracing-sampling-rate=",
        "there is no distributed tracing",
    ),
];

/// One command-line flag: its name, its default value, and the group that says how it is handled.
#[derive(Clone, Copy)]
pub(crate) struct Flag {
    pub(crate) name: &'static str,
    pub(crate) default: &'static str,
    pub(crate) group: &'static FlagGroup,
}

impl Flag {
    pub(crate) fn is_boolean(self) -> bool {
        matches!(self.default, "true" | "false")
    }
}

impl FlagGroup {
    fn parse_flags(&'static self) -> impl Iterator<Item = Flag> {
        let flags = self.flags.split_whitespace().filter_map(|flag| flag.split_once('='));
        flags.map(move |(name, default)| Flag { name, default, group: self })
    }
}

pub(crate) fn all_flags() -> impl Iterator<Item = Flag> {
    FLAG_GROUPS.iter().flat_map(FlagGroup::parse_flags)
}

pub(crate) fn find_flag(name: &str) -> Option<Flag> {
    all_flags().find(|flag| flag.name == name)
}

pub(crate) fn help_text() -> String {
    let mut text = "Usage: paxos-etcd [FLAGS]\n\n\
        Runs a node of a replicated key-value store that serves etcd's API. It takes etcd's flags, the\n\
        ETCD_* environment variables, or a YAML file given by --config-file. Each flag below is honoured,\n\
        ignored or refused. An ignored flag causes a warning in the log. A refused flag prevents startup,\n\
        unless it has etcd's default value, or is set in the YAML file of a member that has data.\n"
        .to_owned();
    for group in FLAG_GROUPS {
        text += &format!("\n{}: {}\n", format!("{:?}", group.handling).to_lowercase(), group.why);
        text.extend(group.parse_flags().map(|flag| format!("  --{}\n", flag.name)));
    }
    text
}
