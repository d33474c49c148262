//! File system types, disk block allocation, and the page cache.

use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, StatxFlags};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

/// Whether a write to a file that was opened with `O_DSYNC` survives a power cut.
pub(crate) const DSYNC_IS_DURABLE: bool = true;

/// The `statfs` magic numbers and the names of network and cluster file systems.
const NETWORK_FILE_SYSTEMS: [(u32, &str); 17] = [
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
const FUSE_MAGIC: u32 = 0x6573_5546;
/// The FUSE file system types that keep their data in files or disks of this host. Any other FUSE
/// type may be a network file system.
const LOCAL_FUSE_FILE_SYSTEMS: [&str; 6] =
    ["fuseblk", "fuse.fuse-overlayfs", "fuse.mergerfs", "fuse.bindfs", "fuse.gocryptfs", "fuse.encfs"];
/// The `statfs` magic numbers of the copy-on-write file systems Btrfs and bcachefs.
const COPY_ON_WRITE_MAGICS: [u32; 2] = [0x9123_683E, 0xCA45_1A4E];

/// Returns the magic number of the file system that contains `path`.
fn file_system_magic(path: &Path) -> Option<u32> {
    // The type of `f_type` differs between platforms, but all magic numbers fit in 32 bits.
    rustix::fs::statfs(path).ok().map(|status| status.f_type as u32)
}

/// Whether `path` is on a copy-on-write file system.
pub(crate) fn is_on_copy_on_write_file_system(path: &Path) -> bool {
    file_system_magic(path).is_some_and(|magic| COPY_ON_WRITE_MAGICS.contains(&magic))
}

/// Returns the name of the network file system that contains `path`, or `None` if it is local.
pub(crate) fn network_file_system(path: &Path) -> Option<String> {
    let magic = file_system_magic(path)?;
    if magic == FUSE_MAGIC {
        let device = fs::metadata(path).ok()?.dev();
        let kind = file_system_type(&fs::read_to_string("/proc/self/mountinfo").ok()?, device);
        return kind.filter(|kind| !LOCAL_FUSE_FILE_SYSTEMS.contains(&kind.as_str()));
    }
    NETWORK_FILE_SYSTEMS.iter().find(|(known, _)| *known == magic).map(|(_, name)| (*name).to_owned())
}

/// Identifies the mount that contains `path`. Unlike the device number, it differs between two bind
/// mounts of one file system. Returns `None` if the system cannot tell, as before Linux 5.8.
pub(crate) fn mount_id(path: &Path) -> Option<u64> {
    let status = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
    StatxFlags::from_bits_retain(status.stx_mask).contains(StatxFlags::MNT_ID).then_some(status.stx_mnt_id)
}

/// Looks up in `mountinfo` the type of the file system with this `device` number.
fn file_system_type(mountinfo: &str, device: u64) -> Option<String> {
    let number = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let line = mountinfo.lines().find(|line| line.split(' ').nth(2) == Some(&number))?;
    line.split_once(" - ")?.1.split(' ').next().map(str::to_owned)
}

/// Allocates disk blocks for `bytes` bytes from the offset `at`, and extends the file if it is
/// shorter. Fails with `OPNOTSUPP` if the file system cannot do that.
pub(crate) fn allocate_disk_blocks(file: &File, at: u64, bytes: u64) -> rustix::io::Result<()> {
    rustix::fs::fallocate(file, FallocateFlags::empty(), at, bytes)
}

/// Creates the file `to` as an atomic copy that shares the disk blocks of `from`.
pub(crate) fn clone_file(from: &Path, to: &Path) -> io::Result<()> {
    Ok(rustix::fs::ioctl_ficlone(File::create_new(to)?, File::open(from)?)?)
}

/// Opens a file for aligned reads that bypass the page cache.
pub(crate) fn open_uncached(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECT).open(path)
}

/// Drops `bytes` bytes of `file`, from the offset `at`, from the page cache. Modified or mapped
/// pages stay cached. If `bytes` is 0, the range extends to the end of the file.
pub(crate) fn evict_from_page_cache(file: &File, at: u64, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, at, bytes.try_into().ok(), Advice::DontNeed)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_of_a_mounted_file_system_is_found_by_its_device() {
        let mountinfo = "36 35 98:0 / / rw,noatime master:1 - ext4 /dev/root rw\n\
                         40 36 0:51 / /mnt rw shared:7 master:2 - fuse.sshfs host:/srv - rw\n";
        assert_eq!(file_system_type(mountinfo, rustix::fs::makedev(0, 51)).as_deref(), Some("fuse.sshfs"));
        assert_eq!(file_system_type(mountinfo, rustix::fs::makedev(98, 0)).as_deref(), Some("ext4"));
        assert_eq!(file_system_type(mountinfo, rustix::fs::makedev(1, 1)), None);
    }
}
