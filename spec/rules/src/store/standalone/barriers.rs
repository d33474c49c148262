//! Reads share barriers at a node that lags, while writes are answered elsewhere.

use super::{Check, Commands, Found, Step};
use paxos_model::mvcc::Barriers;
use std::collections::BTreeMap;

const READS: u8 = 4;
const WRITES: u8 = 3;

#[derive(Clone, Copy, Debug)]
enum Event {
    Write,
    Read,
    GiveUp(u8),
    Begin,
    Pass,
    Fail,
}

impl Step for Event {
    fn tell(&self) -> String {
        match self {
            Event::Write => "another node answers a write".into(),
            Event::Read => "a read arrives".into(),
            Event::GiveUp(read) => format!("the client of read {read} gives up"),
            Event::Begin => "the node begins a barrier, if one is due".into(),
            Event::Pass => "the barrier passes, with the writes that were answered before it began".into(),
            Event::Fail => "the barrier fails".into(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    barriers: Barriers<u8>,
    writes: u8,
    reads: u8,
    /// For each read that waits, and for the barrier: the writes that were answered before it.
    waiting: BTreeMap<u8, u8>,
    barrier: Option<u8>,
}

impl Node {
    fn apply(&mut self, event: Event) -> Check {
        match event {
            Event::Write => self.writes = WRITES.min(self.writes + 1),
            Event::Read if self.reads < READS => {
                self.reads += 1;
                self.waiting.insert(self.reads, self.writes);
                self.barriers.join(self.reads);
            }
            Event::Read => {}
            Event::GiveUp(read) => {
                self.waiting.remove(&read);
                self.barriers.retain(|read| self.waiting.contains_key(read));
            }
            Event::Begin => {
                if let Some(reads) = self.barriers.begin() {
                    ensure!(self.barrier.replace(self.writes).is_none(), "a second barrier begins");
                    ensure!(reads.iter().all(|read| self.waiting.contains_key(read)), "it keeps an abandoned read");
                }
                ensure!(self.barrier.is_some() || self.waiting.is_empty(), "reads wait, and no barrier begins");
            }
            Event::Pass | Event::Fail => {
                let Some(shown) = self.barrier.take() else { return Ok(()) };
                for read in self.barriers.end() {
                    let due = self.waiting.remove(&read).filter(|_| matches!(event, Event::Pass)).unwrap_or(0);
                    ensure!(due <= shown, "read {read} sees {shown} writes, but {due} were answered before it");
                }
            }
        }
        Ok(())
    }
}

pub(super) fn explore() -> Found {
    let mut steps = vec![Event::Write, Event::Read, Event::Begin, Event::Pass, Event::Fail];
    steps.extend((1..=READS).map(Event::GiveUp));
    let commands = Commands { steps, depth: usize::MAX, last: Vec::new() };
    commands.search(vec![(Vec::new(), Ok(Node::default()))], |node, event| node.apply(*event), |_, _| Ok(()))
}
