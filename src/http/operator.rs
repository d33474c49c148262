//! The monitoring routes: a node's liveness, readiness, status and metrics.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{self, HttpResponse, json_of};
use super::{About, Member, Service};
use crate::checked_build;
use paxos_model::replica::settings::LEVEL;
use paxos_runtime::telemetry::metrics;
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// How long a request waits for the disk to tell how much it holds.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

impl Service {
    /// `GET /healthz`: 200 while the process answers at all.
    pub(super) async fn healthz(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        Ok(json_of(200, &json!({"alive": true})))
    }

    /// `GET /readyz`: 200 if this node is in contact with a quorum and has applied everything that
    /// was decided when the request arrived. The handler tests both with a linearizable read.
    ///
    /// Even if the read succeeds, this node is not ready while a peer refuses it because this
    /// node's store is not the one that the peer knew before. That peer ignores this node's votes,
    /// so the cluster may tolerate fewer failures than it appears to.
    pub(super) async fn readyz(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let confirmed = self.confirm(request, false).await;
        let peers: Vec<String> = self.refused_by().iter().map(|peer| format!("node {peer}")).collect();
        let refused = (!peers.is_empty()).then(|| {
            format!(
                "the store of this node is refused by {}, because it is not the one that this node had. /status there says what to do",
                peers.join(" and ")
            )
        });
        let (code, why) = match (confirmed, refused) {
            (Ok(_), None) => return Ok(json_of(200, &json!({"ready": true}))),
            (Ok(_), Some(refused)) => (ErrorCode::StoreRefused, refused),
            (Err(error), None) => (ErrorCode::NotReady, error.message),
            (Err(error), Some(refused)) => (ErrorCode::NotReady, format!("{refused}; {}", error.message)),
        };
        Err(HttpError::new(code, format!("not ready: {why}")))
    }

    /// `GET /metrics`: the metrics of this process, for Prometheus.
    pub(super) async fn metrics(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let store_bytes = bytes_on_disk(&self.about.data).await;
        metrics::tell_node(self.about.node, &self.node.status().borrow(), self.node.queued(), store_bytes);
        let refused = self.refused_stores.of_peers(self.about.node);
        for peer in self.members.all().into_keys().filter(|peer| *peer != self.about.node) {
            metrics::tell_refused(self.about.node, peer, refused.iter().any(|(node, _)| *node == peer));
        }
        metrics::tell_process();
        Ok(response::metrics_text(self.metrics.render()))
    }

    /// `GET /status`: the state of this node, as of its latest step.
    pub(super) async fn status(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let store_bytes = bytes_on_disk(&self.about.data).await;
        let node = self.node.status().borrow().clone();
        let About { node: number, cluster, store, members: _, started, data: _ } = &*self.about;
        let refused = self.refused_stores.of_peers(*number);
        let refuses: Vec<Value> = refused.iter().map(|(peer, why)| json!({"node": peer, "why": why})).collect();
        let member =
            |(number, member): (u64, Member)| json!({"node": number, "rpc": member.rpc, "store": member.store});
        let members: Vec<Value> = self.members.all().into_iter().map(member).collect();
        Ok(json_of(
            200,
            &json!({
                "node": number,
                "cluster": cluster,
                "store": store,
                "role": node.role,
                "leader": node.leader.map(usize::from),
                "ballot": node.ballot.to_string(),
                "decided": node.decided,
                "applied": node.applied,
                "snapshot": node.snapshot,
                "first": node.first,
                "version": env!("CARGO_PKG_VERSION"),
                "level": {"present": node.level, "supported": LEVEL},
                "protocol": {"digest": checked_build::DIGEST, "checked": checked_build::CHECKED},
                "members": members,
                "refuses": refuses,
                "refused_by": self.refused_by(),
                "uptime_seconds": started.elapsed().as_secs(),
                "removed": self.is_removed(),
                "full": node.full,
                "sizes": {
                    "log_slots": node.log_slots,
                    "sessions": node.sessions,
                    "tombstones": node.tombstones,
                    "requests": node.requests,
                    "store_bytes": store_bytes,
                },
            }),
        ))
    }
}

/// The disk space that the files of a directory take, in bytes. A sparse file takes less than its
/// length. `None` if the disk does not tell in time.
async fn bytes_on_disk(directory: &Path) -> Option<u64> {
    static TURN: Semaphore = Semaphore::const_new(1);
    let directory = directory.to_owned();
    ask_disk(&TURN, DISK_TIMEOUT, move || {
        let files = std::fs::read_dir(directory).ok()?;
        Some(files.filter_map(|file| file.ok()?.metadata().ok()).map(|file| file.blocks() * 512).sum())
    })
    .await
}

/// Runs `question` on a blocking thread, since the disk may hang. Returns `None` if it does not
/// finish within `time`. The semaphore `turn` lets one call run at a time, so a hung disk blocks at
/// most one thread.
async fn ask_disk<T: Send + 'static>(
    turn: &'static Semaphore,
    time: Duration,
    question: impl FnOnce() -> Option<T> + Send + 'static,
) -> Option<T> {
    let answered = async {
        let turn = turn.acquire().await.ok()?;
        let in_turn = move || {
            let _turn = turn;
            question()
        };
        spawn_blocking(in_turn).await.ok()?
    };
    timeout(time, answered).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[tokio::test]
    async fn a_disk_that_hangs_holds_up_one_thread_and_no_request() {
        static TURN: Semaphore = Semaphore::const_new(1);
        let (soon, late) = (Duration::from_millis(20), Duration::from_secs(20));
        let (goes_on, hangs) = channel::<()>();
        assert_eq!(ask_disk(&TURN, soon, move || hangs.recv().ok()).await, None);
        assert_eq!(ask_disk(&TURN, soon, || Some(1)).await, None, "the first question is still open");
        goes_on.send(()).expect("the first question waits");
        assert_eq!(ask_disk(&TURN, late, || Some(2)).await, Some(2));
    }
}
