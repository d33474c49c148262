//! Scrubs the data directory again and again, and reports what is damaged: in the log, to `kv
//! doctor` and as a metric.

use crate::identity::identity_files;
use crate::node::health::vitals::Vitals;
use crate::node::no_thread;
use crate::storage::scrub::{Scrub, ScrubError};
use crate::telemetry::group;
use crate::telemetry::log_throttle;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The pause between two passes is this many times as long as the last pass, and at least
/// [`PAUSE_MIN`].
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(5);

/// The thread ends when this is dropped.
pub(crate) struct Scrubbing {
    scrub: Arc<Scrub>,
    vitals: Arc<Vitals>,
    _runs: Sender<()>,
}

impl Scrubbing {
    pub(crate) fn start(
        scrub: Scrub,
        vitals: Arc<Vitals>,
        node: u64,
        remedy: &'static str,
    ) -> Result<Scrubbing, String> {
        let (runs, ends) = bounded(0);
        let scrubbing = Scrubbing { scrub: Arc::new(scrub), vitals: vitals.clone(), _runs: runs };
        let scrub = scrubbing.scrub.clone();
        // The first scrape may come before the thread runs.
        let passes = metrics::counter!("paxos_scrubs_total", group::labels(&[("node", &node)]));
        passes.increment(0);
        group::spawn("scrub", move || run(&scrub, &vitals, remedy, &passes, &ends))
            .map_err(|error| no_thread(&error))?;
        Ok(scrubbing)
    }

    /// Call this once the store is closed.
    pub(crate) fn after_close(&self) {
        if self.vitals.read().damage.is_some()
            && let Err(error) = self.scrub.evict()
        {
            tracing::warn!(%error, "the next start may read the page cache, and miss the damage on the disk");
        }
    }
}

fn run(scrub: &Scrub, vitals: &Vitals, remedy: &str, passes: &metrics::Counter, ends: &Receiver<()>) {
    let pause = |time| {
        vitals.set_files_aside(scrub.has_files_aside());
        ends.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    };
    let mut wait = PAUSE_MIN;
    while pause(wait) {
        let begin = Instant::now();
        let in_pins = || identity_files::damage(|name| scrub.read(name));
        let ended =
            in_pins().and_then(|_| in_pins()).map_or_else(|| scrub.pass(&pause), |why| Err(ScrubError::Damaged(why)));
        wait = PAUSE_MIN.max(PAUSE_FACTOR * begin.elapsed());
        let damage = match ended {
            _ if !pause(Duration::ZERO) => return,
            Ok(()) => None,
            Err(ScrubError::Damaged(why)) => Some(why),
            Err(ScrubError::Inconclusive(why)) => {
                log_throttle::warn("a scrub has not ended", "scrub", why);
                continue;
            }
        };
        match (vitals.set_damage(damage.clone()), damage) {
            (None, Some(why)) => tracing::error!(why, "the data directory is damaged: {remedy}"),
            (Some(_), None) => tracing::warn!("the damaged data has been overwritten or dropped. Check this disk"),
            _ => {}
        }
        passes.increment(1);
    }
}
