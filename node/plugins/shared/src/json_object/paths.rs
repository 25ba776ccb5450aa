//! Changes at the end of a path. Only the objects and lists on the way are taken apart, each of them once.
//! A name leads to every member that has it, so that none of several escapes a change.

use super::{JsonNode, JsonObject, member_text};

/// A part of a path. Each is a level of recursion, so the caller limits their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Member(&'a str),
    /// From 0.
    Element(usize),
    EachElement,
}

impl Step<'_> {
    fn leads_to(self, node: &JsonNode, at: usize) -> bool {
        let is_element = node.value_at == 0;
        match self {
            Step::Member(name) => node.has_name(name),
            Step::Element(own) => is_element && own == at,
            Step::EachElement => is_element,
        }
    }
}

/// Gets what is there, and returns valid JSON if that is to change.
type NewValue<'a> = dyn FnMut(Option<&JsonNode>) -> Option<Vec<u8>> + 'a;

impl JsonNode {
    /// Calls `visit` for each value that the steps lead to.
    pub fn visit(&mut self, steps: &[Step<'_>], visit: &mut dyn FnMut(&mut JsonNode)) {
        let Some((step, rest)) = steps.split_first() else {
            return visit(self);
        };
        let members = self.open_for(*step).into_iter().flat_map(|own| &mut own.members);
        for (at, node) in members.enumerate() {
            if step.leads_to(node, at) {
                node.visit(rest, visit);
            }
        }
    }

    /// Sets each place that the steps lead to. Missing objects on the way are made.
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
            self.visit(&steps[..1], &mut |inner| inner.put(rest, new));
        }
    }

    pub fn remove(&mut self, steps: &[Step<'_>]) {
        if let Some((last, parents)) = steps.split_last() {
            self.visit(parents, &mut |parent| {
                if let Some(opened) = parent.open_for(*last) {
                    opened.retain_members(|node, at| !last.leads_to(node, at));
                }
            });
        }
    }

    /// A member that stays in its object keeps its position.
    pub fn rename(&mut self, from: &[Step<'_>], to: &[Step<'_>]) {
        if let ([Step::Member(old)], [Step::Member(new)]) = (from, to)
            && self.is_object()
        {
            return self.open().rename(old, new);
        }
        let mut value = None;
        self.visit(from, &mut |node| value = Some(node.to_text()));
        self.remove(from);
        self.put(to, &mut |_| value.clone());
    }

    /// Removes all but what the paths lead to. Returns whether the value itself is to stay.
    pub fn retain(&mut self, paths: &[&[Step<'_>]]) -> bool {
        if paths.iter().any(|path| path.is_empty()) {
            return true;
        }
        if paths.is_empty() || self.is_scalar() {
            return false;
        }
        let is_list = !self.is_object();
        self.open().retain_members(|node, at| {
            let own = paths.iter().filter_map(|path| match path[0] {
                // The name of a member holds for each object of a list.
                Step::Member(_) if is_list => node.is_object().then_some(*path),
                step => step.leads_to(node, at).then(|| &path[1..]),
            });
            let own: Vec<_> = own.collect();
            node.retain(&own)
        });
        true
    }

    /// `None` if the step cannot lead into a value of this type.
    fn open_for(&mut self, step: Step<'_>) -> Option<&mut JsonObject> {
        let fits = !self.is_scalar() && self.is_object() == matches!(step, Step::Member(_));
        if fits { Some(self.open()) } else { None }
    }

    /// Only for objects and lists.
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

/// The value inside an object for each step; `None` if one of them needs a list.
fn nested(steps: &[Step<'_>], value: Vec<u8>) -> Option<Vec<u8>> {
    steps.iter().rev().try_fold(value, |inner, step| match step {
        Step::Member(name) => Some([&b"{"[..], &member_text(name, &inner), b"}"].concat()),
        Step::Element(_) | Step::EachElement => None,
    })
}
