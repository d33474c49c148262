//! Reads a file with bounds or with a path, and parses its lines `NAME = VALUE`.

use super::subject::ScopeOptions;
use crate::path_file::PathFile;
use clap::Parser;
use encoding_rs_io::DecodeReaderBytes;
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::Path;

/// The maximum size of a file, in bytes. A path of 2,000 steps takes a fifth of it.
const FILE_MAX: u64 = 1 << 20;

/// Reads `file`, and checks its lines `NAME = VALUE`. An error names the file.
pub(super) fn read(file: &Path) -> Result<PathFile, String> {
    read_unnamed(file).map_err(|why| format!("{}: {why}", file.display()))
}

#[allow(clippy::disallowed_types, reason = "a pipe has no length, so the read itself is bounded")]
fn read_unnamed(file: &Path) -> Result<PathFile, String> {
    let mut input = fs::File::open(file).map_err(|error| error.to_string())?.take(FILE_MAX + 1);
    let mut text = String::new();
    let read = DecodeReaderBytes::new(&mut input).read_to_string(&mut text);
    if input.limit() == 0 {
        return Err(format!("the file is too long: the limit is {FILE_MAX} bytes"));
    }
    if read.as_ref().is_err_and(|error| error.kind() == ErrorKind::InvalidData) || text.contains('\0') {
        return Err("the file is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8".into());
    }
    read.map_err(|error| error.to_string())?;
    let parsed = PathFile::parse(&text)?;
    // A file that was saved empty by mistake must not pass as the default scope.
    if parsed == PathFile::default() {
        return Err("it has no bounds: write one NAME = VALUE per line, as in `replicas = 3`".into());
    }
    settings(&parsed.header)?;
    Ok(parsed)
}

/// An option of [`ScopeOptions`], without its hyphens, and its value.
pub(super) type Setting = (String, String);

/// Splits and checks the `lines` of a file. A `#` begins a comment, and case does not matter.
pub(super) fn settings(lines: &[(usize, String)]) -> Result<Vec<Setting>, String> {
    let mut all: Vec<Setting> = Vec::new();
    for (number, line) in lines {
        let wrong = |why: String| format!("line {number}: {why}");
        let line = line.split('#').next().unwrap_or_default().to_ascii_lowercase();
        let (name, value) = line.split_once('=').unwrap_or_default();
        let setting =
            (name.trim().trim_start_matches('-').replace('_', "-"), value.trim().trim_matches('"').to_owned());
        // Parse the option by itself first, so that an error can name its line.
        options(std::slice::from_ref(&setting)).map_err(wrong)?;
        if all.iter().any(|(name, _)| *name == setting.0) {
            return Err(wrong(format!("`{}` is given twice", setting.0)));
        }
        all.push(setting);
    }
    Ok(all)
}

pub(super) fn options(settings: &[Setting]) -> Result<ScopeOptions, String> {
    let arguments = settings.iter().map(|(name, value)| format!("--{name}={value}"));
    ScopeOptions::try_parse_from(["check".into()].into_iter().chain(arguments))
        .map_err(|error| super::one_line(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use crate::cli::{Ballots, Bounds, Crashes, Events};
    use crate::path_file::PathFile;
    use crate::scopes::Scope;
    use std::fs;

    fn options(file: &PathFile) -> Result<(Bounds, Events), String> {
        super::options(&super::settings(&file.header)?).map(|options| (options.bounds, options.events))
    }

    fn parse(text: &str) -> Result<(Bounds, Events), String> {
        options(&PathFile::parse(text)?)
    }

    fn read(file: &std::path::Path) -> Result<(Bounds, Events), String> {
        options(&super::read(file)?)
    }

    fn scope(text: &str) -> Scope {
        Scope::own(&parse(text).unwrap().0).unwrap()
    }

    #[test]
    fn case_separators_and_line_ends_do_not_matter() {
        let plain = parse("crashes=any\nprogress=true\nlose=heartbeats\nballots=1,1,0").unwrap();
        assert_eq!(parse("# mine\rcrashes=ANY\rprogress=TRUE\rlose=Heartbeats\rballots=1+1+0"), Ok(plain));
    }

    #[test]
    fn every_bound_is_shown_where_it_differs_from_the_default() {
        let changes = [
            ("replicas=4", "4 replicas"),
            ("learners=1", "1 learner"),
            ("quorums=3,1", "3 voters elect and 1 accept"),
            ("slots=3", "3 slots"),
            ("ballots=2", "2+0+0 ballots"),
            ("crashes=1", "1 restart"),
            ("clients=0", "no clients"),
            ("values=5", "5 values"),
            ("window=2", "window 2"),
            ("snapshot-every=2", "a snapshot every 2 slots"),
            ("timers=election+resend", "election+resend timers"),
            ("lose=heartbeats", "heartbeats are never delivered"),
            ("pre-vote=true", "pre-vote"),
            ("progress=true", "progress"),
        ];
        let options = <Bounds as clap::Args>::augment_args(clap::Command::new("run"));
        assert_eq!(changes.len(), options.get_arguments().count(), "each option has a row");
        for (line, shown) in changes {
            assert!(scope(line).bounds().contains(shown) && !scope("").bounds().contains(shown), "{line}");
        }
    }

    #[test]
    fn a_file_has_changes_of_members_and_wiped_disks() {
        let (_, events) = parse("add = 3, 4\nremove = 0\nwipe = 1\nrejoin = New-Number").unwrap();
        assert_eq!((events.add, events.remove, events.wipe), (vec![3, 4], vec![0], Some(1)));
        assert_eq!(events.rejoin, Some(crate::cli::Rejoin::NewNumber));
    }

    #[test]
    fn hints_suggest_fewer_crashes_and_values() {
        let hints = scope("crashes=2\nvalues=4").hints().concat();
        assert!(hints.contains("--crashes 1") && hints.contains("--values 2"), "{hints}");
        assert!(!scope("clients=0\nvalues=1").hints().concat().contains("fewer"));
    }

    #[test]
    fn every_bound_that_adds_states_has_a_hint_that_takes_it_back() {
        assert_eq!(scope("lose=heartbeats").hints(), [""; 0]);
        assert!(scope("").hints()[0].contains("--lose heartbeats"));
        let larger = "replicas=4 slots=3 ballots=2,1 crashes=1 clients=2 values=1 window=2 snapshot-every=1 \
                      timers=election,deadline pre-vote=true";
        for line in larger.split(' ') {
            let option = format!("(--{} ", line.split('=').next().unwrap());
            assert!(scope(&format!("lose=heartbeats\n{line}")).hints().concat().contains(&option), "{line}");
        }
    }

    #[test]
    fn a_file_has_the_options_of_the_command_line() {
        let text = "# as in the paper\r\nreplicas = 4\r\n\r\nBallots=1, 1 # two leaders\r\ncrashes = any\r\npre_vote = true\r\n";
        let expected = Bounds {
            replicas: Some(4),
            ballots: Some(Ballots(vec![1, 1])),
            crashes: Some(Crashes(None)),
            pre_vote: Some(true),
            ..Bounds::default()
        };
        let expected = (expected, Default::default());
        assert_eq!(parse(text), Ok(expected.clone()));
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16: Vec<u8> = [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        fs::write(file.path(), &utf16).unwrap();
        assert_eq!(read(file.path()), Ok(expected));
        for empty in ["", "\u{feff}\r\n", "# replicas = 4\n"] {
            fs::write(file.path(), empty).unwrap();
            assert!(read(file.path()).is_err_and(|error| error.contains("no bounds")), "{empty:?}");
        }
        assert!(read("/dev/zero".as_ref()).is_err_and(|error| error.contains("the limit is")));
        for (text, why) in [
            ("slots", "line 1: it must be NAME = VALUE"),
            ("\nslots = many", "line 2: "),
            ("slots = 0", "line 1: "),
            ("#\r\n\rwindow = 0", "line 3: "),
            ("nodes = 3", "line 1: "),
            ("slots = 1\nslots = 2", "line 2: `slots` is given twice"),
        ] {
            assert!(parse(text).is_err_and(|error| error.starts_with(why)), "{text}");
        }
    }
}
