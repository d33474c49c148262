//! `/members`: lists and changes the cluster's members.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use super::response::{HandlerResult, HttpResponse, json_response};
use crate::service::{ListedMember, MemberChangeReport, MemberState, MembershipChangeOptions, NewMember, Service};
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::registration::Promotion;
use paxos_runtime::util::strict_json::{Object, present};
use serde::Deserialize;
use serde_json::{Value, json};

/// The body of `POST /members`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AddMemberBody {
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
struct UpdateMemberBody {
    #[serde(default, deserialize_with = "present")]
    role: Option<RoleName>,
    #[serde(default, deserialize_with = "present")]
    rpc: Option<String>,
    #[serde(default, deserialize_with = "present")]
    http: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RoleName {
    Voter,
    Learner,
}

impl From<RoleName> for Role {
    fn from(name: RoleName) -> Role {
        match name {
            RoleName::Voter => Role::Voter,
            RoleName::Learner => Role::Learner,
        }
    }
}

/// `GET /members`: lists each member with its role, addresses and disk ID. With `settled=true`, it
/// waits until no membership change is in progress, or until the request times out.
pub(super) async fn list(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["settled"])?;
    let membership = service.cluster.members(&request.context(), request.bool_parameter("settled")?).await?;
    let member = |ListedMember { node, member_state, addresses, store, .. }| {
        let (role, then) = match member_state {
            MemberState::Voter => ("voter", None),
            MemberState::Leaving => ("leaving", None),
            MemberState::Learner(Promotion::Never) => ("learner", None),
            MemberState::Learner(Promotion::Votes) => ("learner", Some("votes".into())),
            MemberState::Learner(Promotion::Replaces(old)) => {
                ("learner", Some(format!("replaces {}", usize::from(old))))
            }
        };
        json!({"node": node, "role": role, "then": then, "rpc": addresses.rpc, "http": addresses.store, "store": store})
    };
    let members: Vec<Value> = membership.members.into_iter().map(member).collect();
    Ok(json_response(
        200,
        &json!({"members": members, "complete": membership.is_complete, "settled": membership.is_settled}),
    ))
}

/// `POST /members`: adds a member with the given address.
pub(super) async fn add(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    let options = parse_change_options(request)?;
    let Object(AddMemberBody { rpc, http, role, replaces }) =
        request.parse_json(r#"{"rpc": "HOST:PORT"}, optionally with "http", "role" and "replaces""#)?;
    let new = NewMember { rpc, http, role: role.map(Role::from), replaces };
    Ok(member_change_response(service.cluster.add_member(&request.context(), new, options).await?))
}

/// `PUT /members/N`: changes the role or the addresses of node N.
pub(super) async fn update(service: &Service, request: &HttpRequest, node: &str) -> HandlerResult {
    let options = parse_change_options(request)?;
    let node = parse_node_number(node)?;
    let context = request.context();
    let Object(UpdateMemberBody { role, rpc, http }) =
        request.parse_json(r#"{"role": "voter" or "learner"}, or {"rpc": "HOST:PORT"}"#)?;
    let bad_body = |why: &str| HttpError::new(ErrorCode::BadBody, why);
    let changed = match (role, (rpc, http)) {
        (None, (None, None)) => {
            return Err(bad_body("the request body must contain at least one of the fields role, rpc and http"));
        }
        (Some(role), (None, None)) => service.cluster.set_role(&context, node, role.into(), options).await?,
        (None, (rpc, http)) => service.cluster.set_addresses(&context, node, rpc, http, options).await?,
        (Some(_), _) => return Err(bad_body("a member's role and addresses must be changed in separate requests")),
    };
    Ok(member_change_response(changed))
}

/// `DELETE /members/N`: removes node N from the cluster.
pub(super) async fn remove(service: &Service, request: &HttpRequest, node: &str) -> HandlerResult {
    let options = parse_change_options(request)?;
    let node = parse_node_number(node)?;
    Ok(member_change_response(service.cluster.remove_member(&request.context(), node, options).await?))
}

fn member_change_response(
    MemberChangeReport { voters, may_fail, not_voting_yet, node, command, is_like_etcd }: MemberChangeReport,
) -> HttpResponse {
    let mut answer = json!({
        "voters": {"before": voters.before, "after": voters.after},
        "may_fail": {"before": may_fail.before, "after": may_fail.after},
        "done": node.is_some(),
    });
    if !not_voting_yet.is_empty() {
        answer["not_voting_yet"] = not_voting_yet.into();
    }
    if let Some(node) = node {
        answer["node"] = node.into();
    }
    if let Some(command) = command {
        answer["command"] = command.into();
        if is_like_etcd {
            answer["initial_cluster_state"] = "existing".into();
        }
    }
    json_response(200, &answer)
}

/// Parses the node number in a path.
fn parse_node_number(text: &str) -> Result<u64, HttpError> {
    text.parse().map_err(|_| HttpError::new(ErrorCode::BadParameter, format!("{text:?} is not a node number")))
}

/// Parses the parameters `dry_run` and `force` of a membership change.
fn parse_change_options(request: &HttpRequest) -> Result<MembershipChangeOptions, HttpError> {
    request.reject_unknown_parameters(&["dry_run", "force"])?;
    Ok(MembershipChangeOptions { dry_run: request.bool_parameter("dry_run")?, force: request.bool_parameter("force")? })
}
