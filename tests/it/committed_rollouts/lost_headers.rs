//! Changes after which every response still has a good status, but clients lack a header or get far more than they asked for.

use std::io::Write as _;
use troop_tests::{
    background::while_repeating, listener::Listener, node::Node, received::Requests, wire::Request,
};

fn files() -> Listener {
    Listener::start(|mut stream, _| {
        let mut requests = Requests::new(stream);
        loop {
            let request = requests.read()?;
            let has = |name| request.header(name).is_some();
            let head = match () {
                () if has("Range") => "206 Partial Content\r\nContent-Range: bytes 0-1/9",
                () if has("If-None-Match") => "304 Not Modified",
                () if has("X-Form") => "303 See Other\r\nLocation: /files",
                () => "200 OK\r\nContent-Encoding: gzip",
            };
            let body = if head.starts_with("304") {
                "\r\n"
            } else {
                "Content-Length: 2\r\n\r\nab"
            };
            stream.write_all(format!("HTTP/1.1 {head}\r\n{body}").as_bytes())?;
        }
    })
}

#[test]
fn a_rollout_asks_about_lost_ranges_validators_locations_and_encodings() {
    for (sent, side, removed, measure) in [
        ("Range", "request", "Range", "instead of 206 or 304"),
        (
            "If-None-Match",
            "request",
            "If-None-Match",
            "instead of 206 or 304",
        ),
        ("X-Form", "response", "Location", "without a Location"),
        (
            "X-Plain",
            "response",
            "Content-Encoding",
            "without Content-Encoding",
        ),
    ] {
        let (node, server) = (Node::single(&[]), files());
        node.admin().publish("files", server.address(), "/files");
        let send = || _ = node.proxy(&Request::get("/files").header(sent, "1"));
        (0..100).for_each(|_| send());
        let line =
            format!("plugin enable {side}-transformer --route files remove.headers={removed} --rollout 5s");
        while_repeating([send], || {
            let asked = node.run_command(&Vec::from_iter(line.split(' '))).expecting(12);
            assert!(asked.stderr.contains(measure), "{asked:?}");
        });
        assert_eq!(
            node.admin().get("/plugins").json()["data"][0].as_object(),
            None,
            "{line}"
        );
    }
}
