//! Finds the initial members for a member whose data directory is empty.
//!
//! Discovery only computes the member list that `--initial-cluster` would otherwise give. Members
//! that have discovered different lists refuse each other, just like members with different values
//! of that flag. A member that already has data does not run discovery again.
//!
//! | file | what it does |
//! |---|---|
//! | `srv.rs` | `--discovery-srv`: takes the members from SRV records |
//! | `dns.rs` | looks up those records |
//! | `registry.rs` | `--discovery-token`: registers this member in another etcd cluster |
//! | `grpc.rs`, `messages.rs`, `tls.rs` | call that cluster |

mod dns;
mod grpc;
mod messages;
mod registry;
mod srv;
mod tls;

use super::flags::Flags;
use super::initial_cluster::InitialCluster;
use super::urls;

const HALF_A_REGISTRY: &str =
    "--discovery-token and --discovery-endpoints have no effect unless they are given together";

/// Refuses flags that specify the initial members in more than one way, or incompletely.
pub(crate) fn check_flags(flags: &Flags) -> Result<(), String> {
    if has_half_a_registry(flags) {
        flags.fail_or_warn_if_config_file(HALF_A_REGISTRY.into())?;
    }
    // Sample configuration files contain etcd's default for `--initial-cluster` next to the
    // discovery keys, so treat that value as absent.
    let has_list = flags.explicit_value("initial-cluster").is_some_and(|list| list != urls::DEFAULT_INITIAL_CLUSTER);
    let methods = [has_list, discovery_token(flags).is_some(), flags.explicit_value("discovery-srv").is_some()];
    match methods.into_iter().filter(|is_used| *is_used).count() {
        0 | 1 => Ok(()),
        _ => Err("give only one of --initial-cluster, --discovery-srv and --discovery-token".into()),
    }
}

fn has_half_a_registry(flags: &Flags) -> bool {
    flags.explicit_value("discovery-token").is_some() != flags.explicit_value("discovery-endpoints").is_some()
}

/// Refuses the keys of a configuration file that say how to find the members, but have no effect. A
/// member that has data knows its cluster, and only warns about them.
fn refuse_ineffective_discovery(flags: &Flags) -> Result<(), String> {
    let problem = if flags.explicit_value("discovery").is_some() {
        "v2 discovery is not supported: replace `discovery` with --discovery-token or --initial-cluster"
    } else if flags.parse_choice("proxy", &["off", "false", "no"]).is_err() {
        "there is no proxy: remove `proxy`, and give clients the URLs of the members"
    } else if has_half_a_registry(flags) {
        HALF_A_REGISTRY
    } else {
        return Ok(());
    };
    Err(format!("the data directory is empty, and this member cannot find its cluster: {problem}"))
}

/// Refuses to form a cluster of one member if an ignored setting may name the others.
fn refuse_to_start_alone_by_mistake(flags: &Flags) -> Result<(), String> {
    let lacks_domain = flags.explicit_value("discovery-srv-name").map(|_| "--discovery-srv-name needs --discovery-srv");
    let Some(ignored) = flags.ignored_member_settings.first().map(String::as_str).or(lacks_domain) else {
        return Ok(());
    };
    Err(format!(
        "the data directory is empty, and this member would form a cluster of its own, because {ignored}. Correct that \
         setting, or remove it if the member is to start alone"
    ))
}

/// Returns the discovery token, if `--discovery-endpoints` is given, too.
fn discovery_token(flags: &Flags) -> Option<&str> {
    flags.explicit_value("discovery-endpoints").and(flags.explicit_value("discovery-token"))
}

/// Finds the initial members by the method that the flags select: DNS, a discovery cluster, or
/// `--initial-cluster`.
pub(crate) async fn discover_initial_cluster(flags: &Flags) -> Result<InitialCluster, String> {
    refuse_ineffective_discovery(flags)?;
    let found = if let Some(domain) = flags.explicit_value("discovery-srv") {
        srv::discover(flags, domain).await.map_err(|why| format!("--discovery-srv: {why}"))?
    } else if let Some(token) = discovery_token(flags) {
        registry::discover(flags, token).await.map_err(|why| format!("--discovery-token: {why}"))?
    } else {
        let listed = InitialCluster::from_flags(flags)?;
        if listed.members.len() == 1 {
            refuse_to_start_alone_by_mistake(flags)?;
        }
        return Ok(listed);
    };
    let members = Vec::from_iter(found.members.values().map(|urls| urls::to_comma_list(urls))).join(",");
    tracing::info!(members, "discovery has found the initial members");
    Ok(found)
}
