//! Resolves relative paths in the container image, so that deployments written for release 0.3.0
//! still find their files.
//!
//! The image's working directory is `/var/lib/etcd`, as in etcd's image. The image of 0.3.0 used
//! `/`, so manifests written for that release keep their data, volumes and certificates below `/`.

use crate::storage::{STORE_FILE, resolve_data_directory};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// The environment variable that holds the working directory of the container image. It is set only
/// inside that image.
const WORKDIR_VARIABLE: &str = "PAXOS_IMAGE_WORKDIR";

/// Identifies a file, even if the file is mounted at several places.
#[derive(Clone, Copy, PartialEq, Eq)]
struct DeviceAndInode {
    device: u64,
    inode: u64,
}

/// Returns the device and inode numbers of the file at `path`, if the file exists.
fn file_id(path: impl AsRef<Path>) -> Option<DeviceAndInode> {
    path.as_ref().metadata().ok().map(|metadata| DeviceAndInode { device: metadata.dev(), inode: metadata.ino() })
}

/// Returns the device and inode numbers of the database file in `directory`, if there is one.
fn database_file_id(directory: &Path) -> Option<DeviceAndInode> {
    file_id(resolve_data_directory(directory).join(STORE_FILE))
}

/// Resolves `path` against `/`, which was the working directory of the container image of release
/// 0.3.0. Returns `None` unless `path` is relative, this process runs in the image's working
/// directory, and the location appears to be in use.
pub(crate) fn legacy_path_below_root(path: &Path) -> Option<PathBuf> {
    if path.is_absolute() || file_id(std::env::var_os(WORKDIR_VARIABLE)?)? != file_id(".")? {
        return None;
    }
    let root = Path::new("/");
    // A volume mounted below `/` may still be empty. So the location also counts as in use if only
    // the first component of `path` exists below `/`.
    let first_component = path.components().find(|it| *it != Component::CurDir);
    let has_first_component =
        matches!(first_component, Some(Component::Normal(first_component)) if root.join(first_component).exists());
    Some(root.join(path)).filter(|legacy| database_file_id(legacy).is_some() || has_first_component && !path.exists())
}

/// Fails if the relative data directory `path` is ambiguous, because one database exists below `/`
/// and a different one below the working directory. Logs a warning if the directory below `/` is
/// used.
pub fn check_data_directory_is_unambiguous(path: &Path) -> Result<(), String> {
    let Some(legacy) = legacy_path_below_root(path) else { return Ok(()) };
    if database_file_id(path).is_some_and(|store| Some(store) != database_file_id(&legacy)) {
        return Err(format!(
            "both {} and {} hold a store. `paxos-kv backup --data DIR -` prints the keys in each. Select the right \
            directory with an absolute --data-dir",
            legacy.display(),
            std::path::absolute(path).as_deref().unwrap_or(path).display()
        ));
    }
    tracing::warn!(
        path = %legacy.display(),
        "the relative path of the data directory is resolved against /, as in the container image of release \
         0.3.0. Unless a volume is mounted at this path, the data is lost when the container is removed"
    );
    Ok(())
}
