//! The gallery: stories for a reader who is new to Paxos, and an index of all scopes.
//!
//! A story's file has only the inputs of its steps. The replica takes them when the story is
//! opened, so a story shows what the replica does today, or fails its test.
//!
//! - `stories.rs` has the texts and the scopes.
//! - `narrator.rs` says why a step matters, on a story's path and off it.
//! - `lost_chunk.rs` puts a fixed bug back, for the story about it.
//! - `story_walk.rs` adds a story to the data of the Explorer's page.
//! - `server.rs` answers the browser, and `files.rs` writes pages that need no server.

mod files;
mod lost_chunk;
pub(crate) mod narrator;
mod server;
mod stories;
mod story_walk;

pub use server::Site;
pub(crate) use stories::story_scopes;

use crate::cli::Catalogue;
use crate::explorer::stateright_page::StaterightServer;
use crate::explorer::{embed, source::Source};
use crate::report::method::{Method, describe_default_run, method_in};
use crate::rules::scopes::standalone;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use stories::{STORIES, Story};
use story_walk::StoryWalk;

/// The index page.
const INDEX: &str = include_str!("../explorer/page/gallery.html");
/// How many scopes stay in memory. A scope remembers each step that was tried in it.
const OPEN_MAX: usize = 4;

/// The scopes that the index shows until the reader types into its filter. Each is small, and shows
/// another part of the protocol.
const FEATURED: [&str; 12] = [
    "actor-model",
    "one-slot-three-owners",
    "two-slots-two-ballots",
    "hole",
    "reads-by-turns",
    "twice-in-the-log",
    "pre-vote",
    "snapshot-resent",
    "members-replaced",
    "disk-copied",
    "transactions",
    "leases-renewed",
];

/// The stories and the scopes of a catalogue. Each is built when it is first asked for.
pub(crate) struct Gallery<'a> {
    catalogue: &'a dyn Catalogue,
    stories: Vec<(&'static Story, OnceLock<Result<StoryWalk, String>>)>,
    /// A cache of the most recently requested scopes, with the latest at the back.
    open: Mutex<VecDeque<(String, Arc<dyn Source>)>>,
    /// The scopes that stateright's UI has shown. Its server cannot be stopped, so they stay.
    shown: Mutex<BTreeMap<String, StaterightScope>>,
}

type StaterightScope = (Arc<dyn Source>, StaterightServer);

/// How the pages link to each other: as URLs of a server, or as files in one directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    Served,
    Files,
}

impl Layout {
    /// The address of a story, from the index.
    fn story(self, name: &str) -> String {
        match self {
            Layout::Served => format!("story/{name}/walk"),
            Layout::Files => format!("{name}.html"),
        }
    }

    /// Converts an address relative to the index into one relative to the page of a story or a
    /// scope. `None` stands for the index itself.
    fn beside(self, address: Option<&str>) -> String {
        match self {
            Layout::Served => format!("../../{}", address.unwrap_or_default()),
            Layout::Files => address.unwrap_or("index.html").into(),
        }
    }
}

/// A scope as the gallery's index lists it.
struct ListedScope {
    name: String,
    description: String,
}

impl<'a> Gallery<'a> {
    /// The gallery of `catalogue`. The stories are about the key-value store, so the catalogue of
    /// another machine gets only the index of its scopes.
    pub(crate) fn of(catalogue: &'a dyn Catalogue) -> Self {
        let stories = if catalogue.is_recorded() { STORIES } else { &[] };
        let stories = stories.iter().map(|story| (story, OnceLock::new())).collect();
        Gallery { catalogue, stories, open: Mutex::default(), shown: Mutex::default() }
    }

    /// Returns the numbers of stories and scopes, as text. The models of the Go original are not
    /// counted, because they are no part of the check.
    pub(crate) fn contents(&self) -> String {
        let scopes = format!("{} scopes", self.catalogue.scopes().len());
        if self.stories.is_empty() { scopes } else { format!("{} stories and {scopes}", self.stories.len()) }
    }

    /// The name and the description of each scope.
    fn scopes(&self) -> Vec<ListedScope> {
        let exhibits = self
            .catalogue
            .exhibits()
            .into_iter()
            .map(|exhibit| ListedScope { name: exhibit.scope, description: exhibit.claim });
        self.catalogue
            .scopes()
            .into_iter()
            .map(|scope| ListedScope { name: scope.name, description: scope.description })
            .chain(exhibits)
            .collect()
    }

    /// The story with this index. The error is one line.
    fn story(&self, index: usize) -> Result<&StoryWalk, String> {
        let (story, cached) = &self.stories[index];
        let found = cached.get_or_init(|| StoryWalk::find(story)).as_ref();
        found.map_err(|why| format!("the story `{}` does not happen in this model: {why}", story.name))
    }

    /// Adds links to the next story and to the index to the `data` of story `index`.
    fn with_next(&self, index: usize, mut data: Value, layout: Layout) -> Value {
        let next = self.stories.get(index + 1).map(|(next, _)| next);
        let link = |next: &&Story| json!({"title": next.title, "href": layout.beside(Some(&layout.story(next.name)))});
        data["story"]["next"] = json!(next.map(link));
        with_gallery_link(data, layout)
    }

    /// The scope `name`, which must be among [`Self::scopes`]. The error is one line.
    fn scope(&self, name: &str) -> Result<Arc<dyn Source>, String> {
        self.cached(name, &|| {
            let built = self.catalogue.begin(name).and_then(|()| self.catalogue.source(name));
            built.map_err(|why| format!("`{name}` cannot be explored: {why}"))
        })
    }

    /// The source that is kept under `name`, or else the one that `build` makes.
    fn cached(
        &self,
        name: &str,
        build: &dyn Fn() -> Result<Box<dyn Source>, String>,
    ) -> Result<Arc<dyn Source>, String> {
        if let Some((source, _)) = self.shown.lock().get(name) {
            return Ok(Arc::clone(source));
        }
        let open = || self.open.lock();
        let known = open().iter().find(|(other, _)| other == name).map(|(_, source)| Arc::clone(source));
        let source = known.map_or_else(|| build().map(Arc::from), Ok)?;
        let mut open = open();
        open.retain(|(other, _)| other != name);
        open.push_back((name.into(), Arc::clone(&source)));
        if open.len() > OPEN_MAX {
            open.pop_front();
        }
        Ok(source)
    }

    /// Stateright's server for the scope `name`, which is started at the first request.
    fn stateright(&self, name: &str, source: Arc<dyn Source>) -> Result<StaterightServer, String> {
        let mut shown = self.shown.lock();
        if !shown.contains_key(name) {
            let server = StaterightServer::start(source.ui().ok_or("this scope has no stateright model")?)?;
            shown.insert(name.into(), (source, server));
        }
        Ok(shown[name].1)
    }

    pub(crate) fn first_scope(&self) -> Option<String> {
        self.scopes().into_iter().next().map(|scope| scope.name)
    }

    /// Returns the index page. Scopes need a server, so the index that is written as a file lists
    /// none.
    fn index(&self, layout: Layout) -> String {
        let stories = self.stories.iter().map(|(story, cached)| {
            let Story { name, title, summary, .. } = story;
            // The index does not wait for a story's search, which gives its length.
            let steps = cached.get().and_then(|cached| cached.as_ref().ok()).map(StoryWalk::length);
            json!({"name": name, "title": title, "summary": summary, "steps": steps, "href": layout.story(name)})
        });
        let scopes =
            self.scopes().into_iter().filter(|_| layout == Layout::Served).map(|ListedScope { name, description }| {
                let is_search = method_in(self.catalogue, &name) != Method::Seeded;
                let ui = is_search.then(|| scope_path(&name));
                let href = has_walk(&name).then(|| scope_path(&name) + "walk").or(ui.clone());
                // Another machine has only a few scopes.
                let featured = !self.catalogue.is_recorded() || FEATURED.contains(&name.as_str());
                json!({"name": name, "description": description, "href": href, "stateright": ui, "featured": featured})
            });
        let stories = Value::from_iter(stories);
        let scopes = Value::from_iter(scopes);
        let counts = describe_default_run(self.catalogue);
        embed(
            INDEX,
            &json!({"stories": stories, "scopes": scopes, "counts": counts, "static": layout == Layout::Files}),
        )
    }
}

/// The address of stateright's page for a scope, from the index.
pub(crate) fn scope_path(name: &str) -> String {
    format!("scope/{}/", server::encode(name))
}

/// Returns whether our page can show the scope, in addition to stateright's page. Our page needs
/// hosts with logs.
pub(crate) fn has_walk(name: &str) -> bool {
    standalone::find(name).is_none() && name != "machine-laws"
}

/// Adds a link to the gallery's index, and the form for other bounds, to a page's `data`.
fn with_gallery_link(mut data: Value, layout: Layout) -> Value {
    data["about"]["gallery"] = layout.beside(None).into();
    if layout == Layout::Served {
        data["about"]["own"] = server::form(&layout.beside(None));
    }
    data
}

#[cfg(test)]
mod tests;
