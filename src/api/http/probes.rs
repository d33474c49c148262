//! The liveness and readiness probes, in the native format and in etcd's.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{self, HandlerResult, HttpResponse, json_response};
use crate::service::{Consistency, Error, Service};
use paxos_store::AlarmKind;
use serde_json::json;

/// The checks that `/readyz` runs, under etcd's names.
const READINESS_CHECKS: &[&str] = &["data_corruption", "serializable_read", "linearizable_read", "non_learner"];
/// The checks that `/livez` runs.
const LIVENESS_CHECKS: &[&str] = &["serializable_read"];

/// `GET /healthz`: returns 200 as long as the process can respond.
pub(super) async fn healthz(_: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    Ok(json_response(200, &json!({"alive": true})))
}

/// `GET /readyz`: returns 200 if this node is in contact with a quorum, and is up to date.
///
/// The response is plain text in etcd's format in two cases: the request has the parameter
/// `verbose` or `exclude`, or the node was started with etcd's flags and the request has no
/// `timeout_ms`. Otherwise the response is JSON.
pub(super) async fn readyz(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    let has = |name| request.raw_parameter_values(name).next().is_some();
    if has("verbose") || has("exclude") || service.uses_etcd_flags() && !has("timeout_ms") {
        return run_checks(service, request, READINESS_CHECKS).await;
    }
    request.reject_unknown_parameters(&[])?;
    service.monitor.check_readiness(&request.context()).await?;
    Ok(json_response(200, &json!({"ready": true})))
}

/// `GET /readyz/{check}`: runs one readiness check.
pub(super) async fn single_readiness_check(service: &Service, request: &HttpRequest, check: &str) -> HandlerResult {
    run_checks(service, request, &[find_check(READINESS_CHECKS, check)?]).await
}

/// `GET /livez`: etcd's name for `/healthz`.
pub(super) async fn livez(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    run_checks(service, request, LIVENESS_CHECKS).await
}

/// `GET /livez/{check}`: runs one liveness check.
pub(super) async fn single_liveness_check(service: &Service, request: &HttpRequest, check: &str) -> HandlerResult {
    run_checks(service, request, &[find_check(LIVENESS_CHECKS, check)?]).await
}

fn find_check(checks: &[&'static str], check: &str) -> Result<&'static str, HttpError> {
    let unknown = || {
        HttpError::new(
            ErrorCode::NotFound,
            format!("unknown health check; the available checks are {}", checks.join(", ")),
        )
    };
    checks.iter().copied().find(|name| *name == check).ok_or_else(unknown)
}

fn text_response(status: u16, text: String) -> HttpResponse {
    response::build_response(status, "text/plain; charset=utf-8", text.into_bytes())
}

/// Runs the `checks` that the request does not exclude. As in etcd, unknown parameters are ignored.
async fn run_checks(service: &Service, request: &HttpRequest, checks: &[&str]) -> HandlerResult {
    let mut lines = String::new();
    let mut has_failed = false;
    for check in checks.iter().filter(|check| !request.raw_parameter_values("exclude").any(|name| name == **check)) {
        let failure = match *check {
            "data_corruption" if service.monitor.has_alarm(AlarmKind::Corrupt) => {
                Some("alarm activated: CORRUPT".into())
            }
            "non_learner" if service.monitor.is_learner() => Some("not supported for learner".into()),
            "linearizable_read" => match service.monitor.check_readiness(&request.context()).await {
                Err(error @ Error::Rejected(..)) => return Err(error.into()),
                ready => ready.err().map(|error| error.to_string()),
            },
            // The remaining checks, including the liveness check `serializable_read`, pass.
            // Restarting a node that still responds would not help.
            _ => None,
        };
        has_failed |= failure.is_some();
        lines += &failure.map_or_else(|| format!("[+]{check} ok\n"), |why| format!("[-]{check} failed: {why}\n"));
    }
    Ok(match (has_failed, request.raw_parameter_values("verbose").next()) {
        (true, _) => text_response(503, lines + "\n"),
        (false, Some(_)) => text_response(200, lines + "ok\n"),
        (false, None) => text_response(200, "ok\n".into()),
    })
}

/// `GET /health`: etcd's older form of `/readyz`. With `serializable=true`, the node counts as
/// healthy even without a quorum. With `exclude=NOSPACE`, the alarm for a full store is ignored.
pub(super) async fn health(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    for (kind, name) in [(AlarmKind::NoSpace, "NOSPACE"), (AlarmKind::Corrupt, "CORRUPT")] {
        if service.monitor.has_alarm(kind) && !request.raw_parameter_values("exclude").any(|excluded| excluded == name)
        {
            // If permissions are enforced, only an authenticated user is told which alarm is
            // active, as with `/readyz`. Other callers see "not ready".
            let admitted =
                service.authorize_caller(&request.context(), Consistency::Local, |_| Ok::<_, Error>(())).await;
            let reason = admitted.map_or("not ready".into(), |()| format!("ALARM {name}"));
            return Ok(json_response(503, &json!({"health": "false", "reason": reason})));
        }
    }
    let is_local = request.raw_parameter_values("serializable").any(|value| value == "true");
    Ok(match if is_local { Ok(()) } else { service.monitor.check_readiness(&request.context()).await } {
        Ok(()) => json_response(200, &json!({"health": "true", "reason": ""})),
        Err(error @ Error::Rejected(..)) => return Err(error.into()),
        Err(error) => json_response(503, &json!({"health": "false", "reason": error.to_string()})),
    })
}
