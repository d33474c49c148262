//! Finds the steps of a trace by their time of day (UTC). A trace may span several days.

const DAY_MS: u64 = 86_400_000;

/// Formats milliseconds since 1970 as a time of day.
pub(super) fn time_of_day(ms: u64) -> String {
    let seconds = ms / 1000 % 60;
    let minutes = ms / 60_000 % 60;
    let hours = ms / 3_600_000 % 24;
    format!("{hours:02}:{minutes:02}:{seconds:02}.{:03}", ms % 1000)
}

/// A period that recurs every day: `12:03` lasts a minute, and `12:03:07` a second.
pub(super) struct Period {
    start_ms: u64,
    length_ms: u64,
}

impl Period {
    /// Parses a time of day, or the timestamp of a log line. A date is ignored.
    pub(super) fn parse(typed: &str) -> Option<Period> {
        const DIGITS_MS: [u64; 9] = [36_000_000, 3_600_000, 600_000, 60_000, 10_000, 1000, 100, 10, 1];
        let time = typed.rsplit(['t', 'T', ' ']).next()?.trim_end_matches(['z', 'Z']);
        let is_time = time.len() >= 5
            && time.bytes().enumerate().all(|(at, byte)| match at {
                2 | 5 => byte == b':',
                8 => byte == b'.',
                _ => byte.is_ascii_digit(),
            });
        let digits = time.bytes().filter(u8::is_ascii_digit).zip(DIGITS_MS);
        let start_ms = digits.clone().map(|(digit, ms)| u64::from(digit - b'0') * ms).sum();
        let (_, length_ms) = digits.last()?;
        (is_time && start_ms < DAY_MS).then_some(Period { start_ms, length_ms })
    }

    /// Returns for each of `times`, the times of a trace's steps, whether it matches this period. A
    /// time matches if its time of day is within the period, or if it is the first time past the
    /// period's start while an earlier step lies before that start. So if the period falls between
    /// two steps, a search finds the later one. The times are milliseconds since 1970. They may be
    /// out of order, since the nodes' clocks differ.
    pub(super) fn matches(&self, times: impl Iterator<Item = Option<u64>>) -> Vec<bool> {
        let mut latest = None;
        let mut is_match = |ms: u64| {
            let since_start = (ms + DAY_MS - self.start_ms) % DAY_MS;
            let is_first = latest.is_some_and(|latest| latest + since_start < ms);
            latest = latest.max(Some(ms));
            is_first || since_start < self.length_ms
        };
        times.map(|ms| ms.is_some_and(&mut is_match)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{DAY_MS, Period, time_of_day};

    #[test]
    fn steps_are_found_on_both_sides_of_midnight() {
        let times = [DAY_MS - 500, DAY_MS + 100, DAY_MS + 200, DAY_MS + 5000];
        assert_eq!(time_of_day(times[0]), "23:59:59.500");
        let found = |typed| Period::parse(typed).expect("a time").matches(times.into_iter().map(Some));
        assert_eq!(found("23:59"), [true, false, false, false]);
        assert_eq!(found("00:00:00"), [false, true, true, false]);
        assert_eq!(found("1970-01-02T00:00:03.271123Z"), [false, false, false, true]);
        assert_eq!(found("12:00"), [false; 4]);
        assert!(["slot 7", "3.1", "", "99:00"].into_iter().all(|typed| Period::parse(typed).is_none()));
    }
}
