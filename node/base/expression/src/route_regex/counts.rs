//! Upper counts that are checked outside the automaton, which would have a copy of `[^/]` for each of `{1,255}`.
//!
//! The regex is compiled with `([^/]+)` instead. If it is anchored and one-pass, all its matches in a text read that text
//! the same way. So those that keep the counts are exactly those that end before the first character too many.

use regex_automata::{Input, dfa::onepass, meta, nfa::thompson};
use regex_syntax::hir::{Capture, Class, Hir, HirKind, Look, Repetition};

/// Fewer optional copies take less than the rest of a regex.
const OPTIONAL_MIN: u32 = 16;
/// For each automaton that tells whether a regex is one-pass. That of a path has some KiB.
const PROOF_MAX_BYTES: usize = 256 << 10;

/// In the order of their groups.
#[derive(Default)]
pub(super) struct Counts(Vec<Count>);

struct Count {
    /// The group that was put around the repetition.
    group: usize,
    max: usize,
    /// A bit for each ASCII character of its class.
    ascii: u128,
}

impl Counts {
    /// The regex without its large counts, and those. `None` if it has none, or if they decide how a text is read.
    pub(super) fn take(tree: &Hir) -> Option<(Hir, Counts)> {
        if !tree.properties().look_set_prefix().contains(Look::Start) || !has_large_count(tree) {
            return None;
        }
        let mut counts = Counts::default();
        let relaxed = counts.relax(tree, &mut 0, false);
        (!counts.0.is_empty() && is_one_pass(&relaxed)).then_some((relaxed, counts))
    }

    /// The part of the text in which a match keeps the counts. `$` and `\b` still see the rest.
    #[inline]
    pub(super) fn input<'t>(&self, engine: &meta::Regex, text: &'t str) -> Input<'t> {
        if self.0.iter().any(|count| count.may_be_exceeded(text)) {
            return Input::new(text).range(..self.first_excess(engine, text));
        }
        Input::new(text)
    }

    /// The number that a group has in the pattern; `None` for one that was added.
    pub(super) fn written(&self, group: usize) -> Option<usize> {
        let added = self.0.binary_search_by_key(&group, |count| count.group).err()?;
        Some(group - added)
    }

    #[cold]
    fn first_excess(&self, engine: &meta::Regex, text: &str) -> usize {
        let mut groups = engine.create_captures();
        engine.captures(text, &mut groups);
        let excess = |count: &Count| {
            let span = groups.get_group(count.group)?;
            let (at, _) = text[span.range()].char_indices().nth(count.max)?;
            Some(span.start + at)
        };
        self.0.iter().find_map(excess).unwrap_or(text.len())
    }

    /// Groups are numbered anew, because the compiler needs them in order. In a loop, a group shows only the last round.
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
    /// Much cheaper than a search for groups.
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

/// Whether there is at most one way to go on at each byte.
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
