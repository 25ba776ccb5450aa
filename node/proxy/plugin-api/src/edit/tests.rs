//! Tests of header changes.

use super::*;

struct TestHead(&'static [(&'static str, &'static str)]);

impl Head for TestHead {
    fn method(&self) -> &str {
        ""
    }
    fn target(&self) -> &str {
        ""
    }
    fn first(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().find(|f| f.0 == name).map(|f| f.1.as_bytes())
    }
    fn each_of(&self, name: &str, visit: &mut dyn FnMut(&[u8])) {
        self.0
            .iter()
            .filter(|f| f.0 == name)
            .for_each(|f| visit(f.1.as_bytes()));
    }
    fn each(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        self.0.iter().for_each(|f| visit(f.0, f.1.as_bytes()));
    }
}

fn check(edit: impl FnOnce(&mut Edits), expected: &[&str]) {
    let head = TestHead(&[("x", "1"), ("y", "0"), ("x", "2")]);
    let mut edits = Edits::default();
    edit(&mut edits);
    let mut seen = Vec::new();
    edits.each_of(&head, "x", &mut |v| {
        seen.push(String::from_utf8_lossy(v).into_owned())
    });
    assert_eq!(seen, expected);
    let mut all = Vec::new();
    edits.each(&head, &mut |name, value| {
        if name == "x" {
            all.push(String::from_utf8_lossy(value).into_owned());
        }
    });
    assert_eq!(all, expected);
    let first = edits.first(&head, "x").map(String::from_utf8_lossy);
    assert_eq!(first.as_deref(), expected.first().copied());
}

#[test]
fn a_header_reads_as_if_earlier_edits_were_applied() {
    let x = || HeaderName::from_static("x");
    let v = HeaderValue::from_static;
    check(|_| {}, &["1", "2"]);
    check(|e| e.remove(x()), &[]);
    check(|e| e.set(x(), v("3")), &["3"]);
    check(|e| e.add(x(), v("3")), &["1", "2", "3"]);
    check(
        |e| {
            e.add(x(), v("3"));
            e.set(x(), v("4"));
            e.add(x(), v("5"));
            e.remove(HeaderName::from_static("y"));
        },
        &["4", "5"],
    );
}

#[test]
fn bytes_are_set_only_if_they_are_a_header_value() {
    for byte in 0..=u8::MAX {
        let (mut edits, value) = (Edits::new(), [b'a', byte, b'b']);
        let is_set = edits.set_bytes(&HeaderName::from_static("x"), &value).is_ok();
        assert_eq!(is_set, HeaderValue::from_bytes(&value).is_ok(), "{byte}");
        assert_eq!(edits.is_empty(), !is_set, "{byte}");
    }
}

#[test]
fn edits_are_returned_as_they_were_made() {
    let (x, y) = (
        HeaderName::from_static("x"),
        HeaderName::from_static("x-a-name-that-is-longer-than-nearly-all-others"),
    );
    let value = HeaderValue::from_bytes(b"caf\xe9").expect("a value");
    let made = [
        Edit::Set(x.clone(), value),
        Edit::Add(y.clone(), HeaderValue::from_static("")),
        Edit::Remove(x),
        Edit::Set(y, HeaderValue::from(7)),
    ];
    let mut edits: Edits = made.iter().cloned().collect();
    assert_eq!(edits.take(), made);
    assert!(edits.is_empty());
}

#[test]
fn only_the_lines_that_no_later_edit_replaces_are_written() {
    let names = ["x-a", "x-b", "x-c"].map(HeaderName::from_static);
    let [a, b, c] = &names;
    let mut edits = Edits::default();
    edits.set_number(a, 1);
    edits.add(b, HeaderValue::from_static("2"));
    let mut later = Edits::default();
    later.remove(a);
    later.add(b, HeaderValue::from_static("3"));
    later.set_number(c, u64::MAX);
    edits.append(later);
    let mut written = Vec::new();
    edits.each_written(|line| written.extend_from_slice(line.line()));
    assert_eq!(
        String::from_utf8_lossy(&written),
        "x-b: 2\r\nx-b: 3\r\nx-c: 18446744073709551615\r\n"
    );
    assert_eq!(
        names
            .each_ref()
            .map(|name| edits.replaces(name.as_str().to_uppercase().as_bytes())),
        [true, false, true]
    );
    let headers = edits.into_headers();
    assert_eq!(
        headers.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        [b, b, c]
    );
}

#[test]
fn withdrawn_edits_leave_no_trace() {
    let names = ["x-a", "x-b"].map(HeaderName::from_static);
    let mut edits = Edits::default();
    edits.set_number(&names[0], 1);
    edits.set_number(&names[1], 2);
    edits.remove(&names[0]);
    edits.withdraw(&names[0]);
    assert!(!edits.replaces(b"x-a") && edits.replaces(b"x-b"));
    let headers = edits.into_headers();
    assert_eq!(headers, [(names[1].clone(), HeaderValue::from(2))]);
}
