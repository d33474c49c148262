//! The options of `check run` for a change of members and a wiped disk.

use clap::{Args, ValueEnum};

/// What happens to the cluster of a user-defined scope, in addition to what its
/// [`Bounds`](super::Bounds) allow. All membership changes together form one log entry.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub struct Events {
    /// Add these nodes as learners; their numbers follow those of --replicas
    #[arg(long, value_name = "NODE,..", value_delimiter = ',', value_parser = node, help_heading = MEMBERS)]
    pub add: Vec<usize>,
    /// Promote these learners to voters; --learners makes the highest-numbered nodes learners
    #[arg(long, value_name = "NODE,..", value_delimiter = ',', value_parser = node, help_heading = MEMBERS)]
    pub promote: Vec<usize>,
    /// Demote these voters to learners
    #[arg(long, value_name = "NODE,..", value_delimiter = ',', value_parser = node, help_heading = MEMBERS)]
    pub demote: Vec<usize>,
    /// Remove these nodes; node 0 leads at first
    #[arg(long, value_name = "NODE,..", value_delimiter = ',', value_parser = node, help_heading = MEMBERS)]
    pub remove: Vec<usize>,
    /// This node loses its disk after a write, and starts again on an empty one
    #[arg(long, value_name = "NODE", value_parser = node, help_heading = DISK)]
    pub wipe: Option<usize>,
    /// How a wiped voter comes back [default: refused]
    #[arg(long, value_name = "HOW", ignore_case = true, help_heading = DISK)]
    pub rejoin: Option<Rejoin>,
}

const MEMBERS: &str = "A change of members (then the defaults are --slots 6 --ballots 1 --clients 0)";
const DISK: &str = "A wiped disk";

/// How a voter rejoins after it has lost its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Rejoin {
    /// Under its old number; the others refuse it
    Refused,
    /// Under its old number, after `node replace`
    Replaced,
    /// Under a new number; the old one is removed
    NewNumber,
    /// Under its old number, without the disk ID check of deployed nodes: this breaks agreement
    Unchecked,
}

/// A scope has at most this many nodes.
const NODES_MAX: usize = 7;

fn node(text: &str) -> Result<usize, String> {
    let number = text.trim().parse().ok().filter(|number| *number < NODES_MAX);
    number.ok_or_else(|| format!("give the number of a node, from 0 to {}", NODES_MAX - 1))
}

impl Events {
    /// Whether the members change.
    pub(crate) fn changes_members(&self) -> bool {
        [&self.add, &self.promote, &self.demote, &self.remove].iter().any(|nodes| !nodes.is_empty())
    }
}
