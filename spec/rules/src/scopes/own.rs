//! Scopes that are not in the catalogue: their bounds come from the command line or from a file.

use super::blocks::{base, forwarded, item, options};
use crate::bounds::{Ballots, Bounds, Crashes, OWN, TimerNames};
use crate::properties::audit::Tagged;
use crate::properties::participants::{ClientOf, WantOf};
use crate::properties::progress::Links;
use crate::properties::specified::Specified;
use crate::scopes::{Losses, ScopeOf, Timers};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::configuration::Quorums;

impl<M: Specified> ScopeOf<M> {
    /// Builds a scope from these bounds. The error says which bounds contradict each other.
    pub fn own(bounds: &Bounds) -> Result<ScopeOf<M>, String> {
        let replicas = bounds.replicas.unwrap_or(3);
        let learners = bounds.learners.unwrap_or(0) as usize;
        if learners >= replicas {
            return Err(format!("{learners} of {replicas} replicas are learners, and somebody must vote"));
        }
        let Ballots(mut elections) = bounds.ballots.clone().unwrap_or(Ballots(vec![1; 2.min(replicas)]));
        if elections.len() > replicas {
            return Err(format!("ballots are given for {} replicas, and there are {replicas}", elections.len()));
        }
        elections.resize(replicas, 0);
        let quorums = bounds.quorums.unwrap_or_default();
        let voters = replicas - learners;
        if matches!(quorums, Quorums::Sizes { electing, accepting } if electing.max(accepting) > voters) {
            return Err(format!("a quorum cannot be larger than the number of voters, which is {voters}"));
        }
        let Crashes(restarts) = bounds.crashes.unwrap_or(Crashes(Some(0)));
        let has = |name: &str| match &bounds.timers {
            Some(TimerNames(names)) => names.iter().any(|other| other == name),
            None => name == "election",
        };
        let slots = bounds.slots.unwrap_or(2);
        let window = bounds.window.unwrap_or(1);
        if slots == 0 || window == 0 {
            return Err("`slots` and `window` must be at least 1".into());
        }
        // Each client asks a replica of its own, as long as there are enough.
        let client = |number: usize| {
            let node = number % replicas;
            let number = number as u8;
            let command = Tagged { tag: number + 1, command: M::sample(number) };
            ClientOf::Script(vec![
                item(WantOf::Command(command), &[node]),
                item(WantOf::Read(M::question(number)), &[node]),
            ])
        };
        let mut clients: Vec<ClientOf<M>> = (0..bounds.clients.unwrap_or(1) as usize).map(client).collect();
        let values = 0..bounds.values.unwrap_or(0) as usize;
        if !values.is_empty() {
            let value = |value: usize| {
                let number = value as u8;
                forwarded::<M>(value % replicas, [Tagged { tag: number + 101, command: M::sample(number) }])
            };
            clients.push(ClientOf::Source(values.map(value).collect()));
        }
        Ok(ScopeOf {
            default: true,
            replicas,
            quorums,
            learners: (replicas - learners..replicas).collect(),
            options: Options {
                window,
                pipeline: window,
                horizon: slots.max(window).max(16),
                pre_vote: bounds.pre_vote.unwrap_or(false),
                snapshot_every: bounds.snapshot_every.unwrap_or(0),
                ..options()
            },
            elections,
            restarts,
            restarting: if restarts == Some(0) { Vec::new() } else { (0..replicas).collect() },
            slots,
            losses: match bounds.lose.as_deref() {
                Some("heartbeats") => Losses::Heartbeats,
                Some("counting") => Losses::Counting,
                _ => Losses::None,
            },
            timers: Timers {
                election: has("election"),
                step_down: has("step-down"),
                resend: has("resend"),
                deadline: has("deadline"),
            },
            clients,
            progress: match bounds.progress {
                Some(true) => vec![Links::among(&(0..replicas).collect::<Vec<_>>())],
                _ => Vec::new(),
            },
            ..base(OWN, "The bounds that were given.")
        })
    }
}
