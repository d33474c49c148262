//! Waits for changes of a key with `wait_ver_gt`, beside other waiters that give up. A write must
//! end the wait.

use super::Client;
use crate::simulator::health::Waited;
use crate::simulator::{journal, rules};
use crate::workload::http::{Attempt, HttpRequest};
use crate::workload::keys::FILLER_PREFIX;
use std::time::Duration;
use tokio::time::sleep;

/// Longer than a run leaves a member without a quorum.
const LONG_WAIT: Duration = Duration::from_secs(300);

pub(in crate::simulator) async fn run(mut client: Client) {
    let path = format!("/kvstore/{FILLER_PREFIX}polled");
    let Some(mut version) = write(&mut client, &path).await else { return };
    loop {
        let member = client.any_member();
        let poller = client.fork();
        let poll_path = format!("{path}?wait_ver_gt={version}");
        let poll = |wait| poller.send(member, HttpRequest::new("GET", &poll_path, ""), wait);
        let short_wait = Duration::from_millis(client.random.within(1..300));
        let write_later = async {
            sleep(2 * short_wait).await;
            write(&mut client, &path).await
        };
        let others = async { tokio::join!(poll(short_wait), write_later).1 };
        let (waited, written) = tokio::join!(poller.cluster.wait_patiently(member, poll(LONG_WAIT)), others);
        let Some(written) = written else { return };
        match waited {
            Waited::Answered(Attempt::Answer(200, entry)) if entry["ver"].as_u64() <= Some(version) => {
                journal::violate(rules::LONG_POLLS, format_args!("{poll_path} at m{} ends with {entry}", member.index));
            }
            // A full store may have refused the write for long.
            Waited::Overdue if poller.cluster.plan.may_lack_space() => {}
            Waited::Overdue => {
                journal::violate(rules::LONG_POLLS, format_args!("{poll_path} at m{} goes on", member.index))
            }
            Waited::Answered(_) | Waited::MemberIsGone => journal::count("long polls"),
        }
        version = written;
    }
}

/// Repeats a write until it is answered, and returns its version. Returns `None` once the run ends.
async fn write(client: &mut Client, path: &str) -> Option<u64> {
    while !client.load.has_ended() {
        let member = client.any_member();
        match client.send(member, HttpRequest::new("PUT", path, r#"{"val": "x"}"#), Duration::from_secs(1)).await {
            Attempt::Answer(200, entry) => return entry["ver"].as_u64(),
            _ => client.pause(50..300).await,
        }
    }
    None
}
