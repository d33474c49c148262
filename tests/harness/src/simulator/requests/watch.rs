//! Judges the responses on a stream of watches by the timeline.

use super::call::Api;
use super::judge::{Judge, Sent};
use super::reference::{has, hide_in_record};
use super::timeline::{Event, Timeline};
use super::users::{Access, Rights, User};
use crate::simulator::journal;
use paxos_store::{KeyRange, Revision};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The ID of a response that concerns no watch, or all.
const NO_ID: i64 = -1;
/// A small request has arrived at a running member after this time, also on a new connection.
const ARRIVAL_TIME: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub(super) struct Options {
    pub(super) keys: KeyRange,
    /// 0 for a watch from now.
    pub(super) start: Revision,
    /// 0 if the node is to choose one.
    pub(super) id: i64,
    pub(super) puts: bool,
    pub(super) deletes: bool,
    pub(super) previous: bool,
    pub(super) fragments: bool,
    pub(super) progress: bool,
}

#[derive(Clone, Debug)]
pub(super) enum WatchRequest {
    Create(Options),
    Cancel(i64),
    Progress,
}

#[derive(Debug)]
pub(super) struct WatchResponse {
    pub(super) revision: Revision,
    pub(super) id: i64,
    pub(super) is_created: bool,
    pub(super) is_canceled: bool,
    pub(super) compacted: Revision,
    pub(super) reason: String,
    pub(super) is_fragment: bool,
    pub(super) events: Vec<Event>,
}

/// A watch of any API.
#[derive(Debug)]
pub(super) struct Watch {
    options: Options,
    api: Api,
    /// All events below this revision have arrived.
    next: Revision,
}

impl Watch {
    pub(super) fn new(options: Options, api: Api, next: Revision) -> Watch {
        Watch { options, api, next }
    }

    /// The events up to revision `until` that have yet to arrive.
    pub(super) fn missing(&self, timeline: &Timeline, until: Revision) -> impl Iterator<Item = Event> {
        let Options { keys, puts, deletes, previous, .. } = &self.options;
        let events = timeline.events.range(self.next..).take_while(move |(revision, _)| **revision <= until);
        let is_shown =
            |event: &&Event| has(keys, &event.record.key) && if event.record.exists() { *puts } else { *deletes };
        events.flat_map(|(_, all)| all).filter(is_shown).cloned().map(|mut event| {
            event.previous.take_if(|_| !*previous);
            event.previous.iter_mut().chain([&mut event.record]).for_each(|record| hide_in_record(record, self.api));
            event
        })
    }

    /// Takes `events`, with which the node claims to have sent all up to the revision `until`.
    pub(super) fn receive(
        &mut self,
        timeline: &Timeline,
        judge: &mut Judge,
        mut events: Vec<Event>,
        until: Revision,
    ) -> Result<(), String> {
        let is_in_order = events.is_sorted_by_key(|event| event.record.mod_revision);
        for same in events.chunk_by_mut(|a, b| a.record.mod_revision == b.record.mod_revision).filter(|it| it.len() > 1)
        {
            judge
                .event_orders
                .insert((same[0].record.mod_revision, same.iter().map(|it| it.record.key.clone()).collect()));
            same.sort_by_key(|event| event.record.key.clone());
        }
        let mut expected = Vec::from_iter(self.missing(timeline, until));
        let latest = timeline.latest();
        for (expected, event) in expected.iter_mut().zip(&events) {
            // A client's compaction drops the records before its revision.
            expected
                .previous
                .take_if(|_| event.previous.is_none() && event.record.mod_revision <= latest.compacted_by_client);
        }
        if !is_in_order || events != expected || until > latest.revision.max(self.next - 1) {
            let same = events.iter().zip(&expected).take_while(|(a, b)| a == b).count();
            let (found, expected) = (events.get(same), expected.get(same));
            return Err(format!("{self:?}, up to revision {until}: event {same} IS {found:?} AND NOT {expected:?}"));
        }
        journal::add("events of generated watches", events.len() as u64);
        self.next = self.next.max(until + 1);
        Ok(())
    }

    /// Whether a compaction to `revision` may end the watch.
    pub(super) fn is_compacted_by(&self, timeline: &Timeline, revision: Revision) -> bool {
        self.next < revision && revision <= timeline.latest().compacted
    }
}

#[derive(Debug)]
struct EtcdWatch {
    watch: Watch,
    /// The revision in the response that has created it.
    created: Revision,
    fragments: Vec<Event>,
    /// A compaction has ended the watch. An ID that the client chose stays in use until it cancels.
    has_ended: bool,
}

#[derive(Debug)]
struct Pending {
    request: WatchRequest,
    sent: Sent,
    /// Whether the member had caught up since its start, and has read the request on arrival.
    begins_on_arrival: bool,
}

/// The watches on one stream of etcd's API. The node answers requests in order.
pub(super) struct EtcdStream {
    api: Api,
    user: &'static User,
    /// Whether a response with events from before its watch has the store's revision.
    imitates_etcd: bool,
    pending: VecDeque<Pending>,
    watches: BTreeMap<i64, EtcdWatch>,
    next_id: i64,
}

impl EtcdStream {
    pub(super) fn new(api: Api, user: &'static User, imitates_etcd: bool) -> EtcdStream {
        EtcdStream { api, user, imitates_etcd, pending: VecDeque::new(), watches: BTreeMap::new(), next_id: 0 }
    }

    /// The IDs that are in use, or that a request has chosen.
    pub(super) fn ids(&self) -> Vec<i64> {
        let chosen = |it: &Pending| if let WatchRequest::Create(options) = &it.request { options.id } else { 0 };
        self.watches.keys().copied().chain(self.pending.iter().map(chosen).filter(|id| *id != 0)).collect()
    }

    pub(super) fn note_request(&mut self, request: WatchRequest, sent: Sent, begins_on_arrival: bool) {
        // Only a watch that keeps up answers a request for progress.
        if !matches!(request, WatchRequest::Progress) {
            self.pending.push_back(Pending { request, sent, begins_on_arrival });
        }
    }

    pub(super) fn has_only_refusals(&self) -> bool {
        self.pending.is_empty() && self.watches.is_empty() && self.next_id == 0
    }

    /// Notes that the member may have been late to read the requests so far.
    pub(super) fn note_interruption(&mut self) {
        self.pending.iter_mut().for_each(|pending| pending.begins_on_arrival = false);
    }

    /// The position of the first request that is to be answered. An unused ID is canceled silently.
    fn first_due(&self) -> Option<usize> {
        self.pending
            .iter()
            .position(|it| !matches!(it.request, WatchRequest::Cancel(id) if !self.watches.contains_key(&id)))
    }

    /// Describes a response that is due, given that the store has reached `revision`.
    pub(super) fn lacking(&self, timeline: &Timeline, revision: Revision) -> Option<String> {
        let mut live = self.watches.values().filter(|it| !it.has_ended).map(|it| &it.watch);
        let event = live.find_map(|it| Some(format!("{it:?} lacks {:?}", it.missing(timeline, revision).next()?)));
        event.or_else(|| Some(format!("{:?} has no response", self.pending[self.first_due()?])))
    }

    pub(super) fn receive(
        &mut self,
        timeline: &Timeline,
        judge: &mut Judge,
        response: WatchResponse,
    ) -> Result<(), String> {
        if response.is_created || response.is_canceled && response.compacted == 0 {
            let pending = self.first_due().and_then(|first| self.pending.drain(..=first).next_back());
            return self.receive_answer(
                timeline,
                pending.ok_or_else(|| format!("nothing asked for {response:?}"))?,
                &response,
            );
        }
        if response.id == NO_ID && response.events.is_empty() {
            let mut live = self.watches.values_mut().filter(|it| !it.has_ended);
            return live.try_for_each(|it| it.watch.receive(timeline, judge, Vec::new(), response.revision));
        }
        let unexpected = || format!("{response:?} is unexpected");
        let EtcdWatch { watch, created, fragments, has_ended } =
            self.watches.get_mut(&response.id).filter(|it| !it.has_ended).ok_or_else(unexpected)?;
        if response.is_canceled && watch.is_compacted_by(timeline, response.compacted) {
            *has_ended = true;
            self.watches.retain(|_, it| !it.has_ended || it.watch.options.id != 0);
            return Ok(());
        }
        let is_progress = response.events.is_empty();
        if response.is_canceled
            || response.is_fragment && !watch.options.fragments
            || is_progress && !watch.options.progress
        {
            return Err(format!("{watch:?}: {}", unexpected()));
        }
        fragments.extend(response.events);
        if response.is_fragment {
            journal::count("fragments of watch responses");
            return Ok(());
        }
        let events = std::mem::take(fragments);
        let until = match (events.first(), events.last()) {
            (Some(first), Some(last)) if self.imitates_etcd && first.record.mod_revision <= *created => {
                last.record.mod_revision.min(response.revision)
            }
            _ => response.revision,
        };
        watch.receive(timeline, judge, events, until)
    }

    fn receive_answer(
        &mut self,
        timeline: &Timeline,
        pending: Pending,
        response: &WatchResponse,
    ) -> Result<(), String> {
        let wrong = || Err(format!("{pending:?} of {:?} GETS {response:?}", self.user));
        let options = match &pending.request {
            WatchRequest::Cancel(id) if !response.is_created && response.id == *id && response.reason.is_empty() => {
                self.watches.remove(id);
                return Ok(());
            }
            WatchRequest::Create(options) if response.is_created => options,
            _ => return wrong(),
        };
        let reasons = [
            (options.start < 0, "required revision has been compacted"),
            (!has(&options.keys, &options.keys.key), "watcher range is empty"),
            (options.id != 0 && self.watches.contains_key(&options.id), "duplicate watch ID"),
            (matches!(self.user.rights, Rights::Stranger), "user name is empty"),
            (!self.user.may(Access::Read, &options.keys), "permission denied"),
        ];
        if response.is_canceled || reasons.iter().any(|(applies, _)| *applies) {
            let is_given = reasons.iter().any(|(applies, reason)| *applies && response.reason.contains(reason));
            return if is_given && response.is_canceled && response.id == NO_ID { Ok(()) } else { wrong() };
        }
        // A watch from now begins at the revision that its member has when the request arrives.
        let Sent { at, machine, .. } = pending.sent;
        let earliest = timeline.lowest_applied_since(machine, at);
        let latest = match pending.begins_on_arrival && options.start == 0 {
            true => timeline.highest_applied_by(machine, at + ARRIVAL_TIME),
            false => timeline.latest().revision,
        };
        if !(earliest..=latest).contains(&response.revision) {
            return wrong()
                .map_err(|why| format!("a watch must begin after a revision from {earliest} to {latest}: {why}"));
        }
        if response.id != if options.id == 0 { self.next_id } else { options.id } {
            return wrong();
        }
        self.next_id += i64::from(options.id == 0);
        let watch = Watch::new(
            options.clone(),
            self.api,
            if options.start == 0 { response.revision + 1 } else { options.start },
        );
        self.watches.insert(
            response.id,
            EtcdWatch { watch, created: response.revision, fragments: Vec::new(), has_ended: false },
        );
        journal::count("generated watches");
        Ok(())
    }
}
