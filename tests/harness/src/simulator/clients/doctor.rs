//! Diagnoses the cluster as `kv doctor` does. The diagnosis must notice a member that is down, and
//! must raise no false alarm in a cluster without faults.

use super::Client;
use crate::simulator::cluster::Member;
use crate::simulator::health::Speed;
use crate::simulator::{journal, rules, system};
use crate::workload::http::{Attempt, HttpRequest};
use futures_util::future::join_all;
use paxos::diagnosis::{Answer, Diagnosis, Severity};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

pub(in crate::simulator) async fn run(mut client: Client) {
    let cluster = client.cluster;
    while !client.load.has_ended() {
        client.pause(200..2000).await;
        let began = system::elapsed();
        let was_settled = cluster.quiet_time() >= cluster.recovery_time(Speed::Any);
        let members = Vec::from_iter(cluster.members.iter().filter(|member| member.state().arguments.is_some()));
        let diagnosis = Diagnosis::from_answers(join_all(members.iter().map(|member| ask(&client, member))).await);
        journal::count("diagnoses");
        if !was_settled || cluster.quiet_time() < system::elapsed() - began {
            continue;
        }
        let is_voter_down = members.iter().any(|member| member.is_current() && member.status().is_none());
        let is_free_of_faults = members.iter().all(|member| cluster.has_no_fault_at(member));
        let has_alarm = diagnosis.findings.iter().any(|finding| finding.severity == Severity::Critical);
        if is_voter_down && diagnosis.healthy || is_free_of_faults && has_alarm && !cluster.plan.may_lack_space() {
            journal::violate(rules::DIAGNOSIS, format_args!("{}: {:?}", diagnosis.summary, diagnosis.findings));
        }
    }
}

async fn ask(client: &Client, member: &Member) -> Answer {
    let status = match client.send(member, HttpRequest::new("GET", "/status?vitals=true", ""), TIMEOUT).await {
        Attempt::Answer(200, status) => Ok(status),
        failure => Err(format!("{failure:?}")),
    };
    let node = member.state().id.map(|id| usize::from(id) as u64);
    Answer { node, address: member.client_address().to_string(), status }
}
