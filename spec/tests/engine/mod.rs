//! Compares the engine with `stateright`'s own `ActorModel`, and its searches and options with each
//! other.

mod toys;

use self::toys::{
    ALWAYS_BROKEN, AgreementChecker, Bug, CLIMBER, Counter, MUST_REACT, NODES, PANICKING, Paxos, Pinger, REVIVER,
    SLEEPER, StepChecker,
};
use paxos_engine::{
    Cost, Ghost, Limits, NoGhost, RunOptions, Settings, SimulationOptions, State, Stop, Strategy, Subject, System,
    decode, encode, replay, run, seek, shorten, simulate, thin, walk,
};
use stateright::Model;
use stateright::actor::{ActorModel, Envelope, Network};
use std::collections::{BTreeSet, BinaryHeap};
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

fn text(item: &impl Debug) -> String {
    format!("{item:?}")
}

/// Every reachable state, found without a checker and without fingerprints.
#[allow(clippy::disallowed_types, reason = "the order of the set does not matter")]
fn reachable<M: Model, K: Eq + Hash>(model: &M, key: impl Fn(&M::State) -> K) -> Vec<M::State>
where
    M::State: Clone,
{
    let mut seen = std::collections::HashSet::new();
    let mut states = Vec::new();
    let mut pending = model.init_states();
    while let Some(state) = pending.pop() {
        if seen.insert(key(&state)) {
            pending.extend(model.next_states(&state));
            states.push(state);
        }
    }
    states
}

fn engine_projections<A: Subject, G: Ghost<A>>(system: &System<A, G>) -> BTreeSet<Vec<String>> {
    let states = reachable(system, State::clone);
    states.iter().map(|state| projection(system, state, true)).collect()
}

fn projection<A: Subject, G: Ghost<A>>(system: &System<A, G>, state: &State, network: bool) -> Vec<String> {
    let view = system.view(state);
    let mut parts: Vec<String> =
        view.locals().map(|local| text(&(&local.state, &local.stored, &local.timers))).collect();
    parts.push(text(view.record()));
    if network {
        parts.push(text(
            &BinaryHeap::from_iter(view.messages().map(|m| text(&(m.src, m.dst, &m.msg)))).into_sorted_vec(),
        ));
    }
    parts
}

fn actor_model_projections<A: Subject>(actors: Vec<A>) -> BTreeSet<Vec<String>> {
    let model =
        ActorModel::<A, (), ()>::new((), ()).actors(actors).init_network(Network::new_unordered_duplicating([]));
    let project = |state: &<ActorModel<A, (), ()> as Model>::State| {
        let mut parts: Vec<String> = (0..state.actor_states.len())
            .map(|node| {
                let mut timers: Vec<_> = state.timers_set[node].iter().cloned().collect();
                timers.sort();
                text(&(&*state.actor_states[node], &state.actor_storages[node], timers))
            })
            .collect();
        parts.push(text(&()));
        let messages = state.network.iter_deliverable().map(|Envelope { src, dst, msg }| text(&(src, dst, msg)));
        parts.push(text(&BinaryHeap::from_iter(messages).into_sorted_vec()));
        parts
    };
    // The key leaves out the last message delivered, since nothing that follows depends on it.
    reachable(&model, |state| text(&project(state))).iter().map(project).collect()
}

#[test]
fn the_engine_visits_the_same_states_as_the_actor_model() {
    let pingers = || vec![Pinger { max: 3 }, Pinger { max: 3 }, Pinger { max: 2 }];
    let ours = engine_projections(&System::new(pingers(), NoGhost, Settings::plain()));
    assert_eq!(ours, actor_model_projections(pingers()));
    assert!(ours.len() > 50, "{}", ours.len());

    let ours = engine_projections(&System::new(Paxos::cluster(1, None), NoGhost, Settings::plain()));
    assert_eq!(ours, actor_model_projections(Paxos::cluster(1, None)));
    assert!(ours.len() > 100, "{}", ours.len());
}

fn paxos(rounds: u8, settings: Settings<Paxos>) -> System<Paxos, AgreementChecker> {
    System::new(Paxos::cluster(rounds, None), AgreementChecker, settings)
}

fn restarting(reduce: bool) -> Settings<Paxos> {
    Settings { reduce, restarts: vec![true; NODES], ..Settings::plain() }
}

#[test]
fn the_reduction_hides_nothing() {
    for restarts in [false, true] {
        let project = |reduce| {
            let system = paxos(1, Settings { restarts: vec![restarts; NODES], ..restarting(reduce) });
            let states = reachable(&system, State::clone);
            assert_eq!(system.interner().revived(), Vec::<String>::new());
            let projections: BTreeSet<_> = states.iter().map(|state| projection(&system, state, false)).collect();
            (states.len(), projections)
        };
        let (whole, all) = project(false);
        let (reduced, same) = project(true);
        assert_eq!(all, same);
        assert!(reduced < whole, "{reduced} of {whole}");
    }
}

#[test]
#[ignore = "slow without optimisation: `.ci/run slow`"]
fn verdicts_are_the_same_with_and_without_the_reduction() {
    for reduce in [false, true] {
        for bug in [None, Some(Bug::Forgets), Some(Bug::IgnoresPromise)] {
            let system = System::new(Paxos::cluster(2, bug), AgreementChecker, restarting(reduce));
            let limits = Limits { time: Some(Duration::from_secs(60)), ..Limits::default() };
            let options = RunOptions { threads: 2, limits, ..RunOptions::default() };
            if bug.is_none() && !reduce {
                continue; // Millions of states.
            }
            let outcome = run(&system, &options, |_| {});
            if bug.is_none() {
                assert!(outcome.exhausted, "{:?}", outcome.stop);
                assert_eq!(outcome.violations, Vec::<&str>::new());
                assert!(outcome.discoveries.contains_key("chosen"));
                continue;
            }
            assert_eq!(outcome.stop, Some(Stop::Violation));
            // A proposer that forgets its ballot uses it again. That also violates
            // `dead-stays-dead`, the property that a message removed as useless never has an effect
            // later. A search for any violation might stop there, so look for a violation of
            // `agreement` only.
            let outcome = seek(&system, "agreement", &options, |_| {}).expect("the property is checked");
            assert_eq!(
                outcome.violations,
                ["agreement"],
                "reduce {reduce}, {bug:?}: {:?}",
                system.interner().revived()
            );
            let path = &outcome.discoveries["agreement"];
            assert_eq!(replay(&system, path).last().unwrap().broken & 1, 1);
            let short = shorten(&system, "agreement", path.len(), &options);
            let short = short.as_ref().unwrap_or(path);
            assert!(short.len() <= path.len());
            assert_eq!(walk(&system, short).last().unwrap().broken() & 1, 1);
            assert_eq!(encode(&system, short).split('/').count(), short.len() + 1);
        }
    }
}

#[test]
fn random_runs_are_reproducible_and_their_counterexamples_are_shortened() {
    let walk = |bug, seed| {
        let system = System::new(Paxos::cluster(2, bug), AgreementChecker, restarting(true));
        let time = Duration::from_secs(if bug.is_none() { 1 } else { 60 });
        let options = SimulationOptions { threads: 1, seed, first: 0, time, steps_max: usize::MAX };
        (simulate(&system, &options, |_| {}), system)
    };
    let (first, system) = walk(Some(Bug::Forgets), 7);
    let again = walk(Some(Bug::Forgets), 7).0;
    assert!(first.violating.is_some() && !first.outcome.exhausted);
    assert_eq!((first.violating, &first.outcome.violations), (again.violating, &again.outcome.violations));
    let name = first.outcome.violations[0];
    let path = &first.outcome.discoveries[name];
    assert_eq!(path, &again.outcome.discoveries[name]);
    let thinner = thin(&system, name, path);
    assert!(thinner.len() <= path.len());
    assert!(system.violated(paxos_engine::walk(&system, &thinner).last().unwrap()).contains(&name));

    let (sound, _) = walk(None, 7);
    assert_eq!((sound.violating, sound.outcome.stop), (None, Some(Stop::Time)));
    assert!(sound.outcome.violations.is_empty() && sound.outcome.discoveries.contains_key("chosen"));
}

#[test]
fn a_removed_message_that_later_has_an_effect_is_detected() {
    let settings = Settings { reduce: true, ..Settings::plain() };
    let system = System::new(vec![REVIVER; 2], NoGhost, settings);
    let outcome = run(&system, &RunOptions::default(), |_| {});
    assert_eq!(outcome.violations, ["dead-stays-dead"]);
    assert!(!outcome.exhausted);
    assert_eq!(walk(&system, &outcome.discoveries["dead-stays-dead"]).last().unwrap().broken(), 1 << 31);
    assert!(system.interner().revived()[0].contains("is not ignored"), "{:?}", system.interner().revived());
}

#[test]
fn a_dead_message_whose_delivery_breaks_a_rule_later_is_found() {
    for (reduce, found) in [(true, "dead-stays-dead"), (false, "reacts")] {
        let system = System::new(
            vec![SLEEPER; 2],
            StepChecker { rules: MUST_REACT, cost: Cost::Free },
            Settings { reduce, ..Settings::plain() },
        );
        assert_eq!(run(&system, &RunOptions::default(), |_| {}).violations, [found]);
    }
}

#[test]
fn counts_do_not_depend_on_salt_threads_or_order() {
    let mut counts = BTreeSet::new();
    // The depth-first search is the engine's own, and the breadth-first search is stateright's.
    for (salt, threads, strategy) in [
        (0, 1, Strategy::Dfs),
        (7, 2, Strategy::Dfs),
        (0, 16, Strategy::Dfs),
        (0, 2, Strategy::Bfs),
        (9, 1, Strategy::Bfs),
    ] {
        let system = paxos(1, Settings { salt, ..restarting(true) });
        let options = RunOptions { threads, strategy, ..RunOptions::default() };
        let outcome = run(&system, &options, |_| {});
        assert!(outcome.exhausted);
        assert_eq!(outcome.violations, Vec::<&str>::new());
        counts.insert((outcome.unique, outcome.generated));
    }
    assert_eq!(counts.len(), 1, "{counts:?}");
}

#[test]
fn a_checker_that_panics_ends_the_run_for_all_threads() {
    for (threads, strategy) in [(1, Strategy::Dfs), (4, Strategy::Dfs), (2, Strategy::Bfs)] {
        let system = System::new(
            [4; 3].map(|max| Pinger { max }).into(),
            StepChecker { rules: PANICKING, cost: Cost::Free },
            Settings::plain(),
        );
        let outcome = run(&system, &RunOptions { threads, strategy, ..RunOptions::default() }, |_| {});
        assert!(!outcome.exhausted);
        assert_eq!(outcome.stop, Some(Stop::Panic("the checker panics".into())));
    }
}

#[test]
fn a_run_that_is_cut_short_is_not_exhaustive() {
    let limits = Limits { time: Some(Duration::from_millis(100)), ..Limits::default() };
    let system = paxos(3, restarting(false));
    for (threads, strategy) in [(1, Strategy::Dfs), (2, Strategy::Bfs)] {
        let outcome = run(&system, &RunOptions { threads, strategy, limits }, |_| {});
        assert!(!outcome.exhausted);
        assert_eq!(outcome.stop, Some(Stop::Time));
    }
    let limits = Limits { unique: Some(100), ..Limits::default() };
    let outcome = run(&system, &RunOptions { threads: 2, limits, ..RunOptions::default() }, |_| {});
    assert_eq!(outcome.stop, Some(Stop::Unique));
}

#[test]
fn a_restart_cap_and_counters_bound_the_scope() {
    let mut sizes = Vec::new();
    for restarts_max in [Some(0), Some(1), Some(2), None] {
        let system = paxos(1, Settings { restarts_max, ..restarting(true) });
        let outcome = run(&system, &RunOptions::default(), |_| {});
        assert!(outcome.exhausted);
        sizes.push(outcome.unique);
    }
    assert!(sizes[0] < sizes[1] && sizes[1] < sizes[2], "{sizes:?}");
}

#[test]
fn nothing_follows_a_step_beyond_the_bounds_whatever_is_sought() {
    for (cost, unique) in [(Cost::Forbidden, 2), (Cost::Counter(0), 3)] {
        let system = System::new(
            vec![CLIMBER],
            StepChecker { rules: ALWAYS_BROKEN, cost },
            Settings { caps: vec![1], ..Settings::plain() },
        );
        for strategy in [Strategy::Dfs, Strategy::Bfs] {
            let options = RunOptions { strategy, ..RunOptions::default() };
            let outcome = seek(&system, "stays below three", &options, |_| {}).expect("the property is checked");
            assert!(outcome.exhausted && outcome.violations.is_empty(), "{:?}", outcome.stop);
            assert_eq!(outcome.unique, unique, "the last step breaks a rule, and is reported");
        }
    }
}

#[test]
fn an_encoded_path_continues_past_violations_of_other_properties() {
    let system = System::new(vec![CLIMBER], StepChecker { rules: ALWAYS_BROKEN, cost: Cost::Free }, Settings::plain());
    let outcome = seek(&system, "stays below three", &RunOptions::default(), |_| {}).expect("the property is checked");
    let path = &outcome.discoveries["stays below three"];
    let address = encode(&system, path);
    let led = |system: &System<_, _>| Some(system.violated(walk(system, &decode(system, &address[1..])?).last()?));
    assert_eq!(led(&system), None, "nothing follows the first violation");
    assert_eq!(led(&system.past_violations()), Some(vec!["always broken", "stays below three"]));
}

#[test]
fn a_once_only_message_is_delivered_once_and_a_panic_is_a_violation() {
    let settings = Settings { once: |_, _| true, ..Settings::plain() };
    let system = System::new(vec![Counter { sends: &[1], accepts: |_, _| false }; 2], NoGhost, settings.clone());
    assert_eq!(run(&system, &RunOptions::default(), |_| {}).unique, 2);
    let system =
        System::new(vec![Counter { sends: &[1], accepts: |_, _| panic!("deliberate panic") }; 2], NoGhost, settings);
    let outcome = run(&system, &RunOptions::default(), |_| {});
    assert_eq!(outcome.violations, ["no-panic"]);
}

#[test]
fn a_search_for_one_property_does_not_pass_if_a_handler_panics() {
    let node = Counter { sends: &[1], accepts: |_, _| panic!("deliberate panic") };
    let system = System::new(vec![node; 2], StepChecker { rules: ALWAYS_BROKEN, cost: Cost::Free }, Settings::plain());
    let outcome = seek(&system, "stays below three", &RunOptions::default(), |_| {}).expect("the property is checked");
    assert!(!outcome.exhausted);
    assert_eq!(outcome.violations, ["no-panic"]);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the first search must use up the time limit")]
fn the_search_for_a_panic_gets_only_the_time_that_is_left() {
    let node = Counter { sends: &[1], accepts: |_, _| panic!("deliberate panic") };
    let system = System::new(vec![node; 2], StepChecker { rules: ALWAYS_BROKEN, cost: Cost::Free }, Settings::plain());
    let time = Duration::from_millis(200);
    let options = RunOptions { limits: Limits { time: Some(time), ..Limits::default() }, ..RunOptions::default() };
    let outcome = seek(&system, "stays below three", &options, |_| std::thread::sleep(time + time / 10));
    let outcome = outcome.expect("the property is checked");
    assert!(!outcome.exhausted);
    assert_eq!(outcome.stop, Some(Stop::Time));
}

#[test]
fn states_and_steps_are_readable() {
    let system = paxos(1, restarting(true));
    let state = &system.init_states()[0];
    assert!(text(state).contains("node 0"), "{state:?}");
    let mut actions = Vec::new();
    system.actions(state, &mut actions);
    assert_eq!(system.format_action(&actions[0]), "node 0: () timer");
    let step = system.format_step(state, actions[0]).unwrap();
    assert!(step.contains("sends to node 1: Prepare"), "{step}");
}
