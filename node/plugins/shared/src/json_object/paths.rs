//! Edits JSON values that are selected by a path. Only the objects and arrays along the path are split, and each only
//! once.
//! A name selects every member with that name, so that a duplicate member cannot escape an edit. Except for new values,
//! a name that meets a list applies to each object in that list.

use super::{JsonNode, JsonObject, member_text};

/// One segment of a JSON path. Each segment adds a level of recursion, so the caller must limit their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Member(&'a str),
    /// The array element with this zero-based index.
    Element(usize),
    EachElement,
}

impl Step<'_> {
    fn leads_to(self, node: &JsonNode, at: usize) -> bool {
        let is_element = node.value_at == 0;
        match self {
            Step::Member(name) => node.has_name(name),
            Step::Element(index) => is_element && index == at,
            Step::EachElement => is_element,
        }
    }
}

/// A callback that gets the current value, if there is any, and returns the new value as valid JSON, or `None` to leave
/// it unchanged.
type NewValue<'a> = dyn FnMut(Option<&JsonNode>) -> Option<Vec<u8>> + 'a;

impl JsonNode {
    /// Calls `visit` for each value that the steps lead to.
    pub fn visit(&mut self, steps: &[Step<'_>], visit: &mut dyn FnMut(&mut JsonNode)) {
        let Some((step, rest)) = steps.split_first() else {
            return visit(self);
        };
        self.each_parent(*step, &mut |parent| {
            parent.each_child(*step, &mut |child| child.visit(rest, visit));
        });
    }

    /// Sets every existing value that the path selects to the result of `new`.
    pub fn replace(&mut self, steps: &[Step<'_>], new: &mut NewValue<'_>) {
        let Some((last, parents)) = steps.split_last() else {
            return self.put(steps, new);
        };
        self.visit(parents, &mut |node| {
            node.each_parent(*last, &mut |parent| {
                parent.put(&[*last], &mut |old| new(Some(old?)))
            });
        });
    }

    /// Sets every value that the path selects to the result of `new`. Missing objects along the path are created.
    pub fn put(&mut self, steps: &[Step<'_>], new: &mut NewValue<'_>) {
        let Some((step, rest)) = steps.split_first() else {
            if let Some(value) = new(Some(self)) {
                self.text = [&self.text[..self.value_at], &value[..]].concat().into();
                self.opened = None;
            }
            return;
        };
        if let Step::Member(name) = *step
            && let Some(object) = self.open_for(*step)
            && (rest.is_empty() || object.member(name).is_none())
        {
            if let Some(value) = new(object.member(name)).and_then(|value| nested(rest, value)) {
                object.put(name, name, &value);
            }
        } else {
            self.each_child(*step, &mut |inner| inner.put(rest, new));
        }
    }

    pub fn remove(&mut self, steps: &[Step<'_>]) {
        if let Some((last, parents)) = steps.split_last() {
            self.visit(parents, &mut |node| {
                node.each_parent(*last, &mut |parent| parent.remove_children(*last));
            });
        }
    }

    /// Moves the value at `from` to `to`. A top-level member that is only renamed keeps its position.
    pub fn rename(&mut self, from: &[Step<'_>], to: &[Step<'_>]) {
        self.each_object(&mut |object| {
            if let ([Step::Member(old)], [Step::Member(new)]) = (from, to) {
                return object.open().rename(old, new);
            }
            let value = object.take(from);
            object.put(to, &mut |_| value.clone());
        });
    }

    /// Removes everything except the values that `paths` select. Returns whether this value itself should be kept.
    pub fn retain(&mut self, paths: &[&[Step<'_>]]) -> bool {
        if paths.iter().any(|path| path.is_empty()) {
            return true;
        }
        if paths.is_empty() || self.is_scalar() {
            return false;
        }
        let is_list = !self.is_object();
        self.open().retain_members(|node, at| {
            let subpaths = paths.iter().filter_map(|path| match path[0] {
                // A member name that meets an array is applied to each object in that array.
                Step::Member(_) if is_list => node.is_object().then_some(*path),
                step => step.leads_to(node, at).then(|| &path[1..]),
            });
            let subpaths: Vec<_> = subpaths.collect();
            node.retain(&subpaths)
        });
        true
    }

    /// Removes the values at a path that passes through no list, and returns the last one.
    fn take(&mut self, steps: &[Step<'_>]) -> Option<Vec<u8>> {
        let (step, rest) = steps.split_first()?;
        let mut value = None;
        if rest.is_empty() {
            self.each_child(*step, &mut |child| value = Some(child.to_text()));
            self.remove_children(*step);
        } else {
            self.each_child(*step, &mut |child| value = child.take(rest).or(value.take()));
        }
        value
    }

    /// Calls `visit` for each value to which `step` applies: this value, or the objects in it if a name meets a list.
    fn each_parent(&mut self, step: Step<'_>, visit: &mut dyn FnMut(&mut JsonNode)) {
        match step {
            Step::Member(_) => self.each_object(visit),
            Step::Element(_) | Step::EachElement => visit(self),
        }
    }

    fn each_child(&mut self, step: Step<'_>, visit: &mut dyn FnMut(&mut JsonNode)) {
        let members = self
            .open_for(step)
            .into_iter()
            .flat_map(|opened| &mut opened.members);
        for (at, node) in members.enumerate() {
            if step.leads_to(node, at) {
                visit(node);
            }
        }
    }

    fn remove_children(&mut self, step: Step<'_>) {
        if let Some(opened) = self.open_for(step) {
            opened.retain_members(|node, at| !step.leads_to(node, at));
        }
    }

    /// Splits the value so that `step` can descend into it. Returns `None` if the step does not apply to a value of
    /// this type.
    fn open_for(&mut self, step: Step<'_>) -> Option<&mut JsonObject> {
        let fits = !self.is_scalar() && self.is_object() == matches!(step, Step::Member(_));
        if fits { Some(self.open()) } else { None }
    }

    /// Splits the value into its members. It must be an object or an array.
    fn open(&mut self) -> &mut JsonObject {
        let value = self.text.slice(self.value_at..);
        self.opened
            .get_or_insert_with(|| Box::new(JsonObject::split(&value)))
    }
}

impl JsonObject {
    fn retain_members(&mut self, mut stays: impl FnMut(&mut JsonNode, usize) -> bool) {
        let mut count = 0;
        self.members.retain_mut(|node| {
            count += 1;
            stays(node, count - 1)
        });
    }
}

/// Wraps `value` in one nested object for each step. Returns `None` if any step is an array step.
fn nested(steps: &[Step<'_>], value: Vec<u8>) -> Option<Vec<u8>> {
    steps.iter().rev().try_fold(value, |inner, step| match step {
        Step::Member(name) => Some([&b"{"[..], &member_text(name, &inner), b"}"].concat()),
        Step::Element(_) | Step::EachElement => None,
    })
}
