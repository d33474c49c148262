//! Creates a certificate authority (CA) and certificates for a cluster that has none.
//!
//! All files are in one directory. `ca.pem` lists the trusted CAs, newest first, and `ca.key` is
//! the newest one's key. During a rotation both CAs are trusted until the old one is dropped, so
//! nodes can switch certificates one at a time. Any other tool may have made these two files.

use super::issuer::{Issuer, Key};
use super::revocation::List;
use super::{material, names};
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

/// How long an authority is valid, in days.
const AUTHORITY_DAYS: u32 = 3650;
/// Certificates are backdated by this much, since some hosts' clocks are off by days.
const EARLIER: Duration = Duration::from_secs(30 * 24 * 3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The file with the authorities.
const AUTHORITIES: &str = "ca.pem";
const AUTHORITY_KEY: &str = "ca.key";
/// The file with the revoked certificates.
const REVOKED: &str = "revoked.pem";
/// The end of each certificate.
const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";
/// The file with the certificates that were replaced.
const REPLACED: &str = "replaced.pem";

/// A certificate to be made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// For a node: its number, and the hosts in its addresses.
    Node(u64, Vec<String>),
    /// For the user with this name.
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
    /// Whether a certificate for this one names all hosts of `other`.
    fn covers(&self, other: &Wanted) -> bool {
        let (Wanted::Node(_, own), Wanted::Node(_, hosts)) = (self, other) else { return true };
        let is_same = |own: &str, host: &str| match (own.parse::<IpAddr>(), host.parse::<IpAddr>()) {
            (Ok(own), Ok(host)) => own == host,
            _ => own.eq_ignore_ascii_case(host),
        };
        hosts
            .iter()
            .all(|host| own.iter().any(|own| is_same(own.trim_matches(['[', ']']), host.trim_matches(['[', ']']))))
    }

    /// The name of its file, without an ending.
    fn file(&self) -> String {
        match self {
            Wanted::Node(number, _) => format!("node{number}"),
            Wanted::User(name) => format!("user-{name}"),
        }
    }
}

/// An authority whose key lies in a directory.
#[derive(Debug)]
pub struct Authority {
    directory: PathBuf,
    cluster: String,
    /// The authorities that are believed, as text.
    believed: String,
    issuer: Issuer,
}

impl Authority {
    /// Opens the authority in `directory`, or makes one if there is none.
    pub fn open(directory: &Path, cluster: &str) -> Result<Authority, String> {
        let file = directory.join(AUTHORITIES);
        let key_file = directory.join(AUTHORITY_KEY);
        if !file.exists() {
            if key_file.exists() {
                let key_file = key_file.display();
                let file = file.display();
                return Err(format!("{key_file}: it has no certificate. Copy that to {file}, or move the key away"));
            }
            return Authority::make(directory, cluster, "");
        }
        let wrong = |why: String| format!("{}: {why}", file.display());
        let believed = pem::read_pem(&file)?;
        let key = pem::key(&pem::read_pem(&key_file)?).and_then(Key::new);
        let key = key.map_err(|why| format!("{}: {why}", key_file.display()))?;
        let own = pem::certificates(&believed).map_err(wrong)?.into_iter().find(|ca| key.belongs_to(ca));
        let other = || wrong(format!("no CA in it belongs to the key {}: copy both files again", key_file.display()));
        let issuer = Issuer::new(own.ok_or_else(other)?, key).map_err(wrong)?;
        Authority { directory: directory.into(), cluster: cluster.into(), believed, issuer }.with_list()
    }

    /// Makes a new authority. Those in the text `before` are believed beside it.
    fn make(directory: &Path, cluster: &str, before: &str) -> Result<Authority, String> {
        let failed = |error: rcgen::Error| format!("cannot make a CA: {error}");
        // Two authorities of a cluster must not have one name.
        let name = format!("{cluster} authority {:08x}", rand::random::<u32>());
        let params = authority_params(&name);
        let key = new_key().map_err(failed)?;
        let own = params.self_signed(&key).map_err(failed)?.pem();
        let believed = own + before;
        create_directory(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        write(directory, AUTHORITY_KEY, &key.serialize_pem())?;
        write(directory, AUTHORITIES, &believed)?;
        Authority::open(directory, cluster)
    }

    /// Creates an empty revocation list if there is none, so that nodes can be configured with it
    /// before anything is revoked.
    fn with_list(self) -> Result<Authority, String> {
        if !self.directory.join(REVOKED).exists() {
            self.write_list(&[], "")?;
        }
        Ok(self)
    }

    /// Makes another authority, which signs from now on. The present ones are still believed.
    pub fn renew(self) -> Result<Authority, String> {
        Authority::make(&self.directory, &self.cluster, &self.believed)
    }

    /// Stops trusting all but the newest CA. Fails if certificates signed by an older CA are still
    /// present, and lists them in the error.
    pub fn forget_others(&mut self) -> Result<(), String> {
        let issuer = self.issuer.name();
        let old = self.present()?.into_iter().filter(|present| present.issuer != *issuer);
        let old: Vec<String> = old.map(|present| present.file.display().to_string()).collect();
        if !old.is_empty() {
            return Err(format!(
                "signed by an earlier CA: {}. Make new ones with --renew, and copy them to their hosts. Delete those that \
                 nobody needs",
                old.join(", ")
            ));
        }
        self.believed = self.issuer.text();
        write(&self.directory, AUTHORITIES, &self.believed)
    }

    /// The certificates in the directory, without those that were revoked.
    fn present(&self) -> Result<Vec<Present>, String> {
        let lists = self.lists()?;
        let unreadable = |error: io::Error| format!("{}: {error}", self.directory.display());
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.directory).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.path();
            let name = file.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".pem"));
            let Some(name) = name else { continue };
            let number = name.strip_prefix("node").and_then(|number| number.parse().ok());
            let user = name.strip_prefix("user-");
            if number.is_none() && user.is_none() {
                continue;
            }
            let wrong = |why: String| format!("{}: {why}", file.display());
            let text = pem::read_pem(&file)?;
            let certificate = parsed(&text).map_err(wrong)?;
            let content = certificate.tbs_certificate();
            let issuer = content.issuer().clone();
            if lists
                .iter()
                .any(|list| list.issuer == issuer && list.serials.contains(content.serial_number().as_bytes()))
            {
                continue;
            }
            let wanted = match (number, user) {
                (Some(number), _) => {
                    let first = pem::certificates(&text).map_err(wrong)?.remove(0);
                    Wanted::Node(number, names::Content::of(&first).map_err(wrong)?.hosts())
                }
                (None, user) => Wanted::User(user.unwrap_or_default().to_owned()),
            };
            all.push(Present { file, issuer, wanted, has_ended: has_ended(&certificate) });
        }
        all.sort_by(|a, b| a.file.cmp(&b.file));
        Ok(all)
    }

    /// Whom the certificates in the directory were made for, without those that were revoked.
    pub fn holders(&self) -> Result<Vec<Wanted>, String> {
        Ok(self.present()?.into_iter().map(|present| present.wanted).collect())
    }

    /// Issues a key and a certificate valid for `days` days. An existing certificate is kept unless
    /// `may_replace` is set, or it lacks a wanted host. Returns the path if one was written.
    pub fn certify(&self, wanted: &Wanted, days: u32, may_replace: bool) -> Result<Option<PathBuf>, String> {
        let name = wanted.file();
        if name.contains('/') {
            return Err(format!("{name:?} cannot be the name of a file"));
        }
        let file = self.directory.join(format!("{name}.pem"));
        // One that was revoked or has ended is of no use to anybody.
        let all = if file.exists() && !may_replace { self.present()? } else { Vec::new() };
        let present = all.iter().find(|it| it.file == file && !it.has_ended).map(|it| &it.wanted);
        if let Some(present) = present {
            // Otherwise this CA would sign the hosts of a certificate that it has never issued.
            let foreign =
                |why| format!("{}: {why}. Move it away, or --renew replaces it and all others", file.display());
            self.verify(&pem::read_pem(&file)?).map_err(foreign)?;
            if present.covers(wanted) {
                return Ok(None);
            }
        }
        let of_ca = |why: String| format!("{}: {why}", self.directory.join(AUTHORITIES).display());
        self.issuer.check_time(moment(0)).map_err(of_ca)?;
        let failed = |error: rcgen::Error| format!("cannot make a certificate for {name}: {error}");
        let mut params = match wanted {
            Wanted::Node(number, hosts) => {
                let mut all = vec![names::of_node(&self.cluster, *number)];
                all.extend(hosts.iter().flat_map(|host| all_names(host)));
                // Clients may still reach the node at the hosts that it has.
                if let Some(Wanted::Node(_, hosts)) = present {
                    all.extend(hosts.iter().flat_map(|host| all_names(host)));
                }
                all.sort();
                all.dedup();
                let mut params = CertificateParams::new(all).map_err(failed)?;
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
        (params.not_before, params.not_after) = ((moment(0) - EARLIER).into(), moment(days).into());
        let (certificate, key) = self.issue(&name, params)?;
        self.verify(&certificate)
            .map_err(|why| of_ca(format!("its certificate for {wanted} would be refused: {why}")))?;
        if file.exists() {
            self.keep_replaced(&file)?;
        }
        self.save(&name, &certificate, &key).map(Some)
    }

    /// Checks a certificate as a node does that trusts `ca.pem`.
    fn verify(&self, text: &str) -> Result<(), String> {
        let verifier = material::client_verifier(&pem::certificates(&self.believed)?, &Default::default(), true)?;
        material::check(verifier.as_ref(), &pem::certificates(text)?)
    }

    /// Archives a replaced certificate, without its key, so that it can still be revoked. Expired
    /// certificates are discarded.
    fn keep_replaced(&self, file: &Path) -> Result<(), String> {
        let replaced = self.replaced()? + &pem::read_pem(file)?;
        let mut kept = String::new();
        for text in replaced.split_inclusive(CERTIFICATE_END).filter(|text| text.contains(CERTIFICATE_END)) {
            if !has_ended(&parsed(text).map_err(|why| format!("{REPLACED}: {why}"))?) {
                kept += text.trim_start();
                kept.push('\n');
            }
        }
        write(&self.directory, REPLACED, &kept)
    }

    /// The certificates that were replaced, as text.
    fn replaced(&self) -> Result<String, String> {
        let file = self.directory.join(REPLACED);
        match fs::metadata(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            // All of them have ended.
            Ok(about) if about.len() == 0 => Ok(String::new()),
            _ => pem::read_pem(&file),
        }
    }

    /// Makes a certificate with these `params`, and its key.
    fn issue(&self, name: &str, mut params: CertificateParams) -> Result<(String, KeyPair), String> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let failed = |why: String| format!("cannot make a certificate for {name}: {why}");
        let key = new_key().map_err(|error| failed(error.to_string()))?;
        Ok((self.issuer.certificate(&params, &key).map_err(failed)?, key))
    }

    /// Writes a certificate with these `params`, however wrong they are, and its key.
    #[cfg(test)]
    pub(super) fn sign(&self, name: &str, params: CertificateParams) -> Result<PathBuf, String> {
        self.issue(name, params).and_then(|(certificate, key)| self.save(name, &certificate, &key))
    }

    /// Returns the file of the certificate.
    fn save(&self, name: &str, certificate: &str, key: &KeyPair) -> Result<PathBuf, String> {
        write(&self.directory, &format!("{name}.key"), &key.serialize_pem())?;
        write(&self.directory, &format!("{name}.pem"), certificate)?;
        Ok(self.directory.join(format!("{name}.pem")))
    }

    /// Revokes the certificate in `file`, and the earlier certificates of the same subject that it
    /// replaced. Only certificates issued by the newest CA can be revoked. Other CAs' revocation
    /// lists are unchanged. Returns the path of the file that holds the lists.
    pub fn revoke(&self, file: &Path) -> Result<PathBuf, String> {
        let wrong = |why: String| format!("{}: {why}", file.display());
        let certificate = parsed(&pem::read_pem(file)?).map_err(wrong)?;
        let certificate = certificate.tbs_certificate();
        let issuer = self.issuer.name().clone();
        if certificate.subject() == certificate.issuer() {
            return Err(wrong("it is a CA. Make another one with --new-authority, and forget this one".into()));
        }
        if *certificate.issuer() != issuer {
            let why = "it was signed by an unrelated or an earlier CA. If nodes trust that CA, make new certificates \
                       with --renew, and then trust the newest CA alone";
            return Err(wrong(why.into()));
        }
        let mut serials = vec![certificate.serial_number().as_bytes().to_vec()];
        let mut others = String::new();
        for replaced in self.replaced()?.split_inclusive(CERTIFICATE_END).filter(|text| !text.trim().is_empty()) {
            let replaced = parsed(replaced).map_err(|why| format!("{REPLACED}: {why}"))?;
            let replaced = replaced.tbs_certificate();
            if (replaced.subject(), replaced.issuer()) == (certificate.subject(), &issuer) {
                serials.push(replaced.serial_number().as_bytes().to_vec());
            }
        }
        for list in self.lists()? {
            if list.issuer == issuer { serials.extend(list.serials) } else { others += &list.text }
        }
        serials.sort();
        serials.dedup();
        self.write_list(&serials, others.trim_start())?;
        Ok(self.directory.join(REVOKED))
    }

    /// The lists of revoked certificates, one for each authority that has revoked any.
    fn lists(&self) -> Result<Vec<List>, String> {
        let file = self.directory.join(REVOKED);
        List::all(&pem::read_pem(&file)?).map_err(|why| format!("{}: {why}", file.display()))
    }

    /// Writes the list of this authority, and after it those of `others`.
    fn write_list(&self, serials: &[Vec<u8>], others: &str) -> Result<(), String> {
        let now = moment(0);
        let revoked = |serial: &Vec<u8>| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: now.into(),
            reason_code: Some(RevocationReason::Unspecified),
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: moment(AUTHORITY_DAYS).into(),
            // Later lists have higher numbers.
            crl_number: SerialNumber::from(now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: self.issuer.key_id(),
        };
        let own = self.issuer.list(&params).map_err(|error| format!("cannot sign {REVOKED}: {error}"))?;
        write(&self.directory, REVOKED, &(own + others))
    }
}

/// A certificate in the directory.
struct Present {
    file: PathBuf,
    /// The authority that has signed it.
    issuer: Name,
    wanted: Wanted,
    has_ended: bool,
}

/// The first certificate in a text.
fn parsed(text: &str) -> Result<x509_cert::Certificate, String> {
    let first = pem::certificates(text)?.into_iter().next().ok_or("it is empty")?;
    x509_cert::Certificate::from_der(&first).map_err(|error| error.to_string())
}

fn has_ended(certificate: &x509_cert::Certificate) -> bool {
    certificate.tbs_certificate().validity().not_after.to_system_time() < moment(0)
}

/// The names under which clients reach a host. A loopback address has several.
fn all_names(host: &str) -> Vec<String> {
    let host = host.trim_matches(['[', ']']);
    if matches!(host, "localhost" | "127.0.0.1" | "::1") {
        return ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    }
    vec![host.to_owned()]
}

fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = Default::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    (params.not_before, params.not_after) = ((moment(0) - EARLIER).into(), moment(AUTHORITY_DAYS).into());
    params
}

/// The time `days` days from now.
#[allow(clippy::disallowed_methods, reason = "certificates are valid by the clock")]
fn moment(days: u32) -> SystemTime {
    SystemTime::now() + DAY * days
}

/// A key on the curve P-256, with which a handshake takes far less CPU time than with P-384.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Writes a file whole. Only keys are secret.
fn write(directory: &Path, name: &str, text: &str) -> Result<(), String> {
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
