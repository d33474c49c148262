//! Which node a data directory belongs to. etcd's `--initial-*` flags say that once, and a file
//! beside the store remembers it.
//!
//! | below the data directory | what it is |
//! |---|---|
//! | `member/paxos` | the data directory of the node, as `node` has it, with `bootstrap.json` |
//! | `member/snap` | a file in the place of a directory, so that etcd does not start empty |
//! | `member/restore` | the `member/snap` of `etcdutl snapshot restore`, until it is restored |
//! | `member/fixtures` | the certificates of `--auto-tls` and `--peer-auto-tls` |

use super::flags::Flags;
use super::restored::{Restored, wal_files};
use super::urls::{self, Url};
use paxos::config::{Config, Seed, cluster_name};
use paxos::private_files::{NewFile, create_directory, is_unfinished};
use paxos::storage::identity_in;
use paxos_runtime::image_paths;
use paxos_runtime::storage::{BELOW_ETCD, BOOTSTRAP_FILE as FILE, STORE_FILE};
use paxos_runtime::transport::joining::{Place, find_place};
use paxos_runtime::transport::pins::has_joined_in;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

const NOTE: &str = "This directory belongs to paxos-etcd. This file keeps etcd from starting on it.\n";

/// What the first start has decided.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Bootstrap {
    pub(crate) cluster: String,
    pub(crate) node: u64,
    /// Its first URLs for peers, separated by commas.
    pub(crate) peer_urls: String,
    /// The names and the URLs of the founders, in the order of their numbers. None if it has
    /// joined.
    pub(crate) founders: Vec<(String, String)>,
    /// The names that other members had at its first start.
    pub(crate) others: Vec<String>,
    /// The digest of the snapshot that the founders restore.
    pub(crate) snapshot: Option<u64>,
    /// If it has joined: the ID of its cluster, and the hosts of the members then.
    pub(crate) cluster_id: u64,
    pub(crate) hosts: BTreeMap<u64, String>,
}

/// etcd's data directory.
pub(crate) struct Directory {
    path: PathBuf,
    wal: PathBuf,
    /// What `etcdutl snapshot restore` has left in it.
    pub(crate) restored: Option<Restored>,
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), String> {
    let write = || -> io::Result<()> {
        let mut file = NewFile::in_data_directory(path)?;
        file.write_all(bytes)?;
        file.finish(true)
    };
    if fs::read(path).is_ok_and(|present| present == bytes) {
        return Ok(());
    }
    write().map_err(|error| format!("{} cannot be written: {error}", path.display()))
}

impl Directory {
    /// Refuses a directory with the data of etcd or of `node`. Nothing is written.
    pub(crate) fn open(flags: &Flags) -> Result<Directory, String> {
        let given = flags.given("data-dir").map_or(format!("{}.etcd", flags.text("name")), Into::into);
        image_paths::check_data_directory(given.as_ref())?;
        let path = paxos::typed::path(given);
        let wal = flags.given("wal-dir").map_or(path.join("member/wal"), paxos::typed::path);
        let [snap, moved, store] = ["snap", "restore", "paxos"].map(|name| path.join("member").join(name));
        let is_new = !store.join(STORE_FILE).exists();
        let restored = is_new.then(|| Restored::find(if moved.exists() { &moved } else { &snap }, &wal)).flatten();
        let mut of_etcd = Vec::from(["snap", "wal", "proxy"].map(|it| path.join(it)));
        of_etcd.extend((restored.is_none() || moved.exists()).then(|| snap.clone()));
        // etcd cannot have run on a WAL beside our store and the file in its way.
        if restored.is_none() && (is_new || !snap.is_file()) {
            of_etcd.extend([path.join("member/wal"), wal.clone()]);
        }
        for folder in of_etcd {
            let is_data =
                |name: &str| name == "db" || name == "cluster" || name.contains(".wal") || name.contains(".snap");
            let has_data = match fs::read_dir(&folder) {
                Ok(mut files) => files.any(|it| it.map_or(true, |it| is_data(&it.file_name().to_string_lossy()))),
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => false,
                Err(error) => return Err(format!("{} cannot be read: {error}", folder.display())),
            };
            if has_data {
                return Err(format!(
                    "{} holds data of etcd, which may lag behind its cluster, and is left untouched. To move in, take \
                     a snapshot with `etcdctl snapshot save`, and start on the directory that `etcdutl snapshot \
                     restore` makes of it. Or copy a running etcd with `kv import`: see docs/operate/migrate.md",
                    folder.display()
                ));
            }
        }
        if path.join(STORE_FILE).exists() {
            return Err(format!("{} holds a store of `node`: start it with that program", path.display()));
        }
        Ok(Directory { path, wal, restored })
    }

    pub(crate) fn member(&self, name: &str) -> PathBuf {
        self.path.join("member").join(name)
    }

    /// The data directory of the node.
    pub(crate) fn store(&self) -> PathBuf {
        self.path.join(BELOW_ETCD)
    }

    /// Where the founders' snapshot is, once it is remembered.
    pub(crate) fn seed(&self) -> Seed {
        // Any later WAL in that folder is not ours to remove.
        let is_left = self.restored.is_some() || self.member("restore").exists();
        let leftovers = wal_files(&self.wal).into_iter().chain([self.member("restore")]).filter(|_| is_left).collect();
        Seed { file: self.member("restore/db"), leftovers }
    }

    /// What an earlier start has decided, if there was one.
    pub(crate) fn remembered(&self, flags: &Flags) -> Result<Option<Bootstrap>, String> {
        let (store, path) = (self.store(), self.store().join(FILE));
        let unusable = |why: String| format!("{}: {why}. Bring it back, or replace this member", path.display());
        // A start that has failed before it made a store has decided nothing.
        let precedes_store = |file: fs::DirEntry| file.file_name() == FILE || is_unfinished(&file.file_name());
        if fs::read_dir(&store).is_ok_and(|mut files| files.all(|it| it.is_ok_and(precedes_store))) {
            return Ok(None);
        }
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|error| unusable(error.to_string())),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(unusable(error.to_string())),
            Err(_) if !store.join(STORE_FILE).exists() => Ok(None),
            // `node recover` and `node join` make such stores.
            Err(_) if has_joined_in(&store)? => {
                let identity = identity_in(&store).map_err(|error| error.to_string())?;
                let (cluster, node, peer_urls) = (identity.cluster, identity.node, urls::joined(&own_urls(flags)?));
                Ok(Some(Bootstrap { cluster, node, peer_urls, ..Bootstrap::default() }))
            }
            Err(error) => Err(unusable(error.to_string())),
        }
    }

    pub(crate) fn remember(&self, bootstrap: &Bootstrap) -> Result<(), String> {
        create_directory(&self.store()).map_err(|error| format!("{}: {error}", self.store().display()))?;
        if self.restored.is_some() && !self.member("restore").exists() {
            let moved = fs::rename(self.member("snap"), self.member("restore"));
            moved.map_err(|error| format!("{} cannot be renamed: {error}", self.member("snap").display()))?;
        }
        // An etcd that failed to start may have left it empty.
        let _ = fs::remove_dir(self.member("snap"));
        write(&self.member("snap"), NOTE.as_bytes())?;
        write(&self.store().join(FILE), &serde_json::to_vec(bootstrap).map_err(|error| error.to_string())?)
    }
}

/// This member's URLs for peers, as the flags have them.
fn own_urls(flags: &Flags) -> Result<Vec<Url>, String> {
    let (name, advertised) = (flags.text("name"), urls::of(flags, "initial-advertise-peer-urls")?);
    let listed = urls::initial_cluster(flags)?.remove(name);
    let listed = listed.ok_or_else(|| format!("--initial-cluster has no member with the --name {name:?}"))?;
    // etcd resolves names to compare them.
    let is_name = |url: &Url| url.host().trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    let may_be = |one: &Url, other: &Url| {
        let has_same_port = one.address.rsplit(':').next() == other.address.rsplit(':').next();
        one == other || (is_name(one) || is_name(other)) && has_same_port && one.is_https == other.is_https
    };
    let is_listed = advertised.iter().all(|url| listed.iter().any(|other| may_be(url, other)));
    if flags.given("initial-advertise-peer-urls").is_some() && !is_listed {
        let [advertised, listed] = [advertised, listed].map(|urls| urls::joined(&urls));
        return Err(format!(
            "--initial-advertise-peer-urls has {advertised}, but --initial-cluster has {name}={listed}"
        ));
    }
    Ok(listed)
}

/// The name of the cluster that the flags found.
pub(crate) fn name_of_token(flags: &Flags) -> String {
    let token = flags.text("initial-cluster-token");
    if cluster_name::is_unambiguous(token) { token.into() } else { format!("{:x}", digest(token)) }
}

impl Bootstrap {
    /// Decides by the flags. `config` has the certificates for peers.
    pub(crate) async fn of_flags(flags: &Flags, config: &Config) -> Result<Bootstrap, String> {
        let (own, members) = (own_urls(flags)?, urls::initial_cluster(flags)?);
        let (peer_urls, name) = (urls::joined(&own), flags.text("name"));
        if members.values().flatten().any(|url| url.is_https != config.serving().peer_tls.is_some()) {
            return Err(
                "--initial-cluster and --listen-peer-urls must have all URLs with http, or all with https".into()
            );
        }
        let founder = Bootstrap {
            cluster: name_of_token(flags),
            node: members.keys().take_while(|other| *other != name).count() as u64,
            peer_urls,
            founders: members.iter().map(|(name, urls)| (name.clone(), urls::joined(urls))).collect(),
            others: members.keys().filter(|other| *other != name).cloned().collect(),
            ..Bootstrap::default()
        };
        if flags.one_of("initial-cluster-state", &["new", "existing"])? == "new" {
            return Ok(founder);
        }
        let others = members.iter().filter(|(other, _)| *other != name).flat_map(|(_, urls)| urls);
        let others = Vec::from_iter(others.map(|url| url.address.clone()));
        if others.is_empty() {
            return Err("--initial-cluster-state is existing, and --initial-cluster has no other member to ask".into());
        }
        let own = Vec::from_iter(own.into_iter().map(|url| url.address));
        let place = find_place(&others, &own, (founder.digest_of_founders(), founder.node), config).await?;
        let Place { cluster, cluster_id, node, hosts } = place;
        tracing::info!(cluster, node, "this node joins a cluster");
        Ok(Bootstrap { cluster, node, founders: Vec::new(), cluster_id, hosts, ..founder })
    }

    /// A number that only founders with the same list and snapshot have; 0 if it has joined.
    pub(crate) fn digest_of_founders(&self) -> u64 {
        let each =
            self.founders.iter().flat_map(|(name, urls)| urls.split(',').map(move |url| format!("{name}={url}")));
        let mut each = Vec::from_iter(each);
        each.sort();
        each.extend(self.snapshot.map(|digest| digest.to_string()));
        if each.is_empty() { 0 } else { digest(&each.join(",")).max(1) }
    }
}

fn digest(text: &str) -> u64 {
    u64::from_be_bytes(*Sha256::digest(text).first_chunk().expect("the hash is longer"))
}
