//! The schedule of faults, determined by the seed. Only the target of a fault can vary between
//! runs: some faults hit whichever node leads at that moment.

use super::proxy::{LinkFaults, LinkState};
use crate::random::Random;

/// The nodes that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultTarget {
    Leader,
    /// The node that many places after the leader.
    Other(usize),
    All,
}

/// Which links still work in a partition. Nodes are counted from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartitionShape {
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
    Kill(FaultTarget),
    /// The node is asked to stop, as an operator does.
    Stop(FaultTarget),
    Hang(FaultTarget),
    Partition(PartitionShape, LinkState),
    /// All links disturb their messages in the same way.
    LinkFaults(LinkFaults),
    /// The disk waits before each write and each sync. The number is the time in microseconds.
    SlowDisk(FaultTarget, u32),
    /// All nodes are killed while their disks are slow, so that writes under way are lost. The
    /// number is the disks' delay in microseconds.
    KillAllAtSlowDisks(u32),
    /// All nodes are killed while their disks are full. Writes that were acknowledged meanwhile
    /// must survive.
    KillAllAtFullDisks,
    FailingDisk(FaultTarget),
    FullDisk(FaultTarget),
    /// The wall clock of each node jumps by this number of milliseconds, forwards or backwards.
    Clocks(i64),
    /// A node is kept down until it needs a snapshot, and is then restarted. The leader is killed
    /// this number of milliseconds after that node first answers, to interrupt the transfer.
    KillInTransfer(u64),
    /// The leader is cut off and hangs until its successor has decided writes. It wakes up while it
    /// is still cut off, so it still acts as the leader, although it lacks those writes.
    DeposedLeader,
    /// The node stops voting, and only learns.
    Demote(FaultTarget),
}

/// Which faults there can be.
#[derive(Clone, Copy)]
pub(crate) struct PossibleFaults {
    /// Whether links can delay, lose, repeat and alter packets.
    pub(crate) link_faults: bool,
    /// Whether nodes can stop voting.
    pub(crate) members: bool,
}

impl PossibleFaults {
    fn has(self, fault: &Fault) -> bool {
        match fault {
            Fault::LinkFaults(_) | Fault::KillInTransfer(_) => self.link_faults,
            Fault::Demote(_) => self.members,
            _ => true,
        }
    }
}

/// A fault, and sometimes a second one in the middle of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FaultStep {
    pub(crate) pause_ms: u64,
    pub(crate) fault: Fault,
    pub(crate) also: Option<Fault>,
    pub(crate) hold_ms: u64,
}

impl Fault {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Fault::Kill(FaultTarget::Leader) => "kill the leader",
            Fault::Kill(FaultTarget::Other(_)) => "kill a follower",
            Fault::Kill(FaultTarget::All) => "kill all",
            Fault::Stop(_) => "stop and start",
            Fault::Hang(FaultTarget::Leader) => "the leader hangs",
            Fault::Hang(_) => "a follower hangs",
            Fault::Partition(PartitionShape::LeaderInMinority, _) => "partition: leader in the minority",
            Fault::Partition(PartitionShape::OthersInMinority, _) => "partition: followers in the minority",
            Fault::Partition(PartitionShape::Star, _) => "partition: star",
            Fault::Partition(PartitionShape::Chain, _) => "partition: chain",
            Fault::Partition(PartitionShape::DeafLeader, _) => "partition: one way, deaf leader",
            Fault::Partition(PartitionShape::MuteLeader, _) => "partition: one way, mute leader",
            Fault::Partition(PartitionShape::Nothing, _) => "partition: no links",
            Fault::Partition(PartitionShape::Any(_), _) => "partition: any links",
            Fault::LinkFaults(LinkFaults { corruption: 1.., .. }) => "packets: corrupted",
            Fault::LinkFaults(_) => "packets: delayed, lost, repeated, overtaking",
            Fault::SlowDisk(..) => "slow disk",
            Fault::KillAllAtSlowDisks(_) => "kill all at slow disks",
            Fault::KillAllAtFullDisks => "kill all at full disks",
            Fault::FailingDisk(_) => "failing disk",
            Fault::FullDisk(_) => "full disk",
            Fault::Clocks(_) => "wall clocks jump",
            Fault::KillInTransfer(_) => "kill the leader in a snapshot transfer",
            Fault::DeposedLeader => "a deposed leader wakes up cut off",
            Fault::Demote(FaultTarget::Leader) => "the leader stops voting",
            Fault::Demote(_) => "a follower stops voting",
        }
    }
}

fn random_target(random: &mut Random, nodes: usize) -> FaultTarget {
    if random.percent(50) { FaultTarget::Leader } else { other(random, nodes) }
}

fn other(random: &mut Random, nodes: usize) -> FaultTarget {
    FaultTarget::Other(1 + random.below(nodes as u64 - 1) as usize)
}

fn state(random: &mut Random) -> LinkState {
    if random.percent(50) { LinkState::Cut } else { LinkState::Stalled }
}

/// One fault of each kind, in random order.
fn deck(random: &mut Random, nodes: usize) -> Vec<Fault> {
    let link_faults = LinkFaults {
        delay_ms: random.within(5..60),
        loss: random.within(5..30),
        duplication: 20,
        ..LinkFaults::default()
    };
    let corrupting = LinkFaults { corruption: random.within(1..10), ..LinkFaults::default() };
    let shapes = [
        PartitionShape::LeaderInMinority,
        PartitionShape::OthersInMinority,
        PartitionShape::Star,
        PartitionShape::Chain,
        PartitionShape::DeafLeader,
        PartitionShape::MuteLeader,
        PartitionShape::Nothing,
        PartitionShape::Any(random.next_u64()),
    ];
    let mut deck = vec![
        Fault::Kill(FaultTarget::Leader),
        Fault::Kill(other(random, nodes)),
        Fault::Kill(FaultTarget::All),
        Fault::Stop(random_target(random, nodes)),
        Fault::Hang(FaultTarget::Leader),
        Fault::Hang(other(random, nodes)),
        Fault::LinkFaults(link_faults),
        Fault::LinkFaults(corrupting),
        Fault::SlowDisk(random_target(random, nodes), random.within(2_000..80_000) as u32),
        Fault::KillAllAtSlowDisks(random.within(20_000..80_000) as u32),
        Fault::KillAllAtFullDisks,
        Fault::FailingDisk(random_target(random, nodes)),
        Fault::FullDisk(random_target(random, nodes)),
        Fault::Clocks(random.within(1_000..1_000_000_000) as i64),
        Fault::KillInTransfer(random.below(150)),
        Fault::DeposedLeader,
    ];
    deck.extend([Fault::Demote(FaultTarget::Leader), Fault::Demote(other(random, nodes))]);
    deck.extend(shapes.map(|shape| Fault::Partition(shape, state(random))));
    for last in (1..deck.len()).rev() {
        deck.swap(last, random.below(last as u64 + 1) as usize);
    }
    deck
}

/// Draws a random schedule that lasts `ms` milliseconds. The main fault of each step is one that
/// `possible` allows and whose name contains the string `only`.
pub(crate) fn schedule(seed: u64, nodes: usize, ms: u64, only: &str, possible: PossibleFaults) -> Vec<FaultStep> {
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
            _ if possible.members && random.percent(60) => Some(Fault::Demote(random_target(&mut random, nodes))),
            _ if only.is_empty() && random.percent(25) => {
                Some(match random.below(if possible.link_faults { 3 } else { 2 }) {
                    0 => Fault::Kill(random_target(&mut random, nodes)),
                    1 => Fault::Hang(random_target(&mut random, nodes)),
                    _ => Fault::LinkFaults(LinkFaults {
                        delay_ms: 20,
                        loss: 10,
                        duplication: 10,
                        ..LinkFaults::default()
                    }),
                })
            }
            _ => None,
        };
        let step = FaultStep { pause_ms: random.within(100..700), fault, also, hold_ms: random.within(300..1800) };
        time += step.pause_ms + step.hold_ms;
        steps.push(step);
    }
    steps
}
