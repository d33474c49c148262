//! Tests the certificates with which members of `paxos-etcd` connect to each other.

use super::admission::authority;
use super::swap::{Members, assert_refused};
use paxos_harness::until;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose as Usage, Issuer, KeyPair};
use std::fs;

const SERVER: [&str; 2] = ["--peer-cert-file=server.pem", "--peer-key-file=server.pem"];
const CLIENT: [&str; 2] = ["--peer-client-cert-file=client.pem", "--peer-client-key-file=client.pem"];

/// Returns a new certificate and its key, as PEM.
fn certificate(ca: &Issuer<'_, KeyPair>, hosts: &[&str], usages: &[Usage]) -> String {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::from_iter(hosts.iter().map(|host| host.to_string()))).unwrap();
    params.extended_key_usages = usages.to_vec();
    params.signed_by(&key, ca).unwrap().pem() + &key.serialize_pem()
}

/// Returns members with `https://` peer URLs. `server.pem` is valid only for servers, and
/// `client.pem` only for clients.
fn with_certificates(count: usize, client_hosts: &[&str]) -> Members {
    let mut members = Members::new(count);
    members.peers.iter_mut().for_each(|url| *url = url.replace("http://", "https://"));
    let write = |file: &str, text: String| fs::write(members.cluster.directory.path().join(file), text).unwrap();
    let (ca, ca_text) = authority("ca", |_| ());
    write("ca.pem", ca_text);
    write("server.pem", certificate(&ca, &["127.0.0.1"], &[Usage::ServerAuth]));
    write("client.pem", certificate(&ca, client_hosts, &[Usage::ClientAuth]));
    members
}

#[test]
fn members_connect_and_join_with_a_separate_client_certificate() {
    let mut members = with_certificates(3, &[]);
    let list = members.list(0..2);
    let server_only = [&SERVER[..], &["--peer-trusted-ca-file=ca.pem", "--peer-client-cert-auth"]].concat();
    assert_refused(members.command(0, &list, &server_only), "server.pem");
    assert_refused(members.command(0, &list, &[&server_only, &CLIENT[..1]].concat()), "must be given together");

    let flags = [&server_only, &CLIENT[..]].concat();
    (0..2).for_each(|n| members.start(n, &list, &flags));
    (0..2).for_each(|n| members.until_ready(n));
    members.put(0, "old");
    members.post(
        0,
        "cluster/member/add",
        serde_json::json!({"peerURLs": [members.peers[2].replace("https", "HTTPS")]}),
    );
    members.start(2, &members.list(0..3), &[&flags[..], &["--initial-cluster-state=existing"]].concat());
    members.until_ready(2);
    assert!(members.has_key(2, "old"));
}

#[test]
fn members_without_a_ca_file_trust_the_cas_of_the_system() {
    let mut members = with_certificates(2, &[]);
    let list = members.list(0..2);
    let flags = SERVER;
    fs::write(members.cluster.directory.path().join("other.pem"), authority("other", |_| ()).1).unwrap();
    let mut distrusting = members.command(0, &list, &flags);
    distrusting.env("SSL_CERT_FILE", "other.pem");
    assert_refused(distrusting, "server.pem");
    for n in 0..2 {
        members.cluster.start_as(n, members.command(n, &list, &flags).env("SSL_CERT_FILE", "ca.pem"));
    }
    (0..2).for_each(|n| members.until_ready(n));
    assert!(members.log(0).contains("any CA of this system"));
}

#[test]
fn a_member_without_a_ca_file_refuses_a_caller_that_the_system_does_not_trust() {
    let mut members = with_certificates(2, &[]);
    let list = members.list(0..2);
    let directory = members.cluster.directory.path().to_owned();
    let (other_ca, other_ca_text) = authority("other", |_| ());
    fs::write(directory.join("both.pem"), fs::read_to_string(directory.join("ca.pem")).unwrap() + &other_ca_text)
        .unwrap();
    fs::write(directory.join("other.pem"), certificate(&other_ca, &["127.0.0.1"], &[Usage::ServerAuth])).unwrap();
    members.cluster.start_as(0, members.command(0, &list, &SERVER).env("SSL_CERT_FILE", "ca.pem"));
    let mut stranger = members.command(1, &list, &["--peer-cert-file=other.pem", "--peer-key-file=other.pem"]);
    members.cluster.start_as(1, stranger.env("SSL_CERT_FILE", "both.pem"));
    let has_refusal = |line: &str| line.contains("a connection from") && line.contains("no CA that is trusted here");
    until("the caller to be refused", || members.log(0).lines().any(has_refusal).then_some(()));
    assert_ne!(members.get(0, "/readyz").0, 200);
}

#[test]
fn a_client_certificate_may_have_only_a_name_that_resolves_to_the_caller() {
    let mut members = with_certificates(2, &["localhost"]);
    let list = members.list(0..2);
    let flags = [&SERVER[..], &CLIENT, &["--peer-trusted-ca-file=ca.pem"]].concat();
    (0..2).for_each(|n| members.start(n, &list, &flags));
    (0..2).for_each(|n| members.until_ready(n));
}

#[test]
fn a_client_certificate_may_have_only_a_wildcard_name() {
    let mut members = with_certificates(2, &["*.shop.test"]);
    let list = members.list(0..2);
    let flags = [&SERVER[..], &CLIENT, &["--peer-trusted-ca-file=ca.pem"]].concat();
    (0..2).for_each(|n| members.start(n, &list, &flags));
    (0..2).for_each(|n| members.until_ready(n));
}

#[test]
fn one_member_may_get_a_separate_client_certificate_before_the_others() {
    for (peer_host, client_host) in [("127.0.0.1", "localhost"), ("localhost", "127.0.0.1")] {
        let mut members = Members::new(2);
        let peer_url = format!("https://{peer_host}");
        members.peers.iter_mut().for_each(|url| *url = url.replace("http://127.0.0.1", &peer_url));
        let write = |file: &str, text: String| fs::write(members.cluster.directory.path().join(file), text).unwrap();
        let (ca, ca_text) = authority("ca", |_| ());
        write("ca.pem", ca_text);
        write("server.pem", certificate(&ca, &[peer_host], &[Usage::ServerAuth, Usage::ClientAuth]));
        write("client.pem", certificate(&ca, &[client_host], &[Usage::ClientAuth]));
        let list = members.list(0..2);
        let flags = [&SERVER[..], &["--peer-trusted-ca-file=ca.pem"]].concat();
        members.start(0, &list, &flags);
        members.start(1, &list, &[&flags[..], &CLIENT].concat());
        (0..2).for_each(|n| members.until_ready(n));
    }
}

#[test]
fn a_late_member_bootstraps_with_all_although_its_certificate_names_only_its_own_host() {
    let mut members = Members::new(2);
    let hosts = ["127.0.0.1", "localhost"];
    let write = |file: &str, text: String| fs::write(members.cluster.directory.path().join(file), text).unwrap();
    let (ca, ca_text) = authority("ca", |_| ());
    write("ca.pem", ca_text);
    for (n, host) in hosts.into_iter().enumerate() {
        write(&format!("m{n}.pem"), certificate(&ca, &[host], &[Usage::ServerAuth, Usage::ClientAuth]));
        members.peers[n] = members.peers[n].replace("http://127.0.0.1", &format!("https://{host}"));
    }
    let list = members.list(0..2);
    let mut start = |n: usize, more: &str| {
        let own = [format!("--peer-cert-file=m{n}.pem"), format!("--peer-key-file=m{n}.pem")];
        members.start(n, &list, &[&own[0], &own[1], "--peer-trusted-ca-file=ca.pem", more]);
    };
    start(0, "--bootstrap-with-all=false");
    start(1, "--bootstrap-with-all");
    (0..2).for_each(|n| members.until_ready(n));
}
