//! Finds where a hunk matches in a text, and applies the hunk there.
//!
//! A hunk has *old lines*, which it keeps or removes, and lines that it adds. For the hunk to match
//! at a position, each old line of code needs a *partner* there: the same line in the current text,
//! or several lines if `rustfmt` has since split the line. Only comments and blank lines may appear
//! between these partners. An old comment needs no partner, and has one only if its text is
//! unchanged.

use super::diff::{Hunk, LineKind};
use std::{collections::BTreeMap, ops::Range};

/// A position in a text at which a hunk matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HunkMatch {
    /// For each context line and removed line of the hunk: the lines of the text that it matches,
    /// counted from 0. `None` if the line was not found, which is allowed for comments, blank lines
    /// and ignored context.
    matched_lines: Vec<Option<Range<usize>>>,
    /// The offset of the match from the line number in the hunk's header. Positive means further
    /// down.
    pub(super) shift: isize,
}

impl Hunk {
    /// Finds where the hunk fits in `text`. Of several matches, returns the one nearest to the
    /// expected line, which is the line number in the hunk's header plus `shift`.
    ///
    /// The first search requires comments and blank lines to match too. If it finds nothing and
    /// `is_rust_file` is true, a second search compares code only. Returns `None` if the hunk fits
    /// nowhere, and an error if the two nearest matches are equally near.
    pub(super) fn find_nearest_match(
        &self,
        text: &str,
        is_rust_file: bool,
        shift: isize,
    ) -> Result<Option<HunkMatch>, String> {
        let mut places = self.find_matches_of_required_lines(text, 0, |_| true);
        if places.is_empty() && is_rust_file {
            places = self.find_matches(text, 0);
        }
        places.sort_by_key(|place| (place.shift - shift).abs());
        match &places[..] {
            [nearest, next, ..] if (nearest.shift - shift).abs() == (next.shift - shift).abs() => Err(format!(
                "fits equally well at lines {} and {}",
                nearest.first_line_number(),
                next.first_line_number()
            )),
            _ => Ok(places.into_iter().next()),
        }
    }

    /// Finds all places where the hunk fits in the Rust source `text`. Ignores comments, and up to
    /// `fuzz` context lines at each end of the hunk.
    pub(super) fn find_matches(&self, text: &str, fuzz: usize) -> Vec<HunkMatch> {
        self.find_matches_of_required_lines(text, fuzz, is_code_line)
    }

    /// Finds all places where the hunk matches `text`. Of its context lines and removed lines, only
    /// those for which `is_required` returns true must be found. Up to `fuzz` context lines at each
    /// end are ignored.
    fn find_matches_of_required_lines(&self, text: &str, fuzz: usize, is_required: fn(&str) -> bool) -> Vec<HunkMatch> {
        let lines: Vec<&str> = text.lines().collect();
        let old: Vec<&str> = self.old_lines().map(|(_, line)| line).collect();
        let wanted = self.required_lines(fuzz, is_required);
        let Some(first) = wanted.first() else {
            return vec![];
        };
        let expected_line = (self.line.saturating_sub(1) + first).cast_signed();
        let candidates = (0..lines.len()).filter(|line| is_required(lines[*line]));
        let match_at = |begin: usize| {
            let mut matched_lines = vec![None; old.len()];
            let mut next = begin;
            for wanted in &wanted {
                next += lines[next..].iter().take_while(|line| !is_required(line)).count();
                let partner = next..next + matching_line_count(old[*wanted], &lines[next..])?;
                next = partner.end;
                matched_lines[*wanted] = Some(partner);
            }
            find_comments(&old, &lines, &mut matched_lines);
            Some(HunkMatch { matched_lines, shift: begin.cast_signed() - expected_line })
        };
        candidates.filter_map(match_at).collect()
    }

    /// Selects the lines that must be found in the text for the hunk to fit. Returns indices into
    /// the hunk's old lines, which are its context lines and its removed lines.
    ///
    /// Only lines for which `is_required` returns true are selected. Up to `fuzz` context lines at
    /// each end are exempt, as with the fuzz factor of `patch`. If the hunk only adds lines, the
    /// nearest context line on each side stays required: nothing else shows where the added lines
    /// belong.
    fn required_lines(&self, fuzz: usize, is_required: fn(&str) -> bool) -> Vec<usize> {
        let old: Vec<(LineKind, &str)> = self.old_lines().collect();
        let wanted: Vec<usize> = (0..old.len()).filter(|line| is_required(old[*line].1)).collect();
        let is_kept = |line: &&usize| old[**line].0 == LineKind::Context;
        let above = self.lines.iter().take_while(|(kind, _)| *kind == LineKind::Context).count();
        let above = wanted.iter().take_while(|line| **line < above).count();
        let below = wanted[above..].iter().rev().take_while(is_kept).count();
        let only_adds = above + below == wanted.len();
        let exempt = |context: usize| fuzz.min(context.saturating_sub(usize::from(only_adds)));
        wanted[exempt(above)..wanted.len() - exempt(below)].to_vec()
    }

    /// Returns `text` with the hunk applied at `place`.
    pub(super) fn apply_at_match(&self, text: &str, place: &HunkMatch) -> String {
        let lines: Vec<&str> = text.lines().collect();
        let mut removed = vec![false; lines.len()];
        for (index, (kind, line)) in self.old_lines().enumerate() {
            if let (LineKind::Removed, Some(partner)) = (kind, &place.matched_lines[index]) {
                removed[partner.clone()].fill(true);
                // If the hunk removes the comment above this line, remove the comment that is there
                // now, even if it has been reworded since the patch was written.
                if is_code_line(line) && self.removes_comment_above(index) {
                    let above = (0..partner.start).rev().take_while(|line| is_comment_line(lines[*line]));
                    above.for_each(|line| removed[line] = true);
                }
            }
        }
        let mut added: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
        let mut old_lines_before = 0;
        for (kind, line) in &self.lines {
            match kind {
                LineKind::Added => added.entry(place.insertion_index(old_lines_before)).or_default().push(line),
                LineKind::Context | LineKind::Removed => old_lines_before += 1,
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

    /// Returns the old lines: the context lines and the removed lines.
    fn old_lines(&self) -> impl Iterator<Item = (LineKind, &str)> {
        self.lines.iter().filter(|(kind, _)| *kind != LineKind::Added).map(|(kind, line)| (*kind, line.as_str()))
    }

    /// Returns whether the hunk removes a comment directly above the line at `index`. `index`
    /// counts the hunk's context lines and removed lines.
    fn removes_comment_above(&self, index: usize) -> bool {
        let above = index.checked_sub(1).and_then(|above| self.old_lines().nth(above));
        above.is_some_and(|(kind, line)| kind == LineKind::Removed && is_comment_line(line))
    }
}

impl HunkMatch {
    /// Returns the line number at which the match begins, counted from 1.
    pub(super) fn first_line_number(&self) -> usize {
        self.matched_lines.iter().flatten().next().map_or(0, |partner| partner.start + 1)
    }

    /// Returns the line index in the text at which to insert an added line. `old_lines_before` is
    /// the number of old lines (context lines and removed lines) that precede the added line in the
    /// hunk.
    ///
    /// The added line goes directly after the preceding old line, if that old line was found in the
    /// text. Otherwise it goes before the next old line that was found or, if there is none, after
    /// the last old line that was found.
    fn insertion_index(&self, old_lines_before: usize) -> usize {
        let (above, below) = self.matched_lines.split_at(old_lines_before);
        let after_preceding = above.last().cloned().flatten().map(|partner| partner.end);
        let before_next = || below.iter().flatten().next().map(|partner| partner.start);
        let after_last = || above.iter().flatten().next_back().map(|partner| partner.end);
        after_preceding.or_else(before_next).or_else(after_last).unwrap_or(0)
    }
}

/// Returns whether a line of Rust is neither blank nor a comment.
fn is_code_line(line: &str) -> bool {
    !line.trim().is_empty() && !is_comment_line(line)
}

fn is_comment_line(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

/// Matches the line `wanted` against the start of `lines`, and returns the number of lines that the
/// match spans. That is 1 if the first line equals `wanted`. It is higher if `rustfmt` has split
/// the line, perhaps adding braces around its last part. Returns `None` if there is no match.
fn matching_line_count(wanted: &str, lines: &[&str]) -> Option<usize> {
    if lines.first()?.trim() == wanted.trim() {
        return Some(1);
    }
    let normalize = |line: &str| line.trim().trim_end_matches(',').replace([' ', '{', '}'], "");
    let brace_balance = |line: &str| line.matches('{').count().cast_signed() - line.matches('}').count().cast_signed();
    let goal = normalize(wanted);
    let mut found = String::new();
    let mut balance = 0;
    for (index, line) in lines.iter().enumerate() {
        found += &normalize(line);
        balance += brace_balance(line);
        if found.is_empty() || !goal.starts_with(&found) {
            return None;
        }
        if found == goal && balance == brace_balance(wanted) {
            return Some(index + 1);
        }
    }
    None
}

/// Locates the hunk's comments and blank lines in `lines`, the text being patched. `old` holds the
/// hunk's context lines and removed lines, and `matched_lines` holds the position at which each was
/// found so far. This function fills in the missing positions where it can. Each search starts next
/// to a line that is already matched, and stops at the next line of code.
fn find_comments(old: &[&str], lines: &[&str], matched_lines: &mut [Option<Range<usize>>]) {
    let find = |index: usize, line: usize| (lines[line].trim() == old[index].trim()).then_some(line..line + 1);
    for index in 1..old.len() {
        if let (None, Some(above)) = (&matched_lines[index], matched_lines[..index].iter().flatten().next_back()) {
            let mut between = (above.end..lines.len()).take_while(|line| !is_code_line(lines[*line]));
            matched_lines[index] = between.find_map(|line| find(index, line));
        }
    }
    // For comments above the first line of code, search upwards.
    for index in (0..old.len()).rev() {
        if let (None, Some(below)) = (&matched_lines[index], matched_lines[index..].iter().flatten().next()) {
            let mut between = (0..below.start).rev().take_while(|line| !is_code_line(lines[*line]));
            matched_lines[index] = between.find_map(|line| find(index, line));
        }
    }
}
