//! Tests files in the encodings that editors produce, and certificates created by OpenSSL
//! (`test_data/make.sh`).

use super::authority::{Authority, Wanted};
use super::*;
use paxos_certificates::pem;
use rcgen::CertificateParams;
use std::fs;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use tempfile::TempDir;

fn sample(name: &str) -> String {
    fs::read_to_string(crate::util::crate_source_directory().join("tls/test_data").join(name)).unwrap()
}

/// Returns the certificates in the named sample files, without their keys.
fn chain(names: &[&str]) -> String {
    let certificates = names.iter().flat_map(|name| pem::certificates(&sample(&format!("{name}.pem"))).unwrap());
    certificates.map(|der| issuer::encode_pem("CERTIFICATE", der.to_vec())).collect()
}

/// A temporary directory with the TLS files of node 0.
struct NodeFiles(TempDir);

impl NodeFiles {
    fn new() -> NodeFiles {
        NodeFiles(tempfile::tempdir().unwrap())
    }

    /// Creates a node's files from the samples in `test_data`. The node presents the certificates
    /// `presented`, uses the private key of the sample `own`, and trusts the certificates `ca`.
    fn from_samples(presented: &[&str], own: &str, ca: &[&str]) -> NodeFiles {
        let files = NodeFiles::new();
        files.write("node0.pem", chain(presented));
        files.write("node0.key", sample(&format!("{own}.pem")));
        files.write("ca.pem", chain(ca));
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.path(name), bytes).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Issues a certificate for node 0, as `node certs` does.
    fn certify(&self) -> Result<Authority, String> {
        let authority = Authority::open(self.0.path(), "orders")?;
        authority.certify(&Wanted::Node(0, vec!["10.0.0.1".into()]), 90, false).map(|_| authority)
    }

    fn options(&self) -> TlsOptions {
        TlsOptions {
            certificate: self.path("node0.pem"),
            key: self.path("node0.key"),
            ca: Some(self.path("ca.pem")),
            client_ca: None,
            revoked: Some(self.path("revoked.pem")).filter(|file| file.exists()),
            peers: TlsMode::Required,
            clients: TlsMode::Required,
        }
    }

    fn assert_refused(&self, file: &str, expected: &str) {
        let why = open(&self.options()).expect_err(expected);
        assert!(why.contains(&format!("{file}: ")) && why.contains(expected), "{file}, {expected}: {why}");
    }
}

fn open(options: &TlsOptions) -> Result<Tls, String> {
    Tls::open(
        options,
        LocalNode { cluster: "orders".into(), number: 0, host: "10.0.0.1".into(), rules: Default::default() },
    )
}

#[test]
fn a_file_with_several_cas_is_either_read_completely_or_refused() {
    let files = NodeFiles::new();
    let first = chain(&["company"]);
    let second = chain(&["p384"]);
    let read = |bytes: &[u8]| {
        files.write("ca.pem", bytes);
        pem::read_pem(&files.path("ca.pem")).and_then(|text| pem::certificates(&text))
    };
    let both = read(chain(&["company", "p384"]).as_bytes()).unwrap();
    assert_eq!(both.len(), 2);
    let encodings = |text: &str| -> [Vec<u8>; 9] {
        [
            text.trim_end().into(),
            format!("\u{feff}{text}").into(),
            text.replace('\n', "\r\n").into(),
            text.replace('\n', "\r").into(),
            text.replace('\n', " ").into(),
            text.replace('\n', " \n\t").into(),
            [b"# Z\xfcrich\nsubject=CN = x\n", text.as_bytes()].concat(),
            format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ]
    };
    for one in encodings(&first) {
        for other in encodings(&second) {
            assert_eq!(read(&[&one[..], &other[..]].concat()).as_ref(), Ok(&both));
        }
    }
    for label in ["EC PARAMETERS", "ENCRYPTED PRIVATE KEY"] {
        let text = format!("{first}-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n{second}");
        assert_eq!(read(text.as_bytes()).as_ref(), Ok(&both), "{label}");
    }
    for (damaged, expected) in [
        (second[1..].into(), "damaged"),
        (second.replace("-----", "\u{2014}").into(), "damaged"),
        (second[..100].into(), "damaged"),
        (second.replace("-----END CERTIFICATE-----", "").into(), "damaged"),
        (format!("# {second}").into(), "in a comment"),
        (second.replace('\n', "\\n").into(), "damaged"),
        (second.replace("CERTIFICATE", "TRUSTED CERTIFICATE").into(), "openssl x509"),
        (sample("empty.crl").into(), "`revoked`"),
        (both[1].to_vec(), "not in PEM format"),
    ] {
        for bytes in [[first.as_bytes(), &damaged[..]].concat(), [&damaged[..], first.as_bytes()].concat()] {
            let why = read(&bytes).expect_err(expected);
            assert!(why.contains(expected), "{expected}: {why}");
        }
    }
}

#[test]
fn every_revocation_list_in_a_file_is_applied() {
    let files = NodeFiles::from_samples(&["below-intermediate", "intermediate"], "below-intermediate", &["company"]);
    let empty = sample("empty.crl");
    let revoking = sample("intermediate.crl");
    files.write("revoked.pem", &empty);
    open(&files.options()).expect("nothing is revoked");
    for lists in [empty.trim_end().to_owned() + &revoking, revoking.clone() + &empty] {
        files.write("revoked.pem", lists);
        files.assert_refused("node0.pem", "it was revoked");
    }
    // A revoked CA stays revoked even if it is listed as trusted.
    files.write("node0.pem", chain(&["below-intermediate"]));
    files.write("ca.pem", chain(&["company", "intermediate"]));
    files.assert_refused("node0.pem", "it was revoked");

    files.write("revoked.pem", empty + &chain(&["intermediate"]));
    files.assert_refused("revoked.pem", "revoked by its CA");
    files.write("ca.pem", chain(&["company", "intermediate"]) + &revoking);
    files.assert_refused("ca.pem", "option `revoked`");
    let shared = open(&TlsOptions { revoked: Some(files.path("ca.pem")), ..files.options() });
    assert!(shared.is_err_and(|why| why.contains("it was revoked")));
}

#[test]
fn a_refusal_names_the_file_the_cause_and_the_remedy() {
    for (presented, own, ca, file, expected) in [
        (&["self"][..], "self", "self", "node0.pem", "self-signed"),
        (&["version1"], "version1", "company", "node0.pem", "version 3 is needed"),
        (&["nameless"], "nameless", "company", "node0.pem", "subjectAltName=IP:10.0.0.1"),
        (&["p521"], "p521", "p521", "node0.key", "P-521"),
        (&["below-p521"], "below-p521", "p521", "node0.pem", "P-521"),
        (&["below-intermediate"], "below-intermediate", "company", "node0.pem", "intermediate certificates"),
        (&["intermediate", "below-intermediate"], "below-intermediate", "company", "node0.pem", "wrong order"),
        (&["nameless"], "self", "company", "node0.key", "does not belong"),
    ] {
        let files = NodeFiles::from_samples(presented, own, &[ca]);
        files.assert_refused(file, expected);
        // A client detects these problems in its own files before it connects.
        if ["version 3 is needed", "wrong order"].contains(&expected) || file == "node0.key" {
            let TlsOptions { certificate, key, ca, .. } = files.options();
            let why = agent::of_files(ca.as_deref(), Some((&certificate, &key))).expect_err(expected);
            assert!(why.contains(&format!("{file}: ")) && why.contains(expected), "{why}");
        }
    }
}

#[test]
fn a_ca_created_by_openssl_can_sign_and_revoke_unless_it_is_unsuitable() {
    let files_with_ca = |cas: &[&str], key: &str| {
        let files = NodeFiles::new();
        files.write("ca.pem", chain(cas));
        files.write("ca.key", sample(&format!("{key}.pem")));
        files
    };
    for cas in [&["company"][..], &["p384"], &["ed25519"], &["company", "intermediate"]] {
        let files = files_with_ca(cas, cas[cas.len() - 1]);
        let authority = files.certify().unwrap();
        open(&files.options()).unwrap();
        assert_eq!(
            rcgen::KeyPair::from_pem(&files.read("node0.key")).unwrap().algorithm(),
            &rcgen::PKCS_ECDSA_P256_SHA256
        );
        authority.revoke(&files.path("node0.pem")).unwrap();
        files.assert_refused("node0.pem", "it was revoked");
    }
    for (ca, key, expected) in [
        ("company", "p384", "belongs to the key"),
        ("p521", "p521", "P-521"),
        ("nameless", "nameless", "is not a CA"),
        ("expired", "expired", "has expired"),
        ("constrained", "constrained", "name constraints"),
    ] {
        let files = files_with_ca(&[ca], key);
        let why = files.certify().expect_err(expected);
        assert!(why.contains(expected) && !files.path("node0.pem").exists(), "{expected}: {why}");
    }
    let files = files_with_ca(&["company"], "company");
    files.write("node0.pem", chain(&["below-p521"]));
    assert!(files.certify().is_err_and(|why| why.contains("use --renew")));
    let authority = Authority::open(files.0.path(), "orders").unwrap();
    let moved = vec!["10.0.0.99".into()];
    assert!(authority.certify(&Wanted::Node(0, moved), 90, false).is_err_and(|why| why.contains("--renew")));
    assert_eq!(files.read("node0.pem"), chain(&["below-p521"]));
    fs::remove_file(files.path("ca.pem")).unwrap();
    assert!(files.certify().is_err_and(|why| why.contains("has no certificate")));
    assert_eq!(files.read("ca.key"), sample("company.pem"));
}

#[test]
fn a_pipe_is_read_once() {
    let files = NodeFiles::new();
    files.certify().unwrap();
    let pipe = || {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all((files.read("node0.pem") + &files.read("node0.key")).as_bytes()).unwrap();
        (PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd())), reader)
    };
    let (both, _open) = pipe();
    agent::of_files(Some(&files.path("ca.pem")), Some((&both, &both))).unwrap();
    let (both, _open) = pipe();
    let tls = open(&TlsOptions { certificate: both.clone(), key: both, ..files.options() }).unwrap();
    let before = tls.credentials();
    files.write("ca.pem", files.read("ca.pem") + &chain(&["company"]));
    tls.reload_certificates(false);
    assert!(!Arc::ptr_eq(&before, &tls.credentials()), "the other files are still read again");
}

#[test]
#[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
fn a_certificate_is_loaded_as_soon_as_it_becomes_valid() {
    let files = NodeFiles::new();
    let authority = files.certify().unwrap();
    let nodes = [TlsMode::Required, TlsMode::Off].map(|peers| open(&TlsOptions { peers, ..files.options() }).unwrap());
    let before = nodes.each_ref().map(Tls::credentials);
    let mut params = CertificateParams::new(["10.0.0.1".into()]).unwrap();
    let not_before = SystemTime::now() + Duration::from_secs(2);
    params.not_before = not_before.into();
    authority.issue_unvalidated_certificate("node0", params).unwrap();
    let mut is_loaded = [false; 2];
    while is_loaded != [true; 2] {
        for (index, node) in nodes.iter().enumerate() {
            let is_due = SystemTime::now() > not_before;
            node.reload_certificates(false);
            is_loaded[index] = !Arc::ptr_eq(&before[index], &node.credentials());
            // Certificates store times in whole seconds, so allow one second of rounding.
            let is_early = SystemTime::now() + Duration::from_secs(1) < not_before;
            assert!(if is_loaded[index] { !is_early } else { !is_due }, "{index}: {is_loaded:?}");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
