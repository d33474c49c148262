//! Parses the value of each bound, as given on the command line or in a file.

use super::{Ballots, Crashes, Quorums, TimerNames};

/// The maximum number of replicas.
const REPLICAS_MAX: usize = 7;
/// The maximum of every other bound. A search only finishes with far lower values.
const COUNT_MAX: u64 = 64;
/// The separators in a list. Reports print lists with `+`.
const SEPARATORS: [char; 2] = [',', '+'];

pub(super) fn count(text: &str) -> Result<u64, String> {
    text.parse().ok().filter(|number| *number <= COUNT_MAX).ok_or(format!("give a whole number from 0 to {COUNT_MAX}"))
}

pub(super) fn positive(text: &str) -> Result<u64, String> {
    count(text).ok().filter(|number| *number > 0).ok_or(format!("give a whole number from 1 to {COUNT_MAX}"))
}

pub(super) fn replicas(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (1..=REPLICAS_MAX).contains(number));
    number.ok_or(format!("give a number from 1 to {REPLICAS_MAX}"))
}

pub(super) fn ballots(text: &str) -> Result<Ballots, String> {
    let counts = text
        .split(SEPARATORS)
        .map(|count| count.trim().parse::<u8>().ok().filter(|count| u64::from(*count) <= COUNT_MAX));
    let all: Option<Vec<u8>> = counts.collect();
    all.filter(|all| all.len() <= REPLICAS_MAX).map(Ballots).ok_or("give a number for each replica, as in 1,1,0".into())
}

pub(super) fn quorums(text: &str) -> Result<Quorums, String> {
    let sizes = text.split_once(SEPARATORS).and_then(|(electing, accepting)| {
        Some(Quorums::Sizes { electing: replicas(electing.trim()).ok()?, accepting: replicas(accepting.trim()).ok()? })
    });
    sizes.ok_or(format!("give two numbers from 1 to {REPLICAS_MAX}, as in 4,2: four voters elect, and two accept"))
}

pub(super) fn crashes(text: &str) -> Result<Crashes, String> {
    if text == "any" {
        return Ok(Crashes(None));
    }
    let number = count(text).map_err(|why| format!("{why}, or `any`"))?;
    Ok(Crashes(u8::try_from(number).ok()))
}

pub(super) fn timers(text: &str) -> Result<TimerNames, String> {
    const ALL: [&str; 4] = ["election", "step-down", "resend", "deadline"];
    let names: Vec<String> = text.split(SEPARATORS).map(|name| name.trim().to_owned()).collect();
    match names.iter().find(|name| !ALL.contains(&name.as_str())) {
        Some(other) => Err(format!("there is no timer {other:?}, only {}", ALL.join(", "))),
        None => Ok(TimerNames(names)),
    }
}
