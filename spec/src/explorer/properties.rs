//! One plain sentence for each property and each witness, for readers who know only *Paxos Made
//! Simple*.

use crate::scopes::witness::Witness;
use serde_json::Value;

/// What the property `name` demands, in one sentence. `None` if there is no such property.
pub(crate) fn meaning(name: &str) -> Option<&'static str> {
    Some(match name {
        "agreement" => "No two nodes decide different values in a slot, and at most one value is chosen there.",
        "decided-is-chosen" => "A node treats a value as decided only if a quorum really has voted for it.",
        "validity" => "Only a value that somebody asked for is decided.",
        "promises-kept" => "An acceptor stores each promise and vote before it reports them, and never takes it back.",
        "one-value-a-ballot" => "In each slot, all votes of one ballot are for the same value.",
        "prefix" => "Nodes that have applied the same number of slots are in the same state.",
        "linearizable" => {
            "Clients get the answers of one single server, which does each operation between its request and its \
             answer."
        }
        "exactly-once" => "No command is applied twice, however often it is sent, and all answers to it are the same.",
        "refused-is-never-applied" => "A command that was refused is never applied, at any node.",
        "local-reads-never-go-back" => {
            "A local read never shows an older state than an earlier read at that node, even after a crash."
        }
        "one-answer" => "A node answers each request exactly once, unless it crashes.",
        "answers-fit" => "Each answer fits its request, and says \"unknown\" only if the node cannot know the outcome.",
        "sessions" => {
            "The sessions by which nodes recognise a repeated request are exactly those that the log implies."
        }
        "bounded" => "No queue, message or table grows beyond its configured limit.",
        "same-answer-again" => "A prepare or accept that arrives twice gets the same answer and changes nothing.",
        "timers-as-long" => "Each timer is set to the duration that the options or the request specify.",
        "snapshots" => "Each snapshot holds exactly the state at its slot, and is kept while another node needs it.",
        "refines-spec" => "Each step of the code is allowed by the abstract protocol, which is proved safe.",
        "sent-once" => "No step sends the same message twice to one receiver.",
        "level-is-supported" => "A running cluster turns on new features only once every member supports them.",
        "members" => {
            "Each slot is decided by the members that the log names for it, and a learner votes only once it has \
             caught up."
        }
        "unlisted-gets-nothing" => "A node that the log does not list gets no data, and has no operation accepted.",
        "no-panic" => "The code of a node never panics.",
        "dead-stays-dead" => "A message that the checker drops as useless could have had no effect later either.",
        "beginning" => "The script that sets up this scope can be played to its end.",
        "timers-set" => "A node always has the timers set that it needs to go on after a lost message.",
        "progress" => "If faults ended here, a leader would emerge and each request would be answered.",
        "successors-have-all" => {
            "A change of members is complete only once a majority of the new voters has stored all earlier slots."
        }
        "founded-if-new" => "A new cluster starts with the new features turned on, and an existing one never does.",
        "recovery" => "Whatever a node has stored, an operator can make a working cluster from that one disk.",
        "inductive-invariant" => "The invariant from which agreement is proved holds in each state of the real code.",
        "no-answered-write-lost" => "A write that was answered is never lost.",
        "lost-voter-stays-out" => {
            "A node that has lost its disk, and so its promises, does not vote as if it had them."
        }
        "no-second-bootstrap" => "Empty disks form no second cluster while an initial member still has its disk.",
        "reverted-disk-is-refused" => "No node connects with a disk that has less than it has seen on that disk.",
        "restart-keeps-identity" => "A restart keeps every fence, and all that a node has saved about disks.",
        "counted-by-store" => "A promise or vote counts only for the disk that gave it, and never for its replacement.",
        "one-cluster-serves" => "Empty disks that hear of their cluster in time bootstrap no second one.",
        "quorum-keeps-serving" => "A quorum that serves goes on serving, whichever other nodes start.",
        "healthy-is-not-fenced" => "No empty, copied, removed or foreign node can stop a healthy one.",
        "removed-is-nobody" => "The members do not listen to a node that was removed.",
        "every-member-votes" => "Once faults end and the operator has acted, every member votes again.",
        "strictly-serializable" => {
            "Transactions and ranges get the answers of one single store, which does each once, between its \
             request and its answer."
        }
        "revisions-never-go-back" => "No answer has a lower revision than one that was given before its request began.",
        "watches-show-history" => {
            "A watcher gets each change of its keys once, in order and in whole revisions, wherever it resumes."
        }
        "watch-progress-is-true" => "A watcher gets a progress notification only after all events up to that revision.",
        "stream-progress-is-true" => "A stream reports a revision only if all its watches have come exactly that far.",
        "renewal-gets-its-verdict" => "Each renewal of a batch is answered with its own result, or is denied.",
        "lock-has-one-holder" => "At most one client holds a lock, until it resigns or its lease ends.",
        "fencing-tokens-rise" => "Each holder of a lock has a greater fencing token than the one before.",
        "lease-lasts-its-ttl" => "A lease never expires before its TTL has passed since its last renewal was sent.",
        "lease-takes-its-keys" => "When a lease ends, all its keys are deleted in one revision.",
        "lease-ends" => "A lease that is not renewed ends at most a second late, while there is a quorum.",
        "removed-permission-holds" => {
            "Nothing is done or shown for a user whose permission was removed before the request began."
        }
        "outdated-write-is-void" => {
            "A level 1 write that arrives after the feature level was raised changes nothing, and can be resent."
        }
        "raise-keeps-members" => "Raising the feature level above 1 does not change the members.",
        "raise-waits-for-all" => "The level is raised above 1 only if every member supports that.",
        "commands-wait-for-level" => "No command is proposed before the upgrade to its feature level is decided.",
        "lease-stays-with-owner" => "No other user locks the owner of a lease out, or takes its empty lease.",
        "remaining-time-is-true" => "A lease lasts about as long as any node says, and no timer runs ahead.",
        "founded-as-marked" => {
            "A new cluster starts at the lowest feature level requested by the nodes that elect its leader."
        }
        "one-committed" => "No two nodes commit different values in one slot.",
        "identity-as-specified" => "Each rule of bootstrap, admission and fencing obeys its laws.",
        "repair-is-allowed" => "A damaged store is replaced only after its demotion, and only one at a time.",
        "commit-survives" => "A restart gives the last commit or the one in flight, unless a needed sector is damaged.",
        "delete-is-answered" => {
            "Whichever disks are full, local reads go on, and a delete is answered once faults end."
        }
        "recovery-keeps-served" => "A recovery keeps the values and revisions that the survivor has served.",
        "refusal-changes-nothing" => "A recovery, swap or restore that cannot succeed changes no file.",
        "some-start-serves" => "After an interrupted recovery, swap or restore, a start serves the data.",
        "no-write-undone" => "A store from an abandoned attempt undoes no later write.",
        "forgotten-flag-splits-nothing" => "A forgotten --force-new-cluster makes no second cluster.",
        "procedures-succeed" => "Each documented recovery, swap and restore succeeds, the second time too.",
        "lease-ids-differ" => "A cluster that replaces another gives out none of its lease IDs.",
        "revisions-rise" => "After a lost majority, no revision and no fencing token is given out again.",
        "old-cluster-ends" => "An old node that reaches its cluster's successor is fenced, and a drill fences nobody.",
        "storage-as-specified" => "In each listed case, storage takes exactly the actions that the case describes.",
        "settings-as-specified" => "Changes of members and settings do what a simple reference model does.",
        "machine-as-specified" => "The key-value store does what a naive one does, for each command in each state.",
        "store-as-specified" => "The store with revisions replies, reads and watches as a naive one does.",
        "runs-keep-all-rules" => "No step of any run violates a property of replicas or of whole nodes.",
        "same-when-wide" => "A node acts on numbers of 61 bits as it does on small ones.",
        "same-before-migration" => "Below feature level 2, the store matches the one without revisions byte for byte.",
        "differing-state-stops" => "A node stops if and only if its state differs from that of a majority.",
        "machine-laws" => "The state machine is deterministic, and its snapshots and sizes are right.",
        "released-after-commit" => "No message leaves a node before all that the node saved until then is durable.",
        "starts-from-what-it-saved" => "After a crash, a node starts from what was durable or on its way to the disk.",
        "sent-before-received" => "Each message that a node received had left its sender.",
        "same-outputs" => "The deployed node sent and saved what the model-checked code does with the same inputs.",
        _ => return None,
    })
}

/// The page's `about.properties`: the sentence of each of these properties, by its name.
pub(crate) fn meanings<'a>(names: impl IntoIterator<Item = &'a str>) -> Value {
    Value::Object(names.into_iter().filter_map(|name| Some((name.to_owned(), meaning(name)?.into()))).collect())
}

/// Returns the text of the button that shows `witness`.
pub(super) fn event(witness: Witness) -> &'static str {
    match witness {
        Witness::Chosen => "a value is chosen",
        Witness::Recovered => "a new leader proposes a value from an earlier ballot",
        Witness::HoleFilled => "a hole in the log is filled with a no-op",
        Witness::HoleProposed => "a new leader proposes a no-op for a hole",
        Witness::ThirdBallot => "a node leads in a third ballot",
        Witness::CommandDone => "a client learns that its command is done",
        Witness::Conflict => "a write is answered with a conflict",
        Witness::ReadAnswered => "a read is answered",
        Witness::RetryAnswered => "a client tries again and is answered",
        Witness::Refused => "a request is refused",
        Witness::AllApplied => "all nodes have applied the whole log",
        Witness::ScriptDone => "a client has all its answers",
        Witness::SteppedDown => "a leader steps down",
        Witness::Truncated => "a snapshot replaces a part of the log",
        Witness::Installed => "a node catches up by a snapshot",
        Witness::NamedRule => "a change of members takes effect",
        Witness::Left => "a removed node may be switched off",
    }
}

#[cfg(test)]
mod tests {
    use super::meaning;
    use crate::cli::Catalogue;
    use crate::rules::scopes::{identity, level_2, run::compiled};
    use crate::scopes::run::Scopes;
    use crate::scopes::{catalogue, standalone};
    use std::collections::BTreeSet;

    #[test]
    fn every_property_of_every_scope_has_one_sentence() {
        let mut names: BTreeSet<String> =
            catalogue::scopes().iter().flat_map(|scope| compiled(scope).properties(true)).collect();
        names.extend(identity::scopes().iter().flat_map(|scope| Scopes.properties(scope.name, true)));
        names.extend(level_2::scopes().iter().flat_map(|scope| Scopes.properties(scope.name, true)));
        names.extend(standalone::all().iter().map(|scope| scope.property.into()));
        names.extend(["machine-laws", crate::original::ONE_COMMITTED].map(String::from));
        assert!(names.len() > 40, "{names:?}");
        for name in names {
            let sentence = meaning(&name).unwrap_or_else(|| panic!("`{name}` has no sentence"));
            assert!(sentence.ends_with('.') && !sentence.contains(". "), "{sentence}");
        }
    }
}
