//! The initial members of a cluster, as the flags list them or as discovery finds them.

use super::flags::Flags;
use super::urls::{self, Url};
use std::collections::BTreeMap;

/// What a member with an empty data directory knows about its cluster.
pub(crate) struct InitialCluster {
    /// The peer URLs of each member, by member name. The members get their node numbers in the
    /// sorted order of their names.
    pub(crate) members: BTreeMap<String, Vec<Url>>,
    /// This member's key in `members`. It equals `--name`, except with SRV discovery, which names
    /// each member by its address.
    pub(crate) own_name: String,
    /// The token from which the cluster's name is derived.
    pub(crate) token: String,
}

impl InitialCluster {
    /// Reads the members from `--initial-cluster`. Fails unless this member is among them.
    pub(crate) fn from_flags(flags: &Flags) -> Result<InitialCluster, String> {
        let name = flags.value_or_default("name");
        let advertised = urls::parse_url_list_flag(flags, "initial-advertise-peer-urls")?;
        let members = urls::parse_initial_cluster_flag(flags)?;
        let listed =
            members.get(name).ok_or_else(|| format!("--initial-cluster has no member with the --name {name:?}"))?;
        let is_listed = advertised.iter().all(|url| listed.iter().any(|other| may_resolve_to_same_url(url, other)));
        if flags.explicit_value("initial-advertise-peer-urls").is_some() && !is_listed {
            return Err(format!(
                "--initial-advertise-peer-urls has {}, but --initial-cluster has {name}={}",
                urls::to_comma_list(&advertised),
                urls::to_comma_list(listed)
            ));
        }
        Ok(InitialCluster {
            members,
            own_name: name.into(),
            token: flags.value_or_default("initial-cluster-token").into(),
        })
    }

    pub(crate) fn own_peer_urls(&self) -> &[Url] {
        &self.members[&self.own_name]
    }

    /// Returns the name and the URLs of every member except this one.
    pub(crate) fn other_members(&self) -> impl Iterator<Item = (&String, &Vec<Url>)> {
        self.members.iter().filter(|(name, _)| **name != self.own_name)
    }
}

/// Returns whether two URLs could be equal once their host names are resolved, which is how etcd
/// compares them.
fn may_resolve_to_same_url(one: &Url, other: &Url) -> bool {
    let may_have_same_host = one.has_host_name() || other.has_host_name();
    one == other || may_have_same_host && one.port() == other.port() && one.is_https == other.is_https
}
