//! The bounds of a user-defined scope. [`ScopeOf::own`](crate::scopes::ScopeOf::own) builds the
//! scope from them.

#[cfg(feature = "clap")]
mod parse;

use paxos_consensus::replica::configuration::Quorums;

/// The name of a scope whose bounds were given on the command line or in a file.
pub const OWN: &str = "own";

/// The limits of a user-defined scope. A field that is `None` takes its default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::Args))]
pub struct Bounds {
    /// Replicas, 1 to 7 [default: 3]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N", value_parser = parse::replicas))]
    pub replicas: Option<usize>,
    /// How many of them do not vote [default: 0]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N", value_parser = parse::count))]
    pub learners: Option<u64>,
    /// How many voters elect a leader, and how many accept a value [default: majorities]
    #[cfg_attr(feature = "clap", arg(long, value_name = "ELECT,ACCEPT", value_parser = parse::quorums))]
    pub quorums: Option<Quorums>,
    /// Slots of the log; the first write of a node's clients takes two [default: 2]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N", value_parser = parse::positive))]
    pub slots: Option<u64>,
    /// How many ballots each replica may begin, from the first one on [default: 1,1]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N,N,..", value_parser = parse::ballots))]
    pub ballots: Option<Ballots>,
    /// How many times replicas crash and start again, or `any` [default: 0]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N", alias = "restarts", value_parser = parse::crashes))]
    pub crashes: Option<Crashes>,
    /// Clients; each asks a replica of its own to write, and then reads there [default: 1]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N", value_parser = parse::count))]
    pub clients: Option<u64>,
    /// Values that leaders are given to propose, without clients [default: 0]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N", value_parser = parse::count))]
    pub values: Option<u64>,
    /// How many slots a leader may have undecided at a time [default: 1]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N", value_parser = parse::positive))]
    pub window: Option<u64>,
    /// The number of slots from one snapshot to the next; 0 for none [default: 0]
    #[cfg_attr(feature = "clap", arg(long, value_name = "N", value_parser = parse::count))]
    pub snapshot_every: Option<u64>,
    /// The timers that fire: election, step-down, resend, deadline [default: election]
    #[cfg_attr(feature = "clap", arg(long, value_name = "NAME,..", value_parser = parse::timers))]
    pub timers: Option<TimerNames>,
    /// Make the scope smaller by never delivering some messages: `heartbeats`, or with `counting`
    /// also `Accepted` messages [default: heartbeats if all bounds have their defaults, else none]
    #[cfg_attr(feature = "clap", arg(long, value_name = "NAME", value_parser = ["none", "heartbeats", "counting"]))]
    pub lose: Option<String>,
    /// Whether candidates ask for pre-votes first [default: false]
    #[cfg_attr(feature = "clap", arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true"))]
    pub pre_vote: Option<bool>,
    /// Whether a leader must emerge from each state, and answer every request [default: false]
    #[cfg_attr(feature = "clap", arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true"))]
    pub progress: Option<bool>,
}

/// How many ballots each replica may begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ballots(pub Vec<u8>);

/// The names of the timers that may fire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerNames(pub Vec<String>);

/// How many times replicas crash; `None` for any number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crashes(pub Option<u8>);
