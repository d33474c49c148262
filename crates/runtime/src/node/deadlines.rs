//! How long to wait for the cluster. Each wait has a floor that suits fast links and disks, and
//! grows with the [`Timeouts`] in force.

use crate::TIMEOUT_MS_MAX;
use crate::node::vitals::Vitals;
use crate::node::{Timeouts, Waiter};
use crate::options::{Options, REQUEST_TIMEOUT_MS};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// A node may be without a leader for at least this long before that counts as a lost quorum.
const LEADERLESS_MIN: Duration = Duration::from_secs(3);
/// A change of members, users or settings takes up to so many reads and writes, one after another.
const ADMIN_STEPS: u32 = 4;
/// How long after a deadline the loop may report it.
const LOOP_DELAY: Duration = Duration::from_millis(250);

impl Timeouts {
    /// The time for one small request, for which `floor` is enough on fast links and disks.
    pub fn extend(&self, floor: Duration) -> Duration {
        floor + self.request(0)
    }

    /// [`Timeouts::extend`] in milliseconds.
    pub fn extend_ms(&self, floor_ms: u32) -> u32 {
        floor_ms.saturating_add(u32::try_from(self.request(0).as_millis()).unwrap_or(u32::MAX))
    }

    /// How long a failover may leave a node without a leader. Its peers can follow the old one for
    /// two of the longest election timeouts. That is four of etcd's, which waits for three.
    pub fn leaderless(&self) -> Duration {
        self.extend(LEADERLESS_MIN.max(2 * self.election))
    }

    /// The time for a request that must outlast a failover, from the leader's last message on.
    pub fn across_failover(&self, floor: Duration) -> Duration {
        self.extend(floor.max(3 * self.election))
    }
}

/// The timeouts for code that starts before the node loop. Until then they are the defaults.
#[derive(Default)]
pub(crate) struct TimeoutSource(OnceLock<Arc<Vitals>>);

impl TimeoutSource {
    pub(crate) fn follow(&self, vitals: Arc<Vitals>) {
        self.0.get_or_init(|| vitals);
    }

    pub(crate) fn get(&self) -> Timeouts {
        self.0.get().map(|vitals| vitals.timeouts()).unwrap_or_default()
    }
}

impl fmt::Debug for TimeoutSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

/// The time for a request whose caller sets none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultTimeout {
    /// The operator has chosen it.
    Fixed(Duration),
    AtLeast(Duration),
}

impl DefaultTimeout {
    pub fn of(config: &Options) -> DefaultTimeout {
        let time = Duration::from_millis(config.request_timeout_ms.into());
        // etcd has no flag for it.
        let is_chosen = config.request_timeout_ms != REQUEST_TIMEOUT_MS && !config.serving.is_like_etcd;
        if is_chosen { DefaultTimeout::Fixed(time) } else { DefaultTimeout::AtLeast(time) }
    }

    /// How a caller with this time waits.
    pub fn waiter(self) -> Waiter {
        if matches!(self, DefaultTimeout::Fixed(_)) { Waiter::FixedDeadline } else { Waiter::ExtendableDeadline }
    }

    /// For a read or a write of `bytes` bytes.
    pub fn for_request(self, timeouts: Timeouts, bytes: usize) -> Duration {
        self.with(timeouts.election, timeouts.request(bytes))
    }

    /// For a change of members, users or settings.
    pub fn for_admin(self, timeouts: Timeouts) -> Duration {
        self.with(timeouts.election, ADMIN_STEPS * timeouts.request(0))
    }

    fn with(self, election: Duration, work: Duration) -> Duration {
        let ms = |ms: u32| Duration::from_millis(ms.into());
        match self {
            DefaultTimeout::Fixed(time) => time,
            DefaultTimeout::AtLeast(floor) => {
                let longer_election = election.saturating_sub(Timeouts::default().election);
                (floor.max(ms(REQUEST_TIMEOUT_MS) + longer_election) + work).min(ms(TIMEOUT_MS_MAX))
            }
        }
    }
}

impl Waiter {
    /// Waits for the loop's `answer` until `end`, and beyond if the loop may have extended the
    /// deadline. `None` if the loop is late.
    pub async fn wait<F: Future + Unpin>(
        self,
        mut answer: F,
        end: Instant,
        timeouts: impl FnOnce() -> Timeouts,
    ) -> Option<F::Output> {
        let end = match self {
            Waiter::Sliding(sliding) => end.max(Instant::from_std(sliding.limit) + LOOP_DELAY),
            _ => end,
        };
        match timeout_at(end, &mut answer).await {
            Ok(answer) => return Some(answer),
            Err(_) if self != Waiter::ExtendableDeadline => return None,
            Err(_) => {}
        }
        Box::pin(timeout(timeouts().extension()?, answer)).await.ok()
    }
}
