//! Selects a mutant at run time. `program.py` adds this module to a copy of the consensus crate.
//!
//! - `MUTANT=N` runs mutant N.
//! - `PROBE=N,M,...` runs the original, and prints `differs N` once mutant N could make a
//!   difference. In a *step*, which is a call of the replica, the identity or the store, that means
//!   another result when the step is repeated with the mutant. Elsewhere it means that the
//!   mutated code runs, or has another value if that is known. A mutant that is never printed has
//!   the same states and verdicts as the original.

use stateright::actor::{Actor, Command, Out};
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A step that runs its mutated code more often than this is taken for an endless loop.
const HANDLER_RUNS_MAX: u32 = 20_000;
/// The same for a method. The store is also checked with as many keys as its limits allow.
const METHOD_RUNS_MAX: u32 = 2_000_000;
/// A mutant may run once, and cause an endless loop elsewhere. So other code counts too, but less.
const MUTATED_WEIGHT: u32 = 100;

fn numbers(variable: &str) -> Vec<usize> {
    let text = std::env::var(variable).unwrap_or_default();
    text.split_terminator(',').map(|number| number.parse().expect("a mutant has a number")).collect()
}

static MUTANT: LazyLock<Option<usize>> = LazyLock::new(|| numbers("MUTANT").pop());
/// Whether each mutant is probed, and has made no difference so far.
static PROBED: LazyLock<Vec<AtomicBool>> = LazyLock::new(|| {
    let probed = numbers("PROBE");
    (0..=probed.iter().copied().max().unwrap_or(0)).map(|number| probed.contains(&number).into()).collect()
});

thread_local! {
    /// How much code may still run in this step; `None` outside of a step.
    static RUNS: Cell<Option<u32>> = const { Cell::new(None) };
    /// The mutant with which this step is repeated.
    static REPEATED: Cell<Option<usize>> = const { Cell::new(None) };
    /// The probed mutants that this step has reached.
    static REACHED: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

fn differs(number: usize) {
    if PROBED[number].swap(false, Relaxed) {
        eprintln!("differs {number}");
    }
}

/// Whether to run the code of mutant `number`. `matters` is false if that would change nothing.
#[inline(never)]
fn is_on(number: usize, matters: bool) -> bool {
    if let Some(running) = MUTANT.or(REPEATED.get()) {
        if let Some(runs) = RUNS.get() {
            let weight = if running == number { MUTATED_WEIGHT } else { 1 };
            RUNS.set(Some(runs.checked_sub(weight).expect("the step does not end")));
        }
        return running == number;
    }
    if matters && PROBED.get(number).is_some_and(|probed| probed.load(Relaxed)) {
        match RUNS.get() {
            Some(_) => REACHED.with_borrow_mut(|all| all.extend((!all.contains(&number)).then_some(number))),
            None => differs(number),
        }
    }
    false
}

pub fn on(number: usize) -> bool {
    is_on(number, true)
}

pub fn force(number: usize, to: bool, value: bool) -> bool {
    if is_on(number, value != to) { to } else { value }
}

pub fn zero<T: Default + PartialEq>(number: usize, value: T) -> T {
    if is_on(number, value != T::default()) { T::default() } else { value }
}

/// Ends a step, also one that panics.
struct End;

impl Drop for End {
    fn drop(&mut self) {
        RUNS.set(None);
        REPEATED.set(None);
    }
}

/// Runs a step, and repeats it with each probed mutant that it reaches.
fn compared<R>(runs_max: u32, step: impl Fn() -> R, is_same: impl Fn(&R, &R) -> bool) -> R {
    let run = |repeated| {
        let _end = End;
        RUNS.set(Some(runs_max * MUTATED_WEIGHT));
        REPEATED.set(repeated);
        step()
    };
    let result = run(None);
    for number in REACHED.take() {
        if !catch_unwind(AssertUnwindSafe(|| run(Some(number)))).is_ok_and(|other| is_same(&result, &other)) {
            differs(number);
        }
    }
    result
}

/// Takes a call of a method as a step. Returns `None` if the method must run as it is.
pub fn method<T: Clone + PartialEq, R: PartialEq>(of: &T, call: impl Fn(&mut T) -> R) -> Option<(R, T)> {
    let step = || {
        let mut after = of.clone();
        (call(&mut after), after)
    };
    RUNS.get().is_none().then(|| compared(METHOD_RUNS_MAX, step, PartialEq::eq))
}

/// Takes a call of an actor's handler as a step.
pub fn handler<A: Actor>(
    state: &mut Cow<'_, A::State>,
    out: &mut Out<A>,
    handler: &dyn Fn(&mut Cow<'_, A::State>, &mut Out<A>),
) {
    let step = || {
        let mut after = Cow::Borrowed(&**state);
        let mut outputs = Out::new();
        handler(&mut after, &mut outputs);
        (matches!(after, Cow::Owned(_)).then(|| after.into_owned()), outputs)
    };
    let (after, mut outputs) = compared(HANDLER_RUNS_MAX, step, |(a, x), (b, y)| {
        // A copy that was not changed is the same state.
        let [a, b] = [a, b].map(|after| after.as_ref().unwrap_or(&**state));
        (std::ptr::eq(a, b) || a == b) && x.len() == y.len() && x.iter().zip(y.iter()).all(is_same)
    });
    if let Some(after) = after {
        *state = Cow::Owned(after);
    }
    out.append(&mut outputs);
}

fn is_same<M: Eq, T: Eq, R, S: PartialEq>(outputs: (&Command<M, T, R, S>, &Command<M, T, R, S>)) -> bool {
    match outputs {
        (Command::Send(a, x), Command::Send(b, y)) => (a, x) == (b, y),
        (Command::SetTimer(a, x), Command::SetTimer(b, y)) => (a, x) == (b, y),
        (Command::CancelTimer(a), Command::CancelTimer(b)) => a == b,
        (Command::Save(a), Command::Save(b)) => a == b,
        _ => false,
    }
}
