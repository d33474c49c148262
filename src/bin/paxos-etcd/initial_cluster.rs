//! The members with which a cluster begins, as the flags list them or as discovery finds them.

use super::flags::Flags;
use super::urls::{self, Url};
use std::collections::BTreeMap;

/// What a member with an empty data directory knows about its cluster.
pub(crate) struct InitialCluster {
    /// The peer URLs of each member. The order of the names gives the members their numbers.
    pub(crate) members: BTreeMap<String, Vec<Url>>,
    /// This member's key in `members`. It is not `--name` if the list comes from DNS.
    pub(crate) own_name: String,
    /// The text from which the cluster gets its name.
    pub(crate) token: String,
}

impl InitialCluster {
    /// The members of `--initial-cluster`, among which this one must be.
    pub(crate) fn of_flags(flags: &Flags) -> Result<InitialCluster, String> {
        let name = flags.text("name");
        let advertised = urls::of(flags, "initial-advertise-peer-urls")?;
        let members = urls::initial_cluster(flags)?;
        let listed =
            members.get(name).ok_or_else(|| format!("--initial-cluster has no member with the --name {name:?}"))?;
        let is_listed = advertised.iter().all(|url| listed.iter().any(|other| may_be_same(url, other)));
        if flags.given("initial-advertise-peer-urls").is_some() && !is_listed {
            return Err(format!(
                "--initial-advertise-peer-urls has {}, but --initial-cluster has {name}={}",
                urls::joined(&advertised),
                urls::joined(listed)
            ));
        }
        Ok(InitialCluster { members, own_name: name.into(), token: flags.text("initial-cluster-token").into() })
    }

    pub(crate) fn own_urls(&self) -> &[Url] {
        &self.members[&self.own_name]
    }

    /// The names and the URLs of all members but this one.
    pub(crate) fn others(&self) -> impl Iterator<Item = (&String, &Vec<Url>)> {
        self.members.iter().filter(|(name, _)| **name != self.own_name)
    }
}

/// Whether two URLs could be equal once their host names are resolved, which is how etcd compares.
fn may_be_same(one: &Url, other: &Url) -> bool {
    let may_have_same_host = one.has_host_name() || other.has_host_name();
    one == other || may_have_same_host && one.port() == other.port() && one.is_https == other.is_https
}
