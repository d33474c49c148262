//! Sets up a member that bootstraps a new cluster from etcd's database file, `db`. The initial
//! members are taken from etcd's files, not from `--initial-cluster`.

use super::bootstrap::{BootstrapIdentity, cluster_name_for_token};
use super::flags::Flags;
use super::options::NodeLimits;
use super::urls::{self, Url};
use crate::daemon::directory::EtcdData;
use crate::etcd_snapshot::{EtcdSnapshot, SnapshotDigestAndSize};
use crate::restore_size::RestoreLimit;
use paxos_consensus::identity::lineage;
use std::fs::File;

/// An initial member of a cluster that is restored from an etcd snapshot.
pub(crate) struct InitialMember {
    pub(crate) bootstrap: BootstrapIdentity,
    /// The peer addresses of the etcd members that are left out of the new cluster. Empty unless
    /// this member restores the snapshot as the only member.
    pub(crate) left_out: Vec<String>,
    /// The disk space that the keys may need in a store, in bytes.
    pub(crate) disk_bytes: u64,
}

/// Prepares an initial member from etcd's database in `data`, without writing anything. Reads the
/// whole database, checks that it fits the node's `limits`, and determines the member's identity.
pub(crate) fn initial_member_from_etcd_data(
    data: &EtcdData,
    is_alone: bool,
    flags: &Flags,
    limits: NodeLimits,
) -> Result<InitialMember, String> {
    let unusable = |why: String| format!("{} {why}. The directory is untouched", data.db.display());
    let file = File::open(&data.db).and_then(|file| Ok((file.metadata()?.len(), file)));
    let (length, file) = file.map_err(|error| unusable(format!("cannot be read: {error}")))?;
    let snapshot = EtcdSnapshot::open(file, length).map_err(unusable)?;
    let mut members = Vec::from_iter(&data.cluster.members);
    if data.is_restored() && snapshot.applied != members.len() as u64 {
        return Err(unusable(
            "is not the db file that `etcdutl snapshot restore` wrote together with the WAL in this directory".into(),
        ));
    }
    let SnapshotDigestAndSize { digest, size } = snapshot.compute_digest_and_size(limits.requests).map_err(unusable)?;
    if let Some(exceeded) = size.compare_with(limits.restore).find(|it| !it.fits) {
        let flag = match exceeded.limit {
            RestoreLimit::Pages | RestoreLimit::EtcdQuota => "quota-backend-bytes",
            RestoreLimit::Memory => "memory-max-mib",
        };
        let needed = exceeded.needed_bytes.div_ceil(1 << 20);
        let available = exceeded.available_bytes >> 20;
        return Err(unusable(format!(
            "needs more than {needed} MiB, and --{flag} allows {available} MiB: that limit is too low, so \
             raise it to import this database"
        )));
    }
    let left_out = members.extract_if(.., |member| is_alone && member.id != data.cluster.own);
    let left_out = left_out.flat_map(|member| &member.peer_urls).flat_map(|url| Url::parse("initial-cluster", url));
    let left_out = left_out.map(|url| url.address).collect();
    members.sort_by_key(|member| &member.name);
    let mut initial_members = Vec::new();
    for member in &members {
        let own = member.peer_urls.iter().map(|url| Url::parse("initial-cluster", url));
        initial_members.push((member.name.clone(), urls::to_comma_list(&own.collect::<Result<Vec<_>, _>>()?)));
    }
    // Most runbooks restore a single member with etcdutl's default peer URL. So if there is only
    // one member, `--initial-advertise-peer-urls` overrides the URL in etcd's files.
    if let ([(_, own)], Some(_)) = (&mut initial_members[..], flags.explicit_value("initial-advertise-peer-urls")) {
        *own = urls::to_comma_list(&urls::parse_url_list_flag(flags, "initial-advertise-peer-urls")?);
    }
    let node = members.iter().position(|member| member.id == data.cluster.own);
    let node = node.ok_or_else(|| {
        unusable("comes from an etcd member that is missing from its own cluster's member list".into())
    })?;
    tracing::info!(members = members.len(), "this node bootstraps a cluster from a snapshot of etcd");
    let bootstrap = BootstrapIdentity {
        // Include the snapshot's digest in the cluster's name. Members that join later learn only
        // the name, and it must differ between clusters that were restored from different
        // snapshots.
        cluster: lineage::restored_cluster_name(
            &cluster_name_for_token(flags.value_or_default("initial-cluster-token")),
            data.cluster.id ^ digest,
        ),
        node: node as u64,
        peer_urls: initial_members[node].1.clone(),
        other_names: members.iter().filter(|it| it.id != data.cluster.own).map(|it| it.name.clone()).collect(),
        initial_members,
        snapshot_digest: Some(digest),
        ..BootstrapIdentity::default()
    };
    Ok(InitialMember { bootstrap, left_out, disk_bytes: size.page_bytes })
}
