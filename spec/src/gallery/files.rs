//! Writes the gallery as pages that need no server.

use super::{Gallery, Layout};
use crate::explorer::{page_with, source::Source};
use std::fs;
use std::path::{Path, PathBuf};

impl Gallery<'_> {
    /// Writes `index.html` and a page for each story to `directory`, which is created if need be.
    /// Other files there are left alone. Returns the path of the index. The error is one line.
    pub(crate) fn write(&self, directory: &Path) -> Result<PathBuf, String> {
        if self.stories.is_empty() {
            return Err("only stories can be written, and they are about the key-value store; without --write, \
                        `explore` serves the scopes of this machine"
                .into());
        }
        let failed =
            |path: &Path, error| format!("cannot write {}: {error}; give --write another directory", path.display());
        fs::create_dir_all(directory).map_err(|error| failed(directory, error))?;
        let write = |name: &str, page: String| {
            let path = directory.join(name);
            fs::write(&path, page).map_err(|error| failed(&path, error)).map(|()| path)
        };
        for (index, (story, _)) in self.stories.iter().enumerate() {
            let walk = self.story(index)?;
            let data = self.with_next(index, walk.along(&walk.steps()), Layout::Files);
            write(&Layout::Files.story(story.name), page_with(&data))?;
        }
        write("index.html", self.index(Layout::Files))
    }
}
