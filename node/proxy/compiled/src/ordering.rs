//! Computes the order of plugins in the `access` phase when instances have an `ordering`.
//!
//! A plugin that must run before a higher-priority plugin is moved up to just before it. No plugin is ever moved down,
//! so authentication cannot end up after the plugins that need its result.

use troop_entities::OrderingRecord;

/// The name of a plugin in a chain, with the `ordering` of its instance.
pub type Step<'a> = (&'static str, Option<&'a OrderingRecord>);

/// Describes a plugin that runs earlier than its priority says. `step` and `before` are indexes into the chain.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub step: usize,
    /// The unmoved plugin that this one is placed ahead of.
    pub before: usize,
    /// How many positions ahead of `before` the plugin runs.
    pub distance: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Waiting,
    /// The plugins that must run before this one are currently being placed. Reaching it again means a cycle.
    Open,
    Placed,
}

/// Returns the moves that satisfy every `ordering`. `steps` must be sorted by priority. If the orderings form a cycle,
/// the error names a plugin in it.
pub(crate) fn moves(steps: &[Step<'_>]) -> Result<Vec<Move>, &'static str> {
    let (mut states, mut moves) = (vec![State::Waiting; steps.len()], Vec::new());
    for before in 0..steps.len() {
        let mut placed = Vec::new();
        place(steps, before, &mut states, &mut placed)?;
        let earlier = placed.into_iter().rev().enumerate().skip(1);
        moves.extend(earlier.map(|(distance, step)| Move {
            step,
            before,
            distance,
        }));
    }
    Ok(moves)
}

/// Appends a step to `placed`, after all steps that must run before it. The recursion depth is at most the number of
/// plugins.
fn place(
    steps: &[Step<'_>],
    at: usize,
    states: &mut [State],
    placed: &mut Vec<usize>,
) -> Result<(), &'static str> {
    let (name, step_ordering) = steps[at];
    match states[at] {
        State::Placed => return Ok(()),
        State::Open => return Err(name),
        State::Waiting => states[at] = State::Open,
    }
    for (other, (other_name, ordering)) in steps.iter().enumerate().filter(|(other, _)| *other != at) {
        if step_ordering.is_some_and(|step_ordering| step_ordering.is_after(other_name))
            || ordering.is_some_and(|its| its.is_before(name))
        {
            place(steps, other, states, placed)?;
        }
    }
    states[at] = State::Placed;
    placed.push(at);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns the resulting order of the plugins `a` to `d`, under rules such as `("d", "before", "a")`.
    fn order(rules: &[(&str, &str, &str)]) -> Result<String, &'static str> {
        let names = ["a", "b", "c", "d"];
        let orderings = names.map(|name| {
            let (_, side, other) = rules.iter().find(|(plugin, ..)| *plugin == name)?;
            serde_json::from_value::<OrderingRecord>(json!({ *side: {"access": [other]} })).ok()
        });
        let steps: Vec<Step<'_>> = names
            .into_iter()
            .zip(orderings.iter().map(Option::as_ref))
            .collect();
        let mut places: Vec<_> = (0..steps.len()).map(|at| (at, usize::MAX, names[at])).collect();
        for moved in moves(&steps)? {
            places[moved.step] = (moved.before, usize::MAX - moved.distance, names[moved.step]);
        }
        places.sort_unstable();
        Ok(places.iter().map(|(.., name)| *name).collect())
    }

    #[test]
    fn the_later_plugin_moves_up_and_the_others_keep_their_order() {
        assert_eq!(order(&[("d", "before", "b")]).unwrap(), "adbc");
        assert_eq!(order(&[("b", "after", "d")]).unwrap(), "adbc");
        assert_eq!(
            order(&[("c", "before", "a"), ("d", "before", "c")]).unwrap(),
            "dcab"
        );
        assert_eq!(
            order(&[("c", "before", "a"), ("d", "before", "a")]).unwrap(),
            "cdab"
        );
    }

    #[test]
    fn a_rule_that_holds_or_names_an_absent_plugin_changes_nothing() {
        for rule in [("a", "before", "d"), ("d", "before", "x"), ("b", "before", "b")] {
            assert_eq!(order(&[rule]).unwrap(), "abcd");
        }
    }

    #[test]
    fn a_circle_is_an_error() {
        assert_eq!(order(&[("a", "before", "c"), ("c", "before", "a")]), Err("a"));
    }
}
