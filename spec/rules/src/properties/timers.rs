//! Two rules about the timers of a replica.
//!
//! - `timers-set` is checked in each state. The election timer and the resend timer must always be
//!   set. Each pending client request must have a deadline timer, and no other request may have
//!   one.
//! - `timers-as-long` is checked on each step. A timer must be set to the right duration: the
//!   client's timeout for a deadline, zero for a flush, and otherwise what the options say.
//!
//! Time itself does not pass in a scope: a timer that is set may run out at any moment.

use super::checked_machine::CheckedMachine;
use super::seen::Seen;
use crate::display;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Replica, State, Timer};
use paxos_consensus::trace::{Input, step};
use stateright::actor::Command;
use std::ops::Range;
use std::time::Duration;

/// Describes a timer that is missing or should not be set, if there is one.
pub fn amiss<S: CheckedMachine>(state: &State<S>, set: &[Timer]) -> Option<String> {
    let gateway = &state.gateway;
    let waits = |number: &u64| gateway.writes.contains_key(number) || gateway.reads.contains_key(number);
    let deadlines = gateway.writes.keys().chain(gateway.reads.keys()).map(|number| Timer::Deadline(*number));
    let needed = [Timer::Election, Timer::Resend].into_iter().chain(deadlines);
    if let Some(timer) = needed.into_iter().find(|timer| !set.contains(timer)) {
        return Some(format!("has no timer for the {}", display::timer(&timer)));
    }
    set.iter().find_map(|timer| match timer {
        Timer::Deadline(number) if !waits(number) => {
            Some(format!("has a timer for the {}, which does not wait", display::timer(timer)))
        }
        Timer::Deadline(_) | Timer::Election | Timer::Resend | Timer::Flush => None,
    })
}

/// Describes a timer that the step sets to a wrong duration, if there is one. The rule runs the
/// handler again to see the durations. It checks only steps in which the replica starts, its
/// election or resend timer fires, or it receives a heartbeat or a client request. Other steps are
/// skipped, because they set timers through the same code as these.
pub fn otherwise_long<S: CheckedMachine>(replica: &Replica<S>, seen: &Seen<'_, S>) -> Option<String> {
    let timeout_ms = match seen.input {
        Input::Start | Input::Timeout(Timer::Election | Timer::Resend) => None,
        Input::Deliver { msg: Message::Heartbeat { .. }, .. } => None,
        Input::Deliver { msg: Message::Request { timeout_ms, .. }, .. } => Some(*timeout_ms),
        Input::Deliver { .. } | Input::Timeout(Timer::Flush | Timer::Deadline(_)) => return None,
    };
    let options = &replica.options;
    let rerun = step(replica, seen.node, Some(seen.before), seen.stored_before, seen.input);
    rerun.outputs.iter().find_map(|output| {
        let Command::SetTimer(timer, range) = output else { return None };
        let expected = match timer {
            Timer::Election => options.election.clone(),
            Timer::Resend => options.resend..options.resend,
            Timer::Flush => Duration::ZERO..Duration::ZERO,
            Timer::Deadline(_) => {
                let timeout = Duration::from_millis(timeout_ms.unwrap_or(0).into());
                timeout..timeout
            }
        };
        (*range != expected).then(|| {
            format!(
                "sets the timer for the {} to {} instead of {}",
                display::timer(timer),
                in_words(range),
                in_words(&expected)
            )
        })
    })
}

/// Formats the duration of a timer: `100 ms`, or `between 300 and 600 ms`.
fn in_words(range: &Range<Duration>) -> String {
    let [start, end] = [range.start, range.end].map(|time| time.div_duration_f64(Duration::from_millis(1)));
    if range.start == range.end { format!("{start} ms") } else { format!("between {start} and {end} ms") }
}
