//! Checks each step that a node takes, and keeps a record of the run so far.
//!
//! Most rules here compare a step with the record: with the votes, the decisions and the answers of
//! all nodes so far. The rules that need no history are in the module [`step`]. Each violation
//! comes with a sentence that says which node did what.

pub use super::rule::Rule;

use super::answers;
use super::audit::{AuditOf, Tagged};
use super::bootstrap;
use super::bounds;
use super::effect::Effect;
use super::logged_settings::LoggedSettings;
use super::participants::{ItemOf, WantOf, item_of};
use super::record::RecordOf;
use super::seen::{Extent, Seen};
use super::sequential::{OpOf, RetOf};
use super::sessions;
use super::settings;
use super::snapshots;
use super::specified::Specified;
use super::step;
use crate::display;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Act, Done, Message, Operation, Outcome, OutcomeOf, Uncertainty};
use paxos_consensus::replica::{Options, Replica};
use stateright::actor::Id;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The checker for the steps of one scope.
#[derive(Clone, Debug)]
pub struct StepChecker<M: Specified = Kv> {
    /// The replica, exactly as it is deployed.
    pub replica: Replica<AuditOf<M>>,
    /// The replicas whose options or files differ from those of `replica`.
    pub differing: BTreeMap<Id, Replica<AuditOf<M>>>,
    /// The members at the beginning, and the limits on sessions.
    pub configuration: Configuration,
    /// All replicas, whether they are members or not.
    pub everybody: Configuration,
    /// Whether any operation in the scope changes the members.
    pub names_members: bool,
    /// The replica's other limits.
    pub options: Options,
    /// The scripts of the clients, by client.
    pub scripts: BTreeMap<Id, Vec<ItemOf<M>>>,
    /// The operations that [`Client::Source`](super::participants::Client::Source) clients send.
    /// Such a client has no script: it puts fixed messages into the network at the start.
    pub operations: Vec<Operation<Tagged<M::Command>>>,
    /// The highest feature level that each replica supports.
    pub levels: BTreeMap<Id, u32>,
    /// Whether any client of the scope reads locally.
    pub reads_locally: bool,
    /// Whether the recorded history drops a value's votes and proposals once the value is chosen.
    /// This reduces the number of states: see [`RecordOf::vote`].
    pub collapse: bool,
    /// Whether `agreement` also counts votes. The search for harm turns this off, because a changed
    /// protocol may have quorums that the checker does not know.
    pub counts_votes: bool,
}

/// Identifies a request by its client and the number that the client gave it.
struct ClientRequest {
    client: Id,
    number: u64,
}

impl<M: Specified> StepChecker<M> {
    /// Adds the effect of a step to a copy of `record`, and checks the rules that depend on the
    /// history. Returns the new record and the violated rules, each with an explanation.
    /// [`StepChecker::broken_anyway`] checks the rules that need no history.
    #[inline(never)]
    pub fn observe(&self, record: &RecordOf<M>, effect: &Effect<M>) -> (RecordOf<M>, Vec<(Rule, String)>) {
        let mut after = record.clone();
        let mut broken = Vec::new();
        self.observe_votes(&mut after, effect, &mut broken);
        self.observe_decisions(&mut after, effect, &mut broken);
        self.observe_applied(&mut after, effect, &mut broken);
        self.observe_clients(&mut after, effect, &mut broken);
        if let Some(tag) = after.refused.intersection(&after.performed).next() {
            let command = self.command(*tag);
            broken.push((Rule::RefusedIsNeverApplied, format!("`{command}` was refused, and is applied all the same")));
        }
        // The window limits only the proposals that extend the log. A leader must repeat earlier
        // proposals even if the window has shrunk since, or if it has not yet applied the change
        // that enlarged it.
        let last = record.proposals.last().map(|(slot, ..)| *slot).max(record.chosen.keys().next_back().copied());
        let proposed = effect.proposed.iter().map(|(slot, ..)| *slot).filter(|slot| Some(*slot) > last);
        let window = effect.settings.as_ref().map_or(self.options.window, |settings| settings.window);
        if let Some(why) = bounds::proposed_beyond_window(window, &after, proposed) {
            broken.push((Rule::Bounded, format!("node {} {why}", usize::from(effect.node))));
        }
        (after, broken)
    }

    /// Checks the rules that need only this step and no history. Returns each violated rule with a
    /// sentence that explains the violation.
    pub fn broken_anyway(&self, seen: &Seen<'_, AuditOf<M>>) -> Vec<(Rule, String)> {
        self.broken_by(self.replica_of(seen.node), false, seen)
    }

    pub(crate) fn replica_of(&self, node: Id) -> &Replica<AuditOf<M>> {
        self.differing.get(&node).unwrap_or(&self.replica)
    }

    /// Like [`Self::broken_anyway`], for a step of `replica`. Set `has_early_snapshots` if a node
    /// may take a snapshot at any slot, to free memory.
    pub(crate) fn broken_by(
        &self,
        replica: &Replica<AuditOf<M>>,
        has_early_snapshots: bool,
        seen: &Seen<'_, AuditOf<M>>,
    ) -> Vec<(Rule, String)> {
        let mut broken = step::broken_anyway(replica, &self.configuration, seen, Extent::Everywhere);
        if let Some(slot) = seen.after.differs.filter(|_| seen.before.differs.is_none()) {
            let why =
                format!("node {} stops, because its state at slot {slot} is said to differ", usize::from(seen.node));
            broken.push((Rule::Prefix, why));
        }
        // Once the log has settings, they apply to all nodes, whatever their configuration files
        // say.
        let is_common = self.differing.is_empty() || seen.after.executor.settings.is_some();
        // A node that joins may be sent the applied state of any slot, and may pass it on.
        let joins = self.everybody.members.len() > self.configuration.members.len();
        if is_common
            && !joins
            && !has_early_snapshots
            && !broken.iter().any(|(rule, _)| *rule == Rule::Snapshots)
            && let Some(why) =
                snapshots::not_the_common_one(&settings::options_of(&replica.options, seen.after), seen.after)
        {
            broken.push((Rule::Snapshots, format!("node {} {why}", usize::from(seen.node))));
        }
        broken
    }

    /// Each set of voters with the first slot in which it is in effect. Empty unless the scope
    /// changes the members.
    pub fn ruling(&self, record: &RecordOf<M>) -> Vec<(Slot, Vec<Id>)> {
        let decided = (0..).find(|slot| record.decided(*slot).is_none()).unwrap_or(0);
        self.logged(record).map(|logged| logged.ruling(decided)).unwrap_or_default()
    }

    /// The settings that the chosen values imply. `None` unless the scope changes the members.
    pub fn logged(&self, record: &RecordOf<M>) -> Option<LoggedSettings> {
        let log = (0..).map_while(|slot| record.decided(slot).map(|entry| (slot, entry)));
        if self.names_members { sessions::settings(log, &self.configuration) } else { None }
    }

    /// The members and limits that apply to `slot`.
    fn rules(&self, logged: Option<&LoggedSettings>, slot: Slot) -> Cow<'_, Configuration> {
        logged.map_or(Cow::Borrowed(&self.configuration), |logged| Cow::Owned(logged.at(slot)))
    }

    /// Reports a node that proposes in a slot while it assumes the wrong members for that slot.
    fn observe_members(&self, logged: Option<&LoggedSettings>, effect: &Effect<M>, broken: &mut Vec<(Rule, String)>) {
        let known = |slot| match &effect.settings {
            Some(settings) => &settings.configurations.at(slot).members,
            None => &self.configuration.members,
        };
        let ruling = |slot| logged.map_or_else(|| self.configuration.clone(), |logged| logged.at(slot)).members;
        if let Some((slot, ..)) = effect.proposed.iter().find(|(slot, ..)| *known(*slot) != ruling(*slot)) {
            let why =
                format!("node {} proposes in slot {slot}, and is wrong about its members", usize::from(effect.node));
            broken.push((Rule::Members, why));
        }
    }

    /// Records the votes and proposals of a step.
    fn observe_votes(&self, record: &mut RecordOf<M>, effect: &Effect<M>, broken: &mut Vec<(Rule, String)>) {
        let node = usize::from(effect.node);
        let logged = self.logged(record);
        if self.names_members {
            self.observe_members(logged.as_ref(), effect, broken);
        }
        for (slot, ballot, entry) in &effect.votes {
            let entry = entry.as_ref().expect("the entry that was voted for is in the log");
            let rival =
                record.votes.get(&(*slot, *ballot)).and_then(|values| values.keys().find(|other| *other != entry));
            let rival = rival.map(display::entry::<AuditOf<M>>);
            if !record.vote(effect.node, *slot, *ballot, entry, &self.rules(logged.as_ref(), *slot)) {
                let entry = display::entry::<AuditOf<M>>(entry);
                let rival = rival.unwrap_or_default();
                let why = format!(
                    "node {node} votes for `{entry}` in slot {slot} at ballot {ballot}, which has `{rival}` there"
                );
                broken.push((Rule::OneValueABallot, why));
            }
        }
        for (slot, ballot, entry) in &effect.proposed {
            record.propose(*slot, *ballot, entry);
            // A quorum suffices for the bootstrap entry, which `founded-if-new` checks.
            if !bootstrap::founds(*slot, entry)
                && let Some((level, member)) = settings::unsupported(&self.levels, self.replica.lowest_level, entry)
            {
                let member = usize::from(member);
                let why = format!(
                    "node {node} proposes in slot {slot} to raise the feature level to {level}, which node {member} does not support"
                );
                broken.push((Rule::LevelIsSupported, why));
            }
        }
        if self.counts_votes && record.disagrees() {
            // `disagreement` names the two values. It needs all steps of the run.
            broken.push((Rule::Agreement, "two values are chosen in one slot".into()));
        }
    }

    /// Explains a violation of `agreement`: finds a slot with several chosen values, and lists each
    /// value with the ballot that chose it. Returns `None` if it finds no such slot.
    ///
    /// To keep the number of states small, a scope's record does not keep these ballots. So this
    /// function counts the votes again from `effects`, which must cover the run from its first
    /// step.
    pub fn disagreement(&self, effects: impl IntoIterator<Item = Effect<M>>) -> Option<String> {
        if !self.counts_votes {
            return None;
        }
        let mut record = RecordOf::new(false);
        for effect in effects {
            let logged = self.logged(&record);
            for (slot, ballot, entry) in &effect.votes {
                record.vote(effect.node, *slot, *ballot, entry.as_ref()?, &self.rules(logged.as_ref(), *slot));
            }
        }
        let (slot, values) = record.chosen.iter().find(|(_, values)| values.len() > 1)?;
        let logged = self.logged(&record);
        let configuration = self.rules(logged.as_ref(), *slot);
        let chosen = |value| Some((record.chosen_at(*slot, value, &configuration)?, value));
        let mut chosen: Vec<_> = values.iter().filter_map(chosen).collect();
        chosen.sort();
        let [(first, one), (second, other), ..] = chosen[..] else { return None };
        let [one, other] = display::contrast([one, other], display::entry::<AuditOf<M>>);
        Some(format!("in slot {slot} `{one}` was chosen at ballot {first}, `{other}` was chosen at ballot {second}"))
    }

    fn observe_decisions(&self, record: &mut RecordOf<M>, effect: &Effect<M>, broken: &mut Vec<(Rule, String)>) {
        let node = usize::from(effect.node);
        for (slot, entry) in &effect.decided {
            let Some(entry) = entry else {
                if record.decided(*slot).is_none() {
                    let why = format!("node {node} takes slot {slot} for decided, and no value is chosen there");
                    broken.push((Rule::DecidedIsChosen, why));
                }
                continue;
            };
            let first = record.first_decisions.entry(*slot).or_insert_with(|| entry.clone());
            if first != entry {
                let [first, entry] = display::contrast([first, entry], display::entry::<AuditOf<M>>);
                let why = format!("node {node} decides `{entry}` in slot {slot}, where `{first}` was decided before");
                broken.push((Rule::Agreement, why));
            }
            if !record.chosen.get(slot).is_some_and(|values| values.contains(entry)) {
                let entry = display::entry::<AuditOf<M>>(entry);
                let why = format!("node {node} decides `{entry}` in slot {slot}, and no quorum voted for it");
                broken.push((Rule::DecidedIsChosen, why));
            }
            if let Some(operation) = entry.operations().iter().find(|operation| !self.asked_for(operation)) {
                let operation = display::operation::<AuditOf<M>>(operation);
                let why = format!("node {node} decides `{operation}` in slot {slot}, and nobody asked for it");
                broken.push((Rule::Validity, why));
            }
        }
    }

    /// Describes the command with this tag.
    fn command(&self, tag: u8) -> String {
        let wants = self.scripts.values().flatten().map(|item| &item.want);
        let mut commands = wants
            .filter(|want| matches!(want, WantOf::Command(command) | WantOf::Named(_, command) if command.tag == tag));
        commands.next().map_or_else(|| format!("command {tag}"), WantOf::in_words)
    }

    fn asked_for(&self, operation: &Operation<Tagged<M::Command>>) -> bool {
        match operation {
            Operation::Open { node, .. } => self.everybody.members.contains_key(node),
            Operation::InSession { id, by_node, acknowledged_below, act } => {
                // A scripted client has received the answers to all its earlier operations.
                let as_sent = *by_node || *acknowledged_below == id.sequence;
                self.operations.iter().any(|allowed| allowed == operation || bootstrap::is_later(allowed, operation))
                    || self.scripts.values().flatten().any(|item| match (&item.want, act) {
                        (WantOf::Session, Act::OpenSession) | (WantOf::Expire(_), Act::ExpireSession(_)) => as_sent,
                        (WantOf::ExpireUnused(wanted), Act::ExpireUnused(slot)) => wanted == slot && as_sent,
                        (WantOf::RaiseLevel(wanted), Act::RaiseLevel(settings)) => wanted == settings && as_sent,
                        (WantOf::Members(since, named), Act::ChangeMembers { based_on, members }) => {
                            (since, named) == (based_on, members) && as_sent
                        }
                        (WantOf::Command(wanted), Act::Apply(command)) => wanted == command && as_sent,
                        (WantOf::Named(name, wanted), Act::Apply(command)) => {
                            wanted == command && name == id && !by_node && *acknowledged_below == 1
                        }
                        _ => false,
                    })
            }
        }
    }

    fn observe_applied(&self, record: &mut RecordOf<M>, effect: &Effect<M>, broken: &mut Vec<(Rule, String)>) {
        for (digest, executor) in &effect.applied {
            let known = record.applied.get(&executor.applied).copied();
            if known.is_none() {
                record.applied.insert(executor.applied, *digest);
                let log = (0..executor.applied).filter_map(|slot| record.decided(slot).map(|entry| (slot, entry)));
                if let Some(why) = sessions::broken(log, executor, &self.configuration) {
                    broken.push((Rule::Sessions, format!("node {} {why}", usize::from(effect.node))));
                }
            }
            if known.is_some_and(|known| known != *digest) {
                let node = usize::from(effect.node);
                let applied = executor.applied;
                let why =
                    format!("node {node} has applied {applied} slots, and its state is not that of another replica");
                broken.push((Rule::Prefix, why));
            }
        }
        for (tag, count) in &effect.counts {
            record.performed.insert(*tag);
            if *count > 1 {
                let node = usize::from(effect.node);
                let command = self.command(*tag);
                broken.push((Rule::ExactlyOnce, format!("node {node} has applied `{command}` {count} times")));
            }
        }
    }

    fn observe_clients(&self, record: &mut RecordOf<M>, effect: &Effect<M>, broken: &mut Vec<(Rule, String)>) {
        if let Some((client, number)) = effect.asked
            && let Some(item) = self.item(client, item_of(number))
        {
            record.invoke(client, item_of(number), number, operation(item));
        }
        if let Some(answering) = &effect.answering {
            self.observe_answers(record, &answering.seen(), broken);
        }
        // The history changes only when a request arrives or an answer is sent.
        let is_written = effect.asked.is_some() || effect.answering.is_some();
        if is_written && !record.is_linearizable() {
            broken.push((Rule::Linearizable, self.unexplained(record)));
        }
    }

    /// Describes a violation of linearizability, by listing the operations and their answers.
    fn unexplained(&self, record: &RecordOf<M>) -> String {
        let operations = record.operations.iter().filter_map(|((client, index), progress)| {
            let item = self.item(*client, *index).filter(|item| progress.invoked && operation(item).is_some())?;
            let answer = progress.done.as_ref().map_or_else(|| "no answer yet".into(), RetOf::in_words);
            Some(format!("client {}: `{}`, {answer}", usize::from(*client), item.want.in_words()))
        });
        let operations: Vec<String> = operations.collect();
        format!("no order of the operations explains their answers: {}", operations.join("; "))
    }

    fn observe_answers(&self, record: &mut RecordOf<M>, seen: &Seen<'_, AuditOf<M>>, broken: &mut Vec<(Rule, String)>) {
        for (client, message) in seen.sends {
            let Message::Reply { number, outcome } = message else {
                continue;
            };
            let index = item_of(*number);
            let Some(item) = self.item(*client, index) else {
                let node = usize::from(seen.node);
                let client = usize::from(*client);
                let why = format!(
                    "node {node} answers client {client}, which did not ask: {}",
                    display::outcome_of::<AuditOf<M>>(outcome)
                );
                broken.push((Rule::AnswersFit, why));
                continue;
            };
            let rules = (&self.configuration, &*record);
            let states = (seen.before, seen.after);
            if let Some(why) = answers::misfit(rules, seen, states, (*client, *number), item, outcome) {
                broken.push((Rule::AnswersFit, format!("node {} {why}", usize::from(seen.node))));
            }
            let request = ClientRequest { client: *client, number: *number };
            self.observe_reply(record, request, item, outcome, seen, broken);
        }
    }

    fn observe_reply(
        &self,
        record: &mut RecordOf<M>,
        ClientRequest { client, number }: ClientRequest,
        item: &ItemOf<M>,
        outcome: &OutcomeOf<AuditOf<M>>,
        seen: &Seen<'_, AuditOf<M>>,
        broken: &mut Vec<(Rule, String)>,
    ) {
        let index = item_of(number);
        let in_history = operation(item).is_some();
        let ret = match outcome {
            Outcome::Done(Done::Applied(reply)) => Some(RetOf::Reply(reply.clone())),
            Outcome::Done(Done::Opened(session)) => Some(RetOf::Session(*session)),
            Outcome::Done(Done::Expired | Done::Set { .. }) => None,
            Outcome::Answer { applied, answer } => {
                self.observe_shown(record, seen.node, *applied, broken);
                Some(RetOf::Answer(answer.clone()))
            }
            Outcome::Passed { applied } => {
                self.observe_shown(record, seen.node, *applied, broken);
                None
            }
            Outcome::Refused(_) => {
                let progress = record.operations.entry((client, index)).or_default();
                if !progress.open.remove(&number) {
                    let node = usize::from(seen.node);
                    let client = usize::from(client);
                    let why =
                        format!("node {node} refuses request #{number} of client {client}, which waits for no answer");
                    broken.push((Rule::OneAnswer, why));
                }
                progress.refused.insert(number);
                // The operation counts as refused only once every attempt in the client's script
                // has been refused. Until then, another attempt could still carry it out.
                if progress.refused.len() == item.nodes.len() && !progress.returned {
                    if let WantOf::Command(command) | WantOf::Named(_, command) = &item.want {
                        record.refused.insert(command.tag);
                    }
                    record.answer(client, index, RetOf::Refused, in_history);
                }
                return;
            }
            Outcome::Unknown(why) => {
                if *why == Uncertainty::Superseded {
                    record.operations.entry((client, index)).or_default().refused.insert(number);
                }
                return;
            }
        };
        if let Some(ret) = ret {
            let progress = record.operations.entry((client, index)).or_default();
            if let Some(done) = progress.done.as_ref().filter(|done| **done != ret)
                && matches!(ret, RetOf::Reply(_) | RetOf::Session(_))
            {
                let [earlier, now] = display::contrast([done, &ret], RetOf::in_words);
                let client = usize::from(client);
                let want = item.want.in_words();
                let why = format!("client {client} receives {now} for `{want}`, after it received {earlier}");
                broken.push((Rule::ExactlyOnce, why));
            }
            record.answer(client, index, ret, in_history);
        }
    }

    /// Checks that a node does not answer a read from an older state than it did before.
    fn observe_shown(&self, record: &mut RecordOf<M>, node: Id, applied: Slot, broken: &mut Vec<(Rule, String)>) {
        // In a scope without local reads, the record of what was shown would only add states.
        if !self.reads_locally {
            return;
        }
        let shown = record.shown.entry(node).or_default();
        if applied < *shown {
            let node = usize::from(node);
            let why = format!("node {node} answers a read from {applied} applied slots, after one from {shown}");
            broken.push((Rule::LocalReadsNeverGoBack, why));
        }
        *shown = applied;
    }

    fn item(&self, client: Id, index: usize) -> Option<&ItemOf<M>> {
        self.scripts.get(&client)?.get(index)
    }
}

/// The operation as the linearizability history records it. Returns `None` for sessions, settings,
/// local reads and barriers, which other rules check.
pub(crate) fn operation<M: Specified>(item: &ItemOf<M>) -> Option<OpOf<M>> {
    match &item.want {
        WantOf::Command(command) | WantOf::Named(_, command) => Some(OpOf::Command(command.command.clone())),
        WantOf::Read(query) => Some(OpOf::Query(query.clone())),
        WantOf::Session
        | WantOf::Expire(_)
        | WantOf::ExpireUnused(_)
        | WantOf::RaiseLevel(_)
        | WantOf::Members(..)
        | WantOf::LocalRead(_)
        | WantOf::Barrier
        | WantOf::LocalBarrier => None,
    }
}
