//! Adapts the scopes of [`paxos_agreement`], which use stateright's plain `ActorModel`, so that
//! `check` can list, run and report them.

use super::run::OUT_OF_TIME;
use super::space::Ui;
use super::standalone::scope::{Found, StandaloneScope, context, is_only_shown, note_limit};
use crate::engine::now;
use crate::scopes::standalone::Method;
use paxos_agreement::actor_model::{AGREEMENT, Bounds, Msg};
use paxos_agreement::linearizable::{self, LINEARIZABLE};
use paxos_agreement::scopes::{SCOPES as PLAIN, SCOPES_WITH_CLIENTS};
use paxos_agreement::search::{Options, Outcome, Verdict, search, search_with_clients, serve};
use paxos_consensus::replica::message::Message;
use stateright::Model;
use stateright::actor::Envelope;
use std::sync::Arc;

pub const SCOPES: [StandaloneScope; PLAIN.len() + SCOPES_WITH_CLIENTS.len()] = [
    scope::<0>(),
    scope::<1>(),
    scope::<2>(),
    scope::<3>(),
    scope::<4>(),
    scope::<5>(),
    with_clients::<0>(),
    with_clients::<1>(),
    with_clients::<2>(),
];

/// Wraps the scope at `INDEX`. The index is a const parameter because [`StandaloneScope::explore`]
/// is a function pointer and cannot capture variables.
const fn scope<const INDEX: usize>() -> StandaloneScope {
    StandaloneScope {
        name: PLAIN[INDEX].name,
        description: "Rival leaders in stateright's own ActorModel, without pre-votes, resends and step-downs.",
        bounds: PLAIN[INDEX].summary,
        method: Method::SingleSteps,
        default: PLAIN[INDEX].default,
        property: AGREEMENT,
        explore: || explore(PLAIN[INDEX].bounds),
    }
}

const fn with_clients<const INDEX: usize>() -> StandaloneScope {
    StandaloneScope {
        name: SCOPES_WITH_CLIENTS[INDEX].name,
        description: "Stateright's own clients and LinearizabilityTester, with rival leaders in its ActorModel.",
        bounds: SCOPES_WITH_CLIENTS[INDEX].summary,
        method: Method::SingleSteps,
        default: SCOPES_WITH_CLIENTS[INDEX].default,
        property: LINEARIZABLE,
        explore: || explore_with_clients(SCOPES_WITH_CLIENTS[INDEX].bounds),
    }
}

fn explore(bounds: Bounds) -> Found {
    run_search(Arc::new(move |address| serve(bounds, address)), &|options| search(bounds, options))
}

fn explore_with_clients(bounds: linearizable::Bounds) -> Found {
    let ui = Arc::new(move |address| drop(linearizable::model(bounds).checker().serve(address)));
    run_search(ui, &|options| search_with_clients(bounds, options))
}

fn run_search(ui: Ui, search: &dyn Fn(&Options) -> Outcome) -> Found {
    if is_only_shown(ui, None) {
        return Found::default();
    }
    let (options, deadline) = context();
    // Applies the salt as a message to a node that does not exist. This changes every fingerprint,
    // but no behaviour.
    let msg = Msg(Message::Fetch { from: options.salt, arriving: None });
    let in_flight = if options.salt == 0 { vec![] } else { vec![Envelope { src: 9.into(), dst: 9.into(), msg }] };
    let options = Options {
        threads: options.threads,
        time_limit: deadline.map(|end| end - now()),
        in_flight,
        seeks_split: false,
    };
    let Outcome { unique_states, generated_states, depth, verdict } = search(&options);
    note_limit((verdict == Verdict::OutOfTime).then_some(OUT_OF_TIME));
    let broken = match verdict {
        Verdict::Holds | Verdict::OutOfTime => None,
        Verdict::Violated { steps, reason } => Some((steps, reason)),
        Verdict::NotWitnessed(witness) => Some((vec!["every run".into()], format!("never reached: {witness}"))),
    };
    Found { unique: unique_states, generated: generated_states, depth, broken }
}
