//! Connections between a sound node and others whose certificates are wrong in some way.

use super::authority::{Authority, Wanted};
use super::*;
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
    Tls::open(options, Node { cluster: CLUSTER.into(), number, host: "10.0.0.1".into(), rules: Default::default() })
}

/// Lets `client` connect to `server`, and returns what each makes of the other.
async fn meet(server: &Tls, client: &Tls, number: u64) -> [Result<(), String>; 2] {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let serve = async {
        let (stream, _) = listener.accept().await.expect("a connection");
        let config = server.present().of_peers.clone();
        match accept(stream, TlsMode::Required, config, 1 << 16).await.map_err(|error| of_io(&error))? {
            Incoming::Secured(mut stream) => {
                let written = async { stream.write_all(b"x").await.and(stream.flush().await) };
                written.await.map_err(|error| of_io(&error))
            }
            Incoming::Refused(_) => Err("it is not encrypted".into()),
        }
    };
    let connect = async {
        let stream = TcpStream::connect(address).await.expect("somebody listens");
        let mut stream =
            client.connect(stream, &client.accepted_names(number, None)).await.map_err(|error| of_io(&error))?;
        stream.read_u8().await.map(drop).map_err(|error| of_io(&error))
    };
    let (server, client) = tokio::join!(serve, connect);
    [server, client]
}

/// An authority with certificates for nodes 0 and 1.
fn authority(place: &TempDir) -> Authority {
    let authority = Authority::open(place.path(), CLUSTER).expect("an authority");
    for number in 0..2 {
        let made = authority.certify(&Wanted::Node(number, vec!["10.0.0.1".into()]), 90, false);
        assert!(made.expect("a certificate").is_some());
    }
    authority
}

#[tokio::test]
async fn a_node_takes_sound_certificates_and_says_what_is_wrong_with_others() {
    let place = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let directory = place.path();
    let authority = authority(&place);
    let good = open(&options(directory, "node0", "ca.pem"), 0).expect("a sound node");
    let peer = open(&options(directory, "node1", "ca.pem"), 1).expect("a sound node");
    assert_eq!(meet(&good, &peer, 0).await, [Ok(()), Ok(())]);
    let [server, client] = meet(&good, &peer, 7).await;
    assert!(client.as_ref().is_err_and(|why| why.contains("belongs to")), "{server:?} {client:?}");

    let params = |begins: i32, ends: i32| {
        let day = |of: i32| {
            let distance = Duration::from_secs(24 * 3600 * u64::from(of.unsigned_abs()));
            #[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
            let now = SystemTime::now();
            if of < 0 { now - distance } else { now + distance }
        };
        let mut params = CertificateParams::new(vec![names::of_node(CLUSTER, 1)]).expect("names");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        (params.not_before, params.not_after) = (day(begins).into(), day(ends).into());
        params
    };
    authority.sign("expired", params(-9, -1)).unwrap();
    authority.sign("early", params(1, 9)).unwrap();
    let mut purpose = params(-1, 9);
    purpose.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
    authority.sign("purpose", purpose).unwrap();
    Authority::open(elsewhere.path(), CLUSTER).unwrap().sign("foreign", params(-1, 9)).unwrap();
    for end in ["pem", "key"] {
        std::fs::copy(elsewhere.path().join(format!("foreign.{end}")), directory.join(format!("foreign.{end}")))
            .unwrap();
    }
    let own = params(-1, 9);
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(directory.join("self.pem"), own.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(directory.join("self.key"), key.serialize_pem()).unwrap();
    for (name, words) in [
        ("expired", "it has expired"),
        ("early", "not valid yet"),
        ("purpose", "not meant for this side"),
        ("foreign", "signed by no CA"),
        ("self", "signed by no CA"),
    ] {
        let own = options(directory, name, "ca.pem");
        let refused = open(&own, 1).expect_err("it would be believed by nobody");
        assert!(refused.contains(words) && refused.starts_with("tls.certificate: "), "{name}: {refused}");
        // Somebody else may run a program that does not look.
        let bad = open(&TlsOptions { peers: TlsMode::Off, ..own }, 1).expect("it does not look");
        let [server, client] = meet(&good, &bad, 0).await;
        assert!(server.as_ref().is_err_and(|why| why.contains(words)), "{name} connects: {server:?} {client:?}");
        let [server, client] = meet(&bad, &good, 1).await;
        assert!(client.as_ref().is_err_and(|why| why.contains(words)), "{name} is connected to: {server:?} {client:?}");
    }
}

#[tokio::test]
async fn a_certificate_counts_for_one_node_or_for_its_host() {
    let place = tempfile::tempdir().unwrap();
    let authority = authority(&place);
    authority.certify(&Wanted::User("node 1".into()), 90, false).unwrap();
    let good = open(&options(place.path(), "node0", "ca.pem"), 0).unwrap();
    let chain = |name: &str| pem::certificates(&pem::read_pem(&place.path().join(name)).unwrap()).unwrap();
    assert!(good.is_node(&chain("node1.pem"), 1, None) && good.is_node(&chain("node1.pem"), 5, Some("10.0.0.1")));
    assert!(!good.is_node(&chain("node1.pem"), 5, Some("10.0.0.2")) && !good.is_node(&chain("node1.pem"), 0, None));
    assert!(!good.is_node(&chain("user-node 1.pem"), 1, Some("10.0.0.1")));
    let holder = |name: &str| good.holder(&chain(name)).expect("a certificate");
    assert_eq!(holder("node1.pem"), Holder::Node(names::of_node(CLUSTER, 1)));
    assert_eq!(holder("user-node 1.pem"), Holder::User("node 1".into()));
    // A node of another cluster is none here.
    Authority::open(place.path(), "other").unwrap().certify(&Wanted::Node(7, Vec::new()), 90, false).unwrap();
    assert_eq!(holder("node7.pem"), Holder::User("node 7".into()));
}

#[tokio::test]
async fn new_files_are_taken_as_a_whole_and_a_revoked_certificate_counts_no_more() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path();
    let authority = authority(&place);
    authority.certify(&Wanted::User("nobody".into()), 90, false).unwrap();
    authority.revoke(&directory.join("user-nobody.pem")).unwrap();
    let good = open(&options(directory, "node0", "ca.pem"), 0).unwrap();
    let peer = open(&options(directory, "node1", "ca.pem"), 1).unwrap();
    let chain = peer.present().chain_for_tests();
    let before = good.present();
    good.look(true);
    assert!(Arc::ptr_eq(&before, &good.present()), "nothing has changed");

    // A key without its certificate: the present ones stay.
    let key = std::fs::read(directory.join("node0.key")).unwrap();
    std::fs::copy(directory.join("node1.key"), directory.join("node0.key")).unwrap();
    good.look(true);
    assert!(Arc::ptr_eq(&before, &good.present()));
    let refused = open(&options(directory, "node0", "ca.pem"), 0).expect_err("the key is another's");
    assert!(refused.contains("does not belong to the certificate"), "{refused}");
    std::fs::write(directory.join("node0.key"), key).unwrap();

    assert_eq!(good.present().check_peer(&chain), Ok(()));
    authority.revoke(&directory.join("node1.pem")).unwrap();
    good.look(true);
    assert_eq!(good.present().check_peer(&chain), Err("it was revoked: its holder needs a new one".into()));
    assert!(meet(&good, &peer, 0).await[0].as_ref().is_err_and(|why| why.contains("revoked")));
    assert!(meet(&peer, &good, 1).await[1].as_ref().is_err_and(|why| why.contains("revoked")));

    // What was replaced is revoked with the one that has taken its place.
    authority.certify(&Wanted::User("twice".into()), 90, false).unwrap();
    let first = pem::certificates(&pem::read_pem(&directory.join("user-twice.pem")).unwrap()).unwrap();
    assert_eq!(authority.certify(&Wanted::User("twice".into()), 90, false), Ok(None));
    authority.certify(&Wanted::User("twice".into()), 90, true).unwrap();
    good.look(true);
    assert_eq!(good.present().check_peer(&first), Ok(()));
    authority.revoke(&directory.join("user-twice.pem")).unwrap();
    good.look(true);
    assert_eq!(good.present().check_peer(&first), Err("it was revoked: its holder needs a new one".into()));
    assert!(authority.revoke(&directory.join("ca.pem")).is_err_and(|why| why.contains("it is a CA")));

    // Two authorities side by side, and then the new one alone.
    let mut authority = authority.renew().unwrap();
    let refused = authority.revoke(&directory.join("node0.pem")).expect_err("another authority has signed it");
    assert!(refused.contains("earlier CA"), "{refused}");
    authority.certify(&Wanted::User("later".into()), 90, false).unwrap();
    authority.revoke(&directory.join("user-later.pem")).unwrap();
    good.look(true);
    assert_eq!(
        good.present().check_peer(&chain),
        Err("it was revoked: its holder needs a new one".into()),
        "the earlier list still counts"
    );
    assert_eq!(meet(&good, &good, 0).await, [Ok(()), Ok(())], "the old certificate still counts");
    let refused = authority.forget_others().expect_err("a node would be cut off");
    assert!(refused.contains("node0.pem") && !refused.contains("node1.pem"), "{refused}");
    assert_eq!(authority.holders(), Ok(vec![Wanted::Node(0, vec!["10.0.0.1".into()])]), "the others were revoked");
    authority.certify(&Wanted::Node(0, Vec::new()), 90, true).unwrap();
    good.look(true);
    assert_eq!(meet(&good, &good, 0).await, [Ok(()), Ok(())]);
    authority.forget_others().unwrap();
    good.look(true);
    assert_eq!(meet(&good, &good, 0).await, [Ok(()), Ok(())]);
    assert!(good.present().check_peer(&chain).is_err_and(|why| why.contains("signed by no CA")));
}

#[tokio::test]
async fn a_certificate_that_ends_counts_no_more_on_an_open_connection() {
    let place = tempfile::tempdir().unwrap();
    let authority = authority(&place);
    let mut params = CertificateParams::new(vec![names::of_node(CLUSTER, 1)]).expect("names");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    #[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
    let now = SystemTime::now();
    (params.not_before, params.not_after) =
        ((now - Duration::from_secs(60)).into(), (now + Duration::from_secs(3)).into());
    authority.sign("node1", params).unwrap();
    let good = Arc::new(open(&options(place.path(), "node0", "ca.pem"), 0).expect("a sound node"));
    let peer = open(&options(place.path(), "node1", "ca.pem"), 1).expect("it is still valid");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let serve = async { good.accept_peer(listener.accept().await.expect("a connection").0).await.expect("a peer") };
    let names = peer.accepted_names(0, None);
    let connect = async { peer.connect(TcpStream::connect(address).await.expect("it listens"), &names).await };
    let (stream, _connected) = tokio::join!(serve, connect);
    let shown = PresentedChain::of(Some(&good), &stream).expect("a certificate");
    assert_eq!(shown.check(Credentials::check_peer), Ok(()));
    while shown.check(Credentials::check_peer).is_ok() {
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(shown.check(Credentials::check_peer), Err("it has expired: renew it".into()));
}

#[test]
fn files_are_taken_as_people_save_them_and_others_are_refused_in_words() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path();
    let _ = authority(&place);
    let certificate = directory.join("node0.pem");
    let key = directory.join("node0.key");
    let text = std::fs::read_to_string(&certificate).unwrap();
    let in_utf16 =
        |text: &str| "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for saved in [text.replace('\n', "\r\n").into_bytes(), format!("\u{feff}{text}").into_bytes(), in_utf16(&text)] {
        std::fs::write(&certificate, saved).unwrap();
        open(&options(directory, "node0", "ca.pem"), 0).expect("it is the same text");
    }
    let der = pem::certificates(&text).unwrap();
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    for (file, bytes, words) in [
        (&certificate, der[0].to_vec(), "not in the form PEM"),
        (&certificate, std::fs::read(&key).unwrap(), "no certificate"),
        (&certificate, vec![b' '; 5 << 20], "at most"),
        (&certificate, Vec::new(), "empty"),
        (&certificate, text.as_bytes()[..text.len() / 2].to_vec(), "no end"),
        (&key, text.clone().into_bytes(), "no private key"),
        (&key, encrypted.into(), "encrypted"),
    ] {
        let before = std::fs::read(file).unwrap();
        std::fs::write(file, bytes).unwrap();
        let refused = open(&options(directory, "node0", "ca.pem"), 0).expect_err(words);
        assert!(refused.contains(words) && refused.contains("node0."), "{refused}");
        std::fs::write(file, before).unwrap();
    }
}
