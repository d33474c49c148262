//! Parses values that users type or paste: durations, lease IDs, and paths that begin with `~`.
//!
//! The binaries, the configuration file and the HTTP API share these parsers, so the same text
//! means the same everywhere.

use crate::migration::image_paths;
use serde::de::{self, Deserializer};
use std::fmt;
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A unit of time.
#[derive(Clone, Copy, Debug)]
pub struct TimeUnit {
    /// Either the unit's full name, such as `seconds`, or its suffix in a duration, such as `s`.
    pub name: &'static str,
    /// The unit's length in seconds.
    seconds: f64,
}

/// The unit for options that are counted in milliseconds.
pub const MILLISECONDS: TimeUnit = TimeUnit { name: "milliseconds", seconds: 1e-3 };
/// The unit for options that are counted in seconds.
pub const SECONDS: TimeUnit = TimeUnit { name: "seconds", seconds: 1.0 };
/// The unit for options that are counted in days of 24 hours.
pub const DAYS: TimeUnit = TimeUnit { name: "days", seconds: 86400.0 };

/// The units that Go's `time.ParseDuration` accepts.
const GO_DURATION_UNITS: [TimeUnit; 7] = [
    TimeUnit { name: "ns", seconds: 1e-9 },
    TimeUnit { name: "us", seconds: 1e-6 },
    TimeUnit { name: "µs", seconds: 1e-6 },
    TimeUnit { name: "ms", seconds: 1e-3 },
    TimeUnit { name: "s", seconds: 1.0 },
    TimeUnit { name: "m", seconds: 60.0 },
    TimeUnit { name: "h", seconds: 3600.0 },
];
/// The units that [`duration`] accepts in addition to Go's.
const NON_GO_DURATION_UNITS: [TimeUnit; 3] = [
    TimeUnit { name: "sec", seconds: 1.0 },
    TimeUnit { name: "min", seconds: 60.0 },
    TimeUnit { name: "d", seconds: DAYS.seconds },
];

/// Parses a sequence of numbers with units, such as `1h30m`, into seconds. Accepts Go's units and
/// those in `extra_units`.
fn parse_duration_as_seconds(mut text: &str, extra_units: &[TimeUnit]) -> Option<f64> {
    let mut seconds = (!text.is_empty()).then_some(0.0)?;
    while !text.is_empty() && text != "0" {
        let is_number = |it: char| it.is_ascii_digit() || it == '.';
        let (number, rest) = text.split_at(text.find(|it| !is_number(it))?);
        let unit;
        (unit, text) = rest.split_at(rest.find(is_number).unwrap_or(rest.len()));
        seconds += number.parse::<f64>().ok()?
            * GO_DURATION_UNITS.iter().chain(extra_units).find(|it| it.name == unit)?.seconds;
    }
    Some(seconds)
}

/// Parses a duration such as `1h30m`, as Go's `time.ParseDuration` does.
pub fn parse_go_duration(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(parse_duration_as_seconds(text, &[])?).ok()
}

/// Returns the error message for a malformed duration, with examples that are within `range`.
fn malformed_duration_message(unit: TimeUnit, range: &RangeInclusive<u64>) -> String {
    let name = unit.name;
    let fits = |seconds: f64| seconds >= unit.seconds && range.contains(&((seconds / unit.seconds).round() as u64));
    let mut examples = vec!["500ms", "90s", "5m", "1h30m", "7d"];
    examples.retain(|text| parse_duration_as_seconds(text, &NON_GO_DURATION_UNITS).is_some_and(fits));
    let colon = if examples.is_empty() { "" } else { ": " };
    format!("the duration must be a whole number of {name}, or have units{colon}{}", examples.join(", "))
}

/// Returns a parser that converts a duration to a whole number of `unit`, which must be within
/// `range`. For example, with the unit `SECONDS`, both `2m` and `120` give 120. A duration that
/// would need rounding is an error.
pub fn duration<T: TryFrom<u64>>(
    unit: TimeUnit,
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    let name = unit.name;
    move |text| {
        let with_units = || {
            let count = parse_duration_as_seconds(text.trim(), &NON_GO_DURATION_UNITS)
                .ok_or_else(|| malformed_duration_message(unit, &range))?
                / unit.seconds;
            let is_whole = (count - count.round()).abs() <= count * 1e-12;
            if is_whole {
                Ok(count.round() as u64)
            } else {
                Err(format!("the duration must be a whole number of {name}"))
            }
        };
        let count = text.trim().parse().or_else(|_| with_units())?;
        let in_range = T::try_from(count).ok().filter(|_| range.contains(&count));
        in_range.ok_or_else(|| format!("the duration must be between {} and {} {name}", range.start(), range.end()))
    }
}

/// Deserializes a duration from JSON, and returns it as a whole number of the time unit `unit`. The
/// JSON value is either that number, or a string such as `"90s"` (see [`duration`]).
pub fn deserialize_duration<'de, D: Deserializer<'de>, T: TryFrom<u64>>(
    unit: TimeUnit,
    json: D,
) -> Result<T, D::Error> {
    struct DurationVisitor(TimeUnit);

    impl de::Visitor<'_> for DurationVisitor {
        type Value = u64;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a whole number of {}, or a string such as \"90s\"", self.0.name)
        }

        fn visit_u64<E: de::Error>(self, count: u64) -> Result<u64, E> {
            Ok(count)
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
            duration(self.0, 0..=u64::MAX)(text).map_err(E::custom)
        }
    }

    let count = json.deserialize_any(DurationVisitor(unit))?;
    T::try_from(count).map_err(|_| de::Error::custom(format!("a duration of {count} {} is too long", unit.name)))
}

/// Parses a lease ID. It is read as hexadecimal if it begins with `0x`, contains a letter, or is
/// padded with zeros to the 16 characters that etcdctl prints. Otherwise it is read as decimal.
pub fn parse_lease_id(text: &str) -> Result<i64, String> {
    let text = text.trim();
    let (sign, digits) = text.strip_prefix('-').map_or(("", text), |digits| ("-", digits));
    let is_padded = text.len() == 16 && digits.starts_with('0');
    let has_letter = digits.contains(|it: char| it.is_ascii_alphabetic());
    let id = if is_padded || has_letter {
        let digits = digits.strip_prefix("0x").or(digits.strip_prefix("0X")).unwrap_or(digits);
        let is_hexadecimal = digits.bytes().all(|it| it.is_ascii_hexdigit());
        i64::from_str_radix(&format!("{sign}{digits}"), 16).ok().filter(|_| is_hexadecimal)
    } else {
        text.parse().ok()
    };
    id.ok_or_else(|| "a lease ID must be a signed 64-bit integer, in decimal or in hexadecimal such as 0x1f".into())
}

/// Parses `text` as the 16 hexadecimal digits that etcdctl prints for a lease ID. Unlike
/// [`parse_lease_id`], this function reads the digits as hexadecimal even if none of them is a
/// letter.
pub fn parse_etcdctl_lease_id(text: &str) -> Option<i64> {
    // etcdctl pads an ID with zeros to 16 characters, including any minus sign. So a negative ID
    // has 15 digits, or 16 if its value needs them all.
    let text = text.trim();
    i64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16 || text.trim_start_matches('-').len() == 16)
}

/// Replaces a leading `~` in `path` with the home directory. No shell expands a `~` that is in a
/// configuration file or follows `--option=`.
///
/// The `~` is replaced only if the path certainly does not exist as written. Earlier releases
/// stored data in a folder literally named `~`, and a node must not start without its data. For the
/// same reason, a relative path may resolve to its old location in the container image: see
/// [`image_paths`].
pub fn path(path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    if let Some(legacy) = image_paths::legacy_path_below_root(path) {
        return legacy;
    }
    let is_absent = || path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let in_home = path.strip_prefix("~").ok().filter(|_| is_absent());
    in_home.and_then(|rest| Some(std::env::home_dir()?.join(rest))).unwrap_or_else(|| path.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_count_or_has_units_and_is_never_rounded() {
        let parse = duration::<u64>(SECONDS, 0..=1 << 30);
        for (text, count) in [("90", 90), ("0s", 0), ("5m", 300), ("5min", 300), ("1.1h", 3960), ("1d1s", 86401)] {
            assert_eq!(parse(text), Ok(count), "{text}");
        }
        for text in ["", "s", "1.5", "1500ms", "1ns", "-1s", "1m30", "1M", "1e3s", "99999999999999999999999d"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(duration::<u32>(MILLISECONDS, 1..=1000)("0.3s"), Ok(300));
        assert_eq!((parse_go_duration("1h30m"), parse_go_duration("1d")), (Some(Duration::from_secs(5400)), None));
    }

    #[test]
    fn an_error_suggests_only_valid_durations() {
        for (unit, range) in [(MILLISECONDS, 1000..=600_000), (SECONDS, 0..=600), (DAYS, 0..=u64::MAX)] {
            let parse = duration::<u64>(unit, range);
            let refusal = parse("5x").unwrap_err();
            let (_, suggested) = refusal.split_once(": ").unwrap();
            assert!(suggested.split(", ").all(|text| parse(text).is_ok()), "{refusal}");
        }
    }

    #[test]
    fn lease_ids_are_parsed_as_etcdctl_and_kv_print_them() {
        for (text, id) in [
            ("10", 10),
            ("010", 10),
            ("-7", -7),
            ("1000000000000000", 1_000_000_000_000_000),
            ("0000000000000010", 16),
            ("-000000000000010", -16),
            ("0x10", 16),
            ("1F", 31),
            ("694d7a3c5e1b2f04", 0x694d_7a3c_5e1b_2f04),
            ("-0x8000000000000000", i64::MIN),
        ] {
            assert_eq!(parse_lease_id(text), Ok(id), "{text}");
        }
        for text in ["", "0x", "0x-1", "--1", "seven", "1.0", "ffffffffffffffff", "9223372036854775808"] {
            assert!(parse_lease_id(text).is_err(), "{text}");
        }
    }
}
