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

/// Refuses flags that specify the initial members in more than one way, or incompletely.
pub(crate) fn check_flags(flags: &Flags) -> Result<(), String> {
    let has_token = flags.explicit_value("discovery-token").is_some();
    if has_token != flags.explicit_value("discovery-endpoints").is_some() {
        let problem = "--discovery-token and --discovery-endpoints have no effect unless they are given together";
        flags.fail_or_warn_if_config_file(problem.into())?;
    }
    // Sample configuration files contain etcd's default for `--initial-cluster` next to the
    // discovery keys, so treat that value as absent.
    let has_list = flags.explicit_value("initial-cluster").is_some_and(|list| list != urls::DEFAULT_INITIAL_CLUSTER);
    let methods = [has_list, discovery_token(flags).is_some(), flags.explicit_value("discovery-srv").is_some()];
    match methods.into_iter().filter(|is_used| *is_used).count() {
        0 if has_token || flags.explicit_value("discovery").is_some() => {
            tracing::warn!(
                "--discovery is ignored, and so is --discovery-token without --discovery-endpoints: \
                 no discovery takes place, so a new member forms a cluster of its own, as in etcd 3.7. \
                 To use discovery, set both --discovery-token and --discovery-endpoints"
            );
            Ok(())
        }
        0 | 1 => Ok(()),
        _ => Err("give only one of --initial-cluster, --discovery-srv and --discovery-token".into()),
    }
}

/// Returns the discovery token, if `--discovery-endpoints` is given, too.
fn discovery_token(flags: &Flags) -> Option<&str> {
    flags.explicit_value("discovery-endpoints").and(flags.explicit_value("discovery-token"))
}

/// Finds the initial members by the method that the flags select: DNS, a discovery cluster, or
/// `--initial-cluster`.
pub(crate) async fn discover_initial_cluster(flags: &Flags) -> Result<InitialCluster, String> {
    let found = if let Some(domain) = flags.explicit_value("discovery-srv") {
        srv::discover(flags, domain).await.map_err(|why| format!("--discovery-srv: {why}"))?
    } else if let Some(token) = discovery_token(flags) {
        registry::discover(flags, token).await.map_err(|why| format!("--discovery-token: {why}"))?
    } else {
        return InitialCluster::from_flags(flags);
    };
    let members = Vec::from_iter(found.members.values().map(|urls| urls::to_comma_list(urls))).join(",");
    tracing::info!(members, "discovery has found the initial members");
    Ok(found)
}
