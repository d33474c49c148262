//! Shortens the steps that lead to a violation, where no search can: in scripts and in random runs.

use crate::engine::now;
use std::time::Duration;

/// Leaves out as many of `count` steps as `time` allows, and returns the indexes of the others.
///
/// `replay` takes the steps with the given indexes. If they still lead to the violation, it returns
/// those that it took up to there. Large blocks are left out first, and single steps last.
pub fn shorten(count: usize, time: Duration, replay: &mut dyn FnMut(&[usize]) -> Option<Vec<usize>>) -> Vec<usize> {
    let began = now();
    let mut kept = Vec::from_iter(0..count);
    let mut block = count.div_ceil(2).max(1);
    loop {
        let length = kept.len();
        let mut end = length;
        while end > 0 {
            if began.elapsed() >= time {
                return kept;
            }
            let start = end.saturating_sub(block);
            if let Some(shorter) = replay(&[&kept[..start], &kept[end..]].concat()) {
                kept = shorter;
            }
            end = start.min(kept.len());
        }
        if block == 1 && kept.len() == length {
            return kept;
        }
        block = block.div_ceil(2);
    }
}
