//! Records in a data directory which options its node was started with. `node recover` and `node
//! replace` may be given only that directory, and must not lose the node's TLS settings.

use paxos_runtime::options::{Listen, Options, ServingOptions};
use paxos_runtime::util::private_files::NewFile;
use paxos_runtime::util::text_file;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

const LAST_START_OPTIONS_FILE: &str = "started_with.json";
const CONFIG_FLAG_HINT: &str = "Specify the node's configuration file with --config FILE";

/// The options with which a node was last started.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct LastStartOptions {
    /// The file with the options, as an absolute path.
    pub(crate) config: Option<PathBuf>,
    listen_rpc: Option<String>,
    listen_http: Option<String>,
    #[serde(default)]
    pub(crate) client_cert_auth: bool,
    /// Whether the node had `--insecure`. Releases up to 0.6 did not record that.
    pub(crate) insecure: Option<bool>,
    /// Whether the node refused clients without credentials because other hosts could reach it.
    #[serde(default)]
    closed: bool,
}

/// Whether the node of the directory `data` refused strangers even without users when it last ran.
/// A record that cannot be read may have said so.
pub fn was_guarded(data: &Path) -> bool {
    LastStartOptions::read(data, None).map_or(true, |started| started.closed || started.client_cert_auth)
}

/// Returns `path` as an absolute path, or unchanged if that fails.
pub(crate) fn absolute_or_unchanged(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.into())
}

impl LastStartOptions {
    /// Returns the options of a node that starts now.
    pub(crate) fn of_start(
        config: Option<&Path>,
        listen: Listen,
        serving: &ServingOptions,
        closed: bool,
    ) -> LastStartOptions {
        let client_cert_auth = serving.tls.requires_client_certificate;
        let config = config.map(absolute_or_unchanged);
        LastStartOptions { config, client_cert_auth, insecure: Some(serving.is_insecure), closed, ..Default::default() }
            .listening_at(listen)
    }

    /// Returns these options with other listen addresses.
    pub(crate) fn listening_at(self, listen: Listen) -> LastStartOptions {
        LastStartOptions { listen_rpc: listen.rpc, listen_http: listen.http, ..self }
    }

    /// Reads the recorded options from the data directory `data`. If `config` is given, it replaces
    /// the recorded path of the configuration file.
    pub(crate) fn read(data: &Path, config: Option<&Path>) -> Result<LastStartOptions, String> {
        let path = data.join(LAST_START_OPTIONS_FILE);
        let recorded: Result<LastStartOptions, String> = match text_file::read_bytes(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(LastStartOptions::default()),
            Err(error) => Err(error.to_string()),
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
        };
        match config {
            Some(config) => {
                Ok(LastStartOptions { config: Some(absolute_or_unchanged(config)), ..recorded.unwrap_or_default() })
            }
            None => recorded.map_err(|why| format!("{}: {why}. {CONFIG_FLAG_HINT}", path.display())),
        }
    }

    /// Records these options in `data`. A failure, as on a full disk, is only logged, since the
    /// node can run without the record.
    pub(crate) fn save_if_changed(&self, data: &Path) {
        if LastStartOptions::read(data, None).is_ok_and(|recorded| recorded == *self) {
            return;
        }
        let write = || -> io::Result<()> {
            let mut file = NewFile::in_data_directory(&data.join(LAST_START_OPTIONS_FILE))?;
            file.write_all(&serde_json::to_vec(self)?)?;
            file.finish(true)
        };
        if let Err(error) = write() {
            tracing::warn!(%error, "cannot write {LAST_START_OPTIONS_FILE}: `node recover` and `node replace` will need --config for this node");
        }
    }

    /// Reads the configuration file with which the node was last started. Returns the default
    /// options if no file is recorded.
    pub(crate) fn read_config_file(&self) -> Result<Options, String> {
        let options = self.config.as_deref().map_or_else(|| Ok(Options::default()), super::config_file::read_options);
        options.map_err(|error| format!("{error}. {CONFIG_FLAG_HINT}"))
    }

    pub(crate) fn listen_addresses(&self) -> Listen {
        Listen { rpc: self.listen_rpc.clone(), http: self.listen_http.clone() }
    }
}
