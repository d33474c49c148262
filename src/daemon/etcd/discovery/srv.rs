//! `--discovery-srv DOMAIN`: each SRV record of `_etcd-server._tcp.DOMAIN` is an initial member.

use super::dns;
use crate::daemon::etcd::flags::Flags;
use crate::daemon::etcd::initial_cluster::InitialCluster;
use crate::daemon::etcd::urls::{self, Url};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use tokio::net::lookup_host;

pub(super) async fn discover(flags: &Flags, domain: &str) -> Result<InitialCluster, String> {
    let advertised = urls::parse_url_list_flag(flags, "initial-advertise-peer-urls")?;
    // Either all members of a cluster use TLS or none does, so only one of etcd's two SRV services
    // can apply.
    let is_https = advertised[0].is_https;
    let service = if is_https { "etcd-server-ssl" } else { "etcd-server" };
    let suffix = flags.explicit_value("discovery-srv-name").map(|name| format!("-{name}")).unwrap_or_default();
    let record_name = format!("_{service}{suffix}._tcp.{domain}");

    // SRV records contain no member names, but all members must assign the same node numbers. So
    // each member is named by its address until it starts and reports its `--name`. Unlike in etcd,
    // a target whose host name does not resolve yet stays in the list, because the list must not
    // depend on when a member starts.
    let scheme = if is_https { "https" } else { "http" };
    let mut members = BTreeMap::new();
    for address in dns::lookup_srv_targets(&record_name).await? {
        let url = Url::parse("discovery-srv", &format!("{scheme}://{address}"))?;
        members.insert(address, vec![url]);
    }
    let own_name = match &srv_targets_of_this_member(&advertised, Vec::from_iter(members.keys())).await[..] {
        [own] => own.to_string(),
        [] => {
            return Err(format!(
                "no SRV record of {record_name} leads to this member's --initial-advertise-peer-urls, {}. \
                 The records list {}",
                urls::to_comma_list(&advertised),
                Vec::from_iter(members.into_keys()).join(", ")
            ));
        }
        several => {
            return Err(format!(
                "the SRV records {several:?} all lead to this member: keep one SRV record for each member"
            ));
        }
    };
    Ok(InitialCluster { members, own_name, token: flags.value_or_default("initial-cluster-token").into() })
}

/// Returns the SRV targets that point to this member: those that equal one of its `advertised` peer
/// URLs, or resolve to the same address.
async fn srv_targets_of_this_member<'a>(advertised: &[Url], targets: Vec<&'a String>) -> Vec<&'a String> {
    let resolve = async |address: &str| -> BTreeSet<SocketAddr> {
        lookup_host(address).await.map(BTreeSet::from_iter).unwrap_or_default()
    };
    let own_addresses = join_all(advertised.iter().map(|url| resolve(&url.address))).await;
    let resolved = join_all(targets.iter().map(|target| resolve(target))).await;
    let is_own = |(target, addresses): &(&String, BTreeSet<SocketAddr>)| {
        advertised.iter().any(|url| url.address.eq_ignore_ascii_case(target))
            || own_addresses.iter().any(|own| !own.is_disjoint(addresses))
    };
    targets.into_iter().zip(resolved).filter(is_own).map(|(target, _)| target).collect()
}
