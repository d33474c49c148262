//! Defines the [`Ticket`]: the information that a node needs to join an existing cluster, or to
//! restart after it has joined.

use crate::StartError;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use paxos_runtime::util::private_files::NewFile;
use paxos_runtime::util::text_file;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::str::FromStr;

/// The name of the ticket's file in the node's data directory.
const TICKET_FILE: &str = "ticket";
/// The prefix of a ticket's text, which identifies the format version.
const TICKET_PREFIX: &str = "ticket1-";

/// Identifies a new member. Pass it to [`Node::join`](crate::Node::join), for example as text: it
/// is a single word, and it is not a secret. A ticket may be used for only one data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub(crate) cluster: String,
    pub(crate) machine: String,
    pub(crate) cluster_id: u64,
    pub(crate) number: u64,
    pub(crate) address: String,
    /// The host name that each member's TLS certificate must contain, by node number. The new node
    /// uses these names until it has received the log, which lists the members.
    pub(crate) hosts: BTreeMap<u64, String>,
}

impl Ticket {
    /// Returns the number of the new member.
    pub fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn read(directory: &Path) -> Result<Option<Ticket>, String> {
        let path = directory.join(TICKET_FILE);
        let read = match text_file::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => Err(error.to_string()),
            Ok(text) => text.parse().map_err(|error: StartError| error.to_string()),
        };
        read.map(Some).map_err(|why| format!("{}: {why}", path.display()))
    }

    pub(crate) fn save(&self, directory: &Path) -> Result<(), String> {
        // Skip the write if nothing changed, so that a node can restart on a full disk.
        if Ticket::read(directory).is_ok_and(|saved| saved.as_ref() == Some(self)) {
            return Ok(());
        }
        replace_file_with_line(&directory.join(TICKET_FILE), self).map_err(|error| error.to_string())
    }
}

/// Replaces a file in a data directory with one line of text, atomically and durably.
pub(crate) fn replace_file_with_line(path: &Path, line: impl fmt::Display) -> io::Result<()> {
    let written =
        NewFile::in_data_directory(path).and_then(|mut file| writeln!(file, "{line}").and_then(|()| file.finish(true)));
    written.map_err(|error| io::Error::new(error.kind(), format!("{} cannot be written: {error}", path.display())))
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ticket { cluster, machine, cluster_id, number, address, hosts } = self;
        let mut bytes =
            postcard::to_vec(&(cluster, machine, cluster_id, number, address, hosts)).map_err(|_| fmt::Error)?;
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        write!(f, "{TICKET_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for Ticket {
    type Err = StartError;

    fn from_str(text: &str) -> Result<Ticket, StartError> {
        let read = || {
            // Ignore whitespace, quotes and byte order marks, which terminals and editors may add.
            let word =
                text.replace(|character: char| character.is_whitespace() || "\u{feff}\"'".contains(character), "");
            let bytes = URL_SAFE_NO_PAD.decode(word.strip_prefix(TICKET_PREFIX)?).ok()?;
            let (bytes, _) = bytes
                .split_last_chunk()
                .filter(|(bytes, checksum)| crc32fast::hash(bytes).to_le_bytes() == **checksum)?;
            let (cluster, machine, cluster_id, number, address, hosts) = postcard::from_bytes(bytes).ok()?;
            Some(Ticket { cluster, machine, cluster_id, number, address, hosts })
        };
        read().ok_or_else(|| {
            StartError::Config(format!(
                "the ticket for joining the cluster is incomplete or altered. A valid ticket is one word \
                 that begins with `{TICKET_PREFIX}`"
            ))
        })
    }
}

impl Serialize for Ticket {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Ticket {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Ticket, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}
