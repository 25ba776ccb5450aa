//! Tests that a table returns the headers that were put into it, and writes them as HTTP/1.1 lines.

use super::*;

fn table(text: &str) -> HeaderTable {
    let mut table = HeaderTable::with_start(b"/path");
    let keeps = |known, _: &[u8]| known != KnownHeader::Connection;
    let size = table.read_lines(text.as_bytes(), 0, 0, 16, keeps);
    assert_eq!(size, Ok(Some(text.len())));
    table
}

fn written(table: &HeaderTable) -> String {
    let mut out = Vec::new();
    table.write_where(&mut out, |_, _| true);
    let mut whole = Vec::new();
    table.write(&mut whole);
    assert_eq!(whole, out);
    String::from_utf8(out).expect("text")
}

#[test]
fn lines_are_written_as_received_except_those_left_out() {
    let table = table("Host: a\r\nConnection: close\r\nX-B: 1\r\nX-C: 2\r\nConnection: x\r\n\r\n");
    assert_eq!(written(&table), "Host: a\r\nX-B: 1\r\nX-C: 2\r\n");
    assert_eq!(table.start(5), b"/path");
}

#[test]
fn unusual_lines_are_written_in_the_usual_form() {
    let table = table("A:1\r\nB: 2\r\nC:  3 \r\nD:\r\nE: 5\nF: \r\nG:\t7\r\n\r\n");
    assert_eq!(
        written(&table),
        "A: 1\r\nB: 2\r\nC: 3\r\nD: \r\nE: 5\r\nF: \r\nG: 7\r\n"
    );
    let values: Vec<&[u8]> = table.iter().map(|header| header.value).collect();
    assert_eq!(values, [&b"1"[..], b"2", b"3", b"", b"5", b"", b"7"]);
}

#[test]
fn headers_are_found_in_any_case() {
    let table = table("x-a: 1\r\nX-A: 2\r\nContent-Type: t\r\n\r\n");
    assert_eq!(table.all("X-a").collect::<Vec<_>>(), [b"1", b"2"]);
    assert_eq!(table.get(KnownHeader::ContentType), Some(&b"t"[..]));
    assert_eq!(table.first("x-b"), None);
}

#[test]
fn a_header_can_be_replaced_and_removed() {
    let mut table = table("A: 1\r\nServer: x\r\na: 2\r\nB: 3\r\n\r\n");
    table.set(b"server", b"y");
    table.remove(b"A");
    table.push(b"C", b"4");
    assert_eq!(written(&table), "B: 3\r\nserver: y\r\nC: 4\r\n");
    table.remove_known(KnownHeader::Server);
    assert_eq!(written(&table), "B: 3\r\nC: 4\r\n");
}

#[test]
fn removed_lines_are_not_written_in_whatever_order_they_go() {
    let names = ["a", "b", "c", "d"];
    for order in 0..4 * 4 * 4 {
        let mut table = table("a: 1\r\nb: 1\r\nc: 1\r\nb: 1\r\nd: 1\r\n\r\n");
        let mut expected = vec!["a", "b", "c", "b", "d"];
        for (name, is_set) in [(order % 4, false), (order / 4 % 4, true), (order / 16, false)] {
            let name: &str = names[name];
            table.remove(name.as_bytes());
            expected.retain(|own| *own != name);
            if is_set {
                table.push(name.as_bytes(), b"1");
                expected.push(name);
            }
            let lines: Vec<_> = expected.iter().map(|name| format!("{name}: 1\r\n")).collect();
            assert_eq!(written(&table), lines.concat(), "{order}");
        }
    }
}

#[test]
fn names_are_in_lower_case_for_http2() {
    let map = table("X-A: 1\r\nX-Gone: 2\r\nx-a: 3\r\n\r\n");
    let mut map = map;
    map.remove(b"x-gone");
    let map = map.into_map();
    let fields: Vec<_> = map.iter().map(|(name, value)| (name.as_str(), value)).collect();
    assert_eq!(
        fields,
        [("x-a", &HeaderValue::from(1)), ("x-a", &HeaderValue::from(3))]
    );
}

#[test]
fn known_headers_keep_their_names_for_http2_and_only_the_request_id_is_not_indexed() {
    for name in [
        "Content-Length",
        "Content-Type",
        "Date",
        "Server",
        "Via",
        "X-Kong-Proxy-Latency",
        "X-Kong-Request-Id",
        "X-Kong-Response-Latency",
        "X-Kong-Upstream-Latency",
    ] {
        let map = HeaderTable::from_iter([(name, "1")]).into_map();
        assert_eq!(map[name], "1", "{name}");
        assert_eq!(map[name].is_sensitive(), name == "X-Kong-Request-Id", "{name}");
    }
}

#[test]
fn a_used_buffer_comes_back_empty() {
    drop(table("A: 1\r\n\r\n"));
    let table = HeaderTable::default();
    assert!(table.bytes.capacity() > 0 && table.len() == 0 && table.bytes.is_empty());
}

#[test]
fn a_number_matches_only_its_plain_decimal_form() {
    let numbers = [0, 1, 9, 10, 19, 100, 1_010, u64::MAX];
    let odd = ["", "00", "010", "+1", "1, 1", "1 ", ":"].map(String::from);
    for text in numbers.map(|number| number.to_string()).into_iter().chain(odd) {
        let mut table = HeaderTable::default();
        table.push(b"Content-Length", text.as_bytes());
        for number in numbers {
            let is_equal = table.has_only_number(KnownHeader::ContentLength, number);
            assert_eq!(is_equal, text == number.to_string(), "{text:?} {number}");
        }
        table.push(b"Content-Length", text.as_bytes());
        assert!(!table.has_only_number(KnownHeader::ContentLength, text.parse().unwrap_or(0)));
    }
}
