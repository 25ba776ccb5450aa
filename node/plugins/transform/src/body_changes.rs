//! Applies configured changes to the fields of a JSON body. It is shared by the basic and advanced request and response
//! transformers.

use crate::{
    edits::{Change, Changes, Edit, Operation},
    json_path::Naming,
};
use serde_json::Value;
use troop_plugins_shared::json_object::{JsonNode, paths::Step};

pub(crate) struct BodyChanges<V> {
    pub changes: Changes<V>,
    /// The allow list of fields to keep. If it is empty, all fields are kept.
    pub allowed: Vec<String>,
    pub naming: Naming,
}

impl<V> BodyChanges<V> {
    pub fn is_restricted(&self) -> bool {
        !self.allowed.is_empty()
    }

    /// Returns whether any change has an operation that `is_wanted` accepts, or there is an allow list.
    pub fn has(&self, is_wanted: impl Fn(Operation) -> bool) -> bool {
        self.is_restricted() || self.changes.of(is_wanted).next().is_some()
    }

    /// Returns how many levels of the JSON document in `text` must be parsed to apply the changes.
    pub fn depth_in(&self, text: &[u8]) -> usize {
        let is_list = text.trim_ascii_start().starts_with(b"[");
        let changed = self.changes.names().filter_map(|name| self.naming.steps(name));
        let changed = changed.filter(|steps| is_list != matches!(steps[0], Step::Member(_)));
        let allowed = self.allowed.iter().filter_map(|name| self.naming.steps(name));
        // Each step in the path of an allowed field may pass through an array first, which doubles the depth.
        let allowed = allowed.map(|steps| 2 * steps.len() - usize::from(!is_list));
        changed.map(|steps| steps.len()).chain(allowed).max().unwrap_or(0)
    }

    /// Returns how many levels of an object in a list must be parsed, or `None` if no name can meet a list in `text`.
    pub fn depth_in_lists(&self, text: &[u8]) -> Option<usize> {
        let changed = self.changes.of(|kind| !kind.adds());
        let paths = changed.filter_map(|(_, name, _)| self.naming.steps(name));
        match paths.map(|steps| steps.len()).max()? {
            1 => text.trim_ascii_start().starts_with(b"[").then_some(1),
            // Any number of lists may lie between two names of a path.
            _ => Some(usize::MAX),
        }
    }

    /// Returns whether a body that is not valid JSON might still show a more lenient parser a field that is to be
    /// removed or replaced.
    pub fn may_hide_in(&self, invalid: &[u8]) -> bool {
        let text = String::from_utf8_lossy(invalid);
        // With escapes or in UTF-16, a field name can be spelled with different bytes, so assume that any name may
        // occur.
        let has_any_name = text.contains(['\\', '\0']);
        let occurs = |step: &Step<'_>| match step {
            Step::Member(name) => has_any_name || text.contains(*name),
            Step::Element(_) | Step::EachElement => true,
        };
        let hidden = self.changes.of(Operation::hides);
        let mut paths = hidden.filter_map(|(_, name, _)| self.naming.steps(name));
        self.is_restricted() || (text.contains(['{', '[']) && paths.any(|path| path.iter().all(occurs)))
    }

    /// Applies the changes whose operation `is_wanted` accepts, and the allow list. `render` is called only for values
    /// that are written.
    pub fn apply<E>(
        &self,
        is_wanted: impl Fn(Operation) -> bool,
        document: &mut JsonNode,
        mut render: impl FnMut(&V) -> Result<Value, E>,
    ) -> Result<(), E> {
        for change in self.changes.of(|kind| is_wanted(kind) && !kind.adds()) {
            self.apply_one(change, document, &mut render)?;
        }
        if self.is_restricted() {
            let paths = self.allowed.iter().filter_map(|name| self.naming.steps(name));
            let paths: Vec<_> = paths.collect();
            document.retain(&paths.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        for change in self.changes.of(|kind| is_wanted(kind) && kind.adds()) {
            self.apply_one(change, document, &mut render)?;
        }
        Ok(())
    }

    fn apply_one<E>(
        &self,
        (operation, name, edit): &Change<V>,
        document: &mut JsonNode,
        render: &mut impl FnMut(&V) -> Result<Value, E>,
    ) -> Result<(), E> {
        let Some(steps) = self.naming.steps(name) else {
            return Ok(());
        };
        let mut rendered: Option<Result<Value, E>> = None;
        match edit {
            Edit::Remove => document.remove(&steps),
            Edit::Rename(new) => {
                if let Some(moved) = self.naming.moved(name, new) {
                    document.visit(&moved.shared, &mut |parent| parent.rename(&moved.from, &moved.to));
                }
            }
            Edit::Write(template) => {
                let mut new = |existing: Option<&JsonNode>| {
                    if !operation.writes(|| existing.is_some()) {
                        return None;
                    }
                    let value = rendered.get_or_insert_with(|| render(template)).as_ref().ok()?;
                    Some(match operation {
                        Operation::Append => appended(existing.map(JsonNode::to_text).as_deref(), value),
                        _ => value.to_string().into_bytes(),
                    })
                };
                if operation.adds() {
                    document.put(&steps, &mut new);
                } else {
                    document.replace(&steps, &mut new);
                }
            }
        }
        rendered.transpose().map(drop)
    }
}

/// Returns a JSON array of the existing value `existing` and the new `value`. Kong: the existing value is kept only if it
/// is a string or an array.
fn appended(existing: Option<&[u8]>, value: &Value) -> Vec<u8> {
    let existing: &[u8] = match existing.map(<[u8]>::trim_ascii) {
        Some([b'[', list @ .., b']']) => list.trim_ascii(),
        Some(text @ [b'"', ..]) => text,
        _ => b"",
    };
    let comma: &[u8] = if existing.is_empty() { b"" } else { b"," };
    [b"[", existing, comma, value.to_string().as_bytes(), b"]"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edits::Operations;
    use serde_json::json;

    #[track_caller]
    fn check(text: &str, operation: &str, entries: &[&str], expected: &str) {
        let mut config =
            json!({"remove": [], "rename": [], "replace": [], "add": [], "append": [], "allow": []});
        config[operation] = json!(entries);
        let lists: Operations<Vec<String>> = serde_json::from_value(config.clone()).expect("lists");
        let changes = BodyChanges {
            changes: lists.changes(Vec::as_slice, |text, _, _| Some(text.to_owned())),
            allowed: serde_json::from_value(config["allow"].take()).expect("a list"),
            naming: Naming::Paths,
        };
        let mut document = JsonNode::read(&text.to_owned().into()).expect("JSON");
        let applied = changes.apply(|_| true, &mut document, |text| text.parse::<Value>());
        applied.expect("values");
        assert_eq!(String::from_utf8_lossy(&document.to_text()), expected);
    }

    #[test]
    fn each_place_of_a_path_is_changed_by_itself() {
        let text = r#"{"a":[{"b":1}, {"c":2} ,3]}"#;
        check(text, "remove", &["a[*].b"], r#"{"a":[{}, {"c":2} ,3]}"#);
        check(text, "remove", &["a[2]"], r#"{"a":[{"b":1},3]}"#);
        check(text, "remove", &["a[*]"], r#"{"a":[]}"#);
        check(text, "replace", &["a[*].b:7"], r#"{"a":[{"b":7}, {"c":2} ,3]}"#);
        check(
            text,
            "replace",
            &["a[1].b:7", "a[1]:8"],
            r#"{"a":[8, {"c":2} ,3]}"#,
        );
        check(text, "add", &["a[*].b:7"], r#"{"a":[{"b":1}, {"c":2,"b":7} ,3]}"#);
        check(text, "append", &["a:7"], r#"{"a":[{"b":1}, {"c":2} ,3,7]}"#);
        check(
            text,
            "rename",
            &["a[*].b:x", "a:z"],
            r#"{"z":[{"x":1}, {"c":2} ,3]}"#,
        );
        check(
            text,
            "rename",
            &["a[*].b:a[*].x.y"],
            r#"{"a":[{"x":{"y":1}}, {"c":2} ,3]}"#,
        );
        check(" [ ] ", "remove", &["[*].a"], " [ ] ");
        check(r#"[{"a":1},[],null]"#, "remove", &["[*].a"], "[{},[],null]");
    }

    /// Returns all documents of this depth that consist of a few kinds of values, lists and objects.
    fn documents(depth: usize) -> Vec<Value> {
        let mut all = vec![json!("{\"a\":[\\"), json!({"a": 1, "b": 2})];
        if depth > 0 {
            let inner = documents(depth - 1);
            for (one, other) in inner.iter().zip(inner.iter().rev()) {
                all.extend([json!([one]), json!([one, other]), json!({"a": one, "c": other})]);
            }
        }
        all
    }

    /// Calls `edit` for each object that the names lead to, in and through lists.
    fn edit_parsed(value: &mut Value, names: &[&str], edit: fn(&mut serde_json::Map<String, Value>)) {
        match (value, names) {
            (Value::Array(list), _) => list.iter_mut().for_each(|item| edit_parsed(item, names, edit)),
            (Value::Object(object), []) => edit(object),
            (Value::Object(object), [name, rest @ ..]) => {
                if let Some(inner) = object.get_mut(*name) {
                    edit_parsed(inner, rest, edit);
                }
            }
            _ => {}
        }
    }

    #[test]
    fn a_name_reaches_the_objects_of_a_list_at_any_depth() {
        type Edit = fn(&mut serde_json::Map<String, Value>);
        let edits: [(_, _, Edit); 3] = [
            ("remove", "a", |object| _ = object.remove("a")),
            ("replace", "a:7", |object| {
                _ = object.entry("a").and_modify(|value| *value = json!(7))
            }),
            ("rename", "a:aa", |object| {
                let members = std::mem::take(object).into_iter();
                object.extend(members.map(|(name, value)| (name.replace('a', "aa"), value)));
            }),
        ];
        for document in documents(4) {
            for (operation, entry, edit) in edits {
                for (prefix, names) in [("", &[][..]), ("c.", &["c"]), ("a.c.", &["a", "c"])] {
                    let mut expected = document.clone();
                    edit_parsed(&mut expected, names, edit);
                    let entry = format!("{prefix}{entry}");
                    check(&document.to_string(), operation, &[&entry], &expected.to_string());
                }
            }
        }
    }

    #[test]
    fn lists_keep_their_bytes_and_get_no_new_values() {
        let text = r#"[ {"a":1, "b":1.10} , [ {"a":2,"a":3} ],"a"]"#;
        check(text, "remove", &["a"], r#"[ { "b":1.10} , [ {} ],"a"]"#);
        check(text, "remove", &["[1].b", "a"], r#"[ {} , [ {} ],"a"]"#);
        check(text, "add", &["c:1"], text);
        check(text, "append", &["a:1"], text);
        let text = r#"{"a":[{"b":1},{"b":2}]}"#;
        check(text, "rename", &["a.b:c.d"], text);
    }

    #[test]
    fn a_value_is_appended_to_strings_and_lists() {
        check(r#"{"a": "x"}"#, "append", &["a:2"], r#"{"a":["x",2]}"#);
        check(r#"{"a":[ 1.50 ]}"#, "append", &["a:2"], r#"{"a":[1.50,2]}"#);
        check(r#"{"a":[]}"#, "append", &["a:2"], r#"{"a":[2]}"#);
        check(r#"{"a":7}"#, "append", &["a:2"], r#"{"a":[2]}"#);
        check("{}", "append", &["a:2"], r#"{"a":[2]}"#);
    }

    #[test]
    fn missing_objects_are_made_only_for_new_values() {
        check("{}", "add", &["a.b.c:1"], r#"{"a":{"b":{"c":1}}}"#);
        check("{}", "add", &["a[*].b:1"], "{}");
        check("{}", "replace", &["a.b:1"], "{}");
        check("{}", "rename", &["a.b:c.d"], "{}");
        check(r#"{"a":1}"#, "add", &["a.b:1"], r#"{"a":1}"#);
    }

    #[test]
    fn other_values_keep_their_bytes_and_no_namesake_escapes() {
        check(
            r#"{"z": 12345678901234567890123, "a": {"x":1,"y": [ 1.10 ]}}"#,
            "remove",
            &["a.x"],
            r#"{"z": 12345678901234567890123, "a": {"y": [ 1.10 ]}}"#,
        );
        check(
            r#"{"a":{"x":1},"\u0061":{"x":2}}"#,
            "remove",
            &["a.x"],
            r#"{"a":{},"\u0061":{}}"#,
        );
        check(r#"{"a":1,"a":2}"#, "replace", &["a:3"], r#"{"a":3}"#);
    }

    #[test]
    fn only_what_is_allowed_stays() {
        let text = r#"{"a":{"b":1,"c":2},"d":[{"e":1,"f":2},[{"e":1}],5],"g":1}"#;
        check(text, "allow", &["a"], r#"{"a":{"b":1,"c":2}}"#);
        check(text, "allow", &["a.b", "g.h"], r#"{"a":{"b":1}}"#);
        check(text, "allow", &["d[*].e"], r#"{"d":[{"e":1},[{"e":1}]]}"#);
        check(text, "allow", &["d.e"], r#"{"d":[{"e":1}]}"#);
        check(text, "allow", &["d[3]"], r#"{"d":[5]}"#);
        check(text, "allow", &["[*]"], "{}");
    }

    #[test]
    fn a_deep_document_needs_no_deep_recursion() {
        let text = ["[".repeat(100_000), "]".repeat(100_000)].concat();
        check(&text, "allow", &["[*].a"], "[[]]");
        let around = |object| text.replacen("[]", &format!("[{object}]"), 1);
        check(&around(r#"{"a":1}"#), "remove", &["a"], &around("{}"));
    }
}
