//! The service Cluster: etcd's members are our nodes.

use super::call::{Call, member_id};
use super::messages::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberRequest,
};
use super::status::{Code, MEMBER_NOT_FOUND, Status};
use crate::service::{Consistency, How, ListedMember, NewMember, Standing};
use paxos_model::mvcc::LABEL_BYTES_MAX;
use paxos_model::replica::configuration::Role;
use paxos_runtime::config::check_address;
use std::sync::Arc;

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

fn to_member(call: &Call, ListedMember { node, standing, addresses, store, labels }: ListedMember) -> Member {
    let url = |is_https, address: &str| format!("{}://{address}", if is_https { "https" } else { "http" });
    let list = |urls: Arc<str>| Vec::from_iter(urls.split(',').map(str::to_owned));
    let ([name, peer_urls, client_urls], is_learner) = (labels, standing != Standing::Voter);
    // `kv member set-address` changes the address alone.
    let is_current = |urls: &Vec<String>| address(urls).is_ok_and(|it| it == addresses.rpc || addresses.rpc.is_empty());
    let derived = || vec![url(call.service().encrypts_peers().unwrap_or(call.is_encrypted), &addresses.rpc)];
    let peer_urls = peer_urls.map(list).filter(is_current).unwrap_or_else(derived);
    let mut member = Member { id: member_id(node), peer_urls, is_learner, ..Member::default() };
    // As in etcd, a new member has neither until it has started.
    if let Some(name) = name {
        (member.name, member.client_urls) = (name.to_string(), client_urls.map(list).unwrap_or_default());
    } else if !call.service().is_like_etcd() && (!is_learner || store.is_some()) {
        (member.name, member.client_urls) = (format!("node{node}"), vec![url(call.is_encrypted, &addresses.store)]);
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

/// The `host:port` of the first of a node's URLs, which its peers call.
fn address(urls: &[String]) -> Result<String, Status> {
    let address = |url: &String| {
        let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        address.filter(|address| check_address(address).is_ok()).map(str::to_owned)
    };
    let are_valid = urls.iter().all(|url| address(url).is_some()) && urls.join(",").len() <= LABEL_BYTES_MAX;
    let invalid = Code::InvalidArgument.of("etcdserver: given member URLs are invalid");
    urls.first().filter(|_| are_valid).and_then(address).ok_or(invalid)
}

/// Refuses the address of a member other than `node`.
async fn refuse_taken(call: &Call, rpc: &str, node: Option<u64>) -> Result<(), Status> {
    let known = members(call, Consistency::Linearizable).await?;
    if known.iter().any(|member| member.addresses.rpc == rpc && Some(member.node) != node) {
        return Err(Code::FailedPrecondition.of("etcdserver: Peer URLs already exists"));
    }
    Ok(())
}

/// Keeps the `urls` of a member that was added or moved.
async fn label(call: &Call, node: Option<u64>, urls: &[String]) {
    let Some(node) = node.filter(|_| call.service().request_limits().is_some()) else { return };
    // An error would deny the change, which is made. The list then shows the first URL alone.
    if let Err(error) = call.service().cluster.label_peer_urls(&call.context(), node, urls.join(",")).await {
        tracing::warn!(node, %error, "the URLs of a member are not kept");
    }
}

pub(super) async fn list(call: &Call, request: MemberListRequest) -> Result<MemberListResponse, Status> {
    let consistency = if request.linearizable { Consistency::Linearizable } else { Consistency::Local };
    Ok(listed(call, members(call, consistency).await?))
}

pub(super) async fn add(call: &Call, request: MemberAddRequest) -> Result<MemberAddResponse, Status> {
    let rpc = address(&request.peer_urls)?;
    refuse_taken(call, &rpc, None).await?;
    let new = NewMember { rpc, http: None, role: request.is_learner.then_some(Role::Learner), replaces: None };
    let added = call.service().cluster.add_member(&call.context(), new, How::default()).await?;
    label(call, added.node, &request.peer_urls).await;
    if let Some(command) = added.command.filter(|_| !call.service().is_like_etcd()) {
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
    refuse_taken(call, &rpc, Some(node)).await?;
    // Operators of etcd restart a member at its new address afterwards.
    let how = How { force: call.service().is_like_etcd(), ..How::default() };
    call.service().cluster.set_addresses(&call.context(), node, (Some(rpc), None), how).await?;
    label(call, Some(node), &request.peer_urls).await;
    Ok(changed(call).await)
}

pub(super) async fn promote(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    call.service().users.check_administrator(&call.context()).await?;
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
