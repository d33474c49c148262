//! The schedule of faults, determined by the seed. Only the target of a fault can vary between
//! runs: some faults hit whichever node leads at that moment.

use super::proxy::{State, Weather};
use paxos_harness::random::Random;

/// The nodes that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    Leader,
    /// The node that many places after the leader.
    Other(usize),
    All,
}

/// Which links still work in a partition. Nodes are counted from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Two sides without links between them. The leader is on the side that has no majority.
    LeaderInMinority,
    /// Two sides without links between them. The leader is on the side that has the majority.
    OthersInMinority,
    /// Every link leads to or from one node, which does not lead.
    Star,
    /// The nodes form a chain, with links between neighbours only. The leader is at one end.
    Chain,
    /// The leader receives nothing, and all others receive what it sends.
    DeafLeader,
    /// The leader receives the messages of all others, but its own messages are lost.
    MuteLeader,
    /// No link works.
    Nothing,
    /// Each link, in each direction, works or not by a random bit of this number.
    Any(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill(Who),
    /// The node is asked to stop, as an operator does.
    Stop(Who),
    Hang(Who),
    Partition(Shape, State),
    /// All links disturb their messages in the same way.
    Weather(Weather),
    /// The disk waits before each write and each sync. The number is the time in microseconds.
    SlowDisk(Who, u32),
    /// All nodes are killed while their disks are slow, so that writes under way are lost. The
    /// number is the disks' delay in microseconds.
    KillAllAtSlowDisks(u32),
    /// All nodes are killed while their disks are full. Writes that were acknowledged meanwhile
    /// must survive.
    KillAllAtFullDisks,
    FailingDisk(Who),
    FullDisk(Who),
    /// The wall clock of each node jumps by this number of milliseconds, forwards or backwards.
    Clocks(i64),
    /// A node is kept down until it needs a snapshot, and is then restarted. The leader is killed
    /// this number of milliseconds after that node first answers, to interrupt the transfer.
    KillInTransfer(u64),
    /// The leader is cut off and hangs until its successor has decided writes. It wakes up while it
    /// is still cut off, so it still acts as the leader, although it lacks those writes.
    DeposedLeader,
    /// The node stops voting, and only learns.
    Demote(Who),
}

/// Which faults there can be.
#[derive(Clone, Copy)]
pub(crate) struct Possible {
    /// Whether links can delay, lose, repeat and alter packets.
    pub(crate) weather: bool,
    /// Whether nodes can stop voting.
    pub(crate) members: bool,
}

impl Possible {
    fn has(self, fault: &Fault) -> bool {
        match fault {
            Fault::Weather(_) | Fault::KillInTransfer(_) => self.weather,
            Fault::Demote(_) => self.members,
            _ => true,
        }
    }
}

/// A fault, and sometimes a second one in the middle of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) pause_ms: u64,
    pub(crate) fault: Fault,
    pub(crate) also: Option<Fault>,
    pub(crate) hold_ms: u64,
}

impl Fault {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Fault::Kill(Who::Leader) => "kill the leader",
            Fault::Kill(Who::Other(_)) => "kill a follower",
            Fault::Kill(Who::All) => "kill all",
            Fault::Stop(_) => "stop and start",
            Fault::Hang(Who::Leader) => "the leader hangs",
            Fault::Hang(_) => "a follower hangs",
            Fault::Partition(Shape::LeaderInMinority, _) => "partition: leader in the minority",
            Fault::Partition(Shape::OthersInMinority, _) => "partition: followers in the minority",
            Fault::Partition(Shape::Star, _) => "partition: star",
            Fault::Partition(Shape::Chain, _) => "partition: chain",
            Fault::Partition(Shape::DeafLeader, _) => "partition: one way, deaf leader",
            Fault::Partition(Shape::MuteLeader, _) => "partition: one way, mute leader",
            Fault::Partition(Shape::Nothing, _) => "partition: no links",
            Fault::Partition(Shape::Any(_), _) => "partition: any links",
            Fault::Weather(Weather { corruption: 1.., .. }) => "packets: corrupted",
            Fault::Weather(_) => "packets: delayed, lost, repeated, overtaking",
            Fault::SlowDisk(..) => "slow disk",
            Fault::KillAllAtSlowDisks(_) => "kill all at slow disks",
            Fault::KillAllAtFullDisks => "kill all at full disks",
            Fault::FailingDisk(_) => "failing disk",
            Fault::FullDisk(_) => "full disk",
            Fault::Clocks(_) => "wall clocks jump",
            Fault::KillInTransfer(_) => "kill the leader in a snapshot transfer",
            Fault::DeposedLeader => "a deposed leader wakes up cut off",
            Fault::Demote(Who::Leader) => "the leader stops voting",
            Fault::Demote(_) => "a follower stops voting",
        }
    }
}

fn who(random: &mut Random, nodes: usize) -> Who {
    if random.percent(50) { Who::Leader } else { other(random, nodes) }
}

fn other(random: &mut Random, nodes: usize) -> Who {
    Who::Other(1 + random.below(nodes as u64 - 1) as usize)
}

fn state(random: &mut Random) -> State {
    if random.percent(50) { State::Cut } else { State::Stalled }
}

/// One fault of each kind, in random order.
fn deck(random: &mut Random, nodes: usize) -> Vec<Fault> {
    let weather =
        Weather { delay_ms: random.within(5..60), loss: random.within(5..30), duplication: 20, ..Weather::default() };
    let corrupting = Weather { corruption: random.within(1..10), ..Weather::default() };
    let shapes = [
        Shape::LeaderInMinority,
        Shape::OthersInMinority,
        Shape::Star,
        Shape::Chain,
        Shape::DeafLeader,
        Shape::MuteLeader,
        Shape::Nothing,
        Shape::Any(random.next_u64()),
    ];
    let mut deck = vec![
        Fault::Kill(Who::Leader),
        Fault::Kill(other(random, nodes)),
        Fault::Kill(Who::All),
        Fault::Stop(who(random, nodes)),
        Fault::Hang(Who::Leader),
        Fault::Hang(other(random, nodes)),
        Fault::Weather(weather),
        Fault::Weather(corrupting),
        Fault::SlowDisk(who(random, nodes), random.within(2_000..80_000) as u32),
        Fault::KillAllAtSlowDisks(random.within(20_000..80_000) as u32),
        Fault::KillAllAtFullDisks,
        Fault::FailingDisk(who(random, nodes)),
        Fault::FullDisk(who(random, nodes)),
        Fault::Clocks(random.within(1_000..1_000_000_000) as i64),
        Fault::KillInTransfer(random.below(150)),
        Fault::DeposedLeader,
    ];
    deck.extend([Fault::Demote(Who::Leader), Fault::Demote(other(random, nodes))]);
    deck.extend(shapes.map(|shape| Fault::Partition(shape, state(random))));
    for last in (1..deck.len()).rev() {
        deck.swap(last, random.below(last as u64 + 1) as usize);
    }
    deck
}

/// Draws a random schedule that lasts `ms` milliseconds. The main fault of each step is one that
/// `possible` allows and whose name contains the string `only`.
pub(crate) fn schedule(seed: u64, nodes: usize, ms: u64, only: &str, possible: Possible) -> Vec<Step> {
    let mut random = Random::new(seed, 0);
    let mut steps = Vec::new();
    let mut deck_left = Vec::new();
    let mut time = 0;
    while time < ms {
        let Some(fault) = deck_left.pop() else {
            deck_left = deck(&mut random, nodes);
            deck_left.retain(|fault| fault.name().contains(only) && possible.has(fault));
            if deck_left.is_empty() {
                return Vec::new();
            }
            continue;
        };
        let also = match fault {
            // These faults consist of several steps, which a second fault would spoil.
            Fault::KillInTransfer(_)
            | Fault::KillAllAtSlowDisks(_)
            | Fault::KillAllAtFullDisks
            | Fault::DeposedLeader => None,
            _ if possible.members && random.percent(60) => Some(Fault::Demote(who(&mut random, nodes))),
            _ if only.is_empty() && random.percent(25) => {
                Some(match random.below(if possible.weather { 3 } else { 2 }) {
                    0 => Fault::Kill(who(&mut random, nodes)),
                    1 => Fault::Hang(who(&mut random, nodes)),
                    _ => Fault::Weather(Weather { delay_ms: 20, loss: 10, duplication: 10, ..Weather::default() }),
                })
            }
            _ => None,
        };
        let step = Step { pause_ms: random.within(100..700), fault, also, hold_ms: random.within(300..1800) };
        time += step.pause_ms + step.hold_ms;
        steps.push(step);
    }
    steps
}
