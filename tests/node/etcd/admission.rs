//! Tests the flags and configuration files of `paxos-etcd` that decide which clients and peers may
//! connect.

use paxos_harness::{Cluster, program, text, until};
use paxos_runtime::tls::authority::Authority;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// The APIs through which a client can read keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ServedApis {
    grpc: bool,
    /// etcd's JSON gateway.
    gateway: bool,
    own_http: bool,
}

const ALL_APIS: ServedApis = ServedApis { grpc: true, gateway: true, own_http: true };
const NO_API: ServedApis = ServedApis { grpc: false, gateway: false, own_http: false };

pub(super) const TLS: &str = "--cert-file=own.pem --key-file=own.pem --trusted-ca-file=ca.pem";
const ROOT: &str = r#"{"name": "root", "password": "secret", "user": "root", "role": "root"}"#;

/// A member with a CA, whose directory has each certificate with its key as `NAME.pem`.
pub(super) struct Member {
    pub(super) cluster: Cluster,
    ca: Issuer<'static, KeyPair>,
    pub(super) url: String,
    peer: String,
    runs: bool,
}

/// Creates a self-signed CA certificate. Returns its signer and its PEM text.
pub(super) fn authority(name: &str, change: impl Fn(&mut CertificateParams)) -> (Issuer<'static, KeyPair>, String) {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    let pem = params.self_signed(&key).unwrap().pem();
    (Issuer::new(params, key), pem)
}

impl Member {
    pub(super) fn new(clients: &str, peers: &str) -> Member {
        let mut cluster = Cluster::new(1, &[]);
        let (ca, pem) = authority("ca", |_| ());
        let url = format!("{clients}://{}", cluster.http_addresses[0]);
        let peer = format!("{peers}://{}", cluster.address());
        let member = Member { cluster, ca, url, peer, runs: false };
        member.write("ca.pem", &pem);
        member.write("ca.key", &member.ca.key().serialize_pem());
        member.certify(&member.ca, "own", "127.0.0.1");
        member
    }

    fn write(&self, file: &str, content: &str) {
        fs::write(self.cluster.directory.path().join(file), content).unwrap();
    }

    /// Writes a certificate and its key to `NAME.pem`. The name `a-b` gives it two common names.
    fn certify(&self, ca: &Issuer<KeyPair>, name: &str, host: &str) {
        let mut params = CertificateParams::new([host.into()]).unwrap();
        let key = KeyPair::generate().unwrap();
        for (part, kind) in name.split('-').zip([DnType::CommonName, DnType::CustomDnType(vec![2, 5, 4, 3])]) {
            params.distinguished_name.push(kind, part);
        }
        self.write(&format!("{name}.pem"), &(params.signed_by(&key, ca).unwrap().pem() + &key.serialize_pem()));
    }

    fn restart(&mut self, flags: &str) {
        if std::mem::replace(&mut self.runs, true) {
            self.cluster.kill(0);
        }
        let mut etcd = Command::new(program("paxos-etcd"));
        etcd.current_dir(self.cluster.directory.path()).args(flags.split_whitespace());
        etcd.args(self.options().map(|(name, value)| format!("--{name}={value}")));
        self.cluster.start_as(0, &mut etcd);
    }

    fn options(&self) -> [(&str, &str); 6] {
        [
            ("listen-client-urls", &self.url),
            ("listen-peer-urls", &self.peer),
            ("initial-advertise-peer-urls", &self.peer),
            ("heartbeat-interval", "20"),
            ("election-timeout", "200"),
            ("bcrypt-cost", "4"),
        ]
    }

    pub(super) fn serve(&mut self, flags: &str) {
        self.restart(flags);
        until("the member to be ready", || (self.get("own", "/readyz") == "ok\n").then_some(()));
    }

    fn serve_file(&mut self, yaml: &str) {
        self.write("etcd.yaml", &(self.options().map(|(name, value)| format!("{name}: {value}\n")).concat() + yaml));
        self.serve("--config-file=etcd.yaml");
    }

    fn curl(&self, who: &str, url: &str, more: &[&str]) -> String {
        let mut curl = Command::new("curl");
        curl.current_dir(self.cluster.directory.path()).args(["-s", "--noproxy", "*", "--cacert", "ca.pem"]);
        text(&curl.args(["--cert", &format!("{who}.pem"), url]).args(more).output().unwrap().stdout)
    }

    fn get(&self, who: &str, path: &str) -> String {
        self.curl(who, &format!("{}{path}", self.url), &[])
    }

    pub(super) fn post(&self, who: &str, path: &str, body: &str) -> String {
        self.curl(who, &format!("{}/v3/{path}", self.url), &["-d", body])
    }

    pub(super) fn enable_auth(&self) {
        for path in ["auth/user/add", "auth/user/grant", "auth/enable"] {
            assert!(self.post("own", path, ROOT).contains("header"));
        }
    }

    /// Returns whether `who` can read keys at `url` through each API.
    fn served_apis(&self, who: &str, url: &str) -> ServedApis {
        self.write("range", "\0\0\0\0\x03\x0a\x01k");
        let grpc = [
            "-D-",
            "-oanswer",
            "--http2-prior-knowledge",
            "-Hcontent-type:application/grpc",
            "--data-binary",
            "@range",
        ];
        ServedApis {
            grpc: self.curl(who, &format!("{url}/etcdserverpb.KV/Range"), &grpc).contains("grpc-status: 0"),
            gateway: self.curl(who, &format!("{url}/v3/kv/range"), &["-d", r#"{"key": "aw=="}"#]).contains("revision"),
            own_http: !self.curl(who, &format!("{url}/kvstore/"), &["-f"]).is_empty(),
        }
    }

    fn until_logged(&self, words: &str) {
        until(words, || fs::read_to_string(self.cluster.log(0)).unwrap().contains(words).then_some(()));
    }
}

#[test]
fn the_last_common_name_logs_in_only_with_the_flag() {
    let mut member = Member::new("https", "http");
    ["users-root", "root-ann"].iter().for_each(|name| member.certify(&member.ca, name, "127.0.0.1"));
    member.serve(TLS);
    member.enable_auth();
    member.serve(&format!("{TLS} --client-cert-auth"));
    assert_eq!(["users-root", "root-ann"].map(|who| member.served_apis(who, &member.url)), [ALL_APIS, NO_API]);
    assert!(member.get("users-root", "/diagnosis").contains(r#""code":"gateway_certificate_login""#));
    for flag in ["", "--client-cert-auth=false"] {
        member.serve(&format!("{TLS} {flag}"));
        assert_eq!(member.served_apis("users-root", &member.url), NO_API);
        assert!(member.post("users-root", "auth/authenticate", ROOT).contains("token"));
    }
    let section = "{cert-file: own.pem, key-file: own.pem, trusted-ca-file: ca.pem, client-cert-auth: no}";
    member.serve_file(&format!("client-transport-security: {section}\nclient-cert-auth: true"));
    assert_eq!(member.served_apis("users-root", &member.url), NO_API);
}

#[test]
fn the_file_of_etcd_3_7_restricts_the_common_names_of_clients() {
    let mut member = Member::new("https", "http");
    member.certify(&member.ca, "other", "127.0.0.1");
    let section = "cert-file: own.pem, key-file: own.pem, trusted-ca-file: ca.pem, skip-client-san-verification: true";
    let gates = "feature-gates: LeaseCheckpoint=true, Misspelt=true";
    member.serve_file(&format!("client-transport-security: {{{section}, allowed-cn: [own]}}\n{gates}"));
    assert_eq!(["own", "other"].map(|who| member.served_apis(who, &member.url)), [ALL_APIS, NO_API]);
    member.until_logged("skip-client-san-verification in client-transport-security has no effect");
    member.until_logged("leases always keep their remaining time");
    member.until_logged("etcd 3.7 has no such gate");
}

#[test]
fn a_port_serves_keys_only_by_the_protocols_that_etcd_has_there() {
    const GRPC: ServedApis = ServedApis { grpc: true, ..NO_API };
    let mut member = Member::new("http", "http");
    let http = format!("http://{}", member.cluster.address());
    for gateway in [true, false] {
        member.serve(&format!("--listen-client-http-urls={http} --enable-grpc-gateway={gateway}"));
        assert_eq!(
            [&member.url, &http].map(|url| member.served_apis("own", url)),
            [GRPC, ServedApis { grpc: false, gateway, own_http: gateway }]
        );
        let is_served = |path| !member.curl("own", &format!("{http}/{path}"), &["-f"]).is_empty();
        assert_eq!(["health", "metrics", "backup", "members"].map(is_served), [true, true, gateway, gateway]);
        assert!(member.get("own", "/diagnosis").contains("findings"));
        for (method, path) in [("-XDELETE", "users"), ("-XPUT", "config"), ("-XPOST", "members")] {
            assert!(member.curl("own", &format!("{}/{path}", member.url), &[method]).contains("this port is for gRPC"));
        }
    }
    member.serve("--host-whitelist=");
    assert_eq!(member.served_apis("own", &member.url), GRPC);
    member.serve_file("base: &base {Enable-GRPC-Gateway: false}\n<<: *base");
    assert_eq!(member.served_apis("own", &member.url), GRPC);
    member.serve_file("host-whitelist: ''\nenable-grpc-gateway:");
    assert_eq!(member.served_apis("own", &member.url), ALL_APIS);
}

#[test]
fn a_request_without_tls_must_name_a_host_of_the_whitelist() {
    let mut member = Member::new("http", "http");
    member.serve("--host-whitelist=127.0.0.1,Shop.test,::1");
    let url = format!("{}/v3/kv/range", member.url);
    let answer = |host: &str| member.curl("own", &url, &[&format!("-Hhost: {host}"), "-d", r#"{"key": "aw=="}"#]);
    for host in ["shop.test", "shop.test:2379", "[::1]:2379"] {
        assert!(answer(host).contains("revision"), "{host}");
    }
    for host in ["other.test", "shop.test.other.test:2379"] {
        assert!(answer(host).contains("--host-whitelist"), "{host}");
    }
    member.serve("--host-whitelist=localhost,*");
    assert_eq!(member.served_apis("own", &member.url), ALL_APIS);
}

#[test]
fn a_configuration_file_is_read_by_the_rules_of_etcds_yaml() {
    let mut member = Member::new("http", "http");
    let url = format!("{}/v3/kv/txn", member.url);
    for eight in ["010", "0o10", "0b1000", "!!binary OA==", "*eight"] {
        member.serve_file(&format!("a: &eight 8\nsnapshot: {{schedule: daily}}\nmax-txn-ops: {eight}"));
        let is_accepted = |operations: usize| {
            let reads = vec![r#"{"requestRange": {"key": "aw=="}}"#; operations].join(",");
            member.curl("own", &url, &["-d", &format!(r#"{{"success": [{reads}]}}"#)]).contains("succeeded")
        };
        assert!(is_accepted(8) && !is_accepted(9), "{eight}");
    }
}

#[test]
fn any_configuration_file_of_etcd_is_accepted_and_ignored_options_are_logged() {
    let mut member = Member::new("http", "http");
    // Only a member that has data starts with `proxy`.
    member.serve_file("");
    member.serve_file(
        "client-transport-security: {client-cert-auth: true, colour: blue}\n\
         peer-transport-security: {trusted-ca-file: ca.pem}\n\
         cors: http://shop.test\nproxy: 'on'\nwal-dir: wal\nmax-txn-ops: 0\n\
         feature-gates: SetMemberLocalAddr=true",
    );
    for words in [
        "--client-cert-auth has no effect",
        "client-transport-security.colour",
        "--peer-trusted-ca-file has no effect",
        "--cors is ignored",
        "--proxy has no effect",
        "--wal-dir has no effect",
        "--max-txn-ops=0 has no effect",
        "has no IP address other than a loopback address",
    ] {
        member.until_logged(words);
    }
}

#[test]
fn a_file_may_use_all_of_the_yaml_that_etcd_accepts() {
    let mut member = Member::new("http", "http");
    member.serve_file(
        "name: first\nname:\t\"sec\\\nond\"\n5: five\nwal-dir: NULL\ncipher-suites: [\nTLS_AES_128_GCM_SHA256\n]\n\
         quota-backend-bytes: 67_108_864\nmax-txn-ops: 200.0\nmax-request-bytes: 2e6\n\
         watch-progress-notify-interval: -5e9\nlog-level: |\n info",
    );
    assert!(member.post("own", "cluster/member/list", "{}").contains(r#""name":"second""#));
    assert!(member.post("own", "maintenance/status", "{}").contains(r#""dbSizeQuota":"67108864""#));
}

#[test]
fn a_configuration_file_with_invalid_yaml_is_refused() {
    let members = super::swap::Members::new(1);
    // Each line has ten times as many values as the one before.
    let line = |n: usize| format!("a{0}: &a{0} [{1}]\n", n + 1, vec![format!("*a{n}"); 10].join(","));
    let multiplying = format!("a0: &a0 1\n{}", String::from_iter((0..9).map(line)));
    // Few values, but each is long.
    let repeating = format!("a: &a {}\nb: [{}]\n", "x".repeat(50_000), ["*a"; 1_000].join(","));
    for (yaml, why) in [
        (&*multiplying, "check its aliases"),
        (&*repeating, "check its aliases"),
        ("a: &a [*a]", "levels of nesting"),
        (&"[".repeat(500_000), "levels of nesting"),
        ("a: &a 1\nb: &a 2", "duplicate anchor"),
        (&format!("a: [{}1]", "1,".repeat(1 << 20)), "more than 1048576 bytes"),
        ("name: \"m\\", "not valid YAML"),
        ("- m", "must consist"),
    ] {
        fs::write(members.cluster.directory.path().join("etcd.yaml"), yaml).unwrap();
        let mut command = members.etcd();
        command.arg("--config-file=etcd.yaml");
        super::swap::assert_refused(command, why);
    }
}

#[test]
fn one_address_may_serve_clients_with_and_without_tls() {
    let mut member = Member::new("https", "http");
    let secure = member.url.clone();
    let plain = secure.replace("https", "http");
    member.url = format!("{},{secure}", plain.to_uppercase());
    member.restart(&format!("{TLS} --host-whitelist=127.0.0.1"));
    member.url = secure.clone();
    until("the member to be ready", || (member.get("own", "/readyz") == "ok\n").then_some(()));
    assert_eq!([&secure, &plain].map(|url| member.served_apis("own", url)), [ALL_APIS; 2]);
    let from_other_host = member.curl("own", &format!("{plain}/v3/kv/range"), &["-Hhost: shop.test", "-d{}"]);
    assert!(from_other_host.contains("--host-whitelist"));
}

#[test]
fn a_single_member_starts_whatever_the_scheme_of_its_advertised_peer_url() {
    let mut members = super::swap::Members::new(1);
    let advertised = members.peers[0].replace("http", "https");
    members.start(0, &format!("m0={advertised}"), &[&format!("--initial-advertise-peer-urls={advertised}")]);
    members.until_ready(0);
    assert!(members.log(0).contains("no other member can join"));
}

#[test]
fn a_port_is_shared_only_with_the_socket_option() {
    let mut member = Member::new("http", "http");
    let can_share = |member: &Member| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        // Closed connections of the previous run still have the port.
        socket.set_reuseaddr(true).unwrap();
        socket.set_reuseport(true).unwrap();
        socket.bind(member.cluster.http_addresses[0].parse().unwrap()).is_ok()
    };
    member.serve("");
    assert!(!can_share(&member));
    member.serve_file("socket-options: {reuse-port: true}");
    assert!(can_share(&member));
}

#[test]
fn a_password_is_limited_when_it_is_set_and_needs_a_member_that_issues_tokens() {
    let mut member = Member::new("http", "http");
    member.serve("");
    let ann = |bytes| json!({"name": "ann", "password": "x".repeat(bytes)}).to_string();
    for path in ["auth/user/add", "auth/user/changepw"] {
        assert!(member.post("own", path, &ann(73)).contains("exceeds 72 bytes"));
        assert!(member.post("own", path, &ann(72)).contains("header"));
    }
    member.enable_auth();
    // Only the first 72 bytes count at login. Release 0.3.0 stored the same hash for this password.
    let login: Value = serde_json::from_str(&member.post("own", "auth/authenticate", &ann(80))).unwrap();
    let token = format!("-Hauthorization: {}", login["token"].as_str().unwrap());
    let accepted = |member: &Member| {
        let user = member.curl("own", &format!("{}/v3/auth/user/get", member.url), &[&token, "-d", &ann(0)]);
        [member.post("own", "auth/authenticate", ROOT), user].map(|answer| answer.contains("revision"))
    };
    member.serve("--auth-token=jwt,pub-key=key.pub,sign-method=RS256");
    assert_eq!(accepted(&member), [false, true]);
    member.serve("--auth-token=");
    assert_eq!(accepted(&member), [false; 2]);
    member.serve_file("auth-token: ''");
    assert_eq!(accepted(&member), [false; 2]);
    member.serve_file("auth-token:");
    assert_eq!(accepted(&member), [true; 2]);
}

#[test]
fn a_client_needs_a_valid_ca_an_allowed_host_and_no_revocation() {
    let mut member = Member::new("https", "http");
    let directory = member.cluster.directory.path().to_owned();
    let mut trusted = fs::read_to_string(directory.join("ca.pem")).unwrap();
    for (name, (ca, pem)) in [
        ("good", authority("second", |_| ())),
        ("late", authority("expired", |ca| ca.not_after = date_time_ymd(2001, 1, 1))),
        ("below", authority("no CA", |ca| ca.is_ca = IsCa::ExplicitNoCa)),
    ] {
        member.certify(&ca, name, "127.0.0.1");
        trusted += &pem;
    }
    member.write("all.pem", &trusted);
    member.certify(&member.ca, "gone", "127.0.0.1");
    let revoker = Authority::open(&directory, "test").unwrap();
    member.serve(&format!("{TLS} --trusted-ca-file=all.pem --client-crl-file=revoked.pem"));
    assert_eq!(["good", "gone", "late", "below"].map(|who| member.get(who, "/livez")), ["ok\n", "ok\n", "", ""]);
    revoker.revoke(&directory.join("gone.pem")).unwrap();
    assert_eq!(member.get("gone", "/livez"), "");
    member.restart(&format!("{TLS} --client-cert-allowed-hostname="));
    assert_eq!(member.get("own", "/livez"), "");
    member.until_logged("none of the allowed hosts");
}

#[test]
fn a_peer_certificate_needs_an_allowed_name_and_the_source_address() {
    for (flags, name, host, refusal) in [
        ("--peer-cert-allowed-cn=own", "own-other", "127.0.0.1", "none of the allowed common names"),
        ("--peer-cert-allowed-cn=", "other", "127.0.0.1", "none of the allowed common names"),
        ("", "other", "127.0.0.2", "the peer connects from 127.0.0.1"),
        ("--peer-skip-client-san-verification --peer-cert-allowed-cn=own", "other", "127.0.0.2", "common names"),
    ] {
        let mut member = Member::new("http", "https");
        member.certify(&member.ca, name, host);
        member.serve(&format!("{} {flags}", TLS.replace("--", "--peer-")));
        member.curl(name, &member.peer, &[]);
        member.until_logged(refusal);
    }
}

#[test]
fn the_path_length_of_a_ca_counts_only_the_issuers() {
    let mut member = Member::new("https", "http");
    let (root, pem) = authority("limited", |ca| ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(1)));
    let below = |name: &str, parent: &Issuer<KeyPair>| {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.signed_by(&key, parent).unwrap().pem();
        (Issuer::new(params, key), pem)
    };
    let read = |file: &str| fs::read_to_string(member.cluster.directory.path().join(file)).unwrap();
    let first = below("first", &root);
    let second = below("second", &first.0);
    for (name, ca) in [("near", &first.0), ("far", &second.0)] {
        member.certify(ca, name, "127.0.0.1");
        let file = format!("{name}.pem");
        member.write(&file, &(read(&file) + &second.1 + &first.1));
    }
    member.write("all.pem", &(read("ca.pem") + &pem));
    member.serve(&format!("{TLS} --trusted-ca-file=all.pem"));
    assert_eq!(["near", "far"].map(|who| member.get(who, "/livez")), ["ok\n", ""]);
}

#[test]
fn kv_backup_reads_a_member_folder_that_was_moved_aside() {
    let mut member = Member::new("http", "http");
    member.serve("--data-dir=data");
    assert!(member.post("own", "kv/put", r#"{"key": "a2VwdA==", "value": "dg=="}"#).contains("header"));
    assert!(member.cluster.terminate(0).success());
    let [folder, aside] = ["data/member", "aside"].map(|name| member.cluster.directory.path().join(name));
    fs::rename(folder, &aside).unwrap();
    let backup = Command::new(program("kv")).args(["backup", "-", "--data"]).arg(aside).output().unwrap();
    assert!(text(&backup.stdout).contains("kept"), "{backup:?}");
}
