//! The service Cluster: etcd's members are our nodes.

use super::call::{Call, member_id};
use super::messages::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberRequest,
};
use super::status::{Code, MEMBER_NOT_FOUND, Status};
use crate::service::{Consistency, How, ListedMember, NewMember, Standing};
use paxos_model::replica::configuration::Role;
use paxos_runtime::config::check_address;

/// The members, without those that are leaving.
pub(super) async fn members(call: &Call, consistency: Consistency) -> Result<Vec<ListedMember>, Status> {
    let mut members = call.service().cluster.members_for_clients(&call.context(), consistency).await?;
    members.retain(|member| member.standing != Standing::Leaving);
    Ok(members)
}

async fn find(call: &Call, id: u64) -> Result<ListedMember, Status> {
    let members = members(call, Consistency::Linearizable).await?;
    members.into_iter().find(|member| member_id(member.node) == id).ok_or(MEMBER_NOT_FOUND)
}

fn to_member(call: &Call, ListedMember { node, standing, addresses, store }: ListedMember) -> Member {
    let url = |address: &str| format!("{}://{address}", if call.is_encrypted { "https" } else { "http" });
    let is_learner = standing != Standing::Voter;
    let mut member =
        Member { id: member_id(node), peer_urls: vec![url(&addresses.rpc)], is_learner, ..Member::default() };
    // As in etcd, a new member has neither until it has started.
    if !is_learner || store.is_some() {
        (member.name, member.client_urls) = (format!("node{node}"), vec![url(&addresses.store)]);
    }
    member
}

fn listed(call: &Call, members: Vec<ListedMember>) -> MemberListResponse {
    let members = members.into_iter().map(|member| to_member(call, member)).collect();
    MemberListResponse { header: call.header(0), members }
}

/// The answer to a change that is made.
async fn changed(call: &Call) -> MemberListResponse {
    // A node that has removed itself knows no members, and an error would deny the change.
    listed(call, members(call, Consistency::Local).await.unwrap_or_default())
}

/// The `host:port` of a node's one URL.
fn address(urls: &[String]) -> Result<String, Status> {
    let invalid = Code::InvalidArgument.of("etcdserver: given member URLs are invalid");
    let [url] = urls else { return Err(invalid) };
    let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    address.filter(|address| check_address(address).is_ok()).map(str::to_owned).ok_or(invalid)
}

pub(super) async fn list(call: &Call, request: MemberListRequest) -> Result<MemberListResponse, Status> {
    let consistency = if request.linearizable { Consistency::Linearizable } else { Consistency::Local };
    Ok(listed(call, members(call, consistency).await?))
}

pub(super) async fn add(call: &Call, request: MemberAddRequest) -> Result<MemberAddResponse, Status> {
    let rpc = address(&request.peer_urls)?;
    let known = members(call, Consistency::Linearizable).await?;
    if known.iter().any(|member| member.addresses.rpc == rpc) {
        return Err(Code::FailedPrecondition.of("etcdserver: Peer URLs already exists"));
    }
    let new = NewMember { rpc, http: None, role: request.is_learner.then_some(Role::Learner), replaces: None };
    let added = call.service().cluster.add_member(&call.context(), new, How::default()).await?;
    if let Some(command) = added.command {
        tracing::info!("a member was added through etcd's API. This starts it: {command}");
    }
    let MemberListResponse { header, members } = changed(call).await;
    let member = members.iter().find(|member| Some(member.id) == added.node.map(member_id)).cloned();
    Ok(MemberAddResponse { header, member, members })
}

pub(super) async fn remove(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let node = find(call, request.id).await?.node;
    call.service().cluster.remove_member(&call.context(), node, How::default()).await?;
    Ok(changed(call).await)
}

pub(super) async fn update(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let (rpc, node) = (address(&request.peer_urls)?, find(call, request.id).await?.node);
    call.service().cluster.set_addresses(&call.context(), node, (Some(rpc), None), How::default()).await?;
    Ok(changed(call).await)
}

pub(super) async fn promote(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let member = find(call, request.id).await?;
    if member.standing == Standing::Voter {
        return Err(Code::FailedPrecondition.of("etcdserver: can only promote a learner member"));
    }
    if member.store.is_none() {
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        return Err(Code::FailedPrecondition.of(text));
    }
    call.service().cluster.set_role(&call.context(), member.node, Role::Voter, How::default()).await?;
    Ok(changed(call).await)
}
