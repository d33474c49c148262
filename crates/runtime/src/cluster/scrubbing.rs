//! Periodically reads the data directory to find damage (a *scrub*). Reports damage in the node's
//! log output, to `kv doctor` and as a metric.

use crate::identity::identity_files;
use crate::node::health::health_samples::HealthSamples;
use crate::node::thread_spawn_error;
use crate::storage::scrub::{ScrubError, Scrubber};
use crate::telemetry::group;
use crate::telemetry::log_throttle;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The pause between two scrubs (checks of the data directory for damage) is this many times the
/// duration of the last scrub, and at least [`SCRUB_PAUSE_MIN`].
const PAUSE_TO_SCRUB_TIME_RATIO: u32 = 4;
const SCRUB_PAUSE_MIN: Duration = Duration::from_secs(5);

/// The handle of the thread that periodically checks the data directory for damage. Dropping the
/// handle ends the thread.
pub(crate) struct ScrubThread {
    scrub: Arc<Scrubber>,
    health_samples: Arc<HealthSamples>,
    _keep_alive: Sender<()>,
}

impl ScrubThread {
    pub(crate) fn start(
        scrub: Scrubber,
        health_samples: Arc<HealthSamples>,
        node: u64,
        remedy: &'static str,
    ) -> Result<ScrubThread, String> {
        let (keep_alive, stop) = bounded(0);
        let scrubbing =
            ScrubThread { scrub: Arc::new(scrub), health_samples: health_samples.clone(), _keep_alive: keep_alive };
        let scrub = scrubbing.scrub.clone();
        // Register the metric now, because Prometheus may ask for it before the thread runs.
        let passes = metrics::counter!("paxos_scrubs_total", group::labels_with_group(&[("node", &node)]));
        passes.increment(0);
        group::spawn_thread_in_group("scrub", move || run_scrub_loop(&scrub, &health_samples, remedy, &passes, &stop))
            .map_err(|error| thread_spawn_error(&error))?;
        Ok(scrubbing)
    }

    /// If the store's files are damaged, evicts them from the page cache, so that the next start
    /// reads the damage from the disk. Call this once the store is closed.
    pub(crate) fn evict_damaged_files_from_cache(&self) {
        if self.health_samples.read().damage.is_some()
            && let Err(error) = self.scrub.evict_from_page_cache()
        {
            tracing::warn!(
                %error,
                "cannot evict the damaged store from the page cache, so the next start may read an intact cached \
                 copy and miss the damage on the disk"
            );
        }
    }
}

fn run_scrub_loop(
    scrub: &Scrubber,
    health_samples: &HealthSamples,
    remedy: &str,
    passes: &metrics::Counter,
    stop: &Receiver<()>,
) {
    let pause = |time| {
        health_samples.set_has_quarantined_files(scrub.has_damaged_files_directory());
        stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    };
    let mut wait = SCRUB_PAUSE_MIN;
    while pause(wait) {
        let begin = Instant::now();
        let check_identity_files = || identity_files::find_identity_file_damage(|name| scrub.read_file_uncached(name));
        // The files that record the identities of this node and its peers count as damaged only if
        // two reads in a row find damage.
        let ended = match check_identity_files().and_then(|_| check_identity_files()) {
            Some(why) => Err(ScrubError::Damaged(why)),
            None => scrub.run_pass(&pause),
        };
        wait = SCRUB_PAUSE_MIN.max(PAUSE_TO_SCRUB_TIME_RATIO * begin.elapsed());
        let damage = match ended {
            _ if !pause(Duration::ZERO) => return,
            Ok(()) => None,
            Err(ScrubError::Damaged(why)) => Some(why),
            Err(ScrubError::Inconclusive(why)) => {
                log_throttle::warn(
                    "a scrub (the periodic check of the data directory for damage) could not be completed",
                    "scrub",
                    why,
                );
                continue;
            }
        };
        match (health_samples.replace_scrub_damage(damage.clone()), damage) {
            (None, Some(why)) => tracing::error!(why, "the data directory is damaged: {remedy}"),
            (Some(_), None) => tracing::warn!(
                "the data directory shows no damage any more: the damaged data has been overwritten or dropped. \
                 Check this disk"
            ),
            _ => {}
        }
        passes.increment(1);
    }
}
