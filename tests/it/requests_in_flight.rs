//! `max_concurrent_requests` of `rate-limiting`: a request holds its place until it ends, however it ends.

use crate::blocks::{publish_with_keys, run};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    wire::Request,
};

#[test]
fn a_slow_request_or_a_websocket_holds_the_place_of_its_consumer_alone() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    publish_with_keys(&node, &origin, &["ann", "bob"]);
    let limit = "plugin enable rate-limiting --route shop max_concurrent_requests=1";
    node.fetch("/shop").expecting(401);
    run(&node, &format!("{limit} year=1000 --yes"));
    let of = |key: &str, path: &str| Request::get(path).header("apikey", key);
    let is_admitted = || {
        let response = node.proxy(&of("ann", "/shop"));
        let left = response.header("x-ratelimit-remaining-year").map(str::to_owned);
        left.filter(|_| response.status == 200).ok_or(response.status)
    };
    let handshake = of("ann", "/shop")
        .header("Connection", "Upgrade")
        .header("Upgrade", "websocket")
        .header("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==");
    for (request, left) in [(handshake, "998"), (of("ann", "/shop/held"), "996")] {
        let (mut connection, hits) = (node.connect(), origin.hits());
        connection.send(&request).unwrap();
        eventually(DEADLINE, "the request arrives", || {
            (origin.hits() > hits).then_some(()).ok_or("not yet")
        });
        assert_eq!(is_admitted(), Err(429));
        node.proxy(&of("bob", "/shop")).expecting(200);
        // The count survives a change of the instance.
        run(&node, &format!("plugin set rate-limiting error_message={left}"));
        assert_eq!(is_admitted(), Err(429));
        drop(connection);
        assert_eq!(eventually(DEADLINE, "the place is free", is_admitted), left);
    }
    origin.release();
}

#[test]
fn the_limit_needs_no_rate_and_the_preview_does_not_call_it_harmless() {
    let (node, origin) = (Node::single(&[]), Origin::start("origin"));
    node.admin().publish("shop", origin.address(), "/shop");
    let line = "plugin enable rate-limiting --route shop max_concurrent_requests=1";
    (0..50).for_each(|_| _ = node.fetch("/shop").expecting(200));
    node.run_command(&Vec::from_iter(
        format!("{line} --dry-run --fail-on-impact").split(' '),
    ))
    .expecting(9);
    run(&node, &format!("{line} --yes"));
    let mut connection = node.connect();
    for _ in 0..20 {
        assert_eq!(connection.exchange(&Request::get("/shop")).unwrap().status, 200);
    }
}
