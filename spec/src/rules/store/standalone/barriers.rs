//! Checks that reads which share read barriers at a lagging node still see every write that another
//! node answered before they arrived.

use super::{Check, Commands, Found, Step};
use crate::rules::collections::VecMap;
use paxos_rules::ensure;
use paxos_store::BegunBarrier;
use paxos_store::ReadBarrierQueue;

const READS: u8 = 4;
const WRITES: u8 = 2;

#[derive(Clone, Copy, Debug)]
enum Event {
    Write,
    Read,
    GiveUp(u8),
    Begin,
    /// Ends the barrier at this index among those in progress.
    End(usize),
}

impl Step for Event {
    fn describe(&self) -> String {
        match self {
            Event::Write => "another node answers a write".into(),
            Event::Read => "a read arrives".into(),
            Event::GiveUp(read) => format!("the client of read {read} gives up"),
            Event::Begin => "the node begins a barrier".into(),
            Event::End(at) => format!("barrier {at} ends, with the writes that were answered before it began"),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct ReadingNode {
    barriers: ReadBarrierQueue<u8>,
    writes: u8,
    reads: u8,
    /// For each waiting read, the number of writes that were answered before it arrived.
    waiting: VecMap<u8, u8>,
    under_way: Vec<PendingBarrier>,
    /// Whether a read has arrived since the last barrier began.
    is_due: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingBarrier {
    number: u64,
    /// The number of writes that were answered before the barrier began.
    writes: u8,
}

impl ReadingNode {
    fn apply(&mut self, event: Event) -> Check {
        match event {
            Event::Write => self.writes = WRITES.min(self.writes + 1),
            Event::Read if self.reads < READS => {
                self.reads += 1;
                self.is_due = true;
                self.waiting.insert(self.reads, self.writes);
                self.barriers.join(self.reads);
            }
            Event::GiveUp(read) => {
                self.waiting.remove(&read);
                self.barriers.retain(|read| self.waiting.contains_key(read));
            }
            Event::Begin if self.is_due => {
                let BegunBarrier { number, reads } = self.barriers.begin();
                ensure!(reads.iter().all(|read| self.waiting.contains_key(read)), "it keeps an abandoned read");
                ensure!(
                    self.under_way.iter().all(|other| other.number != number),
                    "two barriers have the number {number}"
                );
                self.under_way.push(PendingBarrier { number, writes: self.writes });
                self.is_due = false;
            }
            Event::End(at) if at < self.under_way.len() => {
                let PendingBarrier { number, writes: shown } = self.under_way.remove(at);
                for read in self.barriers.end(number) {
                    let due = self.waiting.remove(&read).unwrap_or(0);
                    ensure!(due <= shown, "read {read} sees {shown} writes, but {due} were answered before it");
                }
                ensure!(
                    self.is_due || !self.under_way.is_empty() || self.waiting.is_empty(),
                    "a read waits although no barrier is due or in progress"
                );
                let is_idle = !self.is_due && self.under_way.is_empty();
                ensure!(
                    !is_idle || self.barriers == ReadBarrierQueue::default(),
                    "state remains after all barriers have ended"
                );
            }
            Event::Read | Event::Begin | Event::End(_) => {}
        }
        Ok(())
    }
}

pub(super) fn explore() -> Found {
    let mut steps = vec![Event::Write, Event::Read, Event::Begin];
    // Each read may have a barrier of its own.
    steps.extend((0..READS.into()).map(Event::End));
    steps.extend((1..=READS).map(Event::GiveUp));
    let commands = Commands { steps, depth: usize::MAX, last: Vec::new() };
    commands.search(vec![(Vec::new(), Ok(ReadingNode::default()))], |node, event| node.apply(*event), |_, _| Ok(()))
}
