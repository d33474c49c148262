//! The certificates with which members of `paxos-etcd` connect to each other.

use super::admission::authority;
use super::swap::{Members, assert_refused};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose as Usage, KeyPair};
use std::fs;

const SERVER: [&str; 2] = ["--peer-cert-file=server.pem", "--peer-key-file=server.pem"];
const CLIENT: [&str; 2] = ["--peer-client-cert-file=client.pem", "--peer-client-key-file=client.pem"];

/// Members with `https://` peer URLs. `server.pem` is only for servers, and `client.pem` is only
/// for clients and names no host.
fn with_two_certificates(count: usize) -> Members {
    let mut members = Members::new(count);
    members.peers.iter_mut().for_each(|url| *url = url.replace("http://", "https://"));
    let write = |file: &str, text: String| fs::write(members.cluster.directory.path().join(file), text).unwrap();
    let (ca, ca_text) = authority("ca", |_| ());
    write("ca.pem", ca_text);
    for (file, hosts, usage) in
        [("server.pem", vec!["127.0.0.1".to_owned()], Usage::ServerAuth), ("client.pem", vec![], Usage::ClientAuth)]
    {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.extended_key_usages = vec![usage];
        write(file, params.signed_by(&key, &ca).unwrap().pem() + &key.serialize_pem());
    }
    members
}

#[test]
fn members_connect_and_join_with_a_separate_client_certificate() {
    let mut members = with_two_certificates(3);
    let list = members.list(0..2);
    let server_only = [&SERVER[..], &["--peer-trusted-ca-file=ca.pem", "--peer-client-cert-auth"]].concat();
    assert_refused(members.command(0, &list, &server_only), "server.pem");
    assert_refused(members.command(0, &list, &[&server_only, &CLIENT[..1]].concat()), "must be given together");

    let flags = [&server_only, &CLIENT[..]].concat();
    (0..2).for_each(|n| members.start(n, &list, &flags));
    (0..2).for_each(|n| members.until_ready(n));
    members.put(0, "old");
    members.post(0, "cluster/member/add", serde_json::json!({"peerURLs": [members.peers[2]]}));
    members.start(2, &members.list(0..3), &[&flags[..], &["--initial-cluster-state=existing"]].concat());
    members.until_ready(2);
    assert!(members.has(2, "old"));
}

#[test]
fn members_without_a_ca_file_trust_the_cas_of_the_system() {
    let mut members = with_two_certificates(2);
    let list = members.list(0..2);
    let flags = [SERVER, CLIENT].concat();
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
