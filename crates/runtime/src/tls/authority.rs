//! Creates a certificate authority (CA) and certificates for a cluster that has none.
//!
//! All files are in one directory. `ca.pem` lists the trusted CAs, newest first, and `ca.key` is
//! the newest CA's key. During a rotation both CAs are trusted until the old one is dropped, so
//! nodes can switch certificates one at a time. These two files may also come from another tool,
//! such as OpenSSL.

use super::issuer::{CaKey, Issuer, encode_pem};
use super::revocation::RevocationList;
use super::{credentials, names};
use crate::util::private_files::{NewFile, create_directory};
use paxos_certificates::pem;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, RevocationReason, RevokedCertParams, SerialNumber,
};
use std::fmt::{self, Display};
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use x509_cert::der::Decode;
use x509_cert::name::Name;

/// How long a new CA is valid, in days.
const CA_VALIDITY_DAYS: u32 = 3650;
/// Certificates are backdated by this much, since some hosts' clocks are off by days.
const CERTIFICATE_BACKDATING_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The file with the certificates of the trusted CAs.
const CA_CERTIFICATES_FILE: &str = "ca.pem";
const CA_KEY_FILE: &str = "ca.key";
/// The file with the revocation lists.
const REVOCATION_LIST_FILE: &str = "revoked.pem";
/// The last line of a certificate in PEM format.
const PEM_CERTIFICATE_END_LINE: &str = "-----END CERTIFICATE-----";
/// The archive of replaced certificates, which are kept so that they can still be revoked.
const REPLACED_CERTIFICATES_FILE: &str = "replaced.pem";

/// The node or user for which a certificate is to be issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// A node: its number, and the hosts in its addresses.
    Node(u64, Vec<String>),
    /// The user with this name.
    User(String),
}

impl Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wanted::Node(number, _) => write!(f, "node {number}"),
            Wanted::User(name) => write!(f, "user {name}"),
        }
    }
}

impl Wanted {
    /// Returns whether every host of the node `other` is also a host of `self`, so that a
    /// certificate for `self` would do for `other`. Always true for users, who have no hosts.
    fn includes_all_hosts(&self, other: &Wanted) -> bool {
        let (Wanted::Node(_, own), Wanted::Node(_, hosts)) = (self, other) else { return true };
        let is_same = |own: &str, host: &str| match (own.parse::<IpAddr>(), host.parse::<IpAddr>()) {
            (Ok(own), Ok(host)) => own == host,
            _ => own.eq_ignore_ascii_case(host),
        };
        hosts
            .iter()
            .all(|host| own.iter().any(|own| is_same(own.trim_matches(['[', ']']), host.trim_matches(['[', ']']))))
    }

    /// Returns the name of the certificate and key files, without the extension.
    fn file_stem(&self) -> String {
        match self {
            Wanted::Node(number, _) => format!("node{number}"),
            Wanted::User(name) => format!("user-{name}"),
        }
    }
}

/// A certificate authority whose certificate and key are stored in a directory.
#[derive(Debug)]
pub struct Authority {
    directory: PathBuf,
    cluster: String,
    /// The certificates of all trusted CAs, in PEM format.
    trusted_pem: String,
    issuer: Issuer,
}

impl Authority {
    /// Opens the CA in `directory`, or creates a CA there if the directory has none.
    pub fn open(directory: &Path, cluster: &str) -> Result<Authority, String> {
        let file = directory.join(CA_CERTIFICATES_FILE);
        let key_file = directory.join(CA_KEY_FILE);
        if !file.exists() {
            if key_file.exists() {
                let key_file = key_file.display();
                let file = file.display();
                return Err(format!(
                    "{key_file}: the CA key has no certificate. Copy the certificate to {file}, or move the key away"
                ));
            }
            return Authority::create(directory, cluster, "");
        }
        let file_error = |why: String| format!("{}: {why}", file.display());
        let trusted_pem = pem::read_pem(&file)?;
        let key = pem::key(&pem::read_pem(&key_file)?).and_then(CaKey::new);
        let key = key.map_err(|why| format!("{}: {why}", key_file.display()))?;
        let own_ca =
            pem::certificates(&trusted_pem).map_err(file_error)?.into_iter().find(|ca| key.matches_certificate(ca));
        let key_mismatch = || {
            file_error(format!(
                "no CA in this file belongs to the key {}: copy both files again from the host that has the CA",
                key_file.display()
            ))
        };
        let issuer = Issuer::new(own_ca.ok_or_else(key_mismatch)?, key).map_err(file_error)?;
        Authority { directory: directory.into(), cluster: cluster.into(), trusted_pem, issuer }.ensure_revocation_list()
    }

    /// Creates a new CA. The CAs in `previous_pem` stay trusted alongside it.
    fn create(directory: &Path, cluster: &str, previous_pem: &str) -> Result<Authority, String> {
        let failed = |error: rcgen::Error| format!("cannot create a CA: {error}");
        // The random suffix keeps the names of a cluster's CAs distinct.
        let name = format!("{cluster} authority {:08x}", rand::random::<u32>());
        let params = ca_certificate_params(&name);
        let key = generate_key_pair().map_err(failed)?;
        let new_pem = params.self_signed(&key).map_err(failed)?.pem();
        let trusted_pem = new_pem + previous_pem;
        create_directory(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        write_file(directory, CA_KEY_FILE, &key.serialize_pem())?;
        write_file(directory, CA_CERTIFICATES_FILE, &trusted_pem)?;
        Authority::open(directory, cluster)
    }

    /// Creates an empty revocation list if there is none, so that nodes can be configured with it
    /// before anything is revoked.
    fn ensure_revocation_list(self) -> Result<Authority, String> {
        if !self.directory.join(REVOCATION_LIST_FILE).exists() {
            self.write_revocation_list(&[], "")?;
        }
        Ok(self)
    }

    /// Creates a new CA, which signs all certificates from now on. The earlier CAs stay trusted.
    pub fn renew(self) -> Result<Authority, String> {
        Authority::create(&self.directory, &self.cluster, &self.trusted_pem)
    }

    /// Stops trusting all but the newest CA. Fails if certificates signed by an older CA are still
    /// present, and lists them in the error.
    pub fn forget_others(&mut self) -> Result<(), String> {
        let issuer = self.issuer.name();
        let old = self.issued_certificates()?.into_iter().filter(|issued| issued.issuer != *issuer);
        let old: Vec<String> = old.map(|issued| issued.file.display().to_string()).collect();
        if !old.is_empty() {
            return Err(format!(
                "these certificates were signed by an earlier CA: {}. Reissue them with --renew, and copy them to \
                 their hosts. Delete any that are no longer needed",
                old.join(", ")
            ));
        }
        self.trusted_pem = self.issuer.certificate_pem();
        write_file(&self.directory, CA_CERTIFICATES_FILE, &self.trusted_pem)
    }

    /// Returns the node and user certificates in the directory, except the revoked ones.
    fn issued_certificates(&self) -> Result<Vec<IssuedCertificate>, String> {
        let lists = self.read_revocation_lists()?;
        let unreadable = |error: io::Error| format!("{}: {error}", self.directory.display());
        let mut issued = Vec::new();
        for entry in fs::read_dir(&self.directory).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.path();
            let name = file.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".pem"));
            let Some(name) = name else { continue };
            let number = name.strip_prefix("node").and_then(|number| number.parse().ok());
            let user = name.strip_prefix("user-");
            if number.is_none() && user.is_none() {
                continue;
            }
            let file_error = |why: String| format!("{}: {why}", file.display());
            let text = pem::read_pem(&file)?;
            let certificate = parse_first_certificate(&text).map_err(file_error)?;
            let content = certificate.tbs_certificate();
            let issuer = content.issuer().clone();
            let serial = content.serial_number().as_bytes();
            let is_revoked = lists.iter().any(|list| list.issuer == issuer && list.serials.contains(serial));
            if is_revoked {
                continue;
            }
            let wanted = match (number, user) {
                (Some(number), _) => {
                    let first = pem::certificates(&text).map_err(file_error)?.remove(0);
                    Wanted::Node(number, names::CertificateInfo::parse(&first).map_err(file_error)?.hosts())
                }
                (None, user) => Wanted::User(user.unwrap_or_default().to_owned()),
            };
            issued.push(IssuedCertificate { file, issuer, wanted, has_expired: has_expired(&certificate) });
        }
        issued.sort_by(|a, b| a.file.cmp(&b.file));
        Ok(issued)
    }

    /// Returns the nodes and users that have an unrevoked certificate in the directory.
    pub fn holders(&self) -> Result<Vec<Wanted>, String> {
        Ok(self.issued_certificates()?.into_iter().map(|issued| issued.wanted).collect())
    }

    /// Issues a key and a certificate for `wanted`, valid for `days` days, and returns the
    /// certificate's path.
    ///
    /// If a valid certificate already names all wanted hosts, it is replaced only if `may_replace`
    /// is true. Otherwise nothing changes, and the result is `None`.
    pub fn certify(&self, wanted: &Wanted, days: u32, may_replace: bool) -> Result<Option<PathBuf>, String> {
        let name = wanted.file_stem();
        if name.contains('/') {
            return Err(format!(
                "cannot create a certificate for {name:?}: the name is used as a file name, so it may not contain '/'"
            ));
        }
        let file = self.directory.join(format!("{name}.pem"));
        // A revoked or expired certificate is treated as missing.
        let issued = if file.exists() && !may_replace { self.issued_certificates()? } else { Vec::new() };
        let existing =
            issued.iter().find(|issued| issued.file == file && !issued.has_expired).map(|issued| &issued.wanted);
        if let Some(existing) = existing {
            // The host names in the existing certificate are copied to the new one. So verify the
            // existing certificate first, or the CA could sign host names from a certificate that
            // it never issued.
            let untrusted_error = |why| {
                format!("{}: {why}. Move the file away, or use --renew to replace all certificates", file.display())
            };
            self.verify_certificate(&pem::read_pem(&file)?).map_err(untrusted_error)?;
            if existing.includes_all_hosts(wanted) {
                return Ok(None);
            }
        }
        let ca_error = |why: String| format!("{}: {why}", self.directory.join(CA_CERTIFICATES_FILE).display());
        self.issuer.check_validity_period(days_from_now(0)).map_err(ca_error)?;
        let failed = |error: rcgen::Error| format!("cannot create a certificate for {name}: {error}");
        let mut params = match wanted {
            Wanted::Node(number, hosts) => {
                let mut alt_names = vec![names::of_node(&self.cluster, *number)];
                alt_names.extend(hosts.iter().flat_map(|host| host_aliases(host)));
                // Keep the existing certificate's hosts, because clients may still use them.
                if let Some(Wanted::Node(_, hosts)) = existing {
                    alt_names.extend(hosts.iter().flat_map(|host| host_aliases(host)));
                }
                alt_names.sort();
                alt_names.dedup();
                let mut params = CertificateParams::new(alt_names).map_err(failed)?;
                params.distinguished_name = Default::default();
                params.distinguished_name.push(DnType::CommonName, format!("node {number}"));
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
                params
            }
            Wanted::User(name) => {
                let mut params = CertificateParams::default();
                params.distinguished_name = Default::default();
                params.distinguished_name.push(DnType::CommonName, name.as_str());
                params
            }
        };
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        params.not_before = (days_from_now(0) - CERTIFICATE_BACKDATING_PERIOD).into();
        params.not_after = days_from_now(days).into();
        let (certificate, key) = self.issue_certificate(&name, params)?;
        self.verify_certificate(&certificate).map_err(|why| {
            ca_error(format!("a certificate from this CA for {wanted} would be refused by the nodes: {why}"))
        })?;
        if file.exists() {
            self.archive_replaced_certificate(&file)?;
        }
        self.save_certificate_and_key(&name, &certificate, &key).map(Some)
    }

    /// Verifies a certificate in the same way as a node that trusts `ca.pem`.
    fn verify_certificate(&self, text: &str) -> Result<(), String> {
        let verifier = credentials::client_certificate_verifier(
            &pem::certificates(&self.trusted_pem)?,
            &Default::default(),
            true,
        )?;
        credentials::verify_client_chain(verifier.as_ref(), &pem::certificates(text)?)
    }

    /// Archives a replaced certificate, without its key, so that it can still be revoked. Expired
    /// certificates are discarded.
    fn archive_replaced_certificate(&self, file: &Path) -> Result<(), String> {
        let replaced = self.read_replaced_certificates()? + &pem::read_pem(file)?;
        let mut kept = String::new();
        for text in
            replaced.split_inclusive(PEM_CERTIFICATE_END_LINE).filter(|text| text.contains(PEM_CERTIFICATE_END_LINE))
        {
            if !has_expired(
                &parse_first_certificate(text).map_err(|why| format!("{REPLACED_CERTIFICATES_FILE}: {why}"))?,
            ) {
                kept += text.trim_start();
                kept.push('\n');
            }
        }
        write_file(&self.directory, REPLACED_CERTIFICATES_FILE, &kept)
    }

    /// Returns the archive of replaced certificates, in PEM format.
    fn read_replaced_certificates(&self) -> Result<String, String> {
        let file = self.directory.join(REPLACED_CERTIFICATES_FILE);
        match fs::metadata(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            // The file is empty if all archived certificates have expired.
            Ok(metadata) if metadata.len() == 0 => Ok(String::new()),
            _ => pem::read_pem(&file),
        }
    }

    /// Generates a key, and signs a certificate for it. Returns the certificate in PEM format, and
    /// the key.
    fn issue_certificate(&self, name: &str, mut params: CertificateParams) -> Result<(String, KeyPair), String> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let failed = |why: String| format!("cannot create a certificate for {name}: {why}");
        let key = generate_key_pair().map_err(|error| failed(error.to_string()))?;
        Ok((self.issuer.sign_certificate(&params, &key).map_err(failed)?, key))
    }

    /// Issues and saves a certificate without validating `params`, so that tests can create invalid
    /// ones.
    #[cfg(test)]
    pub(super) fn issue_unvalidated_certificate(
        &self,
        name: &str,
        params: CertificateParams,
    ) -> Result<PathBuf, String> {
        self.issue_certificate(name, params)
            .and_then(|(certificate, key)| self.save_certificate_and_key(name, &certificate, &key))
    }

    /// Writes a certificate and its key. Returns the path of the certificate.
    fn save_certificate_and_key(&self, name: &str, certificate: &str, key: &KeyPair) -> Result<PathBuf, String> {
        write_file(&self.directory, &format!("{name}.key"), &key.serialize_pem())?;
        write_file(&self.directory, &format!("{name}.pem"), certificate)?;
        Ok(self.directory.join(format!("{name}.pem")))
    }

    /// Revokes the certificate in `file`, and the earlier certificates of the same subject that it
    /// replaced. Only certificates issued by the newest CA can be revoked. Other CAs' revocation
    /// lists are unchanged. Returns the path of the file that holds the lists.
    pub fn revoke(&self, file: &Path) -> Result<PathBuf, String> {
        let file_error = |why: String| format!("{}: {why}", file.display());
        let certificate = parse_first_certificate(&pem::read_pem(file)?).map_err(file_error)?;
        let certificate = certificate.tbs_certificate();
        let issuer = self.issuer.name().clone();
        if certificate.subject() == certificate.issuer() {
            return Err(file_error(
                "this file holds a CA certificate, which cannot be revoked. Create a new CA with --new-authority, \
                 then stop trusting the old CA"
                    .into(),
            ));
        }
        if *certificate.issuer() != issuer {
            let why = "this certificate was signed by an unrelated or an earlier CA, so the current CA cannot revoke \
                       it. If nodes trust that other CA, issue new certificates with --renew, and then make the \
                       nodes trust only the newest CA";
            return Err(file_error(why.into()));
        }
        let mut serials = vec![certificate.serial_number().as_bytes().to_vec()];
        let mut other_lists = String::new();
        for replaced in self
            .read_replaced_certificates()?
            .split_inclusive(PEM_CERTIFICATE_END_LINE)
            .filter(|text| !text.trim().is_empty())
        {
            let replaced =
                parse_first_certificate(replaced).map_err(|why| format!("{REPLACED_CERTIFICATES_FILE}: {why}"))?;
            let replaced = replaced.tbs_certificate();
            if (replaced.subject(), replaced.issuer()) == (certificate.subject(), &issuer) {
                serials.push(replaced.serial_number().as_bytes().to_vec());
            }
        }
        for list in self.read_revocation_lists()? {
            if list.issuer == issuer {
                serials.extend(list.serials)
            } else {
                other_lists += &encode_pem("X509 CRL", list.der)
            }
        }
        serials.sort();
        serials.dedup();
        self.write_revocation_list(&serials, other_lists.trim_start())?;
        Ok(self.directory.join(REVOCATION_LIST_FILE))
    }

    /// Reads the revocation lists of all CAs from `revoked.pem`.
    fn read_revocation_lists(&self) -> Result<Vec<RevocationList>, String> {
        let file = self.directory.join(REVOCATION_LIST_FILE);
        RevocationList::parse_all(&pem::read_pem(&file)?).map_err(|why| format!("{}: {why}", file.display()))
    }

    /// Writes this CA's revocation list, followed by `other_lists`, the PEM text of other CAs'
    /// lists.
    fn write_revocation_list(&self, serials: &[Vec<u8>], other_lists: &str) -> Result<(), String> {
        let now = days_from_now(0);
        let revoked = |serial: &Vec<u8>| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: now.into(),
            reason_code: Some(RevocationReason::Unspecified),
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: days_from_now(CA_VALIDITY_DAYS).into(),
            // RFC 5280 requires each new revocation list to have a higher number than the previous
            // list. The current time serves as that number.
            crl_number: SerialNumber::from(now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: self.issuer.key_id(),
        };
        let own_list = self
            .issuer
            .sign_revocation_list(&params)
            .map_err(|error| format!("cannot sign {REVOCATION_LIST_FILE}: {error}"))?;
        write_file(&self.directory, REVOCATION_LIST_FILE, &(own_list + other_lists))
    }
}

/// A node's or user's certificate that was found in the CA's directory.
struct IssuedCertificate {
    file: PathBuf,
    /// The name of the CA that signed the certificate.
    issuer: Name,
    wanted: Wanted,
    has_expired: bool,
}

/// Parses the first certificate in a PEM text.
fn parse_first_certificate(text: &str) -> Result<x509_cert::Certificate, String> {
    let first = pem::certificates(text)?.into_iter().next().ok_or("it is empty")?;
    x509_cert::Certificate::from_der(&first).map_err(|error| error.to_string())
}

fn has_expired(certificate: &x509_cert::Certificate) -> bool {
    certificate.tbs_certificate().validity().not_after.to_system_time() < days_from_now(0)
}

/// Returns the names by which clients may reach `host`. For a loopback host, these are `localhost`,
/// `127.0.0.1` and `::1`.
fn host_aliases(host: &str) -> Vec<String> {
    let host = host.trim_matches(['[', ']']);
    if matches!(host, "localhost" | "127.0.0.1" | "::1") {
        return ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    }
    vec![host.to_owned()]
}

fn ca_certificate_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = Default::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = (days_from_now(0) - CERTIFICATE_BACKDATING_PERIOD).into();
    params.not_after = days_from_now(CA_VALIDITY_DAYS).into();
    params
}

/// Returns the time `days` days from now.
#[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
fn days_from_now(days: u32) -> SystemTime {
    SystemTime::now() + DAY * days
}

/// Generates a key on the curve P-256, whose handshakes take far less CPU time than those of P-384.
fn generate_key_pair() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Writes a file atomically. Key files stay private, and all other files are world-readable.
fn write_file(directory: &Path, name: &str, text: &str) -> Result<(), String> {
    let write = || -> io::Result<()> {
        let mut file = NewFile::in_data_directory(&directory.join(name))?;
        file.write_all(text.as_bytes())?;
        if !name.ends_with(".key") {
            file.as_file().set_permissions(Permissions::from_mode(0o644))?;
        }
        file.finish(true)
    };
    write().map_err(|error| format!("{}: {error}", directory.join(name).display()))
}
