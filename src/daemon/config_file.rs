//! Reads a configuration file, with the home directory in place of `~` in its paths.

use crate::typed;
use paxos_runtime::options::{ConfigError, Options};
use std::path::{Path, PathBuf};

/// Like [`Options::read`].
#[allow(dead_code, reason = "`paxos-etcd` shares this file, and has no such configuration")]
pub fn read(file: &Path) -> Result<Options, ConfigError> {
    Options::read(file).map(with_home)
}

/// Like [`Options::read_options`].
pub fn read_options(file: &Path) -> Result<Options, ConfigError> {
    Options::read_options(file).map(with_home)
}

fn with_home(mut config: Options) -> Options {
    for node in &mut config.nodes {
        node.data = typed::path(&node.data);
        let folder = node.data.iter().next().unwrap_or_default().to_string_lossy();
        if folder.trim_start().starts_with(['~', '$']) {
            tracing::warn!(
                "the data directory {} is in a folder named {folder} in the working directory, not in the home \
                 directory. Write its absolute path in the configuration file",
                node.data.display()
            );
        }
    }
    if let Some(tls) = &mut config.tls {
        let optional = [&mut tls.ca, &mut tls.client_ca, &mut tls.revoked].into_iter().flatten();
        optional.chain([&mut tls.certificate, &mut tls.key]).for_each(|file| *file = of_any_node(file));
    }
    config
}

/// [`typed::path`] for a path that may have `{node}`. The folder before that decides.
fn of_any_node(file: &Path) -> PathBuf {
    let folder = file.ancestors().find(|it| !it.to_string_lossy().contains("{node}")).unwrap_or(file);
    match file.strip_prefix(folder) {
        Ok(rest) if folder != file => typed::path(folder).join(rest),
        _ => typed::path(file),
    }
}
