//! What plugins read and write besides the documented functions: `ngx.ctx`, `ngx.var`, the error log, the caches.

use super::add_plugin;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::{Origin, echoed},
    ports,
    wire::Request,
};

/// A node with the route `/x` and these scripts on it.
fn node_with(settings: &[(&str, &str)], origin: &Origin, scripts: Value) -> Node {
    let node = Node::single(&[settings, &[("untrusted_lua", "on"), ("workers", "1")]].concat());
    node.admin().publish("x", origin.address(), "/x");
    add_plugin(&node, "x", "pre-function", scripts);
    node
}

/// `expressions` are evaluated in `access`, and `expected` is their list in JSON.
#[track_caller]
fn check(settings: &[(&str, &str)], request: &Request, before: &str, expressions: &str, expected: Value) {
    let script = format!("{before}\nkong.response.exit(200, {{ {expressions} }})");
    let node = node_with(settings, &Origin::start("origin"), json!({"access": [script]}));
    let response = node.proxy(request);
    assert_eq!(response.status, 200, "{}", node.log());
    assert_eq!(response.json(), expected);
}

#[test]
fn balancer_data_chooses_the_target_and_the_timeouts() {
    let (first, second) = (Origin::start("first"), Origin::start("second"));
    let script = format!(
        "local data = ngx.ctx.balancer_data
        data.host, data.port, data.retries = '127.0.0.1', {}, 0
        if ngx.var.uri:find('held') then data.read_timeout = 50 end
        kong.service.request.set_header('x-data', data.port .. ' ' .. data.connect_timeout)",
        second.address().port()
    );
    let node = node_with(&[], &first, json!({"access": [script]}));
    let sent = node.fetch("/x").expecting(200).json();
    assert_eq!(
        echoed(&sent, "x-data"),
        [format!("{} 60000", second.address().port())]
    );
    assert_eq!((first.hits(), second.hits()), (0, 1));
    node.fetch("/x/held").expecting(504);
}

#[test]
fn balancer_data_shows_and_sets_the_hash_key() {
    let origins = [Origin::start("first"), Origin::start("second")];
    let scripts = json!({
        "access": ["ngx.ctx.balancer_data.hash_value = ngx.var.arg_key"],
        "header_filter": ["ngx.header.x_key = ngx.ctx.balancer_data.hash_value"],
    });
    let node = node_with(&[], &origins[0], scripts);
    let admin = node.admin();
    admin
        .post("/upstreams", &json!({"name": "u", "hash_on": "path"}))
        .expecting(201);
    for origin in &origins {
        let target = json!({"target": origin.address().to_string()});
        admin.post("/upstreams/u/targets", &target).expecting(201);
    }
    admin.patch("/services/x", &json!({"host": "u"})).expecting(200);
    assert_eq!(node.fetch("/x/a").header("X-Key"), Some("/x/a"));
    for path in 0..8 {
        let response = node.fetch(&format!("/x/{path}?key=/x/a")).expecting(200);
        assert_eq!(response.header("X-Key"), Some("/x/a"));
    }
    assert!(origins.iter().any(|origin| origin.hits() == 0));
}

#[test]
fn a_header_filter_knows_where_the_request_was_sent() {
    let origin = Origin::start("origin");
    let filter = "local data, var = ngx.ctx.balancer_data, ngx.var
        ngx.header.x_sent = table.concat({ data.ip, data.try_count, var.upstream_addr, var.upstream_status,
          var.upstream_scheme, var.upstream_host, var.upstream_uri, var.own, type(ngx.ctx.KONG_WAITING_TIME) }, ' ')";
    let scripts = json!({
        "access": ["kong.service.request.set_path('/new') ngx.var.own = 'mine'"],
        "header_filter": [filter],
        // nginx logs these and goes on.
        "body_filter": ["ngx.header.content_length = nil ngx.status = 500"],
    });
    let node = node_with(&[], &origin, scripts);
    let response = node.fetch("/x?a=1").expecting(200);
    let address = origin.address();
    let expected = format!("127.0.0.1 1 {address} 200 http {address} /new?a=1 mine number");
    assert_eq!(response.header("X-Sent"), Some(&*expected));
    assert!(response.json().is_object());
}

#[test]
fn variables_have_the_values_of_nginx() {
    let request = Request::get("/x").header("Authorization", "basic YWRhOndyb25n");
    let expressions = "ngx.var.remote_user, ngx.var.SCHEME, ngx.var.http2, ngx.var.status,
        ngx.var.proxy_add_x_forwarded_for, (pcall(function() ngx.var.remote_addr = '10.0.0.1' end))";
    check(
        &[],
        &request,
        "",
        expressions,
        json!(["ada", "http", "", "000", "127.0.0.1", false]),
    );
}

#[test]
fn the_configuration_has_what_kong_derives_from_its_settings() {
    let settings = [("headers", "latency_tokens"), ("lua_shared_dicts", "tokens 64k")];
    let expressions =
        "c.database, c.role, c.enabled_headers['X-Kong-Proxy-Latency'], not c.enabled_headers.Server,
        #c.stream_listeners, c.loaded_plugins.cors, c.remove_sensitive().role, ngx.shared.tokens:capacity(),
        kong.nginx.get_statistics().connections_active > 0, (kong.dns.toip('127.0.0.9'))";
    let expected = json!([
        "postgres",
        "traditional",
        true,
        true,
        0,
        true,
        "traditional",
        65536,
        true,
        "127.0.0.9"
    ]);
    check(
        &settings,
        &Request::get("/x"),
        "local c = kong.configuration",
        expressions,
        expected,
    );
}

#[test]
fn members_of_kong_ctx_can_be_assigned() {
    let before = "kong.ctx.shared = kong.ctx.shared or {} kong.ctx.plugin = { a = 1 } kong.ctx.own = 2";
    check(
        &[],
        &Request::get("/x"),
        before,
        "kong.ctx.plugin.a, kong.ctx.own",
        json!([1, 2]),
    );
}

#[test]
fn a_body_is_read_and_written_in_pieces() {
    let before = r"ngx.req.init_body() ngx.req.append_body('one\r\ntwo--') ngx.req.append_body('three') ngx.req.finish_body()
        local socket = ngx.req.socket()
        local line, read = socket:receive(), socket:receiveuntil('--')";
    let expressions =
        "line, read(2), read(2), read(2) == nil, socket:receive(2), select(3, socket:receive(9))";
    check(
        &[],
        &Request::get("/x"),
        before,
        expressions,
        json!(["one", "tw", "o", true, "th", "ree"]),
    );
}

#[test]
fn functions_that_need_nginx_exist_and_say_what_to_do() {
    let error = "ngx.location.capture is not supported; there are no locations, so call with resty.http";
    check(
        &[],
        &Request::get("/x"),
        "",
        "select(2, pcall(ngx.location.capture, '/a'))",
        json!([error]),
    );
}

#[test]
fn timers_have_names() {
    let before = "local runs, timer = { every = 0 }, kong.timer
        timer:named_at('cancelled', 0, function() runs.cancelled = true end)
        local again = timer:named_at('cancelled', 0, print)
        timer:cancel('cancelled')
        timer:named_every('every', 0.01, function(_, step)
          runs.every = runs.every + step
          if runs.every == 4 then timer:cancel('every') end
        end, 2)
        while timer:is_managed('every') do ngx.sleep(0.01) end";
    check(
        &[],
        &Request::get("/x"),
        before,
        "again, runs",
        json!([false, {"every": 4}]),
    );
}

#[test]
fn spans_belong_to_the_trace_of_the_request() {
    let trace = "0af7651916cd43dd8448eb211c80319c";
    let request = Request::get("/x").header("traceparent", &format!("00-{trace}-b7ad6b7169203331-01"));
    let before = "local span = kong.tracing.start_span('own') span:finish() local spans = ngx.ctx.KONG_SPANS";
    let expressions = "#spans, spans[1].name, span.parent_id == spans[1].span_id,
        require('resty.string').to_hex(span.trace_id), kong.tracing:get_sampling_decision(nil, 1)";
    let settings = [("tracing_instrumentations", "all")];
    check(
        &settings,
        &request,
        before,
        expressions,
        json!([2, "kong", true, trace, true]),
    );
}

#[test]
fn the_regular_expressions_and_shell_patterns_of_casbin_are_there() {
    let before = "local rex, posix = require 'rex_pcre2', require 'posix.fnmatch'
        local function matches(pattern, name) return posix.fnmatch(pattern, name, posix.FNM_PATHNAME) == 0 end";
    let expressions = r"(rex.gsub('/a/:id/:b', ':([^/]+)', '<%1>')), (rex.gsub('ab', 'x*', '-')), { rex.match('k=v', '(\\w)=(\\w)') },
        rex.count('aXa', 'x', 'i'), matches('/a/*', '/a/b'), matches('/a/*', '/a/b/c'), matches('[!a-c]?.x', 'd1.x')";
    let expected = json!(["/a/<id>/<b>", "-a-b-", ["k", "v"], 1, true, false, true]);
    check(&[], &Request::get("/x"), before, expressions, expected);
}

#[test]
fn the_error_log_tells_why_a_service_failed() {
    let closed = ports::free();
    let access = format!(
        "require('ngx.errlog').set_filter_level(ngx.ERR) kong.service.set_target('127.0.0.1', {})",
        closed.port()
    );
    let filter = "ngx.header.x_log = require('ngx.errlog').get_logs()[3]";
    let node = node_with(
        &[],
        &Origin::start("origin"),
        json!({"access": [access], "header_filter": [filter]}),
    );
    let response = node.fetch("/x").expecting(502);
    let line = response.header("X-Log").unwrap_or_default();
    assert!(
        line.contains("refused") && line.contains("while connecting to upstream,"),
        "{line}"
    );
}

#[test]
fn listeners_of_the_core_cache_get_the_key_of_a_changed_record() {
    let script = "local keys = {}
        kong.worker_events.register(function(key) keys[#keys + 1] = key end,
          'mlcache', 'mlcache:invalidations:kong_core_db_cache')
        return function() kong.response.exit(200, table.concat(keys, ' ')) end";
    let node = node_with(&[], &Origin::start("origin"), json!({"access": [script]}));
    node.fetch("/x").expecting(200);
    add_plugin(&node, "x", "cors", json!({}));
    let route = node.admin().get("/routes/x").json();
    let key = format!("plugins:cors:{}:", route["id"].as_str().unwrap());
    eventually(DEADLINE, "the key is told", || {
        let keys = node.fetch("/x").text();
        keys.contains(&key).then_some(()).ok_or(keys)
    });
}

#[test]
fn line_breaks_in_headers_and_spaces_in_queries_are_escaped() {
    let origin = Origin::start("origin");
    let script = "kong.service.request.set_header('x-note', 'a\\r\\nx-other: b')
        kong.service.request.set_header(':authority', 'other.test')
        kong.service.request.set_raw_query('q=a b')
        kong.response.set_header('x-note', 'c\\nd')";
    let filter = "ngx.header.x_uri = ngx.var.upstream_uri";
    let node = node_with(
        &[],
        &origin,
        json!({"access": [script], "header_filter": [filter]}),
    );
    let response = node.fetch("/x").expecting(200);
    assert_eq!(response.header("X-Note"), Some("c%0Ad"));
    assert_eq!(response.header("X-Uri"), Some("/?q=a%20b"));
    let sent = response.json();
    assert_eq!(echoed(&sent, "x-note"), ["a%0D%0Ax-other: b"]);
    assert_eq!(echoed(&sent, "host"), ["other.test"]);
}

#[test]
fn an_empty_list_in_a_body_stays_a_list() {
    let before = "kong.service.request.set_raw_body('{\"list\":[],\"map\":{}}')";
    let expressions = "(kong.request.get_body('application/json')), kong.request.get_forwarded_path()";
    let expected = json!([{"list": [], "map": {}}, "/x/b"]);
    check(&[], &Request::get("/x/a/../b"), before, expressions, expected);
}

#[test]
fn nodes_draw_different_random_numbers_whatever_seed_a_script_gives() {
    let origin = Origin::start("origin");
    let script = "local first = math.random()
        math.randomseed(1)
        kong.response.exit(200, { first, math.random(), _KONG._NAME })";
    let [one, other] = [(); 2].map(|()| {
        let node = node_with(&[], &origin, json!({"access": [script]}));
        node.fetch("/x").expecting(200).json()
    });
    assert_ne!(one[0], other[0]);
    assert_ne!(one[1], other[1]);
    assert_eq!(one[2], "kong");
}

#[test]
fn a_log_plugin_gets_what_a_script_set_also_for_the_first_request_of_a_consumer() {
    let (origin, directory) = (Origin::start("origin"), TempDir::new().unwrap());
    let path = directory.path().join("log");
    let node = node_with(
        &[],
        &origin,
        json!({"log": ["kong.log.set_serialize_value('request.headers.apikey', 'hidden')"]}),
    );
    add_plugin(&node, "x", "file-log", json!({"path": path}));
    add_plugin(&node, "x", "key-auth", json!({}));
    let admin = node.admin();
    for name in ["ada", "bob"] {
        admin
            .post("/consumers", &json!({"username": name}))
            .expecting(201);
        admin
            .post(&format!("/consumers/{name}/key-auth"), &json!({"key": name}))
            .expecting(201);
        node.proxy(&Request::get("/x").header("apikey", name))
            .expecting(200);
    }
    let read = || fs::read_to_string(&path).unwrap_or_default();
    eventually(DEADLINE, "two entries", || {
        let count = read().matches('\n').count();
        (count == 2).then_some(()).ok_or(count)
    });
    for line in read().lines() {
        let entry: Value = serde_json::from_str(line).unwrap();
        assert_eq!(entry["request"]["headers"]["apikey"], "hidden");
    }
}
