//! Computes how long to wait for the cluster. Each timeout has a minimum that suits fast links and
//! disks, and grows with the measured [`Timeouts`].

use crate::TIMEOUT_MS_MAX;
use crate::node::health_samples::HealthSamples;
use crate::node::{Timeouts, WaitMode};
use crate::options::{DEFAULT_REQUEST_TIMEOUT_MS, Options};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The minimum time that a node must be without a leader before it reports a lost quorum.
const QUORUM_LOSS_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// The most requests, one after another, that a change of members, users or settings needs. The
/// timeout of such a change allows for this many requests.
const REQUESTS_PER_ADMIN_CHANGE_MAX: u32 = 4;
/// The longest expected delay between the expiry of a request's deadline and the moment when the
/// node's event loop reports the expiry.
const DEADLINE_REPORT_DELAY_MAX: Duration = Duration::from_millis(250);

impl Timeouts {
    /// Returns the timeout for one small request: the base timeout `floor`, which suffices on fast
    /// links and disks, plus the measured network and disk delays.
    pub fn add_request_latency(&self, floor: Duration) -> Duration {
        floor + self.request(0)
    }

    /// Like [`Timeouts::add_request_latency`], in milliseconds.
    pub fn add_request_latency_ms(&self, floor_ms: u32) -> u32 {
        floor_ms.saturating_add(u32::try_from(self.request(0).as_millis()).unwrap_or(u32::MAX))
    }

    /// Returns the longest time for which an ordinary failover may leave a node without a leader.
    /// It is at least twice the maximum election timeout, because the node's peers can keep
    /// following the old leader for that long.
    pub fn quorum_loss_timeout(&self) -> Duration {
        self.add_request_latency(QUORUM_LOSS_TIMEOUT_MIN.max(2 * self.election))
    }

    /// Returns the timeout for a request that must survive a failover, counted from the old
    /// leader's last message. The result is at least `floor`.
    pub fn failover_timeout(&self, floor: Duration) -> Duration {
        self.add_request_latency(floor.max(3 * self.election))
    }
}

/// Provides the current timeouts to code that starts before the node loop. Until the loop has
/// started, it provides the default timeouts.
#[derive(Default)]
pub(crate) struct TimeoutSource(OnceLock<Arc<HealthSamples>>);

impl TimeoutSource {
    /// Makes [`Self::get`] return the timeouts that the running node measures.
    pub(crate) fn set_source(&self, health_samples: Arc<HealthSamples>) {
        self.0.get_or_init(|| health_samples);
    }

    pub(crate) fn current_timeouts(&self) -> Timeouts {
        self.0.get().map(|health_samples| health_samples.timeouts()).unwrap_or_default()
    }
}

impl fmt::Debug for TimeoutSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current_timeouts().fmt(f)
    }
}

/// etcd's default election timeout, in milliseconds.
const ETCD_ELECTION_TIMEOUT_MS: u64 = 1000;

/// The timeout for a request whose caller does not set one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultTimeout {
    /// The operator has configured this timeout, so it never grows.
    Fixed(Duration),
    /// The timeout grows from this minimum on slow links and disks.
    AtLeast(Duration),
}

impl DefaultTimeout {
    /// Returns the default timeout that `config` sets.
    pub fn from_options(config: &Options) -> DefaultTimeout {
        let configured = Duration::from_millis(config.request_timeout_ms.into());
        // etcd has no flag for this timeout, so the operator of `paxos-etcd` cannot have set it.
        let is_set_by_operator =
            config.request_timeout_ms != DEFAULT_REQUEST_TIMEOUT_MS && !config.serving.is_like_etcd;
        if is_set_by_operator { DefaultTimeout::Fixed(configured) } else { DefaultTimeout::AtLeast(configured) }
    }

    /// Returns the timeout of etcd's API. Unless the operator has set one, it is computed as in
    /// etcd.
    pub fn for_etcd_api(config: &Options) -> DefaultTimeout {
        if config.request_timeout_ms != DEFAULT_REQUEST_TIMEOUT_MS {
            return DefaultTimeout::from_options(config);
        }
        let is_default = config.election_timeout_ms == Options::default().election_timeout_ms;
        let election_ms = if is_default { ETCD_ELECTION_TIMEOUT_MS } else { config.election_timeout_ms[0] };
        let ms = election_ms.saturating_mul(2).saturating_add(DEFAULT_REQUEST_TIMEOUT_MS.into());
        DefaultTimeout::AtLeast(Duration::from_millis(ms.min(TIMEOUT_MS_MAX.into())))
    }

    /// Returns the kind of deadline that a request with this timeout gets: fixed if the operator
    /// has configured the timeout, and otherwise extendable.
    pub fn deadline_kind(self) -> WaitMode {
        if matches!(self, DefaultTimeout::Fixed(_)) { WaitMode::FixedDeadline } else { WaitMode::ExtendableDeadline }
    }

    /// Returns the timeout for a read or a write of `bytes` bytes.
    pub fn for_request(self, timeouts: Timeouts, bytes: usize) -> Duration {
        self.with_measured_delays(timeouts.election, timeouts.request(bytes))
    }

    /// Returns the timeout for a change of members, users or settings.
    pub fn for_admin_change(self, timeouts: Timeouts) -> Duration {
        self.with_measured_delays(timeouts.election, REQUESTS_PER_ADMIN_CHANGE_MAX * timeouts.request(0))
    }

    /// Returns a fixed timeout unchanged. Any other timeout grows by `work`, the expected duration
    /// of the request, and by the amount by which the `election` timeout exceeds its default.
    fn with_measured_delays(self, election: Duration, work: Duration) -> Duration {
        let ms = |ms: u32| Duration::from_millis(ms.into());
        match self {
            DefaultTimeout::Fixed(time) => time,
            DefaultTimeout::AtLeast(floor) => {
                let longer_election = election.saturating_sub(Timeouts::default().election);
                (floor.max(ms(DEFAULT_REQUEST_TIMEOUT_MS) + longer_election) + work).min(ms(TIMEOUT_MS_MAX))
            }
        }
    }
}

impl WaitMode {
    /// Waits until `end` for the answer from the node's event loop. Waits longer if this kind of
    /// deadline can be extended. Returns `None` if no answer arrives in time.
    pub async fn wait<F: Future + Unpin>(
        self,
        mut answer: F,
        end: Instant,
        timeouts: impl FnOnce() -> Timeouts,
    ) -> Option<F::Output> {
        let end = match self {
            WaitMode::Sliding(sliding) => end.max(Instant::from_std(sliding.limit) + DEADLINE_REPORT_DELAY_MAX),
            _ => end,
        };
        match timeout_at(end, &mut answer).await {
            Ok(answer) => return Some(answer),
            Err(_) if self != WaitMode::ExtendableDeadline => return None,
            Err(_) => {}
        }
        Box::pin(timeout(timeouts().deadline_extension()?, answer)).await.ok()
    }
}
