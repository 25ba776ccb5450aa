//! Checks the upper bounds of counted repetitions outside the automaton. For `[^/]{1,255}`, the automaton would
//! otherwise contain 255 copies of `[^/]`.
//!
//! The regex is compiled with `([^/]+)` instead. If it is anchored and one-pass, all its matches split a given text in
//! the same way. The matches that respect the bounds are then exactly those that end before the first excess character.

use super::engine::Engine;
use regex_automata::{Input, dfa::onepass, nfa::thompson};
use regex_syntax::hir::{Capture, Class, Hir, HirKind, Look, Repetition};

/// A repetition is checked outside the automaton only if its maximum exceeds its minimum by at least this much. Smaller
/// repetitions take less memory than the rest of a regex.
const OPTIONAL_MIN: u32 = 16;
/// The size limit for each of the automata that are built to test whether a regex is one-pass. For a typical path they
/// take a few KiB.
const PROOF_MAX_BYTES: usize = 256 << 10;

/// The repetition bounds that were removed from a regex, sorted by the number of their capture group.
#[derive(Default)]
pub(super) struct Counts(Vec<Count>);

struct Count {
    /// The number of the capture group that was added around the repetition.
    group: usize,
    max: usize,
    /// A bit mask of the ASCII characters in the repeated class.
    ascii: u128,
}

impl Counts {
    /// Returns the regex with its large upper bounds removed, together with those bounds. Returns `None` if it has no
    /// such bounds, or if removing them could change how a text is matched.
    pub(super) fn take(tree: &Hir) -> Option<(Hir, Counts)> {
        if !tree.properties().look_set_prefix().contains(Look::Start) || !has_large_count(tree) {
            return None;
        }
        let mut counts = Counts::default();
        let relaxed = counts.relax(tree, &mut 0, false);
        (!counts.0.is_empty() && is_one_pass(&relaxed)).then_some((relaxed, counts))
    }

    /// Returns the search input, restricted to the prefix of `text` in which no upper bound is exceeded. `$` and `\b`
    /// still see the rest of the text.
    #[inline]
    pub(super) fn input<'t>(&self, engine: &Engine, text: &'t str) -> Input<'t> {
        if self.0.iter().any(|count| count.may_be_exceeded(text)) {
            return Input::new(text).range(..self.first_excess(engine, text));
        }
        Input::new(text)
    }

    /// Maps a group number of the compiled regex to its number in the original pattern. Returns `None` for a group that
    /// was added around a repetition.
    pub(super) fn written(&self, group: usize) -> Option<usize> {
        let added = self.0.binary_search_by_key(&group, |count| count.group).err()?;
        Some(group - added)
    }

    #[cold]
    fn first_excess(&self, engine: &Engine, text: &str) -> usize {
        let groups = engine.captures(Input::new(text));
        let excess = |count: &Count| {
            let span = groups.get_group(count.group)?;
            let (at, _) = text[span.range()].char_indices().nth(count.max)?;
            Some(span.start + at)
        };
        self.0.iter().find_map(excess).unwrap_or(text.len())
    }

    /// Replaces each large counted repetition with an unbounded repetition in a new capture group. All groups are
    /// renumbered, because the compiler needs them in order. Repetitions inside a loop are left alone, because a group
    /// captures only the loop's last iteration.
    fn relax(&mut self, tree: &Hir, last_group: &mut u32, is_in_loop: bool) -> Hir {
        match tree.kind() {
            HirKind::Repetition(repetition) => {
                let Some((class, max)) = large_count(repetition).filter(|_| !is_in_loop) else {
                    let is_in_loop = is_in_loop || repetition.max != Some(1);
                    return Hir::repetition(repetition.with(self.relax(
                        &repetition.sub,
                        last_group,
                        is_in_loop,
                    )));
                };
                *last_group += 1;
                self.0.push(Count {
                    group: *last_group as usize,
                    max: max as usize,
                    ascii: ascii_of(class),
                });
                let mut open = repetition.clone();
                open.max = None;
                Hir::capture(Capture {
                    index: *last_group,
                    name: None,
                    sub: Box::new(Hir::repetition(open)),
                })
            }
            HirKind::Capture(group) => {
                let index = group.index + self.0.len() as u32;
                *last_group = index;
                let sub = Box::new(self.relax(&group.sub, last_group, is_in_loop));
                Hir::capture(Capture {
                    index,
                    name: group.name.clone(),
                    sub,
                })
            }
            kind @ (HirKind::Concat(parts) | HirKind::Alternation(parts)) => {
                let parts = parts.iter().map(|part| self.relax(part, last_group, is_in_loop));
                match kind {
                    HirKind::Concat(_) => Hir::concat(parts.collect()),
                    _ => Hir::alternation(parts.collect()),
                }
            }
            _ => tree.clone(),
        }
    }
}

impl Count {
    /// Returns whether `text` has a run of class characters that is longer than the bound. This test is much cheaper
    /// than a search with capture groups.
    fn may_be_exceeded(&self, text: &str) -> bool {
        let ends_run = |byte: &u8| byte.is_ascii() && (self.ascii >> *byte) & 1 == 0;
        text.len() > self.max && text.as_bytes().split(ends_run).any(|run| run.len() > self.max)
    }
}

fn has_large_count(tree: &Hir) -> bool {
    matches!(tree.kind(), HirKind::Repetition(repetition) if large_count(repetition).is_some())
        || tree.kind().subs().iter().any(has_large_count)
}

fn large_count(repetition: &Repetition) -> Option<(&Class, u32)> {
    match (repetition.sub.kind(), repetition.max) {
        (HirKind::Class(class), Some(max)) if max - repetition.min >= OPTIONAL_MIN => Some((class, max)),
        _ => None,
    }
}

fn ascii_of(class: &Class) -> u128 {
    let has = |byte: &u8| match class {
        Class::Unicode(class) => class
            .iter()
            .any(|range| (range.start()..=range.end()).contains(&char::from(*byte))),
        Class::Bytes(class) => class
            .iter()
            .any(|range| (range.start()..=range.end()).contains(byte)),
    };
    (0..128_u8).filter(has).map(|byte| 1_u128 << byte).sum()
}

/// Returns whether the regex is one-pass, meaning that each input byte has at most one possible transition.
fn is_one_pass(tree: &Hir) -> bool {
    let limit = Some(PROOF_MAX_BYTES);
    let nfa = thompson::Compiler::new()
        .configure(thompson::Config::new().nfa_size_limit(limit))
        .build_from_hir(tree);
    nfa.is_ok_and(|nfa| {
        onepass::Builder::new()
            .configure(onepass::Config::new().size_limit(limit))
            .build_from_nfa(nfa)
            .is_ok()
    })
}
