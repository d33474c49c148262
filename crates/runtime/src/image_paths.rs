//! Resolves relative paths in the container image compatibly with release 0.3.0.
//!
//! The image's working directory is `/var/lib/etcd`, as in etcd's image. The image of 0.3.0 used
//! `/`, so manifests written for that release keep their data, volumes and certificates below `/`.

use crate::storage::{STORE_FILE, data_directory};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// The environment variable that holds the image's working directory. Only the image sets it.
const WORKDIR_VARIABLE: &str = "PAXOS_IMAGE_WORKDIR";

/// Returns the device and inode numbers of `path`, which identify a file even if it is mounted at
/// several places.
fn inode(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    path.as_ref().metadata().ok().map(|it| (it.dev(), it.ino()))
}

/// Returns the device and inode numbers of the database file in `directory`, if there is one.
fn store_inode(directory: &Path) -> Option<(u64, u64)> {
    inode(data_directory(directory).join(STORE_FILE))
}

/// Returns `path` resolved against `/`, if this process runs in the image's working directory,
/// `path` is relative, and its target is found below `/`.
pub(crate) fn legacy_path_below_root(path: &Path) -> Option<PathBuf> {
    if path.is_absolute() || inode(std::env::var_os(WORKDIR_VARIABLE)?)? != inode(".")? {
        return None;
    }
    let root = Path::new("/");
    // A volume mounted below `/` may still be empty, so it suffices that the first component
    // exists.
    let first_component = path.components().find(|it| *it != Component::CurDir);
    let has_first_component =
        matches!(first_component, Some(Component::Normal(first_component)) if root.join(first_component).exists());
    Some(root.join(path)).filter(|legacy| store_inode(legacy).is_some() || has_first_component && !path.exists())
}

/// Fails if the relative `path` holds different stores below `/` and below the working directory.
/// Logs a warning if the data directory is below `/`.
pub fn check_data_directory(path: &Path) -> Result<(), String> {
    let Some(legacy) = legacy_path_below_root(path) else { return Ok(()) };
    if store_inode(path).is_some_and(|store| Some(store) != store_inode(&legacy)) {
        return Err(format!(
            "both {} and {} hold a store. `paxos-kv backup --data DIR -` prints the keys in each. Select the right one \
            with an absolute --data-dir",
            legacy.display(),
            std::path::absolute(path).as_deref().unwrap_or(path).display()
        ));
    }
    tracing::warn!(
        path = %legacy.display(),
        "the data directory is below /, as in the image of 0.3.0. Unless a volume is mounted there, it is lost with \
         the container"
    );
    Ok(())
}
