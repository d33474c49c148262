//! `/config`, `/upgrade` and `/leader`: the cluster's settings, its feature level and its leader.

use super::request::HttpRequest;
use super::response::{HandlerResult, HttpResponse, json_response};
use crate::service::{ClusterSettings, Service};
use paxos_runtime::node::cluster_settings;
use paxos_runtime::util::strict_json::Once;
use serde_json::json;

fn settings_response(
    ClusterSettings { node, level, in_force, store_settings, file }: &ClusterSettings,
) -> HttpResponse {
    let members: Vec<usize> = in_force.latest().members.keys().map(|member| usize::from(*member)).collect();
    let mut settings = cluster_settings::fields(in_force);
    settings.extend(store_settings.iter().map(|(name, value)| ((*name).into(), (*value).into())));
    let body = json!({
        "node": node,
        "level": level,
        "since": in_force.since,
        "settings": settings,
        "members": members,
        "differs_in_file": cluster_settings::settings_differing_in_file(in_force, file),
    });
    json_response(200, &body)
}

/// `GET /config`: returns the cluster-wide settings, and lists the settings that have a different
/// value in this node's configuration file.
pub(super) async fn get_config(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    Ok(settings_response(&service.cluster.settings(&request.context()).await?))
}

/// `PUT /config`: changes settings for all nodes.
pub(super) async fn set_config(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let Once(wanted) = request.parse_json(r#"{"window": 16}, with any of the settings"#)?;
    Ok(settings_response(&service.cluster.change_settings(&request.context_in_session()?, &wanted).await?))
}

/// `POST /upgrade`: raises the feature level.
pub(super) async fn upgrade(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    Ok(json_response(200, &json!({"level": service.cluster.upgrade_feature_level(&request.context()).await?})))
}

/// `POST /leader`: transfers the leadership from this node to another.
pub(super) async fn move_leader(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["node"])?;
    let leader = service.cluster.move_leader(&request.context(), request.number_parameter("node")?).await?;
    Ok(json_response(200, &json!({"leader": leader})))
}
