//! Rate-limits warnings, so that garbage sent to a node cannot fill its disk with log lines. Each
//! kind of warning is logged at most once in ten seconds, with the number of suppressed repeats.
//!
//! A state that keeps flapping, such as a peer's reachability, needs a different limit, because the
//! log must show the final state. `StateChangeLogLimiter` suppresses frequent changes, but the
//! final state is always logged.

use crate::host::{self, PerProcess};
use crate::telemetry::group;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::{Duration, Instant};

/// The minimum time between two log lines with the same reason.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Remembers, for each reason of a warning, when the warning was last logged.
#[derive(Debug, Default)]
struct WarningThrottle(BTreeMap<&'static str, LastWarning>);

/// The last warning that was logged for a reason.
#[derive(Debug)]
struct LastWarning {
    logged_at: Instant,
    /// The number of warnings with the same reason that were suppressed since `logged_at`.
    suppressed: u64,
}

impl WarningThrottle {
    const fn new() -> Self {
        WarningThrottle(BTreeMap::new())
    }

    /// Records a warning for `reason`. Returns `None` if the warning must be suppressed. Otherwise
    /// returns how many warnings for `reason` were suppressed since the last one that was logged.
    fn check_and_count_warning(&mut self, reason: &'static str, now: Instant) -> Option<u64> {
        match self.0.get_mut(reason) {
            Some(last) if now < last.logged_at + WARNING_INTERVAL => {
                last.suppressed += 1;
                None
            }
            _ => {
                let previous = self.0.insert(reason, LastWarning { logged_at: now, suppressed: 0 });
                Some(previous.map_or(0, |previous| previous.suppressed))
            }
        }
    }
}

/// The maximum number of log lines per minute about one state that keeps changing, such as a peer's
/// reachability.
const LOGGED_CHANGES_PER_MINUTE_MAX: u64 = 10;
const MINUTE: Duration = Duration::from_secs(60);

/// Rate-limits the log lines about a state that keeps changing, such as a peer's reachability, to
/// [`LOGGED_CHANGES_PER_MINUTE_MAX`] per minute. If changes were suppressed, the caller logs the
/// current state once more at the end of the minute.
#[derive(Debug, Default)]
pub(crate) struct StateChangeLogLimiter {
    /// The current one-minute window. `None` until a change starts one.
    window: Option<StateChangeLogWindow>,
}

#[derive(Debug)]
struct StateChangeLogWindow {
    began: Instant,
    /// The number of changes since `began`, including the suppressed ones.
    changes: u64,
}

impl StateChangeLogLimiter {
    /// Counts one change of the state. Returns true if the change should be logged, and false if
    /// the limit for the current minute has been reached.
    pub(crate) fn should_log(&mut self, now: Instant) -> bool {
        let window = self.window.get_or_insert(StateChangeLogWindow { began: now, changes: 0 });
        window.changes += 1;
        window.changes <= LOGGED_CHANGES_PER_MINUTE_MAX
    }

    /// Ends the current one-minute window if that minute has passed, and returns how many state
    /// changes were not logged during it. Returns `None` if all were logged, or the minute is not
    /// over.
    pub(crate) fn take_suppressed_count(&mut self, now: Instant) -> Option<u64> {
        let window = self.window.take_if(|window| now >= window.began + MINUTE)?;
        window.changes.checked_sub(LOGGED_CHANGES_PER_MINUTE_MAX).filter(|suppressed| *suppressed > 0)
    }
}

/// The maximum number of distinct reasons that are logged while a peer is disconnected.
const LOGGED_DISCONNECT_REASONS_MAX: usize = 16;

/// Remembers which reasons for failing to reach a peer were logged, so that each is logged once.
/// Attempts to reach a powered-off host can alternate between timeouts and "no route" for hours.
#[derive(Debug, Default)]
pub(crate) struct DisconnectReasons {
    last: String,
    logged: BTreeSet<String>,
}

impl DisconnectReasons {
    /// Records that an attempt to reach the peer failed for the reason `why`. Returns whether to
    /// log this reason.
    pub(crate) fn should_log(&mut self, why: &str) -> bool {
        if why == self.last {
            return false;
        }
        self.last = why.to_owned();
        self.logged.len() < LOGGED_DISCONNECT_REASONS_MAX && self.logged.insert(why.to_owned())
    }

    /// Records that the peer is connected, so that earlier reasons for losing it may be logged
    /// again. The most recent reason stays suppressed: a peer that keeps accepting and closing
    /// connections would otherwise cause a log line each time.
    pub(crate) fn mark_connected(&mut self) {
        self.logged.clear();
    }

    /// Records that the connection stayed up for a while, so that its loss is logged even if the
    /// reason is the same as last time.
    pub(crate) fn mark_connection_stable(&mut self) {
        self.last.clear();
    }
}

/// The values of the label `reason` of the metric `paxos_dropped_total`, each with its meaning. A
/// reason that is missing from this table is still counted, but is not documented.
pub const DROP_REASONS: &[(&str, &str)] = &[
    ("unlisted", "the sender is not a member, as far as this node has applied the log"),
    ("not_connected", "the peer was unreachable, and the messages queued for it had expired"),
    ("unreachable", "the system could not send a datagram to the peer"),
    ("queue_full", "the send queue of a slow peer is full"),
    ("too_large", "a message exceeds the size that a peer accepts"),
    ("unknown_peer", "a message was for a node that is not, or no longer, a member"),
    ("inputs_full", "the node gets more messages than it can handle"),
    ("store_full", "handling the message needs a write to disk, but the store is full"),
    ("receive", "the system could not accept a connection or receive a datagram"),
    ("introduction", "a connection to the port for peers did not begin with a node's handshake"),
    ("strangers", "too many connections to the port for peers were open without a handshake"),
    ("frame", "a frame was corrupted in transit, or did not come from a node"),
    ("undecodable", "a peer's message cannot be decoded by the version that this node runs"),
    ("replaced", "a peer opened a new connection, which replaced its previous one"),
    ("protocol", "a node speaks another version of the protocol"),
    ("certificate", "a connection did not use TLS although TLS is required, or a certificate was refused"),
    ("cluster", "the node at the other end of a connection belongs to another cluster"),
    ("members", "a peer's configuration lists a different number of nodes than this node's"),
    (
        "recipient",
        "a peer with wrong addresses mistook this node for another, or one of the two is fenced (barred from voting)",
    ),
    ("sender", "the sender's node number is not in this node's configuration"),
    ("level", "a peer runs a version that does not support the feature level of the cluster"),
    ("removed", "a node that was removed from the cluster still sent messages, or connected again"),
    ("store", "a peer has a different data directory than before, or a copy of it: see docs/operate/lost-disk.md"),
];

/// Counts a dropped message or connection in the metrics. `reason` becomes a metrics label, so keep
/// the set of reasons small, and list each one in `DROP_REASONS`.
pub fn count_dropped(reason: &'static str) {
    metrics::counter!("paxos_dropped_total", group::labels_with_group(&[("reason", &reason)])).increment(1);
}

/// Counts a dropped message or connection in the metrics under the label `reason`, and logs a
/// rate-limited warning with the details `why`.
pub(crate) fn count_and_log_dropped(reason: &'static str, why: impl Display) {
    count_dropped(reason);
    warn("dropped", reason, why);
}

/// Logs a warning with the message `what` and the details `why`. Warnings with the same `reason`
/// are logged at most once in ten seconds.
pub fn warn(what: &'static str, reason: &'static str, why: impl Display) {
    static THROTTLE: PerProcess<Mutex<WarningThrottle>> = PerProcess::new(|| Mutex::new(WarningThrottle::new()));
    let suppressed = THROTTLE.get().lock().check_and_count_warning(reason, host::now());
    if let Some(left_out) = suppressed {
        tracing::warn!(reason, %why, left_out, "{what}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the test needs some `Instant`, and only the clock can create one")]
    fn each_reason_is_logged_once_in_an_interval() {
        let now = Instant::now();
        let mut throttle = WarningThrottle::default();
        assert_eq!(throttle.check_and_count_warning("a", now), Some(0));
        assert_eq!(throttle.check_and_count_warning("b", now), Some(0));
        assert_eq!(
            (
                throttle.check_and_count_warning("a", now),
                throttle.check_and_count_warning("a", now + WARNING_INTERVAL / 2)
            ),
            (None, None)
        );
        assert_eq!(throttle.check_and_count_warning("a", now + WARNING_INTERVAL), Some(2));
        assert_eq!(throttle.check_and_count_warning("a", now + WARNING_INTERVAL), None);
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the test needs some `Instant`, and only the clock can create one")]
    fn changes_beyond_the_limit_are_reported_at_the_end_of_the_minute() {
        let now = Instant::now();
        let mut limit = StateChangeLogLimiter::default();
        assert_eq!((0..12).filter(|_| limit.should_log(now)).count(), 10);
        assert_eq!(limit.take_suppressed_count(now + MINUTE / 2), None);
        assert_eq!(
            (limit.take_suppressed_count(now + MINUTE), limit.take_suppressed_count(now + MINUTE)),
            (Some(2), None)
        );
        assert!(limit.should_log(now + MINUTE));
        assert_eq!(limit.take_suppressed_count(now + 3 * MINUTE), None);
    }

    #[test]
    fn alternating_reasons_are_logged_once_until_the_peer_is_connected() {
        let mut reasons = DisconnectReasons::default();
        let admitted =
            |reasons: &mut DisconnectReasons, all: &[&str]| all.iter().filter(|why| reasons.should_log(why)).count();
        assert_eq!(admitted(&mut reasons, &["silent", "no route", "silent", "no route", "refused", "silent"]), 3);
        reasons.mark_connected();
        assert_eq!(
            admitted(&mut reasons, &["silent", "refused", "silent"]),
            2,
            "the most recent reason stays suppressed after a reconnect"
        );
        reasons.mark_connected();
        reasons.mark_connection_stable();
        assert_eq!(admitted(&mut reasons, &["silent", "silent"]), 1);
        let many: Vec<String> = (0..100).map(|n| n.to_string()).collect();
        assert_eq!(many.iter().filter(|why| reasons.should_log(why)).count(), LOGGED_DISCONNECT_REASONS_MAX - 1);
    }

    /// Checks that `DROP_REASONS` lists every reason that is passed as a string literal to
    /// `dropped` or `count_dropped`. The reasons for rejected handshakes are not passed as
    /// literals, so this test does not see them.
    #[test]
    fn the_table_has_the_reason_of_each_call() {
        let mut paths = ["node", "transport"].map(|folder| crate::util::crate_source_directory().join(folder)).to_vec();
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(path.read_dir().expect("a directory").map(|file| file.expect("a file").path()));
                continue;
            }
            let text = std::fs::read_to_string(path).expect("text");
            for call in text.split("dropped(").skip(1) {
                let Some(reason) = call.trim_start().strip_prefix('"') else { continue };
                let reason = reason.split('"').next().expect("a string ends");
                assert!(DROP_REASONS.iter().any(|(known, _)| *known == reason), "{reason:?} is not in DROP_REASONS");
            }
        }
    }
}
