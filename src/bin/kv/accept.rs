//! Parses `--accept` and `PAXOS_ACCEPT`: the findings that `kv doctor` does not count against the
//! cluster's health.

use paxos_client::answer::Failure;

const ACCEPT_ENV_VAR: &str = "PAXOS_ACCEPT";

/// The codes of findings that an operator may have caused on purpose, such as running without TLS.
/// For these, `kv doctor` prints a hint about `--accept`.
const POSSIBLY_INTENDED_FINDINGS: [&str; 6] =
    ["admits_everybody", "even_voters", "no_tls", "no_users", "slow_link", "upgrade"];
/// The codes of the remaining findings that `--accept` allows. `kv doctor` prints no hint about
/// `--accept` for these.
const OTHER_ACCEPTABLE_FINDINGS: [&str; 32] = [
    "protocols",
    "broken_link",
    "certificate",
    "certificate_files",
    "client_at_peer_port",
    "cut_off",
    "disk_error",
    "disk_nearly_full",
    "elections",
    "far_leader",
    "fenced",
    "awaits_members",
    "gateway_certificate_login",
    "lagging",
    "long_revisions",
    "memory_full",
    "memory_too_small",
    "near_limit",
    "removed",
    "repaired",
    "restore_unfinished",
    "retention_not_kept",
    "silent",
    "slow_disk",
    "store_damaged",
    "store_full",
    "store_refused",
    "stranger",
    "two_clusters",
    "two_leaders",
    "unchecked",
    "unreachable",
];
/// Findings that cannot be accepted, because `kv doctor` would then call a cluster healthy that
/// does not serve requests.
const OUTAGE_FINDINGS: [&str; 2] = ["no_answer", "no_quorum"];

/// Returns the codes of the findings that `kv doctor` should not count against the cluster's
/// health. They come from `PAXOS_ACCEPT` and from `lists`, the values of `--accept`.
pub(crate) fn accepted_finding_codes(lists: &[String]) -> Result<Vec<&'static str>, Failure> {
    let variable = std::env::var_os(ACCEPT_ENV_VAR).unwrap_or_default();
    let mut codes = parse_finding_codes(ACCEPT_ENV_VAR, &variable.to_string_lossy())?;
    codes.extend(parse_finding_codes("--accept", &lists.join(","))?);
    Ok(codes)
}

fn parse_finding_codes(source: &str, list: &str) -> Result<Vec<&'static str>, Failure> {
    let names = list.split(|it: char| it == ',' || it.is_whitespace()).filter(|name| !name.is_empty());
    names
        .map(|name| find_acceptable_code(name).map_err(|why| Failure::Usage(format!("{source} has {name:?}, {why}"))))
        .collect()
}

fn find_acceptable_code(name: &str) -> Result<&'static str, String> {
    let name = name.to_lowercase().replace('-', "_");
    if OUTAGE_FINDINGS.contains(&name.as_str()) {
        return Err(
            "which cannot be accepted, because this finding means that the cluster does not serve requests".into()
        );
    }
    let mut known = [&POSSIBLY_INTENDED_FINDINGS[..], &OTHER_ACCEPTABLE_FINDINGS].concat();
    known.sort_unstable();
    let found = known.iter().find(|code| **code == name);
    found.copied().ok_or_else(|| format!("which is not the name of a finding. The names are: {}", known.join(", ")))
}

/// Returns a line that tells the user how to pass `code` to `--accept`. Returns `None` unless the
/// finding is one that an operator may have caused on purpose.
pub(crate) fn accept_flag_hint(code: &str) -> Option<String> {
    POSSIBLY_INTENDED_FINDINGS
        .contains(&code)
        .then(|| format!("  If this condition is intended, add --accept {code}, or set {ACCEPT_ENV_VAR}={code}."))
}
