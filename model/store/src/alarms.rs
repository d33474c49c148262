//! Alarms that an administrator raises, from feature level 3 on. As in etcd, one alarm holds for
//! the whole cluster until it is disarmed. A node that is really full needs none.

use super::Mvcc;
use super::error::Error;
use super::request::Request;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most alarms that are raised at a time.
const ALARMS_MAX: usize = 128;

/// What an alarm refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AlarmKind {
    /// Whatever adds data.
    NoSpace,
    /// Whatever reads or changes keys, and grants.
    Corrupt,
}

/// An alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Alarm {
    /// The member that it blames, by any number.
    pub member: u64,
    /// What it refuses.
    pub kind: AlarmKind,
}

impl Mvcc {
    /// The alarms that are raised, the oldest first.
    #[doc(hidden)]
    pub fn alarms(&self) -> &[Alarm] {
        &self.alarms
    }

    pub(super) fn set_alarm(&mut self, alarm: Alarm, is_raised: bool) -> Result<(), Error> {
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

    pub(super) fn check_alarm(&self, kind: AlarmKind) -> Result<(), Error> {
        if self.alarms.iter().any(|alarm| alarm.kind == kind) { Err(Error::Alarm(kind)) } else { Ok(()) }
    }

    pub(super) fn check_alarms_for(&self, request: &Request) -> Result<(), Error> {
        use Request::{Compact, Grant, Restore, Revoke, Txn, Write};
        if matches!(request, Write(_) | Txn(_) | Compact(_) | Grant { .. } | Revoke(_) | Restore(_)) {
            self.check_alarm(AlarmKind::Corrupt)?;
        }
        self.check_alarm(AlarmKind::NoSpace).or_else(|error| if request.adds_data() { Err(error) } else { Ok(()) })
    }
}
