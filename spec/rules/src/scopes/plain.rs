//! Runs stateright's checker on [`crate::actor_model`].

use super::standalone::scope::{Alone, Found, context, is_only_shown, time_is_up};
use crate::actor_model::{Bounds, model};
use crate::display;
use crate::engine::now;
use paxos_model::kv::Kv;
use paxos_model::replica::message::Message;
use stateright::actor::{ActorModelAction, Envelope, Network};
use stateright::{Checker, HasDiscoveries, Model};
use std::iter::successors;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

const AGREEMENT: &str = "agreement";

const PLAIN: Alone = Alone {
    name: "actor-model",
    description: "Rival leaders in stateright's own ActorModel, without pre-votes, resends and step-downs.",
    bounds: "3 replicas, 1 slot, 1+1+0 ballots, no restarts, no duplicates, heartbeats lost",
    default: true,
    property: AGREEMENT,
    explore: || search(Bounds { elections: &[1, 1, 0], slots: 1, crashes: 0, decides: true }),
};

pub(super) const SCOPES: [Alone; 5] = [
    PLAIN,
    Alone {
        name: "actor-model-restarts",
        bounds: "3 replicas, 1 slot, 1+1+0 ballots, any restarts, no duplicates, heartbeats and `Accepted` lost",
        explore: || search(Bounds { elections: &[1, 1, 0], slots: 1, crashes: 1, decides: false }),
        ..PLAIN
    },
    Alone {
        name: "actor-model-three-ballots",
        bounds: "3 replicas, 1 slot, 2+1+0 ballots, no restarts, no duplicates, heartbeats and `Accepted` lost",
        explore: || search(Bounds { elections: &[2, 1, 0], slots: 1, crashes: 0, decides: false }),
        ..PLAIN
    },
    Alone {
        name: "actor-model-three-owners",
        bounds: "3 replicas, 1 slot, 1+1+1 ballots, no restarts, no duplicates, heartbeats and `Accepted` lost",
        default: false,
        explore: || search(Bounds { elections: &[1, 1, 1], slots: 1, crashes: 0, decides: false }),
        ..PLAIN
    },
    Alone {
        name: "actor-model-two-slots",
        bounds: "3 replicas, 2 slots, 1+1+0 ballots, no restarts, no duplicates, heartbeats and `Accepted` lost",
        default: false,
        explore: || search(Bounds { elections: &[1, 1, 0], slots: 2, crashes: 0, decides: false }),
        ..PLAIN
    },
];

fn search(bounds: Bounds) -> Found {
    if is_only_shown(Arc::new(move |address| drop(model(bounds).checker().serve(address))), None) {
        return Found::default();
    }
    let (options, deadline) = context();
    // A message to nobody changes every fingerprint, and nothing else.
    let salt = Envelope { src: 9.into(), dst: 9.into(), msg: Message::Fetch { from: options.salt, arriving: None } };
    let network = Network::new_unordered_nonduplicating((options.salt != 0).then_some(salt));
    let check = |depth: usize| {
        let builder = model(bounds).init_network(network.clone()).checker().finish_when(HasDiscoveries::AnyFailures);
        // A single thread of stateright ignores the timeout.
        let builder = builder.threads(options.threads.max(2)).target_max_depth(depth);
        deadline.iter().fold(builder, |builder, end| builder.timeout(*end - now())).spawn_bfs().join()
    };
    let Ok(checker) = catch_unwind(AssertUnwindSafe(|| check(usize::MAX))) else {
        return Found { broken: Some((vec!["some run".into()], "the replica panics".into())), ..Found::default() };
    };
    // Stateright's first path need not be a shortest one.
    let paths =
        successors(checker.discovery(AGREEMENT), |path| check(path.clone().into_vec().len()).discovery(AGREEMENT));
    let violation = paths.last().map(|path| {
        let why = display::listed(path.last_state().history.chosen(bounds.elections.len()), |it| {
            format!("in slot {} `{}` was chosen at ballot {}", it.slot, display::entry::<Kv>(&it.value), it.ballot)
        });
        let tell = |action| match action {
            ActorModelAction::Deliver { src, dst, msg } => {
                format!("{} receives {} from {}", display::node(dst), display::message::<Kv>(&msg), display::node(src))
            }
            ActorModelAction::Timeout(node, _) => format!("the election timer of {} runs out", display::node(node)),
            ActorModelAction::Crash(node) => format!("{} crashes", display::node(node)),
            ActorModelAction::Recover(node) => format!("{} starts again", display::node(node)),
            other => format!("{other:?}"),
        };
        // Each value writes a letter of its own.
        let short = |text: String| display::split_at_ids(&text).iter().map(|it| it.0.replace("put k=", "")).collect();
        (path.into_actions().into_iter().map(tell).map(short).collect(), short(why))
    });
    let mut names = checker.model().properties().into_iter().map(|property| property.name);
    let is_whole = !time_is_up();
    let missing = names.find(|name| is_whole && *name != AGREEMENT && checker.discovery(name).is_none());
    let broken = violation.or(missing.map(|witness| (vec!["every run".into()], format!("not so: {witness}"))));
    Found { unique: checker.unique_state_count(), generated: checker.state_count(), depth: checker.max_depth(), broken }
}
