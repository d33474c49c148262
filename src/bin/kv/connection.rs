//! The options and environment variables that all `kv` commands share: which nodes to contact, and
//! with which credentials.

use super::login::PasswordCredentials;
use super::output;
use super::refusals::RejectionReason;
use clap::{ArgAction, Args};
use paxos::TIMEOUT_MS_MAX;
use paxos::join_command::is_loopback;
use paxos::typed::{self, MILLISECONDS, duration};
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, Credentials};
use paxos_runtime::tls;
use paxos_runtime::util::text_file;
use std::path::{Path, PathBuf};
use ureq::tls::TlsConfig;

/// The environment variable that lists the endpoints, if `--endpoint` is not given.
const ENDPOINTS_ENV_VAR: &str = "PAXOS_ENDPOINTS";
/// The environment variable with the user's authentication token.
const TOKEN_ENV_VAR: &str = "PAXOS_TOKEN";
/// The environment variable with the path of the trusted CA certificates.
const CA_ENV_VAR: &str = "PAXOS_CA";
/// The environment variables with the paths of the client certificate and its key.
const CERT_ENV_VAR: &str = "PAXOS_CERT";
const CERT_KEY_ENV_VAR: &str = "PAXOS_CERT_KEY";
/// The default endpoint: the first node of a cluster on this machine.
const DEFAULT_ENDPOINT: &str = "http://localhost:4000";
const DEFAULT_TIMEOUT_MS: u32 = 5000;

#[derive(Args)]
pub(crate) struct ConnectionOptions {
    /// The address of a node: HOST:PORT, http://HOST:PORT or https://HOST:PORT
    ///
    /// Without a scheme, https is used if a CA or a certificate is given, or if a
    /// token or a password would leave this host.
    ///
    /// If you give several, with commas between them or by repeating this option,
    /// the next node is asked when one is down or hangs. The default is the list
    /// in the variable PAXOS_ENDPOINTS, or else http://localhost:4000.
    #[arg(
        long = "endpoint",
        alias = "endpoints",
        global = true,
        value_name = "URL",
        value_parser = parse_nonempty_endpoints,
        action = ArgAction::Append,
        verbatim_doc_comment
    )]
    endpoints: Vec<Endpoints>,
    /// How long a request may take at one node, in milliseconds or as in 2s
    ///
    /// The default is 5000, plus any extra time that the cluster reports it needs
    /// because of slow links or disks.
    /// A backup must begin within this time, and may take longer to read.
    #[arg(
        long,
        global = true,
        value_name = "MS",
        value_parser = duration::<u32>(MILLISECONDS, 1..=TIMEOUT_MS_MAX.into())
    )]
    timeout_ms: Option<u32>,
    /// The file with your token, for a cluster that requires authentication
    ///
    /// Without this option, kv logs in with the variables PAXOS_USER and PAXOS_PASSWORD,
    /// or else uses the token in the variable PAXOS_TOKEN.
    #[arg(long, global = true, value_name = "FILE", verbatim_doc_comment)]
    token_file: Option<PathBuf>,
    /// The CA certificates (PEM) that are trusted for nodes
    ///
    /// Without this option, the file named in the variable PAXOS_CA is used,
    /// or else the CAs that this system trusts.
    #[arg(long, global = true, value_name = "FILE", verbatim_doc_comment)]
    ca: Option<PathBuf>,
    /// The TLS client certificate to present instead of a token
    ///
    /// Without this option, the files named in the variables PAXOS_CERT and
    /// PAXOS_CERT_KEY are presented. A token or a login takes precedence over these files.
    #[arg(long, global = true, value_name = "FILE", requires = "cert_key", verbatim_doc_comment)]
    cert: Option<PathBuf>,
    /// The private key of the certificate in --cert
    #[arg(long, global = true, value_name = "FILE", requires = "cert")]
    cert_key: Option<PathBuf>,
}

/// The node addresses given in one `--endpoint` option. An address may lack `http://` or
/// `https://`.
type Endpoints = Vec<String>;

/// How much of the cluster must be available for a command to work. This decides how `kv` logs in
/// with a password, since a login needs a quorum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequiredAvailability {
    /// The command contacts no node, so `kv` does not log in.
    Nothing,
    /// One node is enough, so `kv` continues if the cluster cannot process the login.
    AnyNode,
    /// The command needs a quorum, so it fails if the login fails.
    Quorum,
}

/// The files of a TLS client certificate and of its private key.
struct CertificatePaths {
    certificate: PathBuf,
    key: PathBuf,
}

impl ConnectionOptions {
    /// Creates a client for the endpoints, and logs in if the environment names a user.
    pub(crate) fn create_client(&self, availability: RequiredAvailability) -> Result<Client, Failure> {
        let uses_environment = self.token_file.is_none() && availability != RequiredAvailability::Nothing;
        let login =
            if uses_environment { PasswordCredentials::from_environment().map_err(Failure::Usage)? } else { None };
        let token = if login.is_none() { self.token().map_err(Failure::Usage)? } else { None };
        let typed = self.typed_endpoints().map_err(Failure::Usage)?;
        let has_certificates = self.ca_path().is_some() || self.certificate_paths().map_err(Failure::Usage)?.is_some();
        let has_secret = token.is_some() || login.is_some();
        let mut endpoints = Vec::from_iter(typed.iter().map(|it| with_scheme(it, has_certificates, has_secret)));
        if endpoints.is_empty() {
            endpoints.push(DEFAULT_ENDPOINT.into());
        }
        let credentials = Credentials { token, tls: self.tls_config(&endpoints).map_err(Failure::Usage)? };
        // Some commands go on to ask the members that a node names.
        let needs_encryption = has_secret && !typed.iter().any(|endpoint| endpoint.starts_with("http://"));
        let new_client = || {
            let client = Client::new(&endpoints, self.timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS), credentials.clone());
            let client = if self.timeout_ms.is_none() { client.with_default_timeout() } else { client };
            if needs_encryption { client.with_plain_text_only_on_loopback() } else { client }
        };
        let Some(login) = login else { return Ok(new_client()) };
        let anonymous = new_client();
        match login.log_in(&anonymous) {
            Ok(token) => Ok(new_client().with_login(token, move || login.log_in(&anonymous))),
            // Continue without a login: commands such as `kv status` must work during an outage,
            // and the cluster may not require authentication.
            Err(Failure::Refused(why)) if availability == RequiredAvailability::AnyNode => {
                output::print_to_stderr(&format!("{why}. Continuing without a login"));
                Ok(anonymous)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Returns the token from `--token-file`, or else from the environment.
    fn token(&self) -> Result<Option<String>, String> {
        let token = match &self.token_file {
            Some(file) => Some(read_token_file(file)?),
            // With `--cert`, the certificate identifies the user, so a token in the environment is
            // ignored.
            None => {
                if self.cert.is_none() {
                    std::env::var(TOKEN_ENV_VAR).ok()
                } else {
                    None
                }
            }
        };
        let token = token.map(|text| extract_token(&text)).filter(|token| !token.is_empty());
        if token.as_ref().is_some_and(|token| token.contains(|char: char| !char.is_ascii_graphic())) {
            return Err("the token contains characters that are not valid in a token".into());
        }
        Ok(token)
    }

    fn ca_path(&self) -> Option<PathBuf> {
        self.ca.clone().or_else(|| path_from_env_var(CA_ENV_VAR))
    }

    /// Returns the paths of the client certificate and its key, from the options or else from the
    /// environment.
    fn certificate_paths(&self) -> Result<Option<CertificatePaths>, String> {
        let to_paths = |(certificate, key)| CertificatePaths { certificate, key };
        if self.cert.is_some() {
            return Ok(self.cert.clone().zip(self.cert_key.clone()).map(to_paths));
        }
        match (path_from_env_var(CERT_ENV_VAR), path_from_env_var(CERT_KEY_ENV_VAR)) {
            (Some(_), None) => Err(format!("{CERT_ENV_VAR} is set, but {CERT_KEY_ENV_VAR} is not")),
            (None, Some(_)) => Err(format!("{CERT_KEY_ENV_VAR} is set, but {CERT_ENV_VAR} is not")),
            (certificate, key) => Ok(certificate.zip(key).map(to_paths)),
        }
    }

    fn tls_config(&self, endpoints: &[String]) -> Result<TlsConfig, String> {
        if !endpoints.iter().any(|endpoint| endpoint.starts_with("https:")) {
            return Ok(TlsConfig::default());
        }
        let client_certificate = self.certificate_paths()?;
        let client_certificate =
            client_certificate.as_ref().map(|paths| (paths.certificate.as_path(), paths.key.as_path()));
        tls::agent::of_files(self.ca_path().as_deref(), client_certificate)
    }

    /// Returns the endpoints from the command line, or else from the environment.
    fn typed_endpoints(&self) -> Result<Vec<String>, String> {
        if !self.endpoints.is_empty() {
            return Ok(self.endpoints.concat());
        }
        let listed = std::env::var_os(ENDPOINTS_ENV_VAR).unwrap_or_default();
        parse_endpoints(&listed.to_string_lossy()).map_err(|why| format!("{ENDPOINTS_ENV_VAR} has {why}"))
    }
}

/// Completes an `endpoint` that has no scheme. A secret leaves this host unencrypted only if the
/// user has written `http://`.
pub(super) fn with_scheme(endpoint: &str, has_certificates: bool, has_secret: bool) -> String {
    if endpoint.contains("://") {
        endpoint.to_owned()
    } else if has_certificates || has_secret && !is_loopback(endpoint) {
        format!("https://{endpoint}")
    } else {
        format!("http://{endpoint}")
    }
}

/// Returns the path in an environment variable, unless the variable is unset or empty.
fn path_from_env_var(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|file| !file.is_empty()).map(typed::path)
}

/// Reads a token file. An empty file is not an error, since a cluster without users needs no token.
fn read_token_file(file: &Path) -> Result<String, String> {
    let text = text_file::read_short(file).map_err(|why| format!("{}: {why}", file.display()))?;
    if text.trim().is_empty() {
        output::print_to_stderr(&format!("the token file {} is empty, so no token is sent", file.display()));
    }
    Ok(text)
}

/// Extracts the token from `text`, which may also be the JSON output of `kv user set`, or the value
/// of an `Authorization` header.
fn extract_token(text: &str) -> String {
    let text = text.trim_start_matches('\u{feff}');
    let printed: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    printed["token"].as_str().unwrap_or(text).trim().trim_start_matches("Bearer ").to_owned()
}

/// Adds a hint on how to pass a token, if the error `why` says that the node requires one.
pub(crate) fn append_missing_token_hint(why: String) -> String {
    match std::env::var(TOKEN_ENV_VAR) {
        _ if !RejectionReason::NoToken.matches_error_message(&why) => why,
        Ok(token) if token.trim().is_empty() => format!("{why}. {TOKEN_ENV_VAR} is set, but empty"),
        _ => format!(
            "{why}. Put the token into {TOKEN_ENV_VAR}, or name its file with --token-file; `node token` makes one"
        ),
    }
}

fn parse_nonempty_endpoints(listed: &str) -> Result<Endpoints, String> {
    Some(parse_endpoints(listed)?)
        .filter(|all| !all.is_empty())
        .ok_or_else(|| "an endpoint must be HOST:PORT or http://HOST:PORT".into())
}

/// Parses endpoints that are separated by commas or spaces.
fn parse_endpoints(listed: &str) -> Result<Vec<String>, String> {
    let items = listed.split(|it: char| it == ',' || it.is_whitespace()).filter(|item| !item.is_empty());
    let parse = |item: &str| if item.contains("://") { parse_endpoint_url(item) } else { parse_host_and_port(item) };
    items.map(|item| parse(item).map_err(|why| format!("{item:?}: {why}"))).collect()
}

/// Parses an endpoint without a scheme. A port is required, or any stray word would be accepted as
/// a host.
fn parse_host_and_port(text: &str) -> Result<String, String> {
    let url = parse_endpoint_url(&format!("http://{text}")).unwrap_or_default();
    let address = url.trim_start_matches("http://");
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if has_port && !address.contains('@') {
        Ok(address.to_owned())
    } else if text.contains("::") && !text.starts_with('[') {
        Err("an IPv6 address needs brackets and a port, as in [::1]:4000".into())
    } else {
        Err("an endpoint must be HOST:PORT, http://HOST:PORT or https://HOST:PORT".into())
    }
}

/// Parses the address of a node: `http://HOST:PORT` or `https://HOST:PORT`. A trailing `/kvstore/`
/// is accepted, because a node prints its address in that form. Any other path is refused, since it
/// would direct requests to the wrong keys.
pub(super) fn parse_endpoint_url(text: &str) -> Result<String, String> {
    let uri: warp::http::Uri = text.parse().map_err(|error| format!("{error}"))?;
    let target = uri.path_and_query().map_or("/", |target| target.as_str());
    // Check the text for `#`, because `Uri` silently drops a fragment.
    let is_address = matches!(target, "/" | "/kvstore/") && !text.contains('#');
    match (uri.scheme_str(), uri.authority()) {
        (Some(scheme @ ("http" | "https")), Some(authority)) if !authority.host().is_empty() && is_address => {
            Ok(format!("{scheme}://{authority}"))
        }
        _ => Err("the URL must be http://HOST:PORT or https://HOST:PORT, optionally followed by /kvstore/ and \
                 nothing else"
            .into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_an_address_or_what_a_node_prints() {
        for text in ["http://a:1", "http://a:1/", "http://a:1/kvstore/"] {
            assert_eq!(parse_endpoint_url(text).as_deref(), Ok("http://a:1"), "{text}");
        }
        assert_eq!(parse_endpoint_url("https://a:1/kvstore/").as_deref(), Ok("https://a:1"));
        assert_eq!(parse_endpoint_url("http://[::1]:4000/kvstore/").as_deref(), Ok("http://[::1]:4000"));
        for text in [
            "a:1",
            "/",
            "",
            "ftp://a:1",
            "http://",
            "http://:1",
            "http://a b:1",
            "http://a:1/kvstore",
            "http://a:1/kvstore/k",
            "http://a:1/kvstore/kvstore/",
            "http://a:1//",
            "http://a:1/status",
            "http://a:1?x=1",
            "http://a:1/?",
            "http://a:1/kvstore/?limit=1",
            "http://a:1/#k",
            "http://a:1#k",
        ] {
            assert!(parse_endpoint_url(text).is_err(), "{text:?}: {:?}", parse_endpoint_url(text));
        }
    }

    #[test]
    fn a_secret_leaves_the_host_unencrypted_only_for_a_typed_scheme() {
        for (typed, has_secret, expected) in [
            ("db0:4000", true, "https://db0:4000"),
            ("db0:4000", false, "http://db0:4000"),
            ("localhost.example:4000", true, "https://localhost.example:4000"),
            ("localhost:4000", true, "http://localhost:4000"),
            ("[::1]:4000", true, "http://[::1]:4000"),
            ("http://db0:4000", true, "http://db0:4000"),
        ] {
            assert_eq!(with_scheme(typed, false, has_secret), expected);
        }
        assert_eq!(with_scheme("localhost:4000", true, false), "https://localhost:4000");
    }

    #[test]
    fn endpoints_in_the_environment_are_separated_by_commas() {
        let found = parse_endpoints(" http://a:1, http://b:2/kvstore/,\n").expect("addresses");
        assert_eq!(found, ["http://a:1", "http://b:2"]);
        assert!(parse_endpoints(" ,").expect("no address").is_empty());
        let wrong = parse_endpoints("http://a:1,b:x").expect_err("no address");
        assert!(wrong.contains("b:x") && wrong.contains("HOST:PORT"), "{wrong}");
    }
}
