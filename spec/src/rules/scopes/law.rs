//! Checks laws: statements that hold in every generated situation that they apply to.

use super::probe::{Broken, Tally};

/// A law in words, and its verdict on a situation. The verdict is `None` if the law does not apply.
pub type Law<T> = (&'static str, fn(&T) -> Option<bool>);

/// Checks `laws` in all `situations`. `describe` tells the steps that lead to a situation.
///
/// A law that applies to no situation counts as violated, because it could not fail.
pub fn check_laws<T>(
    tally: &Tally,
    laws: &[Law<T>],
    situations: impl Iterator<Item = T>,
    describe: fn(&T) -> Vec<String>,
) -> Result<(), Broken> {
    let mut has_applied = vec![false; laws.len()];
    for situation in situations {
        tally.situation();
        tally.step(1);
        for (index, (law, verdict)) in laws.iter().enumerate() {
            match verdict(&situation) {
                Some(true) => has_applied[index] = true,
                Some(false) => return Err((describe(&situation), format!("this law is broken: {law}"))),
                None => {}
            }
        }
    }
    match has_applied.iter().position(|has_applied| !has_applied) {
        Some(index) => Err((vec!["every situation".into()], format!("this law never applies: {}", laws[index].0))),
        None => Ok(()),
    }
}
