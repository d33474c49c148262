//! Finds the place of a hunk in a text, and applies the hunk there.
//!
//! A hunk has *old lines*, which it keeps or removes, and lines that it adds. For the hunk to fit
//! at a place, each old line of code needs a *partner* there: the same line in the present text, or
//! several lines if `rustfmt` has since split the line. Between these partners there may only be
//! comments and blank lines. An old comment needs no partner, and has one only if its text is
//! unchanged.

use super::diff::{Hunk, Kind};
use std::{collections::BTreeMap, ops::Range};

/// Where a hunk fits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HunkMatch {
    /// For each old line, the numbers of the lines that are its partner, counted from 0.
    partners: Vec<Option<Range<usize>>>,
    /// How many lines below the line number in its header the hunk fits.
    pub(super) shift: isize,
}

impl Hunk {
    /// Finds where the hunk fits in `text`. Of several matches, returns the one nearest to the
    /// expected line, which is the line number in the hunk's header plus `shift`.
    ///
    /// The first search requires comments and blank lines to match too. If it finds nothing and
    /// `rust` is true, a second search compares code only. Returns `None` if the hunk fits nowhere,
    /// and an error if the two nearest matches are equally near.
    pub(super) fn nearest_place(&self, text: &str, rust: bool, shift: isize) -> Result<Option<HunkMatch>, String> {
        let mut places = self.places_of(text, 0, |_| true);
        if places.is_empty() && rust {
            places = self.places(text, 0);
        }
        places.sort_by_key(|place| (place.shift - shift).abs());
        match &places[..] {
            [nearest, next, ..] if (nearest.shift - shift).abs() == (next.shift - shift).abs() => {
                Err(format!("fits equally well at lines {} and {}", nearest.line(), next.line()))
            }
            _ => Ok(places.into_iter().next()),
        }
    }

    /// Finds all places where the hunk fits in the Rust source `text`. Ignores comments, and up to
    /// `dropped` context lines at each end of the hunk.
    pub(super) fn places(&self, text: &str, dropped: usize) -> Vec<HunkMatch> {
        self.places_of(text, dropped, is_code)
    }

    /// All places where the old lines for which `counts` holds have partners.
    fn places_of(&self, text: &str, dropped: usize, counts: fn(&str) -> bool) -> Vec<HunkMatch> {
        let lines: Vec<&str> = text.lines().collect();
        let old: Vec<&str> = self.old().map(|(_, line)| line).collect();
        let wanted = self.wanted(dropped, counts);
        let Some(first) = wanted.first() else {
            return vec![];
        };
        let said = (self.line.saturating_sub(1) + first).cast_signed();
        let begins = (0..lines.len()).filter(|line| counts(lines[*line]));
        let place = |begin: usize| {
            let mut partners = vec![None; old.len()];
            let mut next = begin;
            for wanted in &wanted {
                next += lines[next..].iter().take_while(|line| !counts(line)).count();
                let partner = next..next + lines_of(old[*wanted], &lines[next..])?;
                next = partner.end;
                partners[*wanted] = Some(partner);
            }
            find_comments(&old, &lines, &mut partners);
            Some(HunkMatch { partners, shift: begin.cast_signed() - said })
        };
        begins.filter_map(place).collect()
    }

    /// Selects the lines that must be found in the text for the hunk to fit. Returns indices into
    /// the hunk's old lines, which are its context lines and its removed lines.
    ///
    /// Only lines for which `counts` returns true are required. Up to `dropped` context lines at
    /// each end are exempt, as with the fuzz factor of `patch`. If the hunk only adds lines, the
    /// nearest context line on each side stays required: nothing else shows where the added lines
    /// belong.
    fn wanted(&self, dropped: usize, counts: fn(&str) -> bool) -> Vec<usize> {
        let old: Vec<(Kind, &str)> = self.old().collect();
        let wanted: Vec<usize> = (0..old.len()).filter(|line| counts(old[*line].1)).collect();
        let is_kept = |line: &&usize| old[**line].0 == Kind::Kept;
        let above = self.lines.iter().take_while(|(kind, _)| *kind == Kind::Kept).count();
        let above = wanted.iter().take_while(|line| **line < above).count();
        let below = wanted[above..].iter().rev().take_while(is_kept).count();
        let stay = usize::from(above + below == wanted.len());
        let dropped = |kept: usize| dropped.min(kept.saturating_sub(stay));
        wanted[dropped(above)..wanted.len() - dropped(below)].to_vec()
    }

    /// `text` with the hunk applied at `place`.
    pub(super) fn applied(&self, text: &str, place: &HunkMatch) -> String {
        let lines: Vec<&str> = text.lines().collect();
        let mut removed = vec![false; lines.len()];
        for (index, (kind, line)) in self.old().enumerate() {
            if let (Kind::Removed, Some(partner)) = (kind, &place.partners[index]) {
                removed[partner.clone()].fill(true);
                // The hunk removes the comment above this line too, even if it was reworded since.
                if is_code(line) && self.removes_comment_above(index) {
                    let above = (0..partner.start).rev().take_while(|line| is_comment(lines[*line]));
                    above.for_each(|line| removed[line] = true);
                }
            }
        }
        let mut added: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
        let mut passed = 0;
        for (kind, line) in &self.lines {
            match kind {
                Kind::Added => added.entry(place.of_added(passed)).or_default().push(line),
                Kind::Kept | Kind::Removed => passed += 1,
            }
        }
        let mut after: Vec<&str> = Vec::new();
        for (number, line) in lines.iter().enumerate() {
            after.extend(added.remove(&number).unwrap_or_default());
            if !removed[number] {
                after.push(line);
            }
        }
        after.extend(added.into_values().flatten());
        after.iter().map(|line| format!("{line}\n")).collect()
    }

    /// The old lines.
    fn old(&self) -> impl Iterator<Item = (Kind, &str)> {
        self.lines.iter().filter(|(kind, _)| *kind != Kind::Added).map(|(kind, line)| (*kind, line.as_str()))
    }

    /// Whether the old line above the one with this index is a comment that the hunk removes.
    fn removes_comment_above(&self, index: usize) -> bool {
        let above = index.checked_sub(1).and_then(|above| self.old().nth(above));
        above.is_some_and(|(kind, line)| kind == Kind::Removed && is_comment(line))
    }
}

impl HunkMatch {
    /// The number of the first partner's first line, counted from 1.
    pub(super) fn line(&self) -> usize {
        self.partners.iter().flatten().next().map_or(0, |partner| partner.start + 1)
    }

    /// Returns the index in the text at which to insert an added line. In the hunk, the added line
    /// follows the first `passed` old lines.
    ///
    /// The added line goes directly after the preceding old line, if that old line was found in the
    /// text. Otherwise it goes before the next old line that was found or, if there is none, after
    /// the last old line that was found.
    fn of_added(&self, passed: usize) -> usize {
        let (above, below) = self.partners.split_at(passed);
        let next_to = above.last().cloned().flatten().map(|partner| partner.end);
        let before = || below.iter().flatten().next().map(|partner| partner.start);
        let after = || above.iter().flatten().next_back().map(|partner| partner.end);
        next_to.or_else(before).or_else(after).unwrap_or(0)
    }
}

/// Whether a line of Rust is more than a comment.
fn is_code(line: &str) -> bool {
    !line.trim().is_empty() && !is_comment(line)
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

/// Matches the line `wanted` against the start of `lines`, and returns the number of lines that the
/// match spans. That is 1 if the first line equals `wanted`. It is higher if `rustfmt` has split
/// the line, perhaps adding braces around its last part. Returns `None` if there is no match.
fn lines_of(wanted: &str, lines: &[&str]) -> Option<usize> {
    if lines.first()?.trim() == wanted.trim() {
        return Some(1);
    }
    let text = |line: &str| line.trim().trim_end_matches(',').replace([' ', '{', '}'], "");
    let opened = |line: &str| line.matches('{').count().cast_signed() - line.matches('}').count().cast_signed();
    let goal = text(wanted);
    let mut found = String::new();
    let mut open = 0;
    for (index, line) in lines.iter().enumerate() {
        found += &text(line);
        open += opened(line);
        if found.is_empty() || !goal.starts_with(&found) {
            return None;
        }
        if found == goal && open == opened(wanted) {
            return Some(index + 1);
        }
    }
    None
}

/// Finds the hunk's comments and blank lines in `lines`, the text being patched. `partners[i]` is
/// the range of `lines` that matches the hunk's line `old[i]`, and this function fills in the
/// missing entries where it can. Each search starts next to a line that is already matched, and
/// stops at the next line of code.
fn find_comments(old: &[&str], lines: &[&str], partners: &mut [Option<Range<usize>>]) {
    let find = |index: usize, line: usize| (lines[line].trim() == old[index].trim()).then_some(line..line + 1);
    for index in 1..old.len() {
        if let (None, Some(above)) = (&partners[index], partners[..index].iter().flatten().next_back()) {
            let mut between = (above.end..lines.len()).take_while(|line| !is_code(lines[*line]));
            partners[index] = between.find_map(|line| find(index, line));
        }
    }
    // Above the first line of code the search goes up.
    for index in (0..old.len()).rev() {
        if let (None, Some(below)) = (&partners[index], partners[index..].iter().flatten().next()) {
            let mut between = (0..below.start).rev().take_while(|line| !is_code(lines[*line]));
            partners[index] = between.find_map(|line| find(index, line));
        }
    }
}
