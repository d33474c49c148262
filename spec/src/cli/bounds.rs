//! The bounds of a user-defined scope. They are given as options of `check run`, or in a file with
//! one option per line.

use clap::{Args, Parser};
use std::fs;
use std::path::Path;

/// The most replicas.
const REPLICAS_MAX: usize = 7;
/// The most of anything else. A scope that ends has far fewer.
const COUNT_MAX: u64 = 64;
/// A file with bounds is shorter than this, in bytes.
const FILE_MAX: u64 = 64 << 10;
/// The separators in a list. Reports print lists with `+`.
const SEPARATORS: [char; 2] = [',', '+'];

/// The bounds. Each bound has a default.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Replicas, 1 to 7 [default: 3]
    #[arg(long, value_name = "N", value_parser = replicas)]
    pub replicas: Option<usize>,
    /// How many of them do not vote [default: 0]
    #[arg(long, value_name = "N", value_parser = count)]
    pub learners: Option<u64>,
    /// Slots of the log; the first write of a node's clients takes two [default: 2]
    #[arg(long, value_name = "N", value_parser = positive)]
    pub slots: Option<u64>,
    /// How many ballots each replica may begin, from the first one on [default: 1,1]
    #[arg(long, value_name = "N,N,..", value_parser = ballots)]
    pub ballots: Option<Ballots>,
    /// How many times replicas crash and start again, or `any` [default: 0]
    #[arg(long, value_name = "N", alias = "restarts", value_parser = crashes)]
    pub crashes: Option<Crashes>,
    /// Clients; each asks a replica of its own to write, and then reads there [default: 1]
    #[arg(long, value_name = "N", value_parser = count)]
    pub clients: Option<u64>,
    /// Values that leaders are given to propose, without clients [default: 0]
    #[arg(long, value_name = "N", value_parser = count)]
    pub values: Option<u64>,
    /// How many slots a leader may have undecided at a time [default: 1]
    #[arg(long, value_name = "N", value_parser = positive)]
    pub window: Option<u64>,
    /// The number of slots from one snapshot to the next; 0 for none [default: 0]
    #[arg(long, value_name = "N", value_parser = count)]
    pub snapshot_every: Option<u64>,
    /// The timers that run out: election, step-down, resend, deadline [default: election]
    #[arg(long, value_name = "NAME,..", value_parser = timers)]
    pub timers: Option<TimerNames>,
    /// Make the scope smaller by always losing some messages: `heartbeats` loses heartbeats,
    /// `counting` loses heartbeats and `Accepted` messages [default: none]
    #[arg(long, value_name = "NAME", value_parser = ["none", "heartbeats", "counting"])]
    pub lose: Option<String>,
    /// Whether candidates ask for pre-votes first [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub pre_vote: Option<bool>,
    /// Whether a leader must emerge from each state, and answer every request [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub progress: Option<bool>,
}

/// How many ballots each replica may begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ballots(pub Vec<u8>);

/// The names of the timers that run out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerNames(pub Vec<String>);

/// How many times replicas crash; `None` for any number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crashes(pub Option<u8>);

fn count(text: &str) -> Result<u64, String> {
    text.parse().ok().filter(|number| *number <= COUNT_MAX).ok_or(format!("give a whole number from 0 to {COUNT_MAX}"))
}

fn positive(text: &str) -> Result<u64, String> {
    count(text).ok().filter(|number| *number > 0).ok_or(format!("give a whole number from 1 to {COUNT_MAX}"))
}

fn replicas(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (1..=REPLICAS_MAX).contains(number));
    number.ok_or(format!("give a number from 1 to {REPLICAS_MAX}"))
}

fn ballots(text: &str) -> Result<Ballots, String> {
    let each = text
        .split(SEPARATORS)
        .map(|count| count.trim().parse::<u8>().ok().filter(|count| u64::from(*count) <= COUNT_MAX));
    let all: Option<Vec<u8>> = each.collect();
    all.filter(|all| all.len() <= REPLICAS_MAX).map(Ballots).ok_or("give a number for each replica, as in 1,1,0".into())
}

fn crashes(text: &str) -> Result<Crashes, String> {
    if text == "any" {
        return Ok(Crashes(None));
    }
    let number = count(text).map_err(|why| format!("{why}, or `any`"))?;
    Ok(Crashes(u8::try_from(number).ok()))
}

fn timers(text: &str) -> Result<TimerNames, String> {
    const ALL: [&str; 4] = ["election", "step-down", "resend", "deadline"];
    let names: Vec<String> = text.split(SEPARATORS).map(|name| name.trim().to_owned()).collect();
    match names.iter().find(|name| !ALL.contains(&name.as_str())) {
        Some(other) => Err(format!("there is no timer {other:?}, only {}", ALL.join(", "))),
        None => Ok(TimerNames(names)),
    }
}

impl Bounds {
    /// These bounds, and those of `file` that are not given here.
    pub(super) fn or_in(self, file: &Path) -> Result<Bounds, String> {
        let of_file = Bounds::read(file).map_err(|why| format!("{}: {why}", file.display()))?;
        Ok(Bounds {
            replicas: self.replicas.or(of_file.replicas),
            learners: self.learners.or(of_file.learners),
            slots: self.slots.or(of_file.slots),
            ballots: self.ballots.or(of_file.ballots),
            crashes: self.crashes.or(of_file.crashes),
            clients: self.clients.or(of_file.clients),
            values: self.values.or(of_file.values),
            window: self.window.or(of_file.window),
            snapshot_every: self.snapshot_every.or(of_file.snapshot_every),
            timers: self.timers.or(of_file.timers),
            lose: self.lose.or(of_file.lose),
            pre_vote: self.pre_vote.or(of_file.pre_vote),
            progress: self.progress.or(of_file.progress),
        })
    }

    fn read(file: &Path) -> Result<Bounds, String> {
        let length = fs::metadata(file).map_err(|error| error.to_string())?.len();
        if length > FILE_MAX {
            return Err(format!("it has {length} bytes, and bounds take at most {FILE_MAX}"));
        }
        Bounds::parse(&text_file::read(file)?)
    }

    /// Parses bounds from `text`, which has one `option = value` per line. A `#` begins a comment.
    /// Case does not matter, and lines end with LF, CR LF or CR.
    fn parse(text: &str) -> Result<Bounds, String> {
        #[derive(Parser)]
        #[command(no_binary_name = true, disable_help_flag = true)]
        struct Line {
            #[command(flatten)]
            bounds: Bounds,
        }
        let text = text.replace("\r\n", "\n").replace('\r', "\n").to_ascii_lowercase();
        let mut options: Vec<String> = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.is_empty() {
                continue;
            }
            let wrong = |why: String| format!("line {number}: {why}");
            let (name, value) = line.split_once('=').ok_or_else(|| wrong("it must be NAME = VALUE".into()))?;
            let name = name.trim().trim_start_matches('-').replace('_', "-");
            let option = format!("--{name}={}", value.trim().trim_matches('"'));
            // Alone, so that the error is about this line.
            Line::try_parse_from([&option]).map_err(|error| wrong(super::one_line(&error.to_string())))?;
            if options.iter().any(|other| other.split('=').next() == option.split('=').next()) {
                return Err(wrong(format!("`{name}` is there twice")));
            }
            options.push(option);
        }
        Line::try_parse_from(options).map(|line| line.bounds).map_err(|error| super::one_line(&error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Ballots, Bounds, Crashes};
    use crate::scopes::Scope;
    use std::fs;

    fn scope(text: &str) -> Scope {
        Scope::own(&Bounds::parse(text).unwrap()).unwrap()
    }

    #[test]
    fn case_separators_and_line_ends_do_not_matter() {
        let plain = Bounds::parse("crashes=any\nprogress=true\nlose=heartbeats\nballots=1,1,0").unwrap();
        assert_eq!(Bounds::parse("# mine\rcrashes=ANY\rprogress=TRUE\rlose=Heartbeats\rballots=1+1+0"), Ok(plain));
    }

    #[test]
    fn every_bound_is_shown_where_it_differs_from_the_default() {
        let changes = [
            ("replicas=4", "4 replicas"),
            ("learners=1", "1 learner"),
            ("slots=3", "3 slots"),
            ("ballots=2", "2+0+0 ballots"),
            ("crashes=1", "1 restart"),
            ("clients=0", "no clients"),
            ("values=5", "5 values"),
            ("window=2", "window 2"),
            ("snapshot-every=2", "a snapshot every 2 slots"),
            ("timers=election+resend", "election+resend timers"),
            ("lose=heartbeats", "heartbeats lost"),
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
    fn hints_suggest_fewer_crashes_and_values() {
        let hints = scope("crashes=2\nvalues=4").hints().concat();
        assert!(hints.contains("--crashes 1") && hints.contains("--values 2"), "{hints}");
        assert!(!scope("clients=0\nvalues=1").hints().concat().contains("fewer"));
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
        assert_eq!(Bounds::parse(text), Ok(expected.clone()));
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16: Vec<u8> = [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        fs::write(file.path(), &utf16).unwrap();
        assert_eq!(Bounds::read(file.path()), Ok(expected));
        for (text, why) in [
            ("slots", "line 1: it must be NAME = VALUE"),
            ("\nslots = many", "line 2: "),
            ("slots = 0", "line 1: "),
            ("#\r\n\rwindow = 0", "line 3: "),
            ("nodes = 3", "line 1: "),
            ("slots = 1\nslots = 2", "line 2: `slots` is there twice"),
        ] {
            assert!(Bounds::parse(text).is_err_and(|error| error.starts_with(why)), "{text}");
        }
    }
}
