//! Keeps the public names of the first release available for items that have been renamed.
//!
//! A program that uses the old names still compiles. An old name and its new name refer to the same
//! item, so a program may mix them.

/// The Go original, which is a crate of its own.
pub use paxos_original as original;

/// Functions of [`crate::report::files`].
pub(crate) mod files {
    use crate::report::{Counterexample, files::write_with_replay};
    use crate::scopes::exact_steps::Replay;
    use std::path::Path;

    /// [`write_with_replay`] for a counterexample in a scope of the catalogue.
    pub fn write_counterexample(root: &Path, example: &Counterexample) -> Result<Vec<String>, String> {
        write_with_replay(root, example, Replay::of(example))
    }
}

/// Modules of [`crate::report`].
pub(crate) mod report {
    /// Now [`crate::scopes::exact_steps`].
    #[deprecated(note = "now `scopes::exact_steps`")]
    pub mod replay {
        pub use crate::scopes::exact_steps::*;
    }
}
