//! Reads a configuration file, and expands `~` in its paths to the home directory.

use crate::typed;
use paxos_runtime::options::{ConfigError, Options};
use std::path::{Path, PathBuf};

/// Reads the file like [`Options::read`], and expands `~` in its paths.
#[allow(dead_code, reason = "`paxos-etcd` shares this file, and has no such configuration")]
pub fn read(file: &Path) -> Result<Options, ConfigError> {
    Options::read(file).map(expand_home)
}

/// Reads the file like [`Options::read_for_joining_node`], and expands `~` in its paths.
pub fn read_options(file: &Path) -> Result<Options, ConfigError> {
    Options::read_for_joining_node(file).map(expand_home)
}

fn expand_home(mut config: Options) -> Options {
    for node in &mut config.nodes {
        node.data = typed::path(&node.data);
        let folder = node.data.iter().next().unwrap_or_default().to_string_lossy();
        if folder.trim_start().starts_with(['~', '$']) {
            tracing::warn!(
                "{folder} is not expanded, so the data directory {} is inside the working directory, not the home \
                 directory. Write the data directory's absolute path in the configuration file",
                node.data.display()
            );
        }
    }
    if let Some(tls) = &mut config.tls {
        let optional = [&mut tls.ca, &mut tls.client_ca, &mut tls.revoked].into_iter().flatten();
        optional
            .chain([&mut tls.certificate, &mut tls.key])
            .for_each(|file| *file = expand_home_in_path_template(file));
    }
    config
}

/// Expands `~` in a path that may contain the placeholder `{node}`, using [`typed::path`]. Only the
/// directory before the placeholder is expanded.
fn expand_home_in_path_template(file: &Path) -> PathBuf {
    let folder = file.ancestors().find(|it| !it.to_string_lossy().contains("{node}")).unwrap_or(file);
    match file.strip_prefix(folder) {
        Ok(rest) if folder != file => typed::path(folder).join(rest),
        _ => typed::path(file),
    }
}
