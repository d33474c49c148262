//! Builds the scope that a command is about: one with a name, or one with bounds of the user's own.
//! The same lines choose it in a file, on the command line and in the Explorer's form.

use super::bounds::{self, Setting};
use super::catalogue::Catalogue;
use super::{Bounds, Events, check};
use crate::explorer::source::Source;
use crate::path_file::{PathFile, Step, script_text};
use crate::scopes::Scope;
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, Parser};

const DEFAULT_BOUNDS: &str =
    "All bounds have their defaults, so heartbeats are never delivered; `run --help` lists the bounds.";
const ONE_SLOT: &str = "Leaders compete for one slot, as with --slots 1 --clients 0 --values 2 --lose heartbeats. Give any of these \
     for more.";
const HEARTBEATS_DELIVERED: &str =
    "With these bounds, heartbeats are delivered. That adds many states; --lose heartbeats avoids it.";

/// The options that choose a scope.
#[derive(Clone, Debug, Parser)]
#[command(about = None, long_about = None)]
pub(crate) struct ScopeOptions {
    /// A scope of `check --list`, in place of bounds
    #[arg(long, value_name = "NAME")]
    pub(crate) scope: Option<String>,
    #[command(flatten)]
    pub(crate) bounds: Bounds,
    #[command(flatten)]
    pub(crate) events: Events,
}

/// The options of [`ScopeOptions`] that a command line gives.
pub(super) fn given(matches: &ArgMatches) -> Vec<Setting> {
    let setting = |option: &clap::Arg| {
        let id = option.get_id().as_str();
        (matches.value_source(id) == Some(ValueSource::CommandLine)).then_some(())?;
        let values = Vec::from_iter(matches.get_raw(id)?.map(|value| value.to_string_lossy()));
        Some((option.get_long()?.to_owned(), values.join(",")))
    };
    ScopeOptions::command().get_arguments().filter_map(setting).collect()
}

/// One scope, with the lines that choose it.
pub(crate) struct Subject<'a> {
    /// The catalogue of the program.
    pub(super) all: &'a dyn Catalogue,
    /// The catalogue of this scope alone, unless it is one of `all`.
    built: Option<Box<dyn Catalogue>>,
    pub(super) name: String,
    /// The options, with the bounds that follow from those that were given.
    pub(super) options: ScopeOptions,
    /// A sentence on those bounds.
    pub(super) note: Option<&'static str>,
    /// The beginning of a path file for this scope.
    pub(crate) header: String,
}

impl<'a> Subject<'a> {
    /// The scope that the lines of `text` describe.
    pub(crate) fn of_text(all: &'a dyn Catalogue, text: &str) -> Result<Self, String> {
        Subject::of_file(all, &PathFile::parse(text)?)
    }

    /// The scope in which the steps of `file` are taken.
    pub(super) fn of_file(all: &'a dyn Catalogue, file: &PathFile) -> Result<Self, String> {
        Subject::new(all, &bounds::settings(&file.header)?, &file.script)
    }

    /// The scope with these `settings`, whose search begins after `script`.
    pub(super) fn new(all: &'a dyn Catalogue, settings: &[Setting], script: &[Step]) -> Result<Self, String> {
        let mut options = bounds::options(settings)?;
        let mut note = None;
        let built = match &options.scope {
            Some(name) if settings.len() > 1 => {
                return Err(format!("scope `{name}` has its own bounds: give either a scope or bounds"));
            }
            Some(name) => {
                if !all.has(name) {
                    check::find(&all.scopes(), name)?;
                }
                let is_listed = all.scopes().iter().any(|scope| scope.name == *name);
                let built = all.with_script(name, script);
                if script.is_empty() { built.ok().filter(|_| !is_listed) } else { Some(built?) }
            }
            None => {
                note = complete(&mut options.bounds, &options.events);
                let own = all.own_with(&options.bounds, &options.events)?;
                Some(if script.is_empty() { own } else { own.with_script(crate::report::OWN, script)? })
            }
        };
        let name = built.as_ref().and_then(|built| Some(built.scopes().pop()?.name)).or(options.scope.clone());
        let lines = String::from_iter(settings.iter().map(|(name, value)| format!("{name} = {value}\n")));
        let header = lines + &script_text(script);
        Ok(Subject { all, built, name: name.unwrap_or_default(), options, note, header })
    }

    /// The catalogue in which the scope has its [`Self::name`].
    pub(super) fn catalogue(&self) -> &dyn Catalogue {
        self.built.as_deref().unwrap_or(self.all)
    }

    pub(crate) fn source(&self) -> Result<Box<dyn Source>, String> {
        let built = self.catalogue().begin(&self.name).and_then(|()| self.catalogue().source(&self.name));
        built.map_err(|why| format!("`{}` cannot be explored: {why}", self.name))
    }
}

/// Fills in the bounds without which a first try would take too long, and says so in a sentence.
fn complete(bounds: &mut Bounds, events: &Events) -> Option<&'static str> {
    if *events != Events::default() {
        return None;
    }
    // The description of a scope shows every bound that differs from its default.
    let describe = |bounds: &Bounds| Scope::own(bounds).map(|scope| scope.bounds());
    let is_about_voters = bounds.replicas > Some(3) || bounds.quorums.is_some();
    let has_load = [bounds.slots, bounds.clients, bounds.values].iter().any(Option::is_some);
    if bounds.lose.is_none() && is_about_voters && !has_load {
        *bounds = Bounds {
            slots: Some(1),
            clients: Some(0),
            values: Some(2),
            lose: Some("heartbeats".into()),
            ..bounds.clone()
        };
        Some(ONE_SLOT)
    } else if bounds.lose.is_none() && describe(bounds) == describe(&Bounds::default()) {
        bounds.lose = Some("heartbeats".into());
        Some(DEFAULT_BOUNDS)
    } else {
        bounds.lose.as_deref().is_none_or(|lose| lose == "none").then_some(HEARTBEATS_DELIVERED)
    }
}
