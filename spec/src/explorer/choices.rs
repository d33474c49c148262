//! Lists what can happen in a state of a scope with replicas, and says why the rest cannot.

use super::stepwise::{BEYOND_THE_BOUNDS, NO_EFFECT};
use super::vocabulary::Vocabulary;
use super::walk::{Walk, checksum};
use crate::display;
use crate::engine::{Action, Fate, Ghost, State, StepRecord, StepView};
use crate::properties::audit::AuditOf;
use crate::properties::participants::{MsgOf, ParticipantOf};
use crate::properties::specified::Specified;
use crate::rules::scopes::bound::{self, Bound};
use crate::rules::scopes::story::why_ignored;
use crate::scopes::arrives_once;
use paxos_consensus::replica::{Role, Timer};
use paxos_consensus::trace::{Input, step};
use serde_json::{Value, json};
use stateright::Model;
use stateright::actor::{Command, Id};

/// The label of a restart, as the engine words it.
pub(crate) const RESTART: &str = "crash and restart";

/// Marks `action` as one that cannot be taken, for a reason of the kind `idle`.
fn not_offered(mut action: Value, idle: &str, why: String) -> Value {
    action["does"] = false.into();
    action["idle"] = idle.into();
    action["why"] = why.into();
    action
}

fn counted(count: u64, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

impl<M: Specified> Walk<M> {
    /// The page's `actions` for `state`, to which the steps `records` have led. Those that the
    /// engine lists come first, in its order.
    pub(super) fn actions(
        &self,
        state: &State,
        records: &[StepRecord<ParticipantOf<M>>],
        words: &Vocabulary<M>,
    ) -> Value {
        let possible = self.possible(state);
        let listed = (0..possible.len()).map(|place| self.listed(state, &possible, place, words));
        let restarts = (0..self.scope.replicas).filter(|node| !possible.contains(&Action::Restart(*node as u32)));
        let restarts = restarts.map(|node| {
            let count = self.scope.restarts.filter(|_| self.scope.restarting.contains(&node)).unwrap_or(0);
            let why = match count {
                0 => format!("node {node} does not crash in this scope (--crashes)"),
                _ => format!("a run has at most {} (--crashes)", counted(count.into(), "restart")),
            };
            not_offered(json!({"node": node, "label": RESTART}), BEYOND_THE_BOUNDS, why)
        });
        listed.chain(self.dropped(state, records, words)).chain(restarts).collect()
    }

    fn delivery(src: Id, dst: Id, message: &MsgOf<M>, words: &Vocabulary<M>) -> Value {
        let detail = display::message::<AuditOf<M>>(message);
        json!({"src": usize::from(src), "dst": usize::from(dst), "label": words.message(dst, message), "detail": detail})
    }

    /// The action at `place` among those that are `possible` in `state`.
    fn listed(&self, state: &State, possible: &[Action], place: usize, words: &Vocabulary<M>) -> Value {
        let view = self.system.view(state);
        let action = possible[place];
        let name = self.system.name(&action);
        let label = name.split_once(": ").map_or(name.as_str(), |(_, label)| label);
        // The engine lists the messages in order, and then the timers in order. Variants with
        // different measurements come last.
        let plain = possible.iter().position(|other| *other == action.plain()).unwrap_or(place);
        let (mut shown, node, input) = match action {
            Action::Deliver(_) => {
                let Some(message) = view.messages().nth(plain) else { return Value::Null };
                let dst = usize::from(message.dst);
                let mut shown = Self::delivery(message.src, message.dst, &message.msg, words);
                let measured = self.system.interner().ghost().describe_variant(dst, action.variant());
                shown["label"] = (words.message(message.dst, &message.msg) + &measured).into();
                (shown, dst, Input::Deliver { src: message.src, msg: message.msg.clone() })
            }
            Action::Timeout(node, _) => {
                let mut timers = view.locals().flat_map(|local| &local.timers);
                let Some(timer) = timers.nth(plain - state.messages()) else { return Value::Null };
                (json!({"node": node, "label": label}), node as usize, Input::Timeout(timer.clone()))
            }
            Action::Restart(node) => (json!({"node": node, "label": label}), node as usize, Input::Start),
        };
        shown["link"] = format!("{place}.{}", checksum(&name)).into();
        if self.system.next_state(state, action).is_some() {
            shown["does"] = true.into();
            return shown;
        }
        match (self.exceeded_bound(state, node, &input), &input) {
            (Some(why), _) => not_offered(shown, BEYOND_THE_BOUNDS, why),
            (None, Input::Deliver { msg, .. }) => {
                not_offered(shown, NO_EFFECT, why_ignored(&view.local(node).state, msg))
            }
            (None, Input::Timeout(_)) => not_offered(shown, NO_EFFECT, "it has nothing new to send".into()),
            (None, Input::Start) => not_offered(shown, NO_EFFECT, "it has nothing to forget".into()),
        }
    }

    /// The messages that were sent on the way to `state`, and that the search has dropped or the
    /// scope loses.
    fn dropped(&self, state: &State, records: &[StepRecord<ParticipantOf<M>>], words: &Vocabulary<M>) -> Vec<Value> {
        let view = self.system.view(state);
        let mut all = Vec::new();
        for record in records {
            let sent = record
                .sends
                .iter()
                .zip(&record.fates)
                .map(|((dst, msg, _), fate)| (record.node.into(), *dst, msg, *fate));
            for (src, dst, msg, fate) in
                sent.chain(record.removed.iter().map(|(src, dst, msg)| (*src, *dst, msg, Fate::Dead)))
            {
                let is_in_flight = view.messages().any(|it| (it.src, it.dst, &it.msg) == (src, dst, msg));
                if is_in_flight || arrives_once(msg) || usize::from(dst) >= view.nodes() {
                    continue;
                }
                let delivery = Self::delivery(src, dst, msg, words);
                let action = match fate {
                    Fate::Lost => {
                        not_offered(delivery, BEYOND_THE_BOUNDS, "this scope never delivers it (--lose)".into())
                    }
                    _ => not_offered(delivery, NO_EFFECT, why_ignored(&view.local(dst.into()).state, msg)),
                };
                if !all.contains(&action) {
                    all.push(action);
                }
            }
        }
        all
    }

    /// Names the bound for which the engine skips a step. The only other reason to skip a step is
    /// that it changes nothing.
    fn exceeded_bound(&self, state: &State, node: usize, input: &Input<MsgOf<M>, Timer>) -> Option<String> {
        // The engine marks a state beyond the bounds with a bit that belongs to no rule. Such a
        // state has no successors.
        if self.system.rules().iter().fold(state.broken(), |bits, rule| bits & !rule.bit) != 0 {
            return Some("the last step has already left the bounds".into());
        }
        let before = self.system.view(state).local(node);
        let taken =
            step(&self.system.interner().actors()[node], node.into(), Some(&before.state), &before.stored, input);
        let mut sends = Vec::new();
        let mut stored = before.stored.clone();
        for output in &taken.outputs {
            match output {
                Command::Send(dst, message) => sends.push((*dst, message)),
                Command::Save(saved) => stored = Some(saved.clone()),
                Command::SetTimer(..) | Command::CancelTimer(_) | Command::ChooseRandom(..) => {}
            }
        }
        let view = StepView {
            node,
            input,
            before: &before.state,
            stored_before: &before.stored,
            after: taken.state.as_ref().unwrap_or(&before.state),
            stored_after: &stored,
            sends: &sends,
            restart: *input == Input::Start,
            first: false,
        };
        let scope = &self.scope;
        let leads = before.state.replica().is_some_and(|state| matches!(state.role, Role::Leading(_)));
        Some(match (bound::limiting(scope, &view)?, input) {
            (Bound::Timers, Input::Timeout(Timer::Election)) if leads => {
                "no leader steps down (--timers step-down)".into()
            }
            (Bound::Timers, Input::Timeout(Timer::Resend)) => "nothing is sent again (--timers resend)".into(),
            (Bound::Timers, Input::Timeout(Timer::Deadline(_))) => "no request times out (--timers deadline)".into(),
            (Bound::Timers, _) => "no election begins (--timers election)".into(),
            (Bound::Ballots, _) => {
                format!("node {node} may begin {} (--ballots)", counted(scope.elections[node].into(), "ballot"))
            }
            (Bound::Slots, _) => format!("the log has {} (--slots)", counted(scope.slots, "slot")),
            (Bound::Rounds, _) => format!("a leader confirms reads in at most {}", counted(scope.rounds, "round")),
        })
    }
}
