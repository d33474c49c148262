//! Makes the mistakes of a careless operator, such as starting members on wrong disks. Clients go
//! on asking those members, so a second cluster or a lost write shows in their histories.

#![allow(clippy::disallowed_types, reason = "this module moves files")]

use super::clients::Client;
use super::cluster::{Arguments, Cluster, Member};
use super::invariants::DiskRecord;
use super::operator::Operator;
use super::plan::{Accident, Binary};
use super::run::{until, write_at_each_member};
use super::{journal, rules};
use crate::programs::copy_data;
use crate::workload::http::{Attempt, HttpRequest};
use futures_util::future::join_all;
use paxos::daemon::serve::open_store;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;

/// How long members that reach each other need for their handshakes, and to save what they learn.
const HANDSHAKE_TIME: Duration = Duration::from_secs(3);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(8);

/// Causes `accident`, and repairs it once the members with wrong disks have been fenced.
pub(super) async fn run(mut client: Client, accident: Accident) {
    let cluster = client.cluster;
    let mut members = Vec::from_iter(cluster.current_members());
    let count = members.len();
    members.rotate_left(client.random.below(count as u64) as usize);
    let is_initial = |member: &&Member| matches!(member.state().arguments, Some(Arguments::Initial(_)));
    let is_possible = match accident {
        // One member must stay that knows the right disks.
        Accident::DisksNotMounted | Accident::OldCopy => count >= 3,
        Accident::DiskReplaced => {
            count == 3 && cluster.plan.binary != Binary::PaxosEtcd && members.iter().all(is_initial)
        }
        Accident::RemovalBesideOutage => count == 3 && cluster.level() > 0,
    };
    // A member that is full may not have saved which disks are right.
    if !is_possible || cluster.plan.tuning.store_mib.is_some() {
        return;
    }
    until_all_know_each_other(&mut client).await;
    journal::note(format_args!("ACCIDENT: {accident:?}, beginning with m{}", members[0].index));
    match accident {
        Accident::DisksNotMounted => {
            let (empty, others) = members.split_at(count / 2 + 1);
            // Only the disk of an initial member protects the cluster while it is down.
            let are_down = others.iter().any(is_initial) && client.random.percent(50);
            start_on_wrong_disks(client, empty, if are_down { others } else { &[] }).await;
        }
        Accident::OldCopy => {
            let member = members[0];
            let copy = || copy_data(member.machine.directory(), &beside(member, "wrong"));
            if client.random.percent(70) {
                // No other task runs meanwhile, so this is a snapshot of a running node's volume.
                copy();
                journal::count("snapshots of a running node's disk");
            } else {
                member.while_down(copy).await;
            }
            until_all_know_each_other(&mut client).await;
            if cluster.level() > 0 && cluster.voters().len() >= 3 {
                revert_disk(client, member).await;
            } else {
                start_on_wrong_disks(client, &[member], &[]).await;
            }
        }
        Accident::DiskReplaced => replace_disk(client, members[0], &members[1..]).await,
        Accident::RemovalBesideOutage => remove_beside_outage(client, members[0], &members[1..]).await,
    }
    cluster.record_disturbance();
    journal::count(&format!("accidents: {accident:?}"));
}

async fn until_all_know_each_other(client: &mut Client) {
    write_at_each_member(client).await;
    sleep(HANDSHAKE_TIME).await;
}

/// Returns a directory next to the data directory of `member`.
fn beside(member: &Member, name: &str) -> PathBuf {
    member.machine.directory().with_extension(name)
}

/// Takes the disk out of `member`, which then starts on the directory `wrong` or on an empty one.
async fn take_disk_out(cluster: &Cluster, member: &Member) -> DiskRecord {
    member.state().has_lost_disk = true;
    let exchange = || {
        let directory = member.machine.directory();
        fs::rename(directory, beside(member, "right")).expect("the member has files");
        if beside(member, "wrong").exists() {
            fs::rename(beside(member, "wrong"), directory).expect("the temporary directory is writable");
        }
        cluster.invariants.lock().take_disk(member.index)
    };
    member.while_down(exchange).await
}

/// Waits until `member` says that it must not take part. It may also never start its node.
async fn until_excluded(member: &Member) {
    sleep(HANDSHAKE_TIME).await;
    until(|| member.state().node.as_ref().is_none_or(|node| node.fenced().is_some())).await;
}

/// Starts `member` on its old copy, and waits until its peers have repaired it.
async fn revert_disk(client: Client, member: &Member) {
    let cluster = client.cluster;
    let voters = cluster.voters();
    let registered_disk = || Some(cluster.settings()?.registration(member.state().id?)?.store.clone());
    let reverted = registered_disk();
    member.state().awaits_repair = true;
    take_disk_out(cluster, member).await;
    // The clients go on asking the member, so its answers are checked all the time.
    until(|| registered_disk() != reverted).await;
    client.write_at(member).await;
    until(|| cluster.voters() == voters).await;
    member.state().awaits_repair = false;
    member.state().has_lost_disk = false;
    journal::count("reverted disks repaired");
}

/// Starts `members` on wrong disks. The members in `down` are down at first.
async fn start_on_wrong_disks(client: Client, members: &[&Member], down: &[&Member]) {
    let cluster = client.cluster;
    for member in down {
        member.begin_outage();
        member.machine.kill();
    }
    let records = join_all(members.iter().map(|member| take_disk_out(cluster, member))).await;
    let mut operator = Operator { client };
    if !down.is_empty() {
        sleep(HANDSHAKE_TIME).await;
        operator.expect_no_answers(members[0]).await;
        down.iter().for_each(|member| member.end_outage());
    }
    for member in members {
        operator.expect_no_answers(member).await;
        until_excluded(member).await;
    }
    for (member, record) in members.iter().zip(records) {
        let put_back = || {
            let directory = member.machine.directory();
            // A member that has refused to start may have created nothing.
            let _ = fs::remove_dir_all(directory);
            fs::rename(beside(member, "right"), directory).expect("the disk was taken out");
            cluster.invariants.lock().put_disk_back(member.index, record);
            member.state().has_lost_disk = false;
        };
        member.while_down(put_back).await;
    }
}

/// Does at each of `peers` what `node replace` does once its checks have passed. Those checks need
/// HTTP requests from a stopped node, which are not simulated.
async fn replace_disk(mut client: Client, lost: &Member, peers: &[&Member]) {
    let cluster = client.cluster;
    take_disk_out(cluster, lost).await;
    let number = usize::from(lost.state().id.expect("the member has run")) as u64;
    for peer in peers {
        client.pause(0..2000).await;
        let expect_new_disk = || {
            let arguments = peer.state().arguments.clone().expect("the member is in use");
            let (mut options, local_node) = cluster.node_options(peer, arguments).expect("the node has started so");
            cluster.plan.tuning.apply(&mut options);
            let (_store, disk_ids) = open_store(&options, local_node, true).expect("the node is stopped");
            // The peer may have learned of the new disk from the log.
            if !disk_ids.is_successor(number) {
                disk_ids.expect_new(number).expect("the temporary directory is writable");
            }
        };
        peer.while_down(expect_new_disk).await;
        if client.random.percent(30) {
            // The new disk then has to wait for a quorum.
            let other = client.any_member();
            other.begin_outage();
            other.machine.kill();
            client.pause(0..6000).await;
            other.end_outage();
        }
    }
    client.write_at(lost).await;
    until(|| cluster.voters().len() == peers.len() + 1).await;
    lost.state().has_lost_disk = false;
}

/// Stops `down`, and keeps asking to remove one of the two `others`.
async fn remove_beside_outage(mut client: Client, down: &Member, others: &[&Member]) {
    down.begin_outage();
    down.machine.kill();
    sleep(HANDSHAKE_TIME).await;
    let path = format!("/members/{}", usize::from(others[0].state().id.expect("the member has run")));
    for _ in 0..4 {
        let asked = *client.random.pick(others);
        let answer = client.send(asked, HttpRequest::new("DELETE", &path, ""), REMOVAL_TIMEOUT).await;
        if !matches!(answer, Attempt::Answer(503, _)) {
            let why = format!("while m{} is down, the removal of m{} gets {answer:?}", down.index, others[0].index);
            journal::violate(rules::KEEPS_QUORUM, why);
        }
        client.pause(0..500).await;
    }
    down.end_outage();
}
