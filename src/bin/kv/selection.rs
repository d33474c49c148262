//! Selects the keys for `kv get` and `kv delete`: one key, or all keys with a prefix.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use paxos_client::answer::Failure;

#[derive(Args)]
pub(crate) struct KeySelectionArgs {
    /// The key.
    #[arg(value_parser = NonEmptyStringValueParser::new(), required_unless_present_any = ["prefix", "all"])]
    key: Option<String>,
    /// Selects all keys that begin with PREFIX. `KEY --prefix` does the same, as in etcdctl.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<Option<String>>,
    /// Allows the command to select every key. It is required if no key is given, and the prefix is
    /// absent or empty.
    #[arg(long)]
    all: bool,
}

pub(crate) enum SelectedKeys {
    Key(String),
    Prefix(String),
}

impl KeySelectionArgs {
    pub(crate) fn into_selected_keys(self) -> Result<SelectedKeys, Failure> {
        let wrong = |why: &str| Err(Failure::Usage(why.into()));
        let prefix = match (self.key, self.prefix) {
            (Some(_), None) if self.all => return wrong("--all cannot be used with a key"),
            (Some(key), None) => return Ok(SelectedKeys::Key(key)),
            (Some(_), Some(Some(_))) => return wrong("give either a key or a prefix, but not both"),
            (Some(prefix), Some(None)) | (None, Some(Some(prefix))) => prefix,
            (None, Some(None) | None) => String::new(),
        };
        // Require `--all` for an empty prefix, so that `--prefix "$UNSET"` in a script cannot
        // select every key by accident.
        if prefix.is_empty() && !self.all {
            return wrong("an empty prefix selects every key; add --all if you mean that");
        }
        Ok(SelectedKeys::Prefix(prefix))
    }
}
