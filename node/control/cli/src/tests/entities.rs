//! Commands for entities: pages, warnings, and command lines that are refused.

use super::*;

#[test]
fn a_list_has_the_entities_of_all_pages_by_name() {
    let (address, node) = node(vec![
        (
            200,
            r#"{"data":[{"id":"1","username":"bo","tags":["a","b"]}],"offset":"x+"}"#,
        ),
        (200, r#"{"data":[{"id":"2","username":"anna"}]}"#),
    ]);
    let result = run_command(&["consumer", "list", "--admin", &address]);
    assert_eq!(result.output, "NAME  TAGS\nanna  -\nbo    a, b\n");
    assert_eq!(node.join().unwrap()[1], "GET /consumers?size=1000&offset=x%2B");
}

#[test]
fn warnings_of_a_write_go_to_standard_error_once() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let body = r#"{"revision":1,"results":[{"status":201,"body":{}}]}"#;
    let head = "HTTP/1.1 200 X\r\nX-Troop-Feature-Level: 10\r\nX-Troop-Warning: a\r\nX-Troop-Warning: b\r\nContent-Length";
    let node = std::thread::spawn(move || {
        [(); 3].map(|()| {
            let (mut connection, _) = listener.accept().unwrap();
            let sent = request(&mut connection);
            write!(connection, "{head}: {}\r\n\r\n{body}", body.len()).unwrap();
            sent
        })
    });
    let result = run_command(&["consumer", "add", "a&b", "--output", "json", "--admin", &address]);
    assert_eq!(result.errors, "troop: warning: a\ntroop: warning: b\n");
    assert_eq!(result.output, "{}\n");
    assert!(
        node.join().unwrap()[2].starts_with(r#"POST /troop/batch {"operations":[{"body":{"username":"a&b"}"#)
    );
}

#[test]
fn a_change_goes_on_if_the_node_cannot_tell_its_impact_unless_it_must_know() {
    const MADE: (u16, &str) = (200, r#"{"revision":1,"results":[{"status":201,"body":{}}]}"#);
    let planning = [(200, "{}"), (503, r#"{"message":"busy"}"#), MADE];
    for (flag, commit, code) in [
        ("--yes", &[MADE][..], exit::OK),
        ("--fail-on-impact", &[], exit::UNKNOWN_IMPACT),
    ] {
        let (address, node) = node([&planning[..], commit].concat());
        let result = run_command(&["consumer", "add", "a", flag, "--admin", &address]);
        assert_eq!(result.code, code, "{}", result.errors);
        assert!(node.join().unwrap()[2].starts_with("POST /troop/batch?dry_run=1 "));
    }
}

#[test]
fn a_role_that_cannot_wait_for_a_certificate_gets_a_warning() {
    let (address, node) = node(vec![
        (200, "{}"), // response to `GET /`
        (200, "{}"), // no service has this name
        (404, "{}"), // the four SNIs that could cover the host
        (404, "{}"),
        (404, "{}"),
        (404, "{}"),
        (200, r#"{"data":[]}"#),
        (403, "{}"), // lookup of uploaded code for the acme plugin
        (200, "{}"), // check that the server is troop
        (
            200,
            r#"{"revision":1,"results":[{"status":201,"body":{}},{"status":201,"body":{}},{"status":201,"body":{}}]}"#,
        ), // response to the dry run
        (
            200,
            r#"{"revision":1,"results":[{"status":201,"body":{}},{"status":201,"body":{}},{"status":201,"body":{}}]}"#,
        ),
        (403, r#"{"message":"this endpoint needs the role 'admin'"}"#),
    ]);
    let line = format!("route add a --host a.localhost --https --https-port 443 --admin {address}");
    let result = run_command(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(result.code, exit::OK, "{}", result.errors);
    assert!(result.errors.contains("only the role admin"), "{}", result.errors);
    node.join().unwrap();
}

#[test]
fn incomplete_or_contradictory_command_lines_are_refused() {
    for line in [
        "route add shop",
        "route add shop --path /a --service a --url http://a",
        "route set shop",
        "route set shop hosts",
        "route set shop hosts.=a",
        "plugin enable key-auth",
        "plugin enable key-auth --global --route shop",
        "key rotate anna",
    ] {
        let words = ["troop"].into_iter().chain(line.split(' '));
        assert!(Cli::try_parse_from(words).is_err(), "{line}");
    }
}
