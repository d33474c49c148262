//! Keeps streams of generated watches open, some for a moment and some through all faults.

use super::Shared;
use super::call::{Api, Outcome};
use super::judge::Sent;
use super::users::{Access, Rights, User};
use super::watch::{EtcdStream, Options, Watch, WatchRequest};
use super::wire::native::{self, Encoding};
use super::wire::{Received, etcd, is_refusal_for};
use crate::simulator::clients::Client;
use crate::simulator::cluster::Member;
use crate::simulator::health::Waited;
use crate::simulator::plan::Binary;
use crate::simulator::{rules, system};
use crate::workload::grpc::{CallStream, WATCH};
use crate::workload::http::HttpRequest;
use paxos_runtime::host;
use paxos_store::{Error, Required, Revision};
use serde_json::Value;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const WATCHES_MAX: usize = 6;
/// Longer than the faults of any run.
const FOREVER: Duration = Duration::from_secs(600);

pub(super) async fn run(mut client: Client, shared: &'static Shared) {
    while !client.load.has_ended() {
        client.pause(10..300).await;
        // A new connection proves that the member's machine is up.
        client.disconnect();
        let member = client.any_member();
        let Some(mut stream) = Stream::open(&mut client, shared, member).await else { continue };
        if let Err(why) = stream.follow(&mut client).await {
            super::violate(rules::WATCHES, format_args!("at m{}: {why}", member.index));
        }
    }
}

/// The status and the lines of an answer over HTTP/1.1.
struct Lines {
    lines: mpsc::UnboundedReceiver<(u16, Value)>,
    _reader: JoinSet<()>,
}

impl Lines {
    fn request(user: &User, member: &Member, method: &'static str, path: String, body: String) -> Lines {
        let (sender, address) = (user.sender(), member.client_address());
        let (to_stream, lines) = mpsc::unbounded_channel();
        let mut reader = JoinSet::new();
        host::spawn_in(&mut reader, async move {
            let pass_on =
                |status, line: &str| serde_json::from_str(line).is_ok_and(|it| to_stream.send((status, it)).is_ok());
            sender.stream(address, HttpRequest::new(method, &path, &body), FOREVER, pass_on).await;
        });
        Lines { lines, _reader: reader }
    }
}

enum Kind {
    Grpc(CallStream, EtcdStream),
    Gateway(Lines, EtcdStream),
    /// The watch exists from the first line on.
    Native(Lines, Encoding, Options, Option<Watch>),
}

struct Stream {
    shared: &'static Shared,
    member: &'static Member,
    user: &'static User,
    kind: Kind,
    opened: Sent,
    /// How many of the member's processes had ended at that time.
    ended_processes: u32,
    is_open: bool,
}

impl Stream {
    async fn open(client: &mut Client, shared: &'static Shared, member: &'static Member) -> Option<Stream> {
        let user = shared.any_user(&mut client.random);
        let api = *client.random.pick(&[Api::Grpc, Api::Grpc, Api::Grpc, Api::Gateway, Api::Native, Api::Native]);
        let (opened, ended_processes) = (shared.sent_now(member), member.state().ended_processes);
        let mut watches = EtcdStream::new(api, user, client.cluster.plan.binary == Binary::PaxosEtcd);
        let kind = match api {
            Api::Grpc => {
                client.sender = user.sender();
                let first = etcd::encode_watch_request(&WatchRequest::Progress, false).into_protobuf();
                Kind::Grpc(client.open(member, WATCH, first).await.ok()?, watches)
            }
            Api::Gateway => {
                let mut body = String::new();
                for _ in 0..client.random.within(1..4) {
                    let request = WatchRequest::Create(shared.generator(&mut client.random, api, user).watch());
                    body += &format!("{}\n", etcd::encode_watch_request(&request, true).into_json());
                    watches.note_request(request, opened, shared.has_caught_up(member));
                }
                Kind::Gateway(Lines::request(user, member, "POST", "/v3/watch".into(), body), watches)
            }
            Api::Native => {
                let options = shared.generator(&mut client.random, api, user).watch();
                let encoding = Encoding::draw(client);
                let lines = Lines::request(user, member, "GET", encoding.watch_path(&options), String::new());
                Kind::Native(lines, encoding, options, None)
            }
        };
        Some(Stream { shared, member, user, kind, opened, ended_processes, is_open: true })
    }

    fn is_same_process(&self) -> bool {
        self.member.is_current() && self.member.state().ended_processes == self.ended_processes
    }

    async fn follow(&mut self, client: &mut Client) -> Result<(), String> {
        let until = system::elapsed() + Duration::from_secs(*client.random.pick(&[0, 1, 3, 15, 100]));
        loop {
            // A stream that asks for nothing shows whether the node sends events by itself.
            for _ in 0..*client.random.pick(&[0, 1, 1, 2, 5]) {
                self.send_request(client);
            }
            let pause = Duration::from_millis(*client.random.pick(&[0, 5, 100, 300, 600, 3000]));
            if client.random.percent(10) {
                sleep(pause).await;
            } else {
                timeout(pause, self.receive_until(None)).await.unwrap_or(Ok(()))?;
            }
            let is_over = system::elapsed() >= until || client.load.has_ended();
            if self.is_same_process() && (is_over || client.random.percent(15)) {
                let due = self.shared.with_timeline(|timeline, _| timeline.latest().revision);
                match client.cluster.wait_without_deadline(self.member, self.receive_until(Some(due))).await {
                    Waited::Answered(result) => result?,
                    Waited::MemberIsGone => return Ok(()),
                    Waited::Overdue => {
                        return Err(format!("it stays behind: {}", self.lacking(due).unwrap_or_default()));
                    }
                }
            }
            if is_over || !self.is_open || !self.is_same_process() {
                return Ok(());
            }
        }
    }

    fn send_request(&mut self, client: &mut Client) {
        let Kind::Grpc(call, watches) = &mut self.kind else { return };
        let random = &mut client.random;
        let ids = watches.ids();
        let request = match random.below(10) {
            0..3 => WatchRequest::Progress,
            choice if ids.len() >= WATCHES_MAX || choice < 5 && !ids.is_empty() => {
                WatchRequest::Cancel(*random.pick(&ids))
            }
            _ => WatchRequest::Create(self.shared.generator(random, Api::Grpc, self.user).watch()),
        };
        call.send(etcd::encode_watch_request(&request, false).into_protobuf());
        watches.note_request(request, self.shared.sent_now(self.member), self.shared.has_caught_up(self.member));
    }

    fn lacking(&self, due: Revision) -> Option<String> {
        self.shared.with_timeline(|timeline, _| match &self.kind {
            Kind::Grpc(_, watches) | Kind::Gateway(_, watches) => watches.lacking(timeline, due),
            Kind::Native(.., Some(it)) => Some(format!("{it:?} lacks {:?}", it.missing(timeline, due).next()?)),
            Kind::Native(_, _, options, None) => Some(format!("{options:?} has not begun")),
        })
    }

    /// Judges responses until the stream ends, or has all that is due at the revision `due`.
    async fn receive_until(&mut self, due: Option<Revision>) -> Result<(), String> {
        while self.is_open && due.is_none_or(|due| self.lacking(due).is_some()) {
            self.receive().await?;
        }
        Ok(())
    }

    async fn receive(&mut self) -> Result<(), String> {
        let (response, watches) = match &mut self.kind {
            Kind::Grpc(call, watches) => {
                (call.next().await.map(|it| etcd::decode_watch_response(&Received::Protobuf(it))), watches)
            }
            Kind::Gateway(Lines { lines, .. }, watches) => match lines.recv().await {
                Some((_, line)) => (etcd::gateway_response(&line).map(|it| etcd::decode_watch_response(&it)), watches),
                // The gateway ends a stream whose watches it has all refused.
                None if watches.has_only_refusals() => {
                    self.is_open = false;
                    return Ok(());
                }
                None => return self.end(&Outcome::Unknown("the connection is closed".into())),
            },
            Kind::Native(Lines { lines, .. }, ..) => {
                return match lines.recv().await {
                    Some((status, line)) => self.receive_native(status, &line),
                    None => self.end(&Outcome::Unknown("the connection is closed".into())),
                };
            }
        };
        if self.member.state().interrupted_at >= self.opened.at {
            watches.note_interruption();
        }
        match response {
            Ok(response) => self.shared.with_timeline(|timeline, judge| watches.receive(timeline, judge, response)),
            Err(failure) => self.end(&etcd::outcome_of_failure(failure)),
        }
    }

    fn receive_native(&mut self, status: u16, line: &Value) -> Result<(), String> {
        let Kind::Native(_, encoding, options, watch) = &mut self.kind else { return Ok(()) };
        let denial = match self.user.rights {
            Rights::Stranger => Some(Error::NoCredentials),
            _ => (!self.user.may(Access::Read, &options.keys)).then(|| Error::Denied("".into(), Required::User)),
        };
        let outcome = self.shared.with_timeline(|timeline, judge| -> Result<Option<Outcome>, String> {
            let wrong = || Err(format!("{options:?} of {:?} GETS {status} {line}", self.user));
            let now = timeline.states[self.opened.index].revision + 1..=timeline.latest().revision + 1;
            match (line["next"].as_i64(), &mut *watch) {
                (Some(next), Some(watch)) => {
                    watch.receive(timeline, judge, encoding.events(line), next - 1).map(|()| None)
                }
                // A watch from now begins linearizably.
                (Some(next), None)
                    if denial.is_none() && (next == options.start || options.start == 0 && now.contains(&next)) =>
                {
                    *watch = Some(Watch::new(options.clone(), Api::Native, next));
                    Ok(None)
                }
                (Some(_), None) => wrong(),
                (None, watch) if line["code"] == "compacted" => {
                    let begun = Watch::new(
                        options.clone(),
                        Api::Native,
                        options.start.max(now.start() * i64::from(options.start == 0)),
                    );
                    let is_right = watch
                        .as_ref()
                        .unwrap_or(&begun)
                        .is_compacted_by(timeline, line["oldest"].as_i64().unwrap_or(0));
                    self.is_open = false;
                    if is_right { Ok(None) } else { wrong() }
                }
                (None, Some(_)) if line["code"] == "forbidden" || line["code"] == "unauthorized" => wrong(),
                (None, Some(_)) => Ok(Some(Outcome::Unavailable(line.to_string()))),
                (None, None) => Ok(Some(native::outcome_of_error(status, line))),
            }
        });
        match outcome? {
            Some(Outcome::Refused(refusal)) if denial.is_some_and(|it| is_refusal_for(&it, Api::Native, &refusal)) => {
                self.is_open = false;
                Ok(())
            }
            outcome => outcome.map_or(Ok(()), |outcome| self.end(&outcome)),
        }
    }

    /// Judges why the stream has ended. One of etcd's API outlasts all but its member.
    fn end(&mut self, outcome: &Outcome) -> Result<(), String> {
        self.is_open = false;
        let is_native = matches!(self.kind, Kind::Native(..));
        let is_right = match outcome {
            Outcome::Unavailable(_) | Outcome::Unknown(_) if is_native => {
                !self.shared.cluster.has_had_to_answer_since(self.member, self.opened.at)
            }
            Outcome::Unavailable(_) | Outcome::Unknown(_) => {
                !self.is_same_process() || !self.shared.cluster.has_served_since(self.member, self.opened.at)
            }
            _ => false,
        };
        if is_right {
            Ok(())
        } else {
            Err(format!("the stream of {:?} from {:?} ends with {outcome:?}", self.user, self.opened))
        }
    }
}
