//! Plans the steps of the simulated operator, in runs whose nodes have identities: it wipes, copies
//! and replaces disks, and adds and removes nodes. All steps are chosen at random before the run
//! begins. `operator.rs` executes them.

use super::Time;
use super::plan::MS;
use crate::random::Random;

/// The maximum number of nodes in a run, including those that were removed.
pub(crate) const NODES_MAX: usize = 6;

/// How a run with identities begins, and what happens to its nodes.
#[derive(Clone, Debug)]
pub(crate) struct IdentityPlan {
    /// Whether the cluster begins at feature level 1.
    pub(crate) starts_at_level_1: bool,
    /// Whether the operator bootstraps the cluster explicitly. Otherwise the nodes bootstrap by
    /// themselves.
    pub(crate) is_explicit: bool,
    pub(crate) operator_steps: Vec<OperatorStep>,
}

/// One thing that the operator does. Nodes are given by their numbers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum OperatorStep {
    Wait(Time),
    RaiseLevel,
    Add(usize),
    /// Waits until every healthy node is a voter and its disk ID is registered in the log.
    AwaitAllVoting,
    Remove(usize),
    Stop(usize),
    /// A removed node starts again.
    Return(usize),
    /// The disks of these nodes are taken out, and the nodes start with empty ones.
    Wipe(Vec<usize>),
    /// Copies the disk of a node, and restarts the node.
    Copy(usize),
    /// The disk of a node is taken out, and the node starts with the copy.
    StartCopy(usize),
    /// A node starts with the disk that was taken out.
    PutBack(usize),
    /// Waits until a node knows that it must not take part.
    AwaitFence(usize),
    /// Stops the first node, and runs `node replace` on its data directory to declare the second
    /// node's disk lost.
    DeclareLost(usize, usize),
    /// Starts a node if it was stopped, and waits until its new disk has been admitted in place of
    /// the lost one.
    AwaitSuccessor(usize),
    /// Increments the counter with this name.
    Count(&'static str),
}

pub(super) const GROWN: &str = "clusters grown from one node";
pub(super) const REPLACED_AT_0: &str = "stores replaced at level 0";
pub(super) const REPLACED_AT_1: &str = "stores replaced at level 1";
pub(super) const RENUMBERED: &str = "wiped nodes replaced under a new number";
pub(super) const MAJORITY_WIPED: &str = "wiped majorities";
pub(super) const RETURNED: &str = "removed nodes that return";
pub(super) const COPY_STARTED: &str = "old copies of a disk";

impl IdentityPlan {
    /// Chooses the operator's steps for a cluster that begins with `voters` nodes.
    pub(crate) fn draw(voters: usize, random: &mut Random) -> IdentityPlan {
        let starts_at_level_1 = random.percent(30);
        let is_explicit = random.percent(50);
        let is_raised = starts_at_level_1 || voters == 1 || random.percent(60);
        let mut operator_steps = Vec::from_iter((is_raised && !starts_at_level_1).then_some(OperatorStep::RaiseLevel));
        let mut members: Vec<usize> = (0..voters).collect();
        if voters == 1 {
            operator_steps.extend([
                OperatorStep::Add(1),
                OperatorStep::Add(2),
                OperatorStep::AwaitAllVoting,
                OperatorStep::Count(GROWN),
            ]);
            members.extend([1, 2]);
        }
        let mut next = members.len();
        for _ in 0..random.within(1..3) {
            operator_steps.push(OperatorStep::Wait(random.below(400 * MS)));
            // In a cluster that grew from one node, only that node has a configuration file from
            // which it could bootstrap a cluster.
            members.rotate_left(if random.percent(40) { 0 } else { random.below(2) as usize + 1 });
            let node = members[0];
            let count = members.len();
            let stay_fenced = [OperatorStep::AwaitFence(node), OperatorStep::Wait(random.below(600 * MS))];
            match random.below(7) {
                0 => {
                    let wiped = &members[..(count / 2 + 1).min(count - 1)];
                    operator_steps.push(OperatorStep::Wipe(wiped.to_vec()));
                    operator_steps.extend(wiped.iter().copied().map(OperatorStep::AwaitFence).chain(stay_fenced));
                    operator_steps.extend(wiped.iter().copied().map(OperatorStep::PutBack));
                    operator_steps.extend((count > 2).then_some(OperatorStep::Count(MAJORITY_WIPED)));
                }
                1 => {
                    operator_steps.extend([
                        OperatorStep::Copy(node),
                        OperatorStep::Wait(random.below(200 * MS)),
                        OperatorStep::StartCopy(node),
                    ]);
                    operator_steps.extend(
                        stay_fenced.into_iter().chain([OperatorStep::PutBack(node), OperatorStep::Count(COPY_STARTED)]),
                    );
                }
                2 | 3 if is_raised && count > 2 => {
                    operator_steps.push(OperatorStep::AwaitAllVoting);
                    operator_steps.extend(random.percent(70).then_some(OperatorStep::Stop(node)));
                    operator_steps.extend(
                        [OperatorStep::Remove(node), OperatorStep::Return(node)].into_iter().chain(stay_fenced),
                    );
                    operator_steps.push(OperatorStep::Count(RETURNED));
                    members.remove(0);
                }
                4 if is_raised && count > 2 && next < NODES_MAX => {
                    operator_steps.extend([
                        OperatorStep::Wipe(vec![node]),
                        OperatorStep::Add(next),
                        OperatorStep::Remove(node),
                        OperatorStep::AwaitAllVoting,
                    ]);
                    operator_steps.push(OperatorStep::Count(RENUMBERED));
                    members[0] = next;
                    next += 1;
                }
                _ => {
                    operator_steps.extend([OperatorStep::Wipe(vec![node]), OperatorStep::Wait(random.below(100 * MS))]);
                    // At level 0 with more than three nodes, all others must restart first.
                    operator_steps.extend((!is_raised && count > 3).then_some(OperatorStep::Stop(node)));
                    for other in &members[1..] {
                        operator_steps.extend([
                            OperatorStep::DeclareLost(*other, node),
                            OperatorStep::Wait(random.below(300 * MS)),
                        ]);
                    }
                    operator_steps.push(OperatorStep::AwaitSuccessor(node));
                    operator_steps.extend(is_raised.then_some(OperatorStep::AwaitAllVoting));
                    operator_steps.push(OperatorStep::Count(if is_raised { REPLACED_AT_1 } else { REPLACED_AT_0 }));
                }
            }
        }
        IdentityPlan { starts_at_level_1, is_explicit, operator_steps }
    }

    /// Returns the total number of nodes in a run that begins with `voters` nodes.
    pub(crate) fn nodes(&self, voters: usize) -> usize {
        voters + self.operator_steps.iter().filter(|step| matches!(step, OperatorStep::Add(_))).count()
    }
}
