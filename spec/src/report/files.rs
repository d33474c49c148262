//! The files that a run writes: each counterexample as text, JSON and SVG below `target/check/`,
//! and the report of `--json`.
//!
//! A file is first written under a temporary name and then renamed, so no reader sees half a file.
//! Before a long run, [`prepare`] and [`ensure_writable`] find out whether the files can be
//! written.

use super::{Counterexample, RunReport, ScopeReport, Verdict, story, svg};
use serde::Serialize;
use std::{
    fs,
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
};

/// The directory of counterexamples, below the working directory.
pub const DIRECTORY: &str = "target/check";

/// The path that stands for the standard output.
pub(crate) const OUTPUT: &str = "-";

/// Writes `text` to `path`. A regular file is replaced atomically. The path `-` means standard
/// output. An error is a one-line message that names the path.
pub fn write(path: &Path, text: &str) -> Result<(), String> {
    if path == Path::new(OUTPUT) {
        let mut output = io::stdout().lock();
        let written = output.write_all(text.as_bytes()).and_then(|()| output.flush());
        return written.map_err(|error| format!("cannot write to the standard output: {error}"));
    }
    let path = &target_of(path);
    let failed = |error| format!("cannot write {}: {error}", path.display());
    if is_special(path) {
        return fs::write(path, text).map_err(failed);
    }
    let temporary_path = temporary_path(path);
    fs::write(&temporary_path, text).and_then(|()| fs::rename(&temporary_path, path)).map_err(|error| {
        let _ = fs::remove_file(&temporary_path);
        failed(error)
    })
}

/// Checks in advance that [`write()`] can write `path`, by creating a temporary file in the same
/// directory. An error is a one-line message with advice for the user.
pub fn ensure_writable(path: &Path) -> Result<(), String> {
    if path == Path::new(OUTPUT) {
        return Ok(());
    }
    let advice = "give a file in a directory that exists and can be written";
    let path = &target_of(path);
    if path.is_dir() {
        return Err(format!("cannot write {}: it is a directory; {advice}", path.display()));
    }
    if is_special(path) {
        return Ok(());
    }
    let temporary_path = temporary_path(path);
    let tried = fs::write(&temporary_path, "").and_then(|()| fs::remove_file(&temporary_path));
    tried.map_err(|error| format!("cannot write {}: {error}; {advice}", path.display()))
}

/// Creates the directory of counterexamples below `root`, and checks that it can be written.
pub fn prepare(root: &Path) -> Result<(), String> {
    let directory = root.join(DIRECTORY);
    fs::create_dir_all(&directory).map_err(|error| format!("cannot make {}: {error}", directory.display()))?;
    ensure_writable(&directory.join("counterexample"))
}

/// The content of the JSON file.
#[derive(Serialize)]
struct CounterexampleJson<'a, R> {
    #[serde(flatten)]
    example: &'a Counterexample,
    #[serde(skip_serializing_if = "Option::is_none")]
    replay: Option<R>,
}

/// Writes a counterexample as text, JSON and SVG. Returns the paths in this order, relative to
/// `root`.
///
/// `replay` holds the exact steps that reproduce the counterexample on real nodes. If given, it is
/// included in the JSON.
pub fn write_with_replay(
    root: &Path,
    example: &Counterexample,
    replay: Option<impl Serialize>,
) -> Result<Vec<String>, String> {
    let json = serde_json::to_string_pretty(&CounterexampleJson { example, replay })
        .map_err(|error| format!("cannot encode a counterexample: {error}"))?;
    let forms = [
        ("txt", story::story(example)),
        ("json", one_step_a_line(&json)),
        ("svg", svg::sequence_diagram(&[], &example.steps)),
    ];
    let file = |extension: &str| name(&example.scope, &example.property, extension);
    forms
        .into_iter()
        .map(|(extension, text)| write(&root.join(file(extension)), &text).map(|()| file(extension)))
        .collect()
}

/// Joins the lines of each element of the outermost arrays in `pretty` JSON. So a step is one line,
/// which `grep` and `diff` show whole.
fn one_step_a_line(pretty: &str) -> String {
    let mut text = String::new();
    // The indentation of the line that opened the outermost array, while that is open.
    let mut array = None;
    for line in pretty.lines() {
        let content = line.trim_start();
        let indentation = line.len() - content.len();
        let is_inside_element = array
            .is_some_and(|array| indentation > array + 2 || indentation > array && content.starts_with(['}', ']']));
        if is_inside_element {
            text.pop();
        }
        text.extend([if is_inside_element { content } else { line }, "\n"]);
        match array {
            None if line.ends_with('[') => array = Some(indentation),
            Some(opened) if opened == indentation => array = None,
            _ => {}
        }
    }
    text
}

/// Writes the page with a counterexample. Returns its file, relative to `root`.
pub fn write_page(root: &Path, example: &Counterexample, page: &str) -> Result<String, String> {
    let name = name(&example.scope, &example.property, "html");
    write(&root.join(&name), page).map(|()| name)
}

/// Removes the page that an earlier run wrote for the same property and scope.
pub fn remove_page(root: &Path, example: &Counterexample) {
    let _ = fs::remove_file(root.join(name(&example.scope, &example.property, "html")));
}

/// Removes the counterexamples that earlier runs wrote for properties which `scope` no longer
/// violates.
pub fn remove_stale(root: &Path, scope: &ScopeReport) {
    for property in scope.properties.iter().filter(|property| property.verdict != Verdict::Violated) {
        for extension in ["txt", "json", "svg", "html", "path"] {
            let _ = fs::remove_file(root.join(name(&scope.name, &property.name, extension)));
        }
    }
}

/// Removes every counterexample that earlier runs wrote for `scope`. A file that is already gone is
/// no error, since another run may be removing the same files.
pub fn remove(root: &Path, scope: &str) -> Result<(), String> {
    let failed = |error| format!("cannot read {DIRECTORY}: {error}");
    for entry in fs::read_dir(root.join(DIRECTORY)).map_err(failed)? {
        let found = entry.map_err(failed)?;
        if found.file_name().to_string_lossy().starts_with(&format!("{scope}-")) {
            remove_if_there(&found.path())?;
        }
    }
    Ok(())
}

pub(crate) fn remove_if_there(file: &Path) -> Result<(), String> {
    let failure = fs::remove_file(file).err().filter(|error| error.kind() != ErrorKind::NotFound);
    failure.map_or(Ok(()), |error| Err(format!("cannot remove {}: {error}", file.display())))
}

/// The report of a run as JSON.
pub fn json(run: &RunReport) -> Result<String, String> {
    serde_json::to_string_pretty(run)
        .map(|text| text + "\n")
        .map_err(|error| format!("cannot encode the report: {error}"))
}

/// The file of a counterexample, below the working directory.
pub(crate) fn name(scope: &str, property: &str, extension: &str) -> String {
    let plain = |name: &str| name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_', "-");
    format!("{DIRECTORY}/{}-{}.{extension}", plain(scope), plain(property))
}

/// The file to which a symbolic link leads, or `path` itself.
fn target_of(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| path.to_path_buf())
}

/// Whether `path` is something other than a plain file: a terminal, a pipe, `/dev/null`. Such a
/// path is written directly, because renaming a temporary file over it would replace the device.
fn is_special(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| !found.is_file())
}

/// A temporary name in the same directory, for this process alone.
fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(format!(".{}.tmp", std::process::id()));
    path.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use super::{ensure_writable, prepare, remove_stale, write, write_with_replay};
    use crate::report::{Verdict, samples};
    use std::{fs, path::Path};

    #[test]
    fn a_counterexample_is_written_in_three_forms_and_removed_once_stale() {
        let root = tempfile::tempdir().unwrap();
        prepare(root.path()).unwrap();
        let mut example = samples::counterexample();
        example.property = "value recovered".into();
        let files = write_with_replay(root.path(), &example, None::<()>).unwrap();
        assert_eq!(files, ["txt", "json", "svg"].map(|e| format!("target/check/one-slot-value-recovered.{e}")));
        assert_eq!(fs::read_dir(root.path().join("target/check")).unwrap().count(), 3, "no temporary file stays");
        let json = fs::read_to_string(root.path().join(&files[1])).unwrap();
        let steps = json.lines().filter_map(|line| serde_json::from_str(line.trim_end_matches(',')).ok());
        let steps: Vec<serde_json::Value> = steps.filter(serde_json::Value::is_object).collect();
        assert!(!example.steps.is_empty() && steps.ends_with(serde_json::json!(example.steps).as_array().unwrap()));
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap(), serde_json::json!(example));

        let mut scope = samples::report("one-slot");
        scope.properties[2].verdict = Verdict::Violated;
        remove_stale(root.path(), &scope);
        assert!(root.path().join(&files[0]).exists());
        scope.properties[2].verdict = Verdict::Witnessed;
        remove_stale(root.path(), &scope);
        assert_eq!(fs::read_dir(root.path().join("target/check")).unwrap().count(), 0);
    }

    #[test]
    fn a_file_that_cannot_be_written_is_reported_in_one_line() {
        let root = tempfile::tempdir().unwrap();
        for path in [root.path().to_path_buf(), root.path().join("absent/report.json")] {
            let error = ensure_writable(&path).unwrap_err();
            assert!(error.contains(&path.display().to_string()) && !error.contains('\n'), "{error}");
            assert!(write(&path, "").is_err());
        }
        let path = root.path().join("report.json");
        ensure_writable(&path).unwrap();
        assert!(!path.exists(), "asking leaves nothing behind");
        write(&path, "one").unwrap();
        write(&path, "two").unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), "two");
    }

    #[test]
    fn a_device_is_written_to_and_not_replaced() {
        let null = Path::new("/dev/null");
        ensure_writable(null).unwrap();
        write(null, "gone").unwrap();
        assert!(!fs::metadata(null).unwrap().is_file());
    }
}
