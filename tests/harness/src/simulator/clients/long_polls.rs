//! Waits for changes of a key with `wait_ver_gt`, beside other waiters that give up. A write must
//! end the wait.

use super::Client;
use crate::simulator::health::Waited;
use crate::simulator::{journal, rules};
use crate::workload::http::{Attempt, HttpRequest};
use crate::workload::keys::FILLER_PREFIX;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Longer than a run leaves a member without a quorum.
const LONG_WAIT: Duration = Duration::from_secs(300);
/// How long a member with a healthy quorum may take to notice a write.
const WAKE_TIME_MAX: Duration = Duration::from_secs(8);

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
        let others = async { (tokio::join!(poll(short_wait), write_later).1, Instant::now()) };
        let long_poll = async { (poller.cluster.wait_without_deadline(member, poll(LONG_WAIT)).await, Instant::now()) };
        let ((waited, ended_at), (written, written_at)) = tokio::join!(long_poll, others);
        let Some(written) = written else { return };
        match waited {
            Waited::Answered(Attempt::Answer(200, entry)) if entry["ver"].as_u64() > Some(version) => {
                journal::count("long polls")
            }
            Waited::Answered(Attempt::Answer(status, answer)) if status != 503 => {
                journal::violate(
                    rules::LONG_POLLS,
                    format_args!("{poll_path} at m{} gets {status} {answer}", member.index),
                );
            }
            // The write itself may have taken most of the time, at members that are down.
            Waited::Overdue if ended_at > written_at + WAKE_TIME_MAX => {
                journal::violate(rules::LONG_POLLS, format_args!("{poll_path} at m{} goes on", member.index));
            }
            _ => {}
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
