//! `/members`: who the members are, and how an operator changes them.
//!
//! A request describes the membership that should result, not the steps to get there
//! ([`paxos_runtime::cluster::desired`]). So it is always safe to retry a request, at any node.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{HttpResponse, json_of};
use super::service::Service;
use crate::Command;
use crate::join_command::join_command;
use paxos_model::replica::configuration::{Configuration, Role};
use paxos_model::replica::message::Act;
use paxos_model::replica::registration::Promotion;
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::desired::{Desired, Step};
use paxos_runtime::cluster::promote::can_decide;
use paxos_runtime::config::{check_address, split};
use paxos_runtime::node::Common;
use paxos_runtime::transport;
use paxos_runtime::util::strict_json::{Object, present};
use serde::Deserialize;
use serde_json::{Value, json};
use stateright::actor::Id;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{timeout, timeout_at};

/// How long the address of a new node may take to show that somebody listens there.
const PROBE_TIME: Duration = Duration::from_millis(500);

/// The body of `POST /members`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewMember {
    rpc: String,
    #[serde(default, deserialize_with = "present")]
    http: Option<String>,
    #[serde(default, deserialize_with = "present")]
    role: Option<RoleName>,
    #[serde(default, deserialize_with = "present")]
    replaces: Option<u64>,
}

/// The body of `PUT /members/N`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Changes {
    #[serde(default, deserialize_with = "present")]
    role: Option<RoleName>,
    #[serde(default, deserialize_with = "present")]
    rpc: Option<String>,
    #[serde(default, deserialize_with = "present")]
    http: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RoleName {
    Voter,
    Learner,
}

fn bad_body(why: String) -> HttpError {
    HttpError::new(ErrorCode::BadBody, why)
}

fn checked(field: &str, address: &str) -> Result<u16, HttpError> {
    match check_address(address) {
        Ok(0) => Err(bad_body(format!("{field}: others must know the port, so it cannot be 0"))),
        checked => checked.map_err(|why| bad_body(format!("{field}: {why}"))),
    }
}

fn id(number: u64) -> Id {
    Id::from(usize::try_from(number).unwrap_or(usize::MAX))
}

/// Whether an address can be reached from its own host alone.
fn is_loopback(address: &str) -> bool {
    let host = split(address).map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// The number of a node in a path.
fn node_of(text: &str) -> Result<Id, HttpError> {
    let bad = || HttpError::new(ErrorCode::BadParameter, format!("{text:?} is not the number of a node"));
    text.parse().map(id).map_err(|_| bad())
}

/// What becomes of a learner, in words that a program can read.
fn promotion(settings: &Settings, node: Id) -> Value {
    let is_learner = settings.latest().members.get(&node) == Some(&Role::Learner);
    match settings.registration(node).map(|registration| registration.promotion) {
        Some(Promotion::Votes) if is_learner => json!("votes"),
        Some(Promotion::Replaces(old)) if is_learner => json!(format!("replaces {}", usize::from(old))),
        _ => Value::Null,
    }
}

/// Whether no change is under way, and no learner is to vote.
fn is_settled(common: &Common) -> bool {
    common.is_complete
        && common
            .settings
            .as_ref()
            .is_none_or(|settings| settings.latest().members.keys().all(|node| promotion(settings, *node).is_null()))
}

impl Service {
    /// `GET /members`: every member with its role, addresses and store. With `settled=true` the
    /// answer waits until no change is under way, or until its time is up.
    pub(super) async fn list_members(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&["settled"])?;
        let waits = flag(request, "settled")?;
        let applied = self.confirm(request, false).await?;
        let mut common = Common::of(&self.applied_state(request, applied).await?);
        if waits && !is_settled(&common) {
            let mut changes = self.node.common();
            if let Ok(Ok(settled)) = timeout_at(request.deadline, changes.wait_for(is_settled)).await {
                common = settled.clone();
            }
        }
        Ok(json_of(200, &self.told_members(&common)))
    }

    fn told_members(&self, common: &Common) -> Value {
        let settings = common.settings.as_deref();
        let member = |(number, member): (u64, super::Member)| {
            let node = id(number);
            let role = match settings.map(|settings| settings.latest().members.get(&node)) {
                Some(None) => "leaving",
                Some(Some(Role::Learner)) => "learner",
                None | Some(Some(Role::Voter)) => "voter",
            };
            let store = settings.and_then(|settings| settings.registration(node)).map(|of| of.store.to_string());
            json!({
                "node": number,
                "role": role,
                "then": settings.map_or(Value::Null, |settings| promotion(settings, node)),
                "rpc": member.rpc,
                "http": member.store,
                "store": store.filter(|store| !store.is_empty()),
            })
        };
        let all = self.members.of(settings).into_iter().chain(self.members.leaving(common));
        let members: Vec<Value> = all.map(member).collect();
        json!({"members": members, "complete": common.is_complete, "settled": is_settled(common)})
    }

    /// `POST /members`: there shall be a node at this address.
    pub(super) async fn add_member(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&["dry_run", "force"])?;
        let Object::<NewMember>(new) =
            request.json(r#"{"rpc": "HOST:PORT"}, and perhaps "http", "role" and "replaces""#)?;
        let port = checked("rpc", &new.rpc)?;
        let is_told = new.http.is_some();
        let http = new.http.unwrap_or_else(|| self.usual_http(&new.rpc, port));
        checked("http", &http)?;
        if http == new.rpc {
            return Err(bad_body("http: clients need another address than the other nodes".into()));
        }
        let promotion = match (new.replaces, new.role) {
            (Some(_), Some(RoleName::Learner)) => {
                return Err(bad_body("a node that replaces another one votes, too".into()));
            }
            (Some(old), _) => Promotion::Replaces(id(old)),
            (None, Some(RoleName::Learner)) => Promotion::Never,
            (None, _) => Promotion::Votes,
        };
        self.grant(request, Desired::Add { rpc: new.rpc, http, is_told, promotion }).await
    }

    /// Derives the default client address of a node from its peer address `rpc`, whose port is
    /// `port`. The client port is `port` plus the difference between this node's own client and
    /// peer ports, or 4000 if that gives no usable port.
    fn usual_http(&self, rpc: &str, port: u16) -> String {
        let own = self.members.all().remove(&self.about.node);
        let port_of = |address: &str| split(address).map(|(_, port)| port);
        let ports = own.and_then(|own| Some((port_of(&own.rpc)?, port_of(&own.store)?)));
        let apart = ports.map_or(0, |(rpc, http)| i32::from(http) - i32::from(rpc));
        let usual = u16::try_from(i32::from(port) + apart).ok().filter(|usual| ![0, port].contains(usual));
        let host = split(rpc).map_or(rpc, |(host, _)| host);
        format!("{host}:{}", usual.unwrap_or(4000))
    }

    /// `PUT /members/N`: node N shall have this role, or these addresses.
    pub(super) async fn change_member(&self, request: &HttpRequest, node: &str) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&["dry_run", "force"])?;
        let node = node_of(node)?;
        let Object::<Changes>(changes) = request.json(r#"{"role": "voter" or "learner"}, or {"rpc": "HOST:PORT"}"#)?;
        for (field, address) in [("rpc", &changes.rpc), ("http", &changes.http)] {
            address.as_deref().map_or(Ok(0), |address| checked(field, address))?;
        }
        let wish = match (changes.role, changes.rpc, changes.http) {
            (Some(RoleName::Voter), None, None) => Desired::Votes(node),
            (Some(RoleName::Learner), None, None) => Desired::Learns(node),
            (None, None, None) => return Err(bad_body("the body names nothing to change".into())),
            (None, rpc, http) => Desired::At { node, rpc, http },
            _ => return Err(bad_body("the role and the addresses are changed one after the other".into())),
        };
        self.grant(request, wish).await
    }

    /// `DELETE /members/N`: node N shall be no member.
    pub(super) async fn remove_member(&self, request: &HttpRequest, node: &str) -> Result<HttpResponse, HttpError> {
        request.allow_parameters(&["dry_run", "force"])?;
        self.grant(request, Desired::Gone(node_of(node)?)).await
    }

    /// Carries out a wish, and says what it means for the cluster.
    async fn grant(&self, request: &HttpRequest, wish: Desired) -> Result<HttpResponse, HttpError> {
        let (dry_run, force) = (flag(request, "dry_run")?, flag(request, "force")?);
        let applied = self.confirm(request, false).await?;
        let mut before = None;
        loop {
            let common = Common::of(&self.applied_state(request, applied).await?);
            let Some(settings) = common.settings.clone() else {
                return Err(self.level_too_low("members can be changed"));
            };
            let before = before.get_or_insert_with(|| settings.clone());
            let act = match wish.next_step(&settings, common.is_complete) {
                Step::Refused(why) => return Err(bad_body(why)),
                Step::Done(node) => return Ok(json_of(200, &self.granted(&wish, before, Some((node, &settings))))),
                Step::Wait if dry_run => return Ok(json_of(200, &self.granted(&wish, before, None))),
                Step::Wait => {
                    let mut changes = self.node.common();
                    let complete = changes.wait_for(|common| common.is_complete);
                    if timeout_at(request.deadline, complete).await.is_err() {
                        return Err(HttpError::write_unknown(
                            "a change of the members is not complete; give the command again",
                        ));
                    }
                    continue;
                }
                Step::Act(act) => act,
            };
            // Without a change, nobody is connected to.
            if !force && !dry_run {
                self.probe(&wish, &act).await?;
            }
            if let Act::ChangeMembers { members, .. } = &act
                && !force
                && !can_decide(members, id(self.about.node), &self.versions)
            {
                let message = "too few of the nodes that would vote are connected, so the cluster could not decide anything; \
                               nothing was changed";
                return Err(HttpError::new(ErrorCode::TooFewVoters, message));
            }
            if dry_run {
                return Ok(json_of(200, &self.granted(&wish, before, None)));
            }
            self.act_apart(request, act).await?;
        }
    }

    /// Checks the peer address in a membership change by connecting to it. If a member's address is
    /// being changed, the member must answer at the new address. If a node is being added, nothing
    /// may listen at its address: the node has not been started yet, so a listener is some other
    /// process, perhaps a node of another cluster.
    async fn probe(&self, wish: &Desired, act: &Act<Command>) -> Result<(), HttpError> {
        let refuse = |why: String| {
            let message = format!("{why}; nothing was changed, and `force` does it all the same");
            Err(HttpError::new(ErrorCode::WrongAddress, message))
        };
        match (wish, act) {
            (Desired::At { node, rpc: Some(rpc), .. }, _) => {
                let (node, Some((book, pins))) = (usize::from(*node), &self.transport) else { return Ok(()) };
                let answered = transport::answers(node as u64, rpc.clone(), book, pins).await;
                answered.or_else(|why| refuse(format!("node {node} does not answer at {rpc}: {why}")))
            }
            (Desired::Add { rpc, .. }, Act::ChangeMembers { .. }) => {
                match timeout(PROBE_TIME, TcpStream::connect(rpc)).await {
                    Ok(Ok(_)) => {
                        refuse(format!("something listens at {rpc} already, and the new node is not started yet"))
                    }
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Builds the JSON response to a membership request. It gives the number of voters and of
    /// tolerated failures, before and after the change. If the change is complete, it also names
    /// the node and, for a new node, the command that starts it.
    fn granted(&self, wish: &Desired, before: &Arc<Settings>, done: Option<(Id, &Arc<Settings>)>) -> Value {
        let (voters, then) = wish.voters(before);
        let may_fail = |voters| Configuration::of_voters(voters).may_fail();
        let mut answer = json!({
            "voters": {"before": voters, "after": then},
            "may_fail": {"before": may_fail(voters), "after": may_fail(then)},
            "done": done.is_some(),
        });
        let not_voting_yet = wish.not_voting_yet(done.map_or(before, |(_, settings)| settings));
        if !not_voting_yet.is_empty() {
            answer["not_voting_yet"] = not_voting_yet.into();
        }
        if let Some((node, settings)) = done {
            let number = usize::from(node);
            answer["node"] = number.into();
            let registration = settings.registration(node);
            // Once it has registered its store, it was started.
            if let (Desired::Add { .. }, Some(registration)) = (wish, registration)
                && registration.store.is_empty()
            {
                let (rpc, http, data) = (&registration.rpc, &registration.http, format!("data/node{number}"));
                let cluster = (&*self.about.cluster, settings.cluster_id);
                let command = join_command(cluster, number as u64, rpc, http, &data);
                let is_open = ![rpc, http].into_iter().all(|address| is_loopback(address));
                let option = match &self.tls {
                    // A configuration says how its connections are encrypted.
                    Some(_) => " --config FILE",
                    None if is_open => " --insecure",
                    None => "",
                };
                answer["command"] = (command + option).into();
            }
        }
        answer
    }
}

/// A parameter that is `true` or `false`.
fn flag(request: &HttpRequest, name: &str) -> Result<bool, HttpError> {
    match request.parameter(name)? {
        None | Some("false") => Ok(false),
        Some("true" | "") => Ok(true),
        Some(other) => {
            Err(HttpError::new(ErrorCode::BadParameter, format!("{name} is {other:?}, and must be true or false")))
        }
    }
}
