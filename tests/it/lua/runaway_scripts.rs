//! Scripts that go wrong. Their request fails, and the node goes on serving all others.

use super::add_plugin;
use serde_json::json;
use std::time::Duration;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    load::LoadGenerator,
    node::Node,
    origin::Origin,
    wire::Request,
};

/// Runs `script` in `access` of a route while requests to another route go on.
#[track_caller]
fn check(script: &str, request: &Request, status: u16, logged: &str) {
    // With one worker, the second request meets the VM that the first one has left.
    let (node, origin) = (Node::single(&[("workers", "1")]), Origin::start("origin"));
    node.admin().publish("good", origin.address(), "/good");
    node.admin().publish("bad", origin.address(), "/bad");
    add_plugin(&node, "bad", "pre-function", json!({"access": [script]}));
    let load = LoadGenerator::start(&[node.addresses().proxy], "/good", Duration::from_millis(20));
    for _ in 0..2 {
        let response = node.proxy(request);
        assert_eq!(response.status, status, "{script}: {}", response.text());
    }
    node.fetch("/good").expecting(200);
    for (_, stats) in load.finish() {
        assert!(stats.sent > 0 && stats.failed == 0, "{script}: {stats:?}");
    }
    eventually(DEADLINE, "the error is logged", || {
        let log = node.log();
        if log.contains(logged) { Ok(()) } else { Err(log) }
    });
}

#[test]
fn an_endless_loop_ends_with_an_error() {
    let get = Request::get("/bad");
    check("while true do end", &get, 500, "pre-function");
    check(
        "pcall(function() while true do end end) while true do end",
        &get,
        500,
        "pre-function",
    );
}

#[test]
fn a_script_that_fills_the_memory_ends_with_an_error() {
    let script = "local all = {} while true do all[#all + 1] = ('x'):rep(100000) .. #all end";
    check(script, &Request::get("/bad"), 500, "not enough memory");
}

#[test]
fn a_thrown_table_is_an_error() {
    let script = "error({ code = 7 })";
    check(script, &Request::get("/bad"), 500, "pre-function");
}

#[test]
fn a_script_that_waits_where_it_must_not_ends_with_an_error() {
    let script = "table.sort({ 3, 2, 1 }, function() ngx.sleep(0.01) return true end)";
    check(
        script,
        &Request::get("/bad"),
        500,
        "API disabled in the current context",
    );
}

#[test]
fn a_script_gets_no_body_of_a_gigabyte() {
    let script = "
local body, err = kong.request.get_raw_body()
if not body then
  kong.log.err('no body: ', err)
  return kong.response.exit(413, { message = 'too large' })
end";
    // The client need not send the rest: the gateway does not wait for it.
    let request = Request::new("POST", "/bad")
        .header("Content-Length", "1073741824")
        .body(vec![b'x'; 10 << 20]);
    check(script, &request, 413, "no body: ");
}

#[test]
fn a_storm_of_timers_is_limited() {
    let script = "
local function again()
  ngx.timer.at(0, again)
  ngx.timer.at(0, again)
end
for i = 1, 100000 do
  local ok, err = ngx.timer.at(0, again)
  if not ok then
    kong.log.err('no timer: ', err)
    break
  end
  -- A slow machine must not end the script for the time that it takes.
  if i % 1000 == 0 then
    ngx.sleep(0.001)
  end
end";
    check(script, &Request::get("/bad"), 200, "no timer: ");
}

#[test]
fn a_script_with_a_syntax_error_is_refused() {
    let node = Node::single(&[]);
    let plugin = json!({"name": "pre-function", "config": {"access": ["if x then"]}});
    let refused = node.admin().post("/plugins", &plugin).expecting(400);
    assert!(refused.text().contains("'end' expected"), "{}", refused.text());
}
