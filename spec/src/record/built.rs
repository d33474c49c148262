//! The sources and the compiler that this checker was built from. A run is evidence only about
//! these sources, even if the working tree has changed since.

use super::{Digests, PACKAGES};
use paxos_digest::SourcesByCrate;
use std::{path::Path, sync::LazyLock};

/// The sources of the model, the engine and the rules, by their paths in the workspace.
pub(crate) static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/sources.rs"));
pub(super) const COMPILER: &str = env!("PAXOS_COMPILER");

fn sources() -> SourcesByCrate {
    let mut sources = SourcesByCrate::new();
    for (path, content) in FILES {
        let (directory, file) = path.split_once("/src/").expect("a snapshot has only sources");
        let package = PACKAGES.iter().find(|(_, known)| *known == directory);
        let name = package.map_or(directory, |(name, _)| name).to_owned();
        sources.entry(name).or_default().insert(format!("src/{file}"), content.to_vec());
    }
    sources
}

pub(crate) fn digests() -> Result<Digests, String> {
    static DIGESTS: LazyLock<Result<Digests, String>> = LazyLock::new(|| Digests::of(&sources()));
    DIGESTS.clone()
}

/// Like [`digests`], but fails unless this checker may write and verify the record at `root`.
pub(crate) fn digests_for(root: &Path, has_overflow_checks: bool) -> Result<Digests, String> {
    if !has_overflow_checks {
        return Err("this checker would miss an overflow: build it with `overflow-checks = true`".into());
    }
    let built = digests()?;
    let present = super::sources(root)?;
    // Compare the bytes first, because that is much faster than computing digests of the code.
    if present != sources() && Digests::of(&present)?.fingerprint != built.fingerprint {
        return Err("this checker was built from other sources: `cargo run --bin check` rebuilds it".into());
    }
    Ok(built)
}
