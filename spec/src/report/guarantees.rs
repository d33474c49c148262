//! The guarantees that the summary of a run lists, and the properties that belong to each.

/// A claim about the replica, in words for a reader who knows Paxos but not this project.
pub(crate) struct Guarantee {
    /// What it is about, in a word or two.
    pub(crate) topic: &'static str,
    /// The claim. It says no more than `property` does.
    pub(crate) sentence: &'static str,
    /// The property that states the claim. A scope counts for the guarantee only if it exercises
    /// this one: most supporting properties apply to any step, and would inflate the count.
    pub(crate) property: &'static str,
    /// The event without which the claim is empty. A scope exercises `property` only if it reaches
    /// this event.
    pub(crate) event: &'static str,
    /// Further properties of the same topic.
    pub(crate) supporting: &'static [&'static str],
}

impl Guarantee {
    /// The properties that state the claim. Each of the two key-value machines has its own.
    pub(crate) fn stated_by(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.property).chain((self.property == "machine-as-specified").then_some("store-as-specified"))
    }

    /// Whether `property` belongs to this guarantee.
    pub(crate) fn has(&self, property: &str) -> bool {
        self.property == property || self.supporting.contains(&property)
    }
}

/// Every property belongs to exactly one of these.
pub(crate) const GUARANTEES: &[Guarantee] = &[
    Guarantee {
        topic: "agreement",
        sentence: "No two replicas decide different entries in a slot of the log.",
        property: "agreement",
        event: "a node votes, and a value is chosen",
        supporting: &["one-value-a-ballot", "decided-is-chosen", "validity"],
    },
    Guarantee {
        topic: "promises",
        sentence: "An acceptor keeps its promises and votes, and stores them first.",
        property: "promises-kept",
        event: "an acceptor promises or votes",
        supporting: &["same-answer-again"],
    },
    Guarantee {
        topic: "same state",
        sentence: "Replicas that have applied the same slots have the same state.",
        property: "prefix",
        event: "a replica applies slots, and then has applied as many as another",
        supporting: &["differing-state-stops"],
    },
    Guarantee {
        topic: "refinement",
        sentence: "Each step follows the abstract protocol of spec/tla/.",
        property: "refines-spec",
        event: "a replica promises, votes or decides",
        supporting: &["inductive-invariant", "same-when-wide", "runs-keep-all-rules"],
    },
    Guarantee {
        topic: "linearizable",
        sentence: "Reads and writes act as if done one at a time, in real-time order.",
        property: "linearizable",
        event: "a read is answered with a value after a write",
        supporting: &["local-reads-never-go-back"],
    },
    Guarantee {
        topic: "transactions",
        sentence: "Transactions and ranges are strictly serializable.",
        property: "strictly-serializable",
        event: "a transaction is answered, or a range after a write",
        supporting: &["revisions-never-go-back"],
    },
    Guarantee {
        topic: "watches",
        sentence: "A watch shows each change once and in order, wherever it resumes.",
        property: "watches-show-history",
        event: "a watcher receives a change",
        supporting: &["watch-progress-is-true", "stream-progress-is-true"],
    },
    Guarantee {
        topic: "locks",
        sentence: "A lock of etcd's API has one holder (checked without replicas).",
        property: "lock-has-one-holder",
        event: "a client holds the lock while another waits",
        supporting: &["fencing-tokens-rise"],
    },
    Guarantee {
        topic: "permissions",
        sentence: "A request that begins after its permission was removed is refused.",
        property: "removed-permission-holds",
        event: "a user without permission sends a request",
        supporting: &["lease-stays-with-owner"],
    },
    Guarantee {
        topic: "leases",
        sentence: "A lease never expires before its TTL after a renewal was sent.",
        property: "lease-lasts-its-ttl",
        event: "a lease expires",
        supporting: &["lease-takes-its-keys", "lease-ends", "remaining-time-is-true", "renewal-gets-its-verdict"],
    },
    Guarantee {
        topic: "exactly once",
        sentence: "No command is applied twice, however often it is sent.",
        property: "exactly-once",
        event: "a command is applied, and was sent or chosen twice",
        supporting: &["sessions", "refused-is-never-applied"],
    },
    Guarantee {
        topic: "answers",
        sentence: "A request gets exactly one answer, unless its node crashes.",
        property: "one-answer",
        event: "a request is answered",
        supporting: &["answers-fit"],
    },
    Guarantee {
        topic: "progress",
        sentence: "Once faults end, a leader emerges and answers every request.",
        property: "progress",
        event: "faults end, and each node is given a write and a read",
        supporting: &["timers-set", "timers-as-long", "delete-is-answered"],
    },
    Guarantee {
        topic: "snapshots",
        sentence: "A snapshot holds exactly the state that was applied at its slot.",
        property: "snapshots",
        event: "a snapshot is taken, sent or installed",
        supporting: &[],
    },
    Guarantee {
        topic: "membership",
        sentence: "While members change, each slot uses those that the log defines.",
        property: "members",
        event: "a leader proposes after a change of members",
        supporting: &["unlisted-gets-nothing", "successors-have-all", "settings-as-specified"],
    },
    Guarantee {
        topic: "upgrades",
        sentence: "A cluster turns on new features only if all members support them.",
        property: "level-is-supported",
        event: "an upgrade is proposed, or a member is asked if it supports one",
        supporting: &[
            "founded-if-new",
            "founded-as-marked",
            "raise-waits-for-all",
            "raise-keeps-members",
            "commands-wait-for-level",
            "outdated-write-is-void",
        ],
    },
    Guarantee {
        topic: "lost disks",
        sentence: "Answered writes survive while disks are lost, copied or replaced.",
        property: "no-answered-write-lost",
        event: "answered writes are read or decided again after a disk was lost or copied",
        supporting: &[
            "lost-voter-stays-out",
            "no-second-bootstrap",
            "reverted-disk-is-refused",
            "restart-keeps-identity",
            "counted-by-store",
            "one-cluster-serves",
            "healthy-is-not-fenced",
            "quorum-keeps-serving",
            "removed-is-nobody",
            "every-member-votes",
            "repair-is-allowed",
            "identity-as-specified",
        ],
    },
    Guarantee {
        topic: "storage",
        sentence: "A restart gives the last commit, the one in flight, or \"damaged\".",
        property: "commit-survives",
        event: "a node commits, crashes and restarts",
        supporting: &["storage-as-specified"],
    },
    Guarantee {
        topic: "recovery",
        sentence: "A cluster that is rebuilt from one node has that node's state.",
        property: "recovery",
        event: "a cluster is rebuilt from a node that has data",
        supporting: &[
            "recovery-keeps-served",
            "refusal-changes-nothing",
            "some-start-serves",
            "no-write-undone",
            "forgotten-flag-splits-nothing",
            "procedures-succeed",
            "revisions-rise",
            "lease-ids-differ",
            "old-cluster-ends",
        ],
    },
    Guarantee {
        topic: "state machine",
        sentence: "The key-value store does what a naive one does.",
        property: "machine-as-specified",
        event: "a command is applied to both stores",
        supporting: &["store-as-specified", "same-before-migration"],
    },
    Guarantee {
        topic: "state machine",
        sentence: "The machine is deterministic, and the same after a snapshot.",
        property: "machine-laws",
        event: "a command is applied",
        supporting: &[],
    },
    Guarantee {
        topic: "limits",
        sentence: "Queues, batches, sessions and messages stay within their limits.",
        property: "bounded",
        event: "a replica receives a request or proposes",
        supporting: &["sent-once"],
    },
    Guarantee {
        topic: "no panic",
        sentence: "No step of a replica panics.",
        property: "no-panic",
        event: "a replica takes a step",
        // These two say that the search itself ran as it was meant to.
        supporting: &["beginning", "dead-stays-dead"],
    },
];

#[cfg(test)]
mod tests {
    use super::GUARANTEES;
    use crate::cli::Catalogue;
    use crate::scopes::run::Scopes;
    use std::collections::BTreeSet;

    #[test]
    fn every_property_belongs_to_exactly_one_guarantee() {
        let mut checked = BTreeSet::from(["machine-laws".to_owned()]);
        checked.extend(Scopes.scopes().iter().flat_map(|scope| Scopes.properties(&scope.name, true)));
        let mut named: Vec<&str> = GUARANTEES
            .iter()
            .flat_map(|guarantee| guarantee.supporting.iter().chain([&guarantee.property]))
            .copied()
            .collect();
        named.sort_unstable();
        assert_eq!(named, checked.iter().collect::<Vec<_>>());
    }
}
