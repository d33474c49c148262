//! etcd's alarms, from feature level 3 on. Only an administrator raises an alarm. As in etcd, it
//! applies to the whole cluster until it is disarmed. A node that runs out of disk space raises no
//! alarm: it simply refuses writes.

use super::Mvcc;
use super::error::Error;
use super::request::Request;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of alarms that can be active at the same time.
const ALARMS_MAX: usize = 128;

/// The kind of an alarm, which determines the requests that are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AlarmKind {
    /// Refuses all requests that add data.
    NoSpace,
    /// Refuses all requests that read or change keys, and lease grants.
    Corrupt,
}

/// An active alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Alarm {
    /// The ID of the member that the alarm is about. It is not checked against the cluster's
    /// members.
    pub member: u64,
    /// Which alarm this is, which determines the requests that it blocks.
    pub kind: AlarmKind,
}

impl Mvcc {
    /// Returns the active alarms, oldest first.
    pub fn alarms(&self) -> &[Alarm] {
        &self.alarms
    }

    pub(super) fn raise_or_clear_alarm(&mut self, alarm: Alarm, is_raised: bool) -> Result<(), Error> {
        if !is_raised {
            Arc::make_mut(&mut self.alarms).retain(|raised| *raised != alarm);
        } else if !self.alarms.contains(&alarm) {
            if self.alarms.len() >= ALARMS_MAX {
                return Err(Error::RequestTooLarge);
            }
            Arc::make_mut(&mut self.alarms).push(alarm);
        }
        Ok(())
    }

    pub(super) fn fail_if_alarm_is_active(&self, kind: AlarmKind) -> Result<(), Error> {
        if self.alarms.iter().any(|alarm| alarm.kind == kind) { Err(Error::Alarm(kind)) } else { Ok(()) }
    }

    pub(super) fn fail_if_alarm_blocks_request(&self, request: &Request) -> Result<(), Error> {
        use Request::{Compact, Grant, Restore, Revoke, Txn, Write};
        if matches!(request, Write(_) | Txn(_) | Compact(_) | Grant { .. } | Revoke(_) | Restore(_)) {
            self.fail_if_alarm_is_active(AlarmKind::Corrupt)?;
        }
        self.fail_if_alarm_is_active(AlarmKind::NoSpace)
            .or_else(|error| if request.adds_data() { Err(error) } else { Ok(()) })
    }
}
