//! Detects the kinds of file system that affect LMDB.
//!
//! LMDB does not work on *network* file systems: their locks and memory maps do not do what it
//! relies on.
//!
//! A *copy-on-write* file system needs free space even to overwrite an existing block. On a full
//! disk, a write through a memory map therefore kills the process with SIGBUS. The only memory map
//! that LMDB writes to is its reader lock table. So on these file systems LMDB is opened without
//! that table: see [`super::lmdb::map`].

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::lmdb::file_names::FILE;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The magic numbers that `statfs` gives for file systems on other hosts, or shared with them.
const NETWORK: [(u32, &str); 17] = [
    (0x6969, "NFS"),
    (0x517B, "SMB"),
    (0xFF53_4D42, "SMB"),
    (0xFE53_4D42, "SMB"),
    (0x564C, "NCP"),
    (0x0102_1997, "9p"),
    (0x00C3_6400, "Ceph"),
    (0x5346_414F, "AFS"),
    (0x6B41_4653, "AFS"),
    (0x7375_7245, "Coda"),
    (0x0BD0_0BD0, "Lustre"),
    (0x4750_4653, "GPFS"),
    (0x1983_0326, "BeeGFS"),
    (0x2003_0528, "OrangeFS"),
    (0x7461_636F, "OCFS2"),
    (0x0116_1970, "GFS2"),
    (0x786F_4256, "vboxsf"),
];
const FUSE: u32 = 0x6573_5546;
/// The FUSE file system types that keep their data in files or disks of this host. Any other FUSE
/// type may be a network file system.
const LOCAL_FUSE: [&str; 6] =
    ["fuseblk", "fuse.fuse-overlayfs", "fuse.mergerfs", "fuse.bindfs", "fuse.gocryptfs", "fuse.encfs"];
/// Btrfs and bcachefs.
const COPY_ON_WRITE: [u32; 2] = [0x9123_683E, 0xCA45_1A4E];

/// The magic number of the file system on which `path` lies.
fn magic(path: &Path) -> Option<u32> {
    // Its type differs between platforms. All numbers have 32 bits.
    rustix::fs::statfs(path).ok().map(|status| status.f_type as u32)
}

/// Whether `path` lies on a copy-on-write file system.
pub(super) fn copies_on_write(path: &Path) -> bool {
    magic(path).is_some_and(|magic| COPY_ON_WRITE.contains(&magic))
}

/// The name of the network file system on which `path` lies. None if the file system is local.
fn network(path: &Path) -> Option<String> {
    let magic = magic(path)?;
    if magic == FUSE {
        let device = fs::metadata(path).ok()?.dev();
        let kind = kind_of(&fs::read_to_string("/proc/self/mountinfo").ok()?, device);
        return kind.filter(|kind| !LOCAL_FUSE.contains(&kind.as_str()));
    }
    NETWORK.iter().find(|(known, _)| *known == magic).map(|(_, name)| (*name).to_owned())
}

/// The type of the mounted file system with this `device` number, as `mountinfo` tells it.
fn kind_of(mountinfo: &str, device: u64) -> Option<String> {
    let number = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let line = mountinfo.lines().find(|line| line.split(' ').nth(2) == Some(&number))?;
    line.split_once(" - ")?.1.split(' ').next().map(str::to_owned)
}

/// Refuses a data directory on a network file system, unless the operator `allows` it.
///
/// If the directory already has a store, this only logs a warning, because a cluster that ran on
/// such a disk must be able to start after an upgrade.
pub fn refuse_network(path: &Path, allows: bool) -> Result<(), String> {
    let existing = path.ancestors().find(|part| part.exists()).unwrap_or(Path::new("."));
    check(path, network(existing), allows)
}

fn check(path: &Path, network: Option<String>, allows: bool) -> Result<(), String> {
    let Some(kind) = network else { return Ok(()) };
    let why = format!(
        "{} lies on a network file system ({kind}). LMDB does not work there: an interruption can end the node or damage its store, \
         and two nodes can open the same store",
        path.display()
    );
    if allows || path.join(FILE).exists() {
        tracing::warn!("{why}. Move the data directory to a local disk");
        return Ok(());
    }
    Err(format!("{why}. Name a directory on a local disk, or insist with --allow-network-disk"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_file_system_is_refused_unless_a_store_is_there_or_the_operator_insists() {
        let directory = tempfile::tempdir().unwrap();
        let nfs = || Some("NFS".to_owned());
        assert_eq!(check(directory.path(), None, false), Ok(()));
        let why = check(directory.path(), nfs(), false).unwrap_err();
        assert!(why.contains("(NFS)") && why.contains("--allow-network-disk"), "{why}");
        assert_eq!(check(directory.path(), nfs(), true), Ok(()));
        fs::write(directory.path().join(FILE), "").unwrap();
        assert_eq!(check(directory.path(), nfs(), false), Ok(()), "a cluster that ran there starts again");
        assert_eq!(refuse_network(&directory.path().join("not/there"), false), Ok(()));
    }

    #[test]
    fn the_type_of_a_mounted_file_system_is_found_by_its_device() {
        let mountinfo = "36 35 98:0 / / rw,noatime master:1 - ext4 /dev/root rw\n\
                         40 36 0:51 / /mnt rw shared:7 master:2 - fuse.sshfs host:/srv - rw\n";
        assert_eq!(kind_of(mountinfo, rustix::fs::makedev(0, 51)).as_deref(), Some("fuse.sshfs"));
        assert_eq!(kind_of(mountinfo, rustix::fs::makedev(98, 0)).as_deref(), Some("ext4"));
        assert_eq!(kind_of(mountinfo, rustix::fs::makedev(1, 1)), None);
    }
}
