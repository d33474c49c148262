//! The service Cluster: etcd's members are our nodes.

use super::call::{Call, member_id};
use super::messages::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberRequest,
};
use super::status::{Code, MEMBER_NOT_FOUND, Status};
use crate::service::{Consistency, Desired, How, ListedMember, NewMember, Prepared, Standing};
use paxos_model::mvcc::LABEL_BYTES_MAX;
use paxos_model::replica::configuration::Role;
use paxos_runtime::options::check_address;
use stateright::actor::Id;
use std::sync::Arc;

/// The members, without those that are leaving, and without a new one that has no address yet.
pub(super) async fn members(call: &Call, consistency: Consistency) -> Result<Vec<ListedMember>, Status> {
    let mut members = call.service().cluster.members_for_clients(&call.context(), consistency).await?;
    members.retain(|member| match member.standing {
        Standing::Voter => true,
        Standing::Learner(_) => !member.addresses.rpc.is_empty(),
        Standing::Leaving => false,
    });
    Ok(members)
}

fn find(prepared: &Prepared, id: u64) -> Result<&ListedMember, Status> {
    prepared
        .members
        .iter()
        .find(|it| it.standing != Standing::Leaving && member_id(it.node) == id)
        .ok_or(MEMBER_NOT_FOUND)
}

/// The node with this ID. That of no member gives a number that no node has.
fn node_of(id: u64) -> Id {
    Id::from(id.wrapping_sub(member_id(0)) as usize)
}

fn to_member(call: &Call, ListedMember { node, standing, addresses, store, labels }: ListedMember) -> Member {
    let url = |is_https, address: &str| format!("{}://{address}", if is_https { "https" } else { "http" });
    let list = |urls: Arc<str>| Vec::from_iter(urls.split(',').map(str::to_owned));
    let [name, peer_urls, client_urls] = labels;
    let is_learner = standing != Standing::Voter;
    // `kv member set-address` changes the address alone.
    let is_current = |urls: &Vec<String>| match address(urls) {
        Ok(address) => address == addresses.rpc || addresses.rpc.is_empty(),
        // The URL is a Unix socket. Such a member has an address without a port.
        Err(_) => addresses.rpc.ends_with(":0") || addresses.rpc.is_empty(),
    };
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
fn refuse_taken(prepared: &Prepared, rpc: &str, node: Option<u64>) -> Result<(), Status> {
    let mut known = prepared.members.iter().filter(|member| member.standing != Standing::Leaving);
    if known.any(|member| member.addresses.rpc == rpc && Some(member.node) != node) {
        return Err(Code::FailedPrecondition.of("etcdserver: Peer URLs already exists"));
    }
    Ok(())
}

pub(super) async fn list(call: &Call, request: MemberListRequest) -> Result<MemberListResponse, Status> {
    let consistency = if request.linearizable { Consistency::Linearizable } else { Consistency::Local };
    Ok(listed(call, members(call, consistency).await?))
}

pub(super) async fn add(call: &Call, request: MemberAddRequest) -> Result<MemberAddResponse, Status> {
    let rpc = address(&request.peer_urls)?;
    let new =
        NewMember { rpc: rpc.clone(), http: None, role: request.is_learner.then_some(Role::Learner), replaces: None };
    let mut prepared = call.service().cluster.prepare_to_add(&call.context(), new, How::default()).await?;
    refuse_taken(&prepared, &rpc, None)?;
    prepared.peer_urls = Some(request.peer_urls.join(","));
    let added = call.service().cluster.carry_out(&call.context(), prepared).await?;
    if let Some(command) = added.command.filter(|_| !call.service().is_like_etcd()) {
        tracing::info!("a member was added through etcd's API. This starts it: {command}");
    }
    let MemberListResponse { header, members } = changed(call).await;
    let member = members.iter().find(|member| Some(member.id) == added.node.map(member_id)).cloned();
    Ok(MemberAddResponse { header, member, members })
}

pub(super) async fn remove(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let desired = Desired::Gone(node_of(request.id));
    let prepared = call.service().cluster.prepare(&call.context(), desired, How::default()).await?;
    find(&prepared, request.id)?;
    call.service().cluster.carry_out(&call.context(), prepared).await?;
    Ok(changed(call).await)
}

pub(super) async fn update(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let rpc = address(&request.peer_urls)?;
    let desired = Desired::At { node: node_of(request.id), rpc: Some(rpc.clone()), http: None };
    // Operators of etcd restart a member at its new address afterwards.
    let how = How { force: call.service().is_like_etcd(), ..How::default() };
    let mut prepared = call.service().cluster.prepare(&call.context(), desired, how).await?;
    refuse_taken(&prepared, &rpc, Some(find(&prepared, request.id)?.node))?;
    prepared.peer_urls = Some(request.peer_urls.join(","));
    call.service().cluster.carry_out(&call.context(), prepared).await?;
    Ok(changed(call).await)
}

pub(super) async fn promote(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let desired = Desired::Votes(node_of(request.id));
    let prepared = call.service().cluster.prepare(&call.context(), desired, How::default()).await?;
    let member = find(&prepared, request.id)?;
    if member.standing == Standing::Voter {
        return Err(Code::FailedPrecondition.of("etcdserver: can only promote a learner member"));
    }
    if member.store.is_none() {
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        return Err(Code::FailedPrecondition.of(text));
    }
    call.service().cluster.carry_out(&call.context(), prepared).await?;
    Ok(changed(call).await)
}
