//! Tests connections between a correctly configured node and nodes with invalid certificates.

use super::authority::{Authority, Wanted};
use super::*;
use crate::host::Stream;
use paxos_certificates::pem;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};
use std::path::Path;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const CLUSTER: &str = "orders";

fn options(directory: &Path, name: &str, ca: &str) -> TlsOptions {
    let file = |name: String| directory.join(name);
    TlsOptions {
        certificate: file(format!("{name}.pem")),
        key: file(format!("{name}.key")),
        ca: Some(file(ca.into())),
        client_ca: None,
        revoked: Some(file("revoked.pem".into())).filter(|file| file.exists()),
        peers: TlsMode::Required,
        clients: TlsMode::Required,
    }
}

fn open(options: &TlsOptions, number: u64) -> Result<Tls, String> {
    Tls::open(
        options,
        LocalNode { cluster: CLUSTER.into(), number, host: "10.0.0.1".into(), rules: Default::default() },
    )
}

/// The result of a connection attempt, as each side sees it.
#[derive(Debug, PartialEq)]
struct ConnectionOutcomes {
    server: Result<(), String>,
    client: Result<(), String>,
}

const CONNECTED: ConnectionOutcomes = ConnectionOutcomes { server: Ok(()), client: Ok(()) };

/// Connects `client` to `server`, which the client expects to be node `number`.
async fn try_connect(server: &Tls, client: &Tls, number: u64) -> ConnectionOutcomes {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let serve = async {
        let (stream, _) = listener.accept().await.expect("a connection");
        let config = server.credentials().peer_server_config.clone();
        match accept_with_tls_mode(stream, TlsMode::Required, config, 1 << 16)
            .await
            .map_err(|error| describe_io_error(&error))?
        {
            AcceptOutcome::MaybeTlsStream(mut stream) => {
                let written = async { stream.write_all(b"x").await.and(stream.flush().await) };
                written.await.map_err(|error| describe_io_error(&error))
            }
            AcceptOutcome::Refused(_) => Err("it is not encrypted".into()),
        }
    };
    let connect = async {
        let stream = Stream::connect(address).await.expect("the server accepts the connection");
        let mut stream = client
            .connect(stream, &client.accepted_peer_certificate_names(number, None))
            .await
            .map_err(|error| describe_io_error(&error))?;
        stream.read_u8().await.map(drop).map_err(|error| describe_io_error(&error))
    };
    let (server, client) = tokio::join!(serve, connect);
    ConnectionOutcomes { server, client }
}

/// Creates a CA with certificates for nodes 0 and 1.
fn authority(temp_dir: &TempDir) -> Authority {
    let authority = Authority::open(temp_dir.path(), CLUSTER).expect("an authority");
    for number in 0..2 {
        let made = authority.certify(&Wanted::Node(number, vec!["10.0.0.1".into()]), 90, false);
        assert!(made.expect("a certificate").is_some());
    }
    authority
}

#[tokio::test]
async fn a_node_accepts_valid_certificates_and_explains_why_it_rejects_others() {
    let temp_dir = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let directory = temp_dir.path();
    let authority = authority(&temp_dir);
    let good = open(&options(directory, "node0", "ca.pem"), 0).expect("a valid configuration");
    let peer = open(&options(directory, "node1", "ca.pem"), 1).expect("a valid configuration");
    assert_eq!(try_connect(&good, &peer, 0).await, CONNECTED);
    let ConnectionOutcomes { server, client } = try_connect(&good, &peer, 7).await;
    assert!(client.as_ref().is_err_and(|why| why.contains("belongs to")), "{server:?} {client:?}");

    let params = |not_before: i32, not_after: i32| {
        let day = |offset_days: i32| {
            let distance = Duration::from_secs(24 * 3600 * u64::from(offset_days.unsigned_abs()));
            #[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
            let now = SystemTime::now();
            if offset_days < 0 { now - distance } else { now + distance }
        };
        let mut params = CertificateParams::new(vec![names::of_node(CLUSTER, 1)]).expect("names");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = day(not_before).into();
        params.not_after = day(not_after).into();
        params
    };
    authority.issue_unvalidated_certificate("expired", params(-9, -1)).unwrap();
    authority.issue_unvalidated_certificate("early", params(1, 9)).unwrap();
    let mut purpose = params(-1, 9);
    purpose.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
    authority.issue_unvalidated_certificate("purpose", purpose).unwrap();
    Authority::open(elsewhere.path(), CLUSTER)
        .unwrap()
        .issue_unvalidated_certificate("foreign", params(-1, 9))
        .unwrap();
    for extension in ["pem", "key"] {
        std::fs::copy(
            elsewhere.path().join(format!("foreign.{extension}")),
            directory.join(format!("foreign.{extension}")),
        )
        .unwrap();
    }
    let own = params(-1, 9);
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(directory.join("self.pem"), own.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(directory.join("self.key"), key.serialize_pem()).unwrap();
    for (name, expected) in [
        ("expired", "it has expired"),
        ("early", "not valid yet"),
        ("purpose", "not meant for this side"),
        ("foreign", "signed by no CA"),
        ("self", "signed by no CA"),
    ] {
        let own = options(directory, name, "ca.pem");
        let refused = open(&own, 1).expect_err("no peer would accept the certificate");
        assert!(refused.contains(expected) && refused.starts_with("tls.certificate: "), "{name}: {refused}");
        // Peers have to reject the faulty certificate too, in case the node that presents it has
        // not checked it. Load the certificate with peer TLS off, which skips that node's own
        // check.
        let bad = open(&TlsOptions { peers: TlsMode::Off, ..own }, 1)
            .expect("without peer TLS, a node does not check its own certificate");
        let ConnectionOutcomes { server, client } = try_connect(&good, &bad, 0).await;
        assert!(server.as_ref().is_err_and(|why| why.contains(expected)), "{name} connects: {server:?} {client:?}");
        let ConnectionOutcomes { server, client } = try_connect(&bad, &good, 1).await;
        assert!(
            client.as_ref().is_err_and(|why| why.contains(expected)),
            "{name} is connected to: {server:?} {client:?}"
        );
    }
}

#[tokio::test]
async fn a_certificate_identifies_one_node_or_its_host() {
    let temp_dir = tempfile::tempdir().unwrap();
    let authority = authority(&temp_dir);
    authority.certify(&Wanted::User("node 1".into()), 90, false).unwrap();
    let good = open(&options(temp_dir.path(), "node0", "ca.pem"), 0).unwrap();
    let chain = |name: &str| pem::certificates(&pem::read_pem(&temp_dir.path().join(name)).unwrap()).unwrap();
    assert!(
        good.is_chain_valid_for_node(&chain("node1.pem"), 1, None)
            && good.is_chain_valid_for_node(&chain("node1.pem"), 5, Some("10.0.0.1"))
    );
    assert!(
        !good.is_chain_valid_for_node(&chain("node1.pem"), 5, Some("10.0.0.2"))
            && !good.is_chain_valid_for_node(&chain("node1.pem"), 0, None)
    );
    assert!(!good.is_chain_valid_for_node(&chain("user-node 1.pem"), 1, Some("10.0.0.1")));
    let holder = |name: &str| good.certificate_holder(&chain(name)).expect("a certificate");
    assert_eq!(holder("node1.pem"), Holder::Node(names::of_node(CLUSTER, 1)));
    assert_eq!(holder("user-node 1.pem"), Holder::User("node 1".into()));
    // A node certificate that was issued for another cluster counts as a user's certificate here.
    Authority::open(temp_dir.path(), "other").unwrap().certify(&Wanted::Node(7, Vec::new()), 90, false).unwrap();
    assert_eq!(holder("node7.pem"), Holder::User("node 7".into()));
}

#[tokio::test]
async fn a_reload_is_atomic_and_applies_revocations() {
    let temp_dir = tempfile::tempdir().unwrap();
    let directory = temp_dir.path();
    let authority = authority(&temp_dir);
    authority.certify(&Wanted::User("nobody".into()), 90, false).unwrap();
    authority.revoke(&directory.join("user-nobody.pem")).unwrap();
    let good = open(&options(directory, "node0", "ca.pem"), 0).unwrap();
    let peer = open(&options(directory, "node1", "ca.pem"), 1).unwrap();
    let chain = peer.credentials().chain_for_tests();
    let before = good.credentials();
    good.reload_certificates(true);
    assert!(Arc::ptr_eq(&before, &good.credentials()), "unchanged files must not be reloaded");

    // A key that does not match the certificate is rejected, and the old credentials stay in use.
    let key = std::fs::read(directory.join("node0.key")).unwrap();
    std::fs::copy(directory.join("node1.key"), directory.join("node0.key")).unwrap();
    good.reload_certificates(true);
    assert!(Arc::ptr_eq(&before, &good.credentials()));
    let refused = open(&options(directory, "node0", "ca.pem"), 0).expect_err("the key belongs to another certificate");
    assert!(refused.contains("does not belong to the certificate"), "{refused}");
    std::fs::write(directory.join("node0.key"), key).unwrap();

    assert_eq!(good.credentials().verify_incoming_peer_chain(&chain), Ok(()));
    authority.revoke(&directory.join("node1.pem")).unwrap();
    good.reload_certificates(true);
    assert_eq!(
        good.credentials().verify_incoming_peer_chain(&chain),
        Err("it was revoked: its holder needs a new one".into())
    );
    assert!(try_connect(&good, &peer, 0).await.server.as_ref().is_err_and(|why| why.contains("revoked")));
    assert!(try_connect(&peer, &good, 1).await.client.as_ref().is_err_and(|why| why.contains("revoked")));

    // Revoking a certificate also revokes the certificates that it replaced.
    authority.certify(&Wanted::User("twice".into()), 90, false).unwrap();
    let first = pem::certificates(&pem::read_pem(&directory.join("user-twice.pem")).unwrap()).unwrap();
    assert_eq!(authority.certify(&Wanted::User("twice".into()), 90, false), Ok(None));
    authority.certify(&Wanted::User("twice".into()), 90, true).unwrap();
    good.reload_certificates(true);
    assert_eq!(good.credentials().verify_incoming_peer_chain(&first), Ok(()));
    authority.revoke(&directory.join("user-twice.pem")).unwrap();
    good.reload_certificates(true);
    assert_eq!(
        good.credentials().verify_incoming_peer_chain(&first),
        Err("it was revoked: its holder needs a new one".into())
    );
    assert!(authority.revoke(&directory.join("ca.pem")).is_err_and(|why| why.contains("this file holds a CA")));

    // Rotate the CA: first both CAs are trusted, then only the new one.
    let mut authority = authority.renew().unwrap();
    let refused = authority.revoke(&directory.join("node0.pem")).expect_err("the old CA signed this certificate");
    assert!(refused.contains("earlier CA"), "{refused}");
    authority.certify(&Wanted::User("later".into()), 90, false).unwrap();
    authority.revoke(&directory.join("user-later.pem")).unwrap();
    good.reload_certificates(true);
    assert_eq!(
        good.credentials().verify_incoming_peer_chain(&chain),
        Err("it was revoked: its holder needs a new one".into()),
        "the old CA's revocation list still applies"
    );
    assert_eq!(try_connect(&good, &good, 0).await, CONNECTED, "a certificate of the old CA is still accepted");
    let refused = authority.forget_others().expect_err("node 0 still has a certificate of the old CA");
    assert!(refused.contains("node0.pem") && !refused.contains("node1.pem"), "{refused}");
    assert_eq!(
        authority.holders(),
        Ok(vec![Wanted::Node(0, vec!["10.0.0.1".into()])]),
        "all other certificates were revoked"
    );
    authority.certify(&Wanted::Node(0, Vec::new()), 90, true).unwrap();
    good.reload_certificates(true);
    assert_eq!(try_connect(&good, &good, 0).await, CONNECTED);
    authority.forget_others().unwrap();
    good.reload_certificates(true);
    assert_eq!(try_connect(&good, &good, 0).await, CONNECTED);
    assert!(good.credentials().verify_incoming_peer_chain(&chain).is_err_and(|why| why.contains("signed by no CA")));
}

#[tokio::test]
async fn an_open_connection_notices_that_its_certificate_expired() {
    let temp_dir = tempfile::tempdir().unwrap();
    let authority = authority(&temp_dir);
    let mut params = CertificateParams::new(vec![names::of_node(CLUSTER, 1)]).expect("names");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    #[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
    let now = SystemTime::now();
    params.not_before = (now - Duration::from_secs(60)).into();
    params.not_after = (now + Duration::from_secs(3)).into();
    authority.issue_unvalidated_certificate("node1", params).unwrap();
    let good = Arc::new(open(&options(temp_dir.path(), "node0", "ca.pem"), 0).expect("a valid configuration"));
    let peer = open(&options(temp_dir.path(), "node1", "ca.pem"), 1).expect("the certificate is still valid");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let serve = async {
        good.accept_peer(Stream::Real(listener.accept().await.expect("a connection").0)).await.expect("a peer")
    };
    let names = peer.accepted_peer_certificate_names(0, None);
    let connect = async {
        peer.connect(Stream::connect(address).await.expect("the server accepts the connection"), &names).await
    };
    let (stream, _connected) = tokio::join!(serve, connect);
    let shown = PresentedChain::from_stream(Some(&good), &stream).expect("a certificate");
    assert_eq!(shown.verify_cached(Credentials::verify_incoming_peer_chain), Ok(()));
    while shown.verify_cached(Credentials::verify_incoming_peer_chain).is_ok() {
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(shown.verify_cached(Credentials::verify_incoming_peer_chain), Err("it has expired: renew it".into()));
}

#[test]
fn common_file_encodings_are_accepted_and_invalid_files_get_clear_errors() {
    let temp_dir = tempfile::tempdir().unwrap();
    let directory = temp_dir.path();
    let _ = authority(&temp_dir);
    let certificate = directory.join("node0.pem");
    let key = directory.join("node0.key");
    let text = std::fs::read_to_string(&certificate).unwrap();
    let in_utf16 =
        |text: &str| "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for saved in [text.replace('\n', "\r\n").into_bytes(), format!("\u{feff}{text}").into_bytes(), in_utf16(&text)] {
        std::fs::write(&certificate, saved).unwrap();
        open(&options(directory, "node0", "ca.pem"), 0).expect("the text encoding must not matter");
    }
    let der = pem::certificates(&text).unwrap();
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    for (file, bytes, expected) in [
        (&certificate, der[0].to_vec(), "not in PEM format"),
        (&certificate, std::fs::read(&key).unwrap(), "no certificate"),
        (&certificate, vec![b' '; 5 << 20], "at most"),
        (&certificate, Vec::new(), "empty"),
        (&certificate, text.as_bytes()[..text.len() / 2].to_vec(), "no end"),
        (&key, text.clone().into_bytes(), "no private key"),
        (&key, encrypted.into(), "encrypted"),
    ] {
        let before = std::fs::read(file).unwrap();
        std::fs::write(file, bytes).unwrap();
        let refused = open(&options(directory, "node0", "ca.pem"), 0).expect_err(expected);
        assert!(refused.contains(expected) && refused.contains("node0."), "{refused}");
        std::fs::write(file, before).unwrap();
    }
}
