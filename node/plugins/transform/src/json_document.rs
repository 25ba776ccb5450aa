//! Editing of a JSON document at any depth. Only the objects and lists on the way to a change are taken apart, so
//! members keep their order, and all other values their bytes.

use super::json_path::{Naming, Step};
use bytes::Bytes;
use indexmap::IndexMap;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value};
use troop_plugins_shared::{
    edits::Target,
    json_object::{JsonObject, appended},
};

pub(super) struct JsonDocument {
    root: Node,
    naming: Naming,
}

enum Node {
    /// A valid value as it was written, without white space around it.
    Text(Bytes),
    /// Of several members with one name only the last is kept, so none escapes a change.
    Object(Box<IndexMap<String, Node>>),
    List(Vec<Node>),
}

impl JsonDocument {
    /// `None` if it is invalid.
    pub fn read(text: &Bytes, naming: Naming) -> Option<Self> {
        serde_json::from_slice::<IgnoredAny>(text).ok()?;
        let root = Node::Text(text.slice_ref(text.trim_ascii()));
        Some(JsonDocument { root, naming })
    }

    pub fn write(&self) -> Bytes {
        self.root.to_text().into()
    }

    /// Removes all but what these names lead to. `false` if the document is neither an object nor a list.
    pub fn retain(&mut self, names: &[String]) -> bool {
        let paths: Vec<_> = names.iter().filter_map(|name| self.naming.steps(name)).collect();
        let paths: Vec<_> = paths.iter().map(Vec::as_slice).collect();
        self.root.retain(&paths)
    }

    /// Replaces each value that a name leads to, or the whole document. `change` must return valid JSON.
    pub fn transform<E>(
        &mut self,
        name: Option<&str>,
        change: impl Fn(&[u8]) -> Result<Vec<u8>, E>,
    ) -> Result<(), E> {
        let Some(steps) = name.map_or(Some(Vec::new()), |name| self.naming.steps(name)) else {
            return Ok(());
        };
        let mut result = Ok(());
        self.root.visit(&steps, &mut |node| {
            if result.is_ok() {
                result = change(&node.to_text()).map(|text| *node = Node::Text(text.into()));
            }
        });
        result
    }

    fn steps<'n>(&self, name: &'n str) -> Option<Vec<Step<'n>>> {
        self.naming.steps(name)
    }
}

impl Node {
    fn of(value: &Value) -> Node {
        Node::Text(value.to_string().into())
    }

    /// Takes an object or a list apart.
    fn open(&mut self) -> &mut Node {
        if let Node::Text(text) = self {
            let opened = match text.first() {
                Some(b'{') => JsonObject::read(text).map(|object| {
                    let member =
                        |(name, value): (&str, &[u8])| (name.to_owned(), Node::Text(text.slice_ref(value)));
                    Node::Object(Box::new(object.members().map(member).collect()))
                }),
                Some(b'[') => Some(Node::List(elements(text))),
                _ => None,
            };
            if let Some(opened) = opened {
                *self = opened;
            }
        }
        self
    }

    /// Calls `visit` for each value that the steps lead to.
    fn visit(&mut self, steps: &[Step<'_>], visit: &mut dyn FnMut(&mut Node)) {
        let Some((step, rest)) = steps.split_first() else {
            return visit(self);
        };
        let found = match (self.open(), step) {
            (Node::Object(members), Step::Member(name)) => members.get_mut(*name),
            (Node::List(list), Step::Element(at)) => list.get_mut(*at),
            (Node::List(list), Step::EachElement) => {
                return list.iter_mut().for_each(|node| node.visit(rest, visit));
            }
            _ => None,
        };
        if let Some(node) = found {
            node.visit(rest, visit);
        }
    }

    /// Sets each place that the steps lead to, if `new` returns a value for what is there. Missing objects on the way
    /// are made.
    fn put(&mut self, steps: &[Step<'_>], new: &mut dyn FnMut(Option<&Node>) -> Option<Node>) {
        let Some((step, rest)) = steps.split_first() else {
            if let Some(node) = new(Some(self)) {
                *self = node;
            }
            return;
        };
        match (self.open(), step) {
            (Node::Object(members), Step::Member(name)) if !members.contains_key(*name) => {
                let wrapped = |inner: Node, step: &Step<'_>| match step {
                    Step::Member(name) => Some(Node::Object(Box::new([((*name).to_owned(), inner)].into()))),
                    Step::Element(_) | Step::EachElement => None,
                };
                if let Some(node) = new(None).and_then(|node| rest.iter().rev().try_fold(node, wrapped)) {
                    members.insert((*name).to_owned(), node);
                }
            }
            (node, _) => node.visit(&steps[..1], &mut |inner| inner.put(rest, new)),
        }
    }

    /// Removes what the steps lead to, and returns one of the members among it.
    fn remove(&mut self, steps: &[Step<'_>]) -> Option<Node> {
        let (last, parents) = steps.split_last()?;
        let mut removed = None;
        self.visit(parents, &mut |parent| match (parent.open(), last) {
            (Node::Object(members), Step::Member(name)) => removed = members.shift_remove(*name),
            (Node::List(list), Step::Element(at)) if *at < list.len() => _ = list.remove(*at),
            (Node::List(list), Step::EachElement) => list.clear(),
            _ => {}
        });
        removed
    }

    /// Whether the value itself stays.
    fn retain(&mut self, paths: &[&[Step<'_>]]) -> bool {
        if paths.is_empty() || paths.iter().any(|path| path.is_empty()) {
            return !paths.is_empty();
        }
        match self.open() {
            Node::Text(_) => return false,
            Node::Object(members) => members.retain(|name, node| {
                let own = paths.iter().filter(|path| path[0] == Step::Member(name));
                node.retain(&own.map(|path| &path[1..]).collect::<Vec<_>>())
            }),
            Node::List(list) => {
                let mut at = 0;
                list.retain_mut(|node| {
                    let is_object = node.is_object();
                    let own = paths.iter().filter_map(|path| match path[0] {
                        // The name of a member holds for each object of a list.
                        Step::Member(_) => is_object.then_some(*path),
                        Step::Element(own) => (own == at).then(|| &path[1..]),
                        Step::EachElement => Some(&path[1..]),
                    });
                    let own: Vec<_> = own.collect();
                    at += 1;
                    node.retain(&own)
                });
            }
        }
        true
    }

    fn is_object(&self) -> bool {
        match self {
            Node::Text(text) => text.starts_with(b"{"),
            Node::Object(_) => true,
            Node::List(_) => false,
        }
    }

    fn to_text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        self.write(&mut text);
        text
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Node::Text(text) => out.extend_from_slice(text),
            Node::Object(members) => {
                out.push(b'{');
                for (at, (name, node)) in members.iter().enumerate() {
                    out.extend((at > 0).then_some(b','));
                    out.extend_from_slice(Value::from(name.as_str()).to_string().as_bytes());
                    out.push(b':');
                    node.write(out);
                }
                out.push(b'}');
            }
            Node::List(list) => {
                out.push(b'[');
                for (at, node) in list.iter().enumerate() {
                    out.extend((at > 0).then_some(b','));
                    node.write(out);
                }
                out.push(b']');
            }
        }
    }
}

/// Of a valid list.
fn elements(list: &Bytes) -> Vec<Node> {
    let (mut elements, mut rest) = (Vec::new(), list[1..].trim_ascii_start());
    loop {
        let mut values = Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
        let Some(Ok(_)) = values.next() else {
            return elements;
        };
        let (element, after) = rest.split_at(values.byte_offset());
        elements.push(Node::Text(list.slice_ref(element)));
        // After a comma or the closing bracket.
        rest = after
            .trim_ascii_start()
            .get(1..)
            .unwrap_or_default()
            .trim_ascii_start();
    }
}

/// A name may lead to several places, so each change decides for each of them.
impl Target<Value> for JsonDocument {
    fn has(&self, _name: &str) -> bool {
        true
    }

    fn lacks(&self, _name: &str) -> bool {
        true
    }

    fn remove(&mut self, name: &str) {
        if let Some(steps) = self.steps(name) {
            self.root.remove(&steps);
        }
    }

    fn rename(&mut self, old: &str, new: &str) {
        let Some(moved) = self.naming.moved(old, new) else {
            return;
        };
        self.root.visit(&moved.shared, &mut |parent| {
            let mut value = parent.remove(&moved.from);
            parent.put(&moved.to, &mut |_| value.take());
        });
    }

    fn set(&mut self, name: &str, value: Value) {
        if let Some(steps) = self.steps(name) {
            self.root.put(&steps, &mut |_| Some(Node::of(&value)));
        }
    }

    fn replace(&mut self, name: &str, value: Value) {
        if let Some(steps) = self.steps(name) {
            self.root.visit(&steps, &mut |node| *node = Node::of(&value));
        }
    }

    fn add(&mut self, name: &str, value: Value) {
        if let Some(steps) = self.steps(name) {
            self.root
                .put(&steps, &mut |there| there.is_none().then(|| Node::of(&value)));
        }
    }

    fn append(&mut self, name: &str, value: Value) {
        if let Some(steps) = self.steps(name) {
            self.root.put(&steps, &mut |there| {
                let list = appended(there.map(Node::to_text).as_deref(), &value);
                Some(Node::Text(list.into()))
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[track_caller]
    fn check(text: &'static str, change: impl FnOnce(&mut JsonDocument), expected: &str) {
        let mut document = JsonDocument::read(&Bytes::from(text), Naming::Paths).expect("JSON");
        change(&mut document);
        assert_eq!(String::from_utf8_lossy(&document.write()), expected);
    }

    #[test]
    fn each_place_of_a_path_is_changed_by_itself() {
        let list = r#"{"a":[{"b":1}, {"c":2} ,3]}"#;
        check(list, |d| d.remove("a[*].b"), r#"{"a":[{},{"c":2},3]}"#);
        check(list, |d| d.remove("a[2]"), r#"{"a":[{"b":1},3]}"#);
        check(list, |d| d.remove("a[*]"), r#"{"a":[]}"#);
        check(
            list,
            |d| d.replace("a[*].b", json!(7)),
            r#"{"a":[{"b":7},{"c":2},3]}"#,
        );
        check(
            list,
            |d| d.add("a[*].b", json!(7)),
            r#"{"a":[{"b":1},{"c":2,"b":7},3]}"#,
        );
        check(
            list,
            |d| d.append("a", json!(7)),
            r#"{"a":[{"b":1}, {"c":2} ,3,7]}"#,
        );
        check(list, |d| d.rename("a[*].b", "x"), r#"{"a":[{"x":1},{"c":2},3]}"#);
        check(
            list,
            |d| d.rename("a[*].b", "a[*].x.y"),
            r#"{"a":[{"x":{"y":1}},{"c":2},3]}"#,
        );
        check(" [ ] ", |d| d.remove("[*].a"), "[]");
        check(r#"[{"a":1},[],null]"#, |d| d.remove("[*].a"), "[{},[],null]");
    }

    #[test]
    fn missing_objects_are_made_only_for_new_values() {
        check("{}", |d| d.add("a.b.c", json!(1)), r#"{"a":{"b":{"c":1}}}"#);
        check("{}", |d| d.add("a[*].b", json!(1)), "{}");
        check("{}", |d| d.replace("a.b", json!(1)), "{}");
        check("{}", |d| d.rename("a.b", "c.d"), "{}");
        check(r#"{"a":1}"#, |d| d.add("a.b", json!(1)), r#"{"a":1}"#);
    }

    #[test]
    fn other_values_keep_their_bytes_and_no_namesake_escapes() {
        check(
            r#"{"z": 12345678901234567890123, "a": {"x":1,"y": [ 1.10 ]}}"#,
            |d| d.remove("a.x"),
            r#"{"z":12345678901234567890123,"a":{"y":[ 1.10 ]}}"#,
        );
        check(
            r#"{"a":{"x":1},"\u0061":{"x":2}}"#,
            |d| d.remove("a.x"),
            r#"{"a":{}}"#,
        );
    }

    #[test]
    fn only_what_is_allowed_stays() {
        let retain = |names: &'static [&'static str]| {
            move |document: &mut JsonDocument| {
                let names: Vec<_> = names.iter().map(ToString::to_string).collect();
                assert!(document.retain(&names));
            }
        };
        let text = r#"{"a":{"b":1,"c":2},"d":[{"e":1,"f":2},[{"e":1}],5],"g":1}"#;
        check(text, retain(&["a"]), r#"{"a":{"b":1,"c":2}}"#);
        check(text, retain(&["a.b", "g.h"]), r#"{"a":{"b":1}}"#);
        check(text, retain(&["d[*].e"]), r#"{"d":[{"e":1},[{"e":1}]]}"#);
        check(text, retain(&["d.e"]), r#"{"d":[{"e":1}]}"#);
        check(text, retain(&["d[3]"]), r#"{"d":[5]}"#);
    }

    #[test]
    fn a_deep_document_needs_no_deep_recursion() {
        let text = Bytes::from(["[".repeat(100_000), "]".repeat(100_000)].concat());
        let mut document = JsonDocument::read(&text, Naming::Paths).expect("JSON");
        assert!(document.retain(&["[*].a".to_owned()]));
        assert_eq!(document.write(), "[[]]");
    }
}
