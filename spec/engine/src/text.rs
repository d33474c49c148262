//! Formats states, actions and steps as text, for counterexamples and stateright's web interface.

use crate::interner::Interner;
use crate::path::StepRecord;
use crate::properties::{DEAD_STAYS_DEAD, DROPPED_MESSAGE_VIOLATION_BIT, NO_PANIC, PANIC_BIT};
use crate::state::{Action, State};
use crate::system::System;
use crate::{Ghost, Rule, Subject};
use std::fmt::{self, Formatter, Write};

/// Prints a whole state: each node, the messages in flight, and the recorded history.
pub(crate) fn write_state<A: Subject, G: Ghost<A>>(
    interner: &Interner<A, G>,
    state: &State,
    f: &mut Formatter<'_>,
) -> fmt::Result {
    let mut broken: Vec<Rule> = interner.ghost.rules();
    broken.push(Rule { name: NO_PANIC, bit: PANIC_BIT });
    broken.push(Rule { name: DEAD_STAYS_DEAD, bit: DROPPED_MESSAGE_VIOLATION_BIT });
    for rule in broken.iter().filter(|rule| state.broken & rule.bit != 0) {
        writeln!(f, "BROKEN: {}\n", rule.name)?;
    }
    for (node, local) in state.locals.iter().enumerate() {
        writeln!(f, "{}", node_name(interner, node))?;
        write_fields(f, &interner.ghost.describe_local(interner.local_state(*local)))?;
    }
    writeln!(f, "in flight")?;
    for message in &state.network {
        writeln!(f, "  {}", describe_message(interner, *message))?;
    }
    writeln!(f, "record")?;
    write_fields(f, &interner.ghost.describe_record(interner.history_record(state.ghost)))?;
    if !state.counters.is_empty() {
        writeln!(f, "steps counted against the limits of this bounded model: {:?}", state.counters.as_slice())?;
    }
    if interner.settings.restarts_max.is_some() {
        writeln!(f, "restarts: {}", state.restarts)?;
    }
    Ok(())
}

fn write_fields(out: &mut impl Write, fields: &[(String, String)]) -> fmt::Result {
    fields.iter().try_for_each(|(name, value)| writeln!(out, "  {name}: {value}"))
}

/// Returns the display name of a node: the name of its actor, followed by its ID.
pub(crate) fn node_name<A: Subject, G: Ghost<A>>(interner: &Interner<A, G>, node: usize) -> String {
    match interner.actors.get(node).map(|actor| actor.name()).filter(|name| !name.is_empty()) {
        Some(name) => format!("{name} {node}"),
        None => format!("node {node}"),
    }
}

/// Describes a message in flight, with its source and its destination.
fn describe_message<A: Subject, G: Ghost<A>>(interner: &Interner<A, G>, message: u32) -> String {
    let envelope = interner.envelope(message);
    let src = node_name(interner, envelope.src.into());
    let dst = node_name(interner, envelope.dst.into());
    format!("{src} → {dst}: {}", interner.ghost.describe_message(&envelope.msg))
}

/// Describes an action in one line.
pub(crate) fn describe_action<A: Subject, G: Ghost<A>>(interner: &Interner<A, G>, action: &Action) -> String {
    let variant = |node: usize| interner.ghost.describe_variant(node, action.variant());
    match action.plain() {
        Action::Deliver(message) => describe_message(interner, message) + &variant(interner.destination_node(message)),
        Action::Timeout(node, timer) => {
            format!(
                "{}: {} timer",
                node_name(interner, node as usize),
                interner.ghost.describe_timer(interner.timer(timer))
            ) + &variant(node as usize)
        }
        Action::Restart(node) => format!("{}: crash and restart", node_name(interner, node as usize)),
    }
}

/// Describes the changes that a step made, in a few lines.
pub(crate) fn describe_step<A: Subject, G: Ghost<A>>(system: &System<A, G>, step: &StepRecord<A>) -> String {
    let interner = system.interner();
    let mut text = String::new();
    let ghost = &interner.ghost;
    let out = &mut text;
    for rule in system.rules().iter().filter(|rule| step.broken & rule.bit != 0) {
        let _ = writeln!(out, "BROKEN: {}", rule.name);
    }
    if let Some(panic_message) = &step.panicked {
        let _ = writeln!(out, "PANIC: {panic_message}");
    }
    let _ = writeln!(out, "{}", node_name(interner, step.node));
    for (name, before, after) in changes(&ghost.describe_local(&step.before), &ghost.describe_local(&step.after)) {
        let _ = writeln!(out, "  {name}: {before} → {after}");
    }
    if step.saved {
        let _ = writeln!(out, "  saves");
    }
    for (dst, msg, new) in &step.sends {
        let note = if *new { "" } else { " (not added to the network: already in flight, lost, or without effect)" };
        let _ =
            writeln!(out, "  sends to {}: {}{note}", node_name(interner, (*dst).into()), ghost.describe_message(msg));
    }
    for (src, dst, msg) in &step.removed {
        let src = node_name(interner, (*src).into());
        let dst = node_name(interner, (*dst).into());
        let _ = writeln!(
            out,
            "message dropped, as its delivery can no longer have any effect: {src} → {dst}: {}",
            ghost.describe_message(msg)
        );
    }
    text
}

/// Compares two lists of named fields. Returns the name, the old value and the new value of each
/// field that differs.
pub fn changes(before: &[(String, String)], after: &[(String, String)]) -> Vec<(String, String, String)> {
    let value = |fields: &[(String, String)], name: &str| {
        fields.iter().find(|(other, _)| other == name).map_or_else(|| "nothing".into(), |(_, value)| value.clone())
    };
    let new = after.iter().filter(|(name, _)| !before.iter().any(|(other, _)| other == name));
    let all = before.iter().chain(new).map(|(name, _)| (name.clone(), value(before, name), value(after, name)));
    all.filter(|(_, before, after)| before != after).collect()
}
