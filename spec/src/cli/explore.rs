//! The commands `check explore` and `check simulate`. The first serves the gallery, or the states
//! of a scope (a small, bounded cluster), to a browser. The second follows random runs of a scope.

use super::catalogue::{Catalogue, SimulateOptions};
use super::check::find;
use super::console::Console;
use super::runs::{with_progress, write};
use super::subject::Subject;
use super::{bounds, paths};
use crate::explorer::server::connect_while;
use crate::gallery::{Gallery, Site, has_walk, scope_path};
use crate::path_file::follow;
use crate::report::{ScopeReport, Verdict, files, is_violated, properties_with, table, violations};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

pub(super) fn gallery(catalogue: &dyn Catalogue, address: &str, console: &mut Console<'_>) -> Result<u8, String> {
    let (listener, address) = listen(address)?;
    let gallery = Gallery::of(catalogue);
    console.say(&format!("Explorer of {}, listening on http://{address}/ (Ctrl-C ends it)", gallery.contents()));
    if let Some(name) = gallery.first_scope() {
        console.say(&format!("Stateright's UI, for the scope `{name}`: http://{address}/{}", scope_path(&name)));
    }
    gallery.serve(listener).map_err(|error| format!("the Explorer on {address} failed: {error}"))?;
    Ok(0)
}

pub(super) fn write_gallery(
    catalogue: &dyn Catalogue,
    directory: &Path,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    let index = Gallery::of(catalogue).write(&console.directory.join(directory))?;
    console.say(&format!("The stories are written. Open {} in a browser.", index.display()));
    Ok(0)
}

/// Returns the address `usual`. If that address is in use, returns the same host with port 0, which
/// selects a free port.
pub(super) fn default_or_free_address(usual: &str, console: &mut Console<'_>) -> String {
    match (TcpListener::bind(usual), usual.rsplit_once(':')) {
        (Err(error), Some((host, _))) if error.kind() == ErrorKind::AddrInUse => {
            let _ = writeln!(console.err, "check: {usual} is in use, so the Explorer takes a free port");
            format!("{host}:0")
        }
        _ => usual.into(),
    }
}

/// Serves the scope that `name` names: by itself, or as a file with a path.
pub(super) fn explore_named(
    catalogue: &dyn Catalogue,
    name: &str,
    address: &str,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    if !paths::is_file(name) {
        return explore(&Subject::new(catalogue, &[("scope".into(), name.into())], &[])?, "", address, console);
    }
    let file = bounds::read(&console.directory.join(name))?;
    let subject = Subject::of_file(catalogue, &file).map_err(|why| format!("{name}: {why}"))?;
    let followed = follow(&*subject.source()?, &file.steps);
    for note in followed.notes.iter().chain(&followed.stuck) {
        let _ = writeln!(console.err, "{name}: {note}");
    }
    explore(&subject, &followed.links(), address, console)
}

/// Serves `subject`, and prints the address of the state after `steps`.
pub(super) fn explore(
    subject: &Subject<'_>,
    steps: &str,
    address: &str,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    let catalogue = subject.catalogue();
    let name = &subject.name;
    // `Catalogue::explore` takes an address and binds it, so this listener is closed again.
    let (_, address) = listen(address)?;
    if let Err(broken) = catalogue.begin(name) {
        let _ =
            writeln!(console.err, "check: `{name}` cannot be explored: {broken}; `check {name}` prints the details");
        return Ok(1);
    }
    let page = match steps {
        "" => if has_walk(name) { "walk" } else { "" }.to_owned(),
        steps => format!("walk#/steps/0/{steps}"),
    };
    let site = Site { catalogue: subject.all, header: &subject.header };
    let line = format!(
        "Explorer of scope `{name}`, listening on http://{address}/{page} (Ctrl-C ends it)\nStateright's UI: http://{address}/"
    );
    let served = thread::scope(|threads| {
        let server = threads.spawn(|| catalogue.explore(name, address, &site));
        let listens = connect_while(address, || !server.is_finished()).is_ok();
        let end = || server.join().unwrap_or_else(|panic| resume_unwind(panic));
        if listens {
            console.say(&line);
            end()
        } else {
            end().map(|()| console.say(&line))
        }
    });
    served.map_err(|error| format!("the Explorer on {address} failed: {error}"))?;
    Ok(0)
}

/// Binds `address`, and returns the listener with its address. Port 0 means any free port. Fails
/// with a one-line message.
pub(super) fn listen(address: &str) -> Result<(TcpListener, SocketAddr), String> {
    let advice = "give another with --address HOST:PORT";
    let mut resolved = address.to_socket_addrs().map_err(|error| format!("--address {address}: {error}; {advice}"))?;
    let address = resolved.next().ok_or_else(|| format!("--address {address}: no such host; {advice}"))?;
    let listener = TcpListener::bind(address);
    let bound = listener.and_then(|listener| listener.local_addr().map(|address| (listener, address)));
    bound.map_err(|error| {
        let stop = if error.kind() == ErrorKind::AddrInUse { "stop the program that uses it, or " } else { "" };
        format!("cannot listen on {address}: {error}; {stop}{advice}")
    })
}

pub(super) fn simulate(
    catalogue: &dyn Catalogue,
    scope: &str,
    options: &SimulateOptions,
    console: &mut Console<'_>,
) -> Result<u8, String> {
    let scopes = catalogue.scopes();
    let name = &find(&scopes, scope)?.name;
    files::prepare(console.directory)?;
    let run = with_progress(console, name, 1, 1, |progress| catalogue.simulate(name, options, progress));
    let (report, mut violations) = write(catalogue, console, run)?;
    paths::save(catalogue, &mut violations, None, console.directory)?;
    if !violations.is_empty() {
        console.say(&violations::text(&violations));
    }
    console.say(&summary(&report));
    Ok(u8::from(is_violated(&report)))
}

/// Summarises random runs. It gives no count of distinct states, because random runs store no
/// states.
fn summary(scope: &ScopeReport) -> String {
    let named = |verdict| Vec::from_iter(properties_with(scope, verdict));
    let list = |names: Vec<&str>| if names.is_empty() { "nothing".to_string() } else { names.join(", ") };
    format!(
        "{}: {}, {} steps, at most {} in a run, {}\nviolated: {}\nseen: {}\nRandom runs can find a violation, but not rule one out.",
        scope.name,
        scope.why_incomplete.as_deref().unwrap_or("fully searched"),
        table::thousands(scope.generated_states),
        scope.depth,
        table::duration(scope.seconds),
        list(named(Verdict::Violated)),
        list(named(Verdict::Witnessed)),
    )
}
