//! Relative paths in the container image.
//!
//! The image works in `/var/lib/etcd`, as etcd's does. That of 0.3.0 worked in `/`, so manifests
//! that were written for it have their data, volumes and certificates below `/`.

use crate::storage::{STORE_FILE, data_directory};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// Only the image sets this variable, to its working directory.
const VARIABLE: &str = "PAXOS_IMAGE_WORKDIR";

/// Identifies the file at `path`, which may be mounted at several places.
fn inode(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    path.as_ref().metadata().ok().map(|it| (it.dev(), it.ino()))
}

fn store_in(directory: &Path) -> Option<(u64, u64)> {
    inode(data_directory(directory).join(STORE_FILE))
}

/// `path` below `/`, if it is relative, and what it names is there rather than in the volume.
pub(crate) fn below_root(path: &Path) -> Option<PathBuf> {
    if path.is_absolute() || inode(std::env::var_os(VARIABLE)?)? != inode(".")? {
        return None;
    }
    let root = Path::new("/");
    // A volume that is mounted there may be empty so far.
    let top = path.components().find(|it| *it != Component::CurDir);
    let has_top = matches!(top, Some(Component::Normal(top)) if root.join(top).exists());
    Some(root.join(path)).filter(|legacy| store_in(legacy).is_some() || has_top && !path.exists())
}

/// Refuses a data directory that has a store at both places. Warns of one below `/`.
pub fn check_data_directory(path: &Path) -> Result<(), String> {
    let Some(legacy) = below_root(path) else { return Ok(()) };
    if store_in(path).is_some_and(|store| Some(store) != store_in(&legacy)) {
        return Err(format!(
            "both {} and {} hold a store. `paxos-kv backup --data DIR -` prints the keys in each: name the right one \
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
