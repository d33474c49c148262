//! The monitoring routes: a node's version, status and metrics.

use super::request::HttpRequest;
use super::response::{self, HandlerResult, json_response};
use crate::api::etcd;
use crate::service::{NodeStatus, Service, checked_build};
use paxos_runtime::cluster::Member;
use paxos_runtime::host;
use serde_json::{Value, json};

/// `GET /version`: returns the version of etcd whose API the node implements.
pub(super) async fn version(_: &Service, _: &HttpRequest, _: &str) -> HandlerResult {
    let minor = etcd::ETCD_CLUSTER_VERSION;
    Ok(json_response(200, &json!({"etcdserver": etcd::VERSION, "etcdcluster": minor, "storage": minor})))
}

/// `GET /metrics`: returns the metrics of this process, for Prometheus.
pub(super) async fn metrics(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let (mut text, figures) = service.monitor.metrics(&request.context()).await?;
    etcd::metrics::append_etcd_metrics(&mut text, &figures);
    Ok(response::metrics_response(text))
}

/// `GET /status`: returns the state of this node, as of the latest step of its event loop.
pub(super) async fn status(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["vitals"])?;
    Ok(json_response(
        200,
        &status_body(service.monitor.status(&request.context(), request.bool_parameter("vitals")?).await?),
    ))
}

/// `GET /diagnosis`: returns the problems of the cluster that this node can detect.
pub(super) async fn diagnosis(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let mut body = json!(service.monitor.diagnose(&request.context(), status_body).await?);
    body["node"] = service.monitor.node_number().into();
    Ok(json_response(200, &body))
}

fn status_body(status: NodeStatus) -> Value {
    let NodeStatus { about, replica, members, refuses, refused_by, removed, fenced, store_bytes, revisions, .. } =
        status;
    let learner = members.contains_key(&about.node) && !status.voters.contains(&about.node);
    let other_clusters = status.other_clusters.iter().map(|other| {
        let (revision, keys) = other.data_summary.map(|it| (it.revision, it.keys)).unzip();
        let cluster_id = other.cluster_id.map(|id| format!("{id:x}"));
        json!({"address": other.address, "cluster_id": cluster_id, "revision": revision, "keys": keys})
    });
    let refuses: Vec<Value> = refuses.iter().map(|(peer, why)| json!({"node": peer, "why": why})).collect();
    let member = |(number, member): (u64, Member)| {
        let votes = status.voters.contains(&number);
        json!({"node": number, "rpc": member.rpc, "store": member.store, "votes": votes})
    };
    let members: Vec<Value> = members.into_iter().map(member).collect();
    let mut body = json!({
        "node": about.node,
        "cluster": about.cluster,
        "cluster_id": status.cluster_id.map(|id| format!("{id:x}")),
        "store": about.store,
        "role": replica.role,
        "learner": learner,
        "leader": replica.leader.map(usize::from),
        "ballot": replica.ballot.to_string(),
        "decided": replica.decided,
        "applied": replica.applied,
        "snapshot": replica.snapshot,
        "first": replica.first,
        "revision": revisions.map(|revisions| revisions.current_revision),
        "compacted": revisions.map(|revisions| revisions.compacted),
        "version": env!("CARGO_PKG_VERSION"),
        "level": {"present": replica.level, "supported": status.highest_level},
        "protocol": {"digest": checked_build::DIGEST, "checked": checked_build::is_checked()},
        "scopes": {"checked": checked_build::scopes_checked(), "total": checked_build::scopes_total()},
        "members": members,
        "refuses": refuses,
        "refused_by": refused_by,
        "other_clusters": Value::from_iter(other_clusters),
        "allowance_ms": status.allowance_ms,
        "uptime_seconds": (host::now() - about.started).as_secs(),
        "removed": removed,
        "fenced": fenced.as_deref(),
        "waiting": status.waiting,
        "full": replica.full,
        "restoring": revisions.is_some_and(|revisions| revisions.is_restoring),
        "takes_certificates": status.takes_certificates,
        "too_full_to_vote": status.is_too_full_to_vote,
        "file_system": status.file_system,
        "memory": status.memory,
        "restore_limits": status.restore_limits,
        "sizes": {
            "log_slots": replica.log_slots,
            "sessions": replica.sessions,
            "tombstones": replica.tombstones,
            "requests": replica.requests,
            "store_bytes": store_bytes,
            "store_limit_bytes": status.store_limit_bytes,
        },
    });
    if let Some(health_samples) = status.health_samples {
        body["vitals"] = json!(health_samples);
    }
    body
}
