//! The member that restores a `db` of etcd. etcd's files name the founders, whatever the flags say.

use super::bootstrap::{Bootstrap, name_of_token};
use super::flags::Flags;
use super::urls::{self, Url};
use paxos::daemon::directory::EtcdData;
use paxos::etcd_snapshot::{Measure, Snapshot};
use paxos::model::identity::lineage;
use paxos::model::mvcc::RequestLimits;
use std::fs::File;

pub(crate) struct Founder {
    pub(crate) bootstrap: Bootstrap,
    /// If it restores alone, the peer addresses of the other members.
    pub(crate) left_out: Vec<String>,
    /// The space that the keys may take in a store.
    pub(crate) disk_bytes: u64,
}

/// Reads all of the snapshot, which must fit the node's `limits` and a store of `store_mib`.
/// Nothing is written.
pub(crate) fn of(
    data: &EtcdData,
    is_alone: bool,
    flags: &Flags,
    (limits, store_mib, quota): (RequestLimits, usize, u64),
) -> Result<Founder, String> {
    let unusable = |why: String| format!("{} {why}. The directory is untouched", data.db.display());
    let file = File::open(&data.db).and_then(|file| Ok((file.metadata()?.len(), file)));
    let (length, file) = file.map_err(|error| unusable(format!("cannot be read: {error}")))?;
    let snapshot = Snapshot::open(file, length).map_err(unusable)?;
    let mut members = Vec::from_iter(&data.cluster.members);
    if data.is_restored() && snapshot.applied != members.len() as u64 {
        return Err(unusable("is not the one that `etcdutl snapshot restore` wrote with this WAL".into()));
    }
    let Measure { digest, stored_bytes, disk_bytes, footprint } = snapshot.measure(limits).map_err(unusable)?;
    for (flag, needed, most) in [
        ("quota-backend-bytes", stored_bytes, ((store_mib as u64) << 20) / 10 * 9),
        ("memory-max-mib", footprint.quota_needed(), quota),
    ] {
        if needed >= most {
            let needed = needed.div_ceil(1 << 20);
            let most = most >> 20;
            return Err(unusable(format!("needs more than {needed} MiB, and --{flag} allows {most} MiB: raise it")));
        }
    }
    let left_out = members.extract_if(.., |member| is_alone && member.id != data.cluster.own);
    let left_out = left_out.flat_map(|member| &member.peer_urls).flat_map(|url| Url::parse("initial-cluster", url));
    let left_out = left_out.map(|url| url.address).collect();
    members.sort_by_key(|member| &member.name);
    let mut founders = Vec::new();
    for member in &members {
        let own = member.peer_urls.iter().map(|url| Url::parse("initial-cluster", url));
        founders.push((member.name.clone(), urls::joined(&own.collect::<Result<Vec<_>, _>>()?)));
    }
    // Most runbooks restore a single member with the defaults of etcdutl.
    if let ([(_, own)], Some(_)) = (&mut founders[..], flags.given("initial-advertise-peer-urls")) {
        *own = urls::joined(&urls::of(flags, "initial-advertise-peer-urls")?);
    }
    let node = members.iter().position(|member| member.id == data.cluster.own);
    let node = node.ok_or_else(|| unusable("belongs to no member of its cluster".into()))?;
    tracing::info!(members = members.len(), "this node founds a cluster from a snapshot of etcd");
    let bootstrap = Bootstrap {
        // Members that join later know the snapshot only by this name.
        cluster: lineage::restored(&name_of_token(flags.text("initial-cluster-token")), data.cluster.id ^ digest),
        node: node as u64,
        peer_urls: founders[node].1.clone(),
        others: members.iter().filter(|it| it.id != data.cluster.own).map(|it| it.name.clone()).collect(),
        founders,
        snapshot: Some(digest),
        ..Bootstrap::default()
    };
    Ok(Founder { bootstrap, left_out, disk_bytes })
}
