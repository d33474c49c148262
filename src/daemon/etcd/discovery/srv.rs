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
    let is_https = advertised[0].is_https;
    let suffix = flags.explicit_value("discovery-srv-name").map(|name| format!("-{name}")).unwrap_or_default();
    let service = |is_https| format!("_etcd-server{}{suffix}._tcp.", if is_https { "-ssl" } else { "" });
    let record_name = service(is_https) + domain;
    let records = dns::lookup_srv_records(&record_name).await?.ok_or(format!("{record_name} has no SRV records"))?;

    // etcd takes the members of both services. Here either all members use TLS or none does, so a
    // member that only the other service lists would be left out.
    let other_name = records.name.replacen(&service(is_https), &service(!is_https), 1);
    let others = dns::lookup_srv_records(&other_name).await?.map(|other| other.targets).unwrap_or_default();
    if let Some(left_out) = others.iter().find(|target| !records.targets.contains(target)) {
        return Err(format!(
            "{other_name} lists {left_out}, which {record_name} lacks. Either all members use TLS for their peers or \
             none does, so list them all under one of the two names"
        ));
    }

    // SRV records contain no member names, but all members must assign the same node numbers. So
    // each member is named by its address until it starts and reports its `--name`. Unlike in etcd,
    // a target whose host name does not resolve yet stays in the list, because the list must not
    // depend on when a member starts.
    let scheme = if is_https { "https" } else { "http" };
    let mut members = BTreeMap::new();
    for address in records.targets {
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
