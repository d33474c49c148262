//! `/config`, `/upgrade` and `/leader`: the cluster's settings, its feature level and its leader.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{HttpResponse, json_of, unexpected};
use super::service::Service;
use paxos_model::replica::message::{Act, Done};
use paxos_model::replica::settings::{LEVEL, Settings};
use paxos_runtime::cluster::level;
use paxos_runtime::node::cluster_settings;
use paxos_runtime::util::strict_json::Once;
use serde_json::{Value, json};
use stateright::actor::Id;
use tokio::time::timeout_at;

/// The leader is asked again to hand over after this time, since the message may be lost.
const ASK_AGAIN: std::time::Duration = std::time::Duration::from_millis(200);

impl Service {
    /// `GET /config`: the settings that hold for all nodes, and where this node's file differs.
    pub(super) async fn config(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let applied = self.confirm(request, false).await?;
        let executor = self.applied_state(request, applied).await?;
        Ok(json_of(200, &self.told(executor.settings.as_deref())))
    }

    fn told(&self, settings: Option<&Settings>) -> Value {
        let file = &*self.file;
        let common = settings.unwrap_or(file);
        let members: Vec<usize> = common.latest().members.keys().map(|member| usize::from(*member)).collect();
        json!({
            "node": self.about.node,
            "level": settings.map_or(0, |settings| settings.level),
            "since": common.since,
            "settings": cluster_settings::fields(common),
            "members": members,
            "differs_in_file": cluster_settings::differences(common, file),
        })
    }

    /// `PUT /config`: changes settings for all nodes, at the same slot.
    pub(super) async fn set_config(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let Once(wanted) = request.json(r#"{"window": 16}, with any of the settings"#)?;
        let applied = self.confirm(request, false).await?;
        let executor = self.applied_state(request, applied).await?;
        let Some(present) = &executor.settings else {
            return Err(self.level_too_low("settings can be changed"));
        };
        let bad = |why| HttpError::new(ErrorCode::BadBody, why);
        let snapshot_every_max = self.versions.snapshot_every_max(self.members.all().into_keys());
        let changes = cluster_settings::parse(&wanted, present, snapshot_every_max).map_err(bad)?;
        match self.act(request, request.session()?, Act::ChangeSettings(changes)).await? {
            Done::Set { allowed: true, settings } => Ok(json_of(200, &self.told(settings.as_deref()))),
            Done::Set { allowed: false, .. } => {
                Err(bad("another change came first, and now this one is not allowed".into()))
            }
            other => Err(unexpected(&other)),
        }
    }

    pub(super) fn level_too_low(&self, what: &str) -> HttpError {
        let message = format!("{what} once the feature level is {LEVEL}: run `kv upgrade finish`");
        HttpError::new(ErrorCode::LevelTooLow, message)
    }

    /// `POST /upgrade`: raises the feature level, if every node supports the next one.
    pub(super) async fn upgrade(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&[])?;
        let mut level = self.node.status().borrow().level;
        if level < LEVEL {
            let behind = level::behind(&self.versions, self.about.members.len() as u64, self.about.node);
            if !behind.is_empty() {
                let nodes = behind.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(" and ");
                let message = format!(
                    "{nodes} must first run version {} or later, and be connected; nothing was changed",
                    env!("CARGO_PKG_VERSION")
                );
                return Err(HttpError::new(ErrorCode::NotUpgraded, message));
            }
            let settings = level::first_settings(&self.file, &self.versions);
            let raised = self.act_apart(request, Act::RaiseLevel(settings)).await;
            let raised = raised.map_err(|error| match error.code {
                ErrorCode::OutcomeUnknown => HttpError::write_unknown(
                    "not every node has said in time that it supports the next level: one may hang. `kv upgrade status` shows which",
                ),
                _ => error,
            });
            match raised? {
                // Whoever asked at the same time may have raised it first.
                Done::Set { settings: Some(settings), .. } => level = settings.level,
                other => return Err(unexpected(&other)),
            }
        }
        Ok(json_of(200, &json!({"level": level})))
    }

    /// `POST /leader`: transfers leadership from this node to another. Responds once the other node
    /// leads.
    pub(super) async fn move_leader(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&["node"])?;
        let to = request.number("node")?;
        let members = self.members.all();
        if let Some(to) = to.filter(|to| !members.contains_key(to)) {
            return Err(HttpError::new(ErrorCode::BadParameter, format!("there is no node {to}")));
        }
        let mut status = self.node.status();
        let (leader, level) = {
            let status = status.borrow();
            (status.leader.map(|leader| usize::from(leader) as u64), status.level)
        };
        if leader.is_some() && leader == to {
            // It may just be handing over. A quorum confirms that it still leads.
            self.confirm(request, false).await?;
            if status.borrow_and_update().leader.map(|leader| usize::from(leader) as u64) == to {
                return Ok(json_of(200, &json!({"leader": to})));
            }
        }
        if level == 0 {
            return Err(self.level_too_low("a leader can hand over"));
        }
        if leader != Some(self.about.node) {
            let who = leader.map_or("nobody leads".into(), |leader| format!("node {leader} leads: ask that one"));
            return Err(HttpError::new(ErrorCode::NoLeader, format!("this node does not lead; {who}")));
        }
        if members.len() == 1 {
            return Err(HttpError::new(ErrorCode::NoLeader, "there is no other node that could lead"));
        }
        let id = |node: u64| Id::from(node as usize);
        let (this_node, to) = (id(self.about.node), to.map(id));
        loop {
            self.node.hand_over(to);
            let another =
                |status: &paxos_runtime::node::Status| status.leader.is_some_and(|leader| leader != this_node);
            let again = request.deadline.min(tokio::time::Instant::now() + ASK_AGAIN);
            if let Ok(Ok(now)) = timeout_at(again, status.wait_for(another)).await {
                let now = now.leader.map(usize::from);
                return match to.map(usize::from) {
                    Some(to) if now != Some(to) => {
                        let now = now.map_or("nobody".into(), |now| format!("node {now}"));
                        Err(HttpError::new(ErrorCode::NoLeader, format!("{now} leads now, and not node {to}")))
                    }
                    _ => Ok(json_of(200, &json!({"leader": now}))),
                };
            }
            if again == request.deadline {
                // A node that hangs may still take over once it goes on.
                let who = to.map_or("no other node took".into(), |to| format!("node {} did not take", usize::from(to)));
                return Err(HttpError::write_unknown(&format!("{who} over in time: it may be down, or must catch up")));
            }
        }
    }
}
