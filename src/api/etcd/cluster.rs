//! etcd's `Cluster` service: lists and changes the members. Each node appears as one etcd member.

use super::call::{Call, member_id};
use super::messages::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberRequest,
};
use super::status::{Code, MEMBER_NOT_FOUND, Status};
use crate::service::{
    Consistency, Desired, ListedMember, MemberState, MembershipChangeOptions, NewMember, PreparedMembershipChange,
};
use paxos_consensus::replica::configuration::Role;
use paxos_runtime::options::check_address;
use paxos_store::LABEL_BYTES_MAX;
use stateright::actor::Id;
use std::sync::Arc;

/// Returns the members, except those that are leaving and new learners that have no address yet.
pub(super) async fn client_visible_members(call: &Call, consistency: Consistency) -> Result<Vec<ListedMember>, Status> {
    let mut members = call.service().cluster.members_for_clients(&call.context(), consistency).await?;
    members.retain(|member| match member.member_state {
        MemberState::Voter => true,
        MemberState::Learner(_) => !member.addresses.rpc.is_empty(),
        MemberState::Leaving => false,
    });
    Ok(members)
}

fn find_member(prepared: &PreparedMembershipChange, id: u64) -> Result<&ListedMember, Status> {
    prepared
        .members
        .iter()
        .find(|it| it.member_state != MemberState::Leaving && member_id(it.node) == id)
        .ok_or(MEMBER_NOT_FOUND)
}

/// Converts an etcd member ID to a node ID. An unknown member ID yields the ID of a node that does
/// not exist.
fn to_node_id(id: u64) -> Id {
    Id::from(id.wrapping_sub(member_id(0)) as usize)
}

fn to_etcd_member(call: &Call, ListedMember { node, member_state, addresses, store, labels }: ListedMember) -> Member {
    let url = |is_https, address: &str| format!("{}://{address}", if is_https { "https" } else { "http" });
    let list = |urls: Arc<str>| Vec::from_iter(urls.split(',').map(str::to_owned));
    let crate::service::MemberLabels { name, peer_urls, client_urls } = labels;
    let is_learner = member_state != MemberState::Voter;
    // `kv member set-address` changes the address but not the stored peer URLs, which may therefore
    // be outdated.
    let is_current = |urls: &Vec<String>| match first_peer_url_address(urls) {
        Ok(address) => address == addresses.rpc || addresses.rpc.is_empty(),
        // The stored URL has no `host:port`, so it names a Unix socket. It is still current if the
        // member has no TCP address: the address is empty or has port 0.
        Err(_) => addresses.rpc.ends_with(":0") || addresses.rpc.is_empty(),
    };
    let derived = || vec![url(call.service().uses_peer_tls().unwrap_or(call.is_encrypted), &addresses.rpc)];
    let peer_urls = peer_urls.map(list).filter(is_current).unwrap_or_else(derived);
    let mut member = Member { id: member_id(node), peer_urls, is_learner, ..Member::default() };
    // As in etcd, a new member has no name and no client URLs until it has started.
    if let Some(name) = name {
        member.name = name.to_string();
        member.client_urls = client_urls.map(list).unwrap_or_default();
    } else if !call.service().uses_etcd_flags() && (!is_learner || store.is_some()) {
        member.name = format!("node{node}");
        member.client_urls = vec![url(call.is_encrypted, &addresses.store)];
    }
    member
}

fn member_list_response(call: &Call, members: Vec<ListedMember>) -> MemberListResponse {
    let members = members.into_iter().map(|member| to_etcd_member(call, member)).collect();
    MemberListResponse { header: call.response_header(0), members }
}

/// Builds the response to a successful membership change.
async fn membership_change_response(call: &Call) -> MemberListResponse {
    // A node that has removed itself cannot list the members. Return an empty list, because an
    // error would suggest that the change had failed.
    member_list_response(call, client_visible_members(call, Consistency::Local).await.unwrap_or_default())
}

/// Validates a member's peer URLs, and returns the `host:port` of the first one, which peers dial.
fn first_peer_url_address(urls: &[String]) -> Result<String, Status> {
    let address = |url: &String| {
        let (scheme, address) = url.split_once("://")?;
        let is_http = scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
        (is_http && check_address(address).is_ok()).then(|| address.to_owned())
    };
    let are_valid = urls.iter().all(|url| address(url).is_some()) && urls.join(",").len() <= LABEL_BYTES_MAX;
    let invalid = Code::InvalidArgument.with_static_message("etcdserver: given member URLs are invalid");
    urls.first().filter(|_| are_valid).and_then(address).ok_or(invalid)
}

/// Fails if a member other than `node` already has the peer address `rpc` (`host:port`).
fn check_address_unused(prepared: &PreparedMembershipChange, rpc: &str, node: Option<u64>) -> Result<(), Status> {
    let mut known = prepared.members.iter().filter(|member| member.member_state != MemberState::Leaving);
    if known.any(|member| member.addresses.rpc == rpc && Some(member.node) != node) {
        return Err(Code::FailedPrecondition.with_static_message("etcdserver: Peer URLs already exists"));
    }
    Ok(())
}

pub(super) async fn list(call: &Call, request: MemberListRequest) -> Result<MemberListResponse, Status> {
    let consistency = if request.linearizable { Consistency::Linearizable } else { Consistency::Local };
    Ok(member_list_response(call, client_visible_members(call, consistency).await?))
}

pub(super) async fn add(call: &Call, request: MemberAddRequest) -> Result<MemberAddResponse, Status> {
    let rpc = first_peer_url_address(&request.peer_urls)?;
    let new =
        NewMember { rpc: rpc.clone(), http: None, role: request.is_learner.then_some(Role::Learner), replaces: None };
    let mut prepared =
        call.service().cluster.prepare_add_member(&call.context(), new, MembershipChangeOptions::default()).await?;
    check_address_unused(&prepared, &rpc, None)?;
    prepared.peer_urls = Some(request.peer_urls.join(","));
    let added = call.service().cluster.execute_change(&call.context(), prepared).await?;
    if let Some(command) = added.command.filter(|_| !call.service().uses_etcd_flags()) {
        tracing::info!("a member was added through etcd's API. Start it with: {command}");
    }
    let MemberListResponse { header, members } = membership_change_response(call).await;
    let member = members.iter().find(|member| Some(member.id) == added.node.map(member_id)).cloned();
    Ok(MemberAddResponse { header, member, members })
}

pub(super) async fn remove(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let desired = Desired::Gone(to_node_id(request.id));
    let prepared =
        call.service().cluster.prepare_change(&call.context(), desired, MembershipChangeOptions::default()).await?;
    find_member(&prepared, request.id)?;
    call.service().cluster.execute_change(&call.context(), prepared).await?;
    Ok(membership_change_response(call).await)
}

pub(super) async fn update(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let rpc = first_peer_url_address(&request.peer_urls)?;
    let desired = Desired::At { node: to_node_id(request.id), rpc: Some(rpc.clone()), http: None };
    // With etcd, operators change a member's address first, and only then restart the member at the
    // new address. So when imitating etcd, skip the check that the member answers there.
    let how = MembershipChangeOptions { force: call.service().uses_etcd_flags(), ..MembershipChangeOptions::default() };
    let mut prepared = call.service().cluster.prepare_change(&call.context(), desired, how).await?;
    check_address_unused(&prepared, &rpc, Some(find_member(&prepared, request.id)?.node))?;
    prepared.peer_urls = Some(request.peer_urls.join(","));
    call.service().cluster.execute_change(&call.context(), prepared).await?;
    Ok(membership_change_response(call).await)
}

pub(super) async fn promote(call: &Call, request: MemberRequest) -> Result<MemberListResponse, Status> {
    let desired = Desired::Votes(to_node_id(request.id));
    let prepared =
        call.service().cluster.prepare_change(&call.context(), desired, MembershipChangeOptions::default()).await?;
    let member = find_member(&prepared, request.id)?;
    if member.member_state == MemberState::Voter {
        return Err(Code::FailedPrecondition.with_static_message("etcdserver: can only promote a learner member"));
    }
    if member.store.is_none() {
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        return Err(Code::FailedPrecondition.with_static_message(text));
    }
    call.service().cluster.execute_change(&call.context(), prepared).await?;
    Ok(membership_change_response(call).await)
}
