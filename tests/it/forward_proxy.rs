//! Calls to outside providers go through the proxy of `forward_proxy`, which here is a real tinyproxy with a password.

use crate::name_servers::name_server;
use serde_json::json;
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    http_server::HttpServer,
    node::Node,
    origin::Origin,
    ports,
    response::Response,
    tls_files::TlsFiles,
    tls_server::TlsServer,
    wire::Request,
};

const PASSWORD: &str = "s3cret-word";

struct Tinyproxy {
    process: Child,
    address: SocketAddr,
    files: TlsFiles,
}

impl Tinyproxy {
    fn start() -> Self {
        let (address, files) = (ports::free(), TlsFiles::make());
        files.add("server", "localhost");
        let (port, log) = (address.port(), files.path("log"));
        let config = format!(
            "Port {port}\nListen 127.0.0.1\nTimeout 60\nMaxClients 50\nLogFile {log:?}\nLogLevel Connect\nBasicAuth ann {PASSWORD}\n"
        );
        fs::write(files.path("conf"), config).expect("a file");
        let process = Command::new("tinyproxy")
            .arg("-dc")
            .arg(files.path("conf"))
            .stdout(Stdio::null())
            .spawn()
            .expect("tinyproxy");
        let proxy = Tinyproxy {
            process,
            address,
            files,
        };
        eventually(DEADLINE, "tinyproxy listens", || TcpStream::connect(address));
        proxy
    }

    fn url(&self, password: &str) -> String {
        format!("http://ann:{password}@{}", self.address)
    }

    fn log(&self) -> String {
        self.files.read("log")
    }

    fn wait_for(&self, request: &str) {
        eventually(DEADLINE, request, || {
            self.log()
                .contains(request)
                .then_some(())
                .ok_or_else(|| self.log())
        });
    }
}

impl Drop for Tinyproxy {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

/// Starts a node that sees only these proxy variables.
fn node_with(settings: &[(&str, &str)], proxy: &str, exceptions: &str) -> Node {
    let mut node = Node::new("node", settings);
    node.set("dns_resolver", &name_server());
    node.start_with_env(&[
        ("http_proxy", proxy),
        ("https_proxy", proxy),
        ("no_proxy", exceptions),
        ("NO_PROXY", ""),
    ]);
    node.wait_healthy();
    node
}

/// Adds a route with a plugin, and sends a chat to it.
fn call(node: &Node, plugin: &str, config: &serde_json::Value) -> Response {
    let (admin, dead) = (node.admin(), ports::free());
    let name = format!("s{}", dead.port());
    admin.publish(&name, dead, &format!("/{name}"));
    admin.create(
        &format!("/services/{name}/plugins"),
        &json!({"name": plugin, "config": config}),
    );
    let chat = json!({"messages": [{"role": "user", "content": "Hi"}]});
    node.proxy(&Request::new("POST", &format!("/{name}")).json(&chat))
}

fn model_at(url: &str) -> serde_json::Value {
    json!({
        "route_type": "llm/v1/chat", "auth": {"header_name": "Authorization", "header_value": "Bearer k"},
        "model": {"provider": "openai", "name": "m", "options": {"upstream_url": url}},
    })
}

fn provider() -> HttpServer {
    let answer =
        json!({"choices": [{"message": {"role": "assistant", "content": "Hello"}, "finish_reason": "stop"}]});
    HttpServer::start(move |_| (200, Vec::new(), answer.to_string()))
}

#[test]
#[ignore = "needs tinyproxy"]
fn providers_are_called_through_the_proxy_and_services_are_not() {
    for obeys_variables in [false, true] {
        let (proxy, provider, origin) = (Tinyproxy::start(), provider(), Origin::start("origin"));
        let url = proxy.url(PASSWORD);
        let (setting, variable) = if obeys_variables {
            ("env", &*url)
        } else {
            (&*url, "")
        };
        let authorities = proxy.files.path("authorities.pem").display().to_string();
        let node = node_with(
            &[("forward_proxy", setting), ("trusted_certificates", &authorities)],
            variable,
            ".test",
        );
        let (plain, secure) = (provider.address(), || {
            format!(
                "localhost:{}",
                TlsServer::start(&proxy.files, &[]).address().port()
            )
        });

        assert!(
            call(&node, "ai-proxy", &model_at(&format!("http://{plain}/chat")))
                .text()
                .contains("Hello")
        );
        proxy.wait_for(&format!("POST http://{plain}/chat "));
        // Two servers that differ only in their port must not share a tunnel.
        for host in [secure(), secure()] {
            let mut model = model_at(&format!("https://{host}/"));
            model["route_type"] = "preserve".into();
            assert!(call(&node, "ai-proxy", &model).text().contains("resumed"));
            proxy.wait_for(&format!("CONNECT {host} "));
        }
        call(
            &node,
            "ai-request-transformer",
            &json!({"prompt": "p", "llm": model_at(&format!("http://{plain}/rewrite"))}),
        );
        proxy.wait_for(&format!("POST http://{plain}/rewrite "));

        let (issuer, lambda, ca) = (
            secure(),
            TlsServer::start(&proxy.files, &[]).address().port(),
            secure(),
        );
        call(
            &node,
            "openid-connect",
            &json!({"issuer": format!("https://{issuer}"), "client_id": "a", "client_secret": "b"}),
        );
        let function = json!({"function_name": "f", "aws_region": "r", "aws_key": "k", "aws_secret": "s", "host": "localhost", "port": lambda});
        assert!(call(&node, "aws-lambda", &function).text().contains("resumed"));
        let acme = json!({"account_email": "a@shop.test", "tos_accepted": true, "domains": ["shop.test"], "api_uri": format!("https://{ca}/dir")});
        node.admin()
            .create("/plugins", &json!({"name": "acme", "config": acme}));
        node.admin().post("/acme", &json!({"host": "shop.test"}));
        for host in [issuer, format!("localhost:{lambda}"), ca] {
            proxy.wait_for(&format!("CONNECT {host} "));
        }

        call(
            &node,
            "ai-proxy",
            &model_at(&format!("http://only.test:{}/direct", plain.port())),
        )
        .expecting(200);
        call(
            &node,
            "forward-auth",
            &json!({"url": format!("http://{plain}/direct")}),
        );
        let own = json!({"prompt": "p", "llm": model_at("http://localhost:1/direct"), "http_proxy_host": "127.0.0.1", "http_proxy_port": plain.port()});
        call(&node, "ai-request-transformer", &own);
        node.admin().publish("p", origin.address(), "/p");
        node.fetch("/p/direct").expecting(200);
        assert!(!proxy.log().contains("/direct"), "{}", proxy.log());
        let requests = provider.requests();
        assert_eq!(requests.len(), 5);
        assert!(
            requests
                .iter()
                .all(|request| request.header("Proxy-Authorization").is_none())
        );
        assert!(!(node.log() + &node.admin().get("/").text()).contains(PASSWORD));
    }
}

#[test]
#[ignore = "needs tinyproxy"]
fn a_wrong_password_fails_the_call_and_is_not_logged() {
    let proxy = Tinyproxy::start();
    let node = node_with(&[("forward_proxy", &proxy.url("mistyped"))], "", "");
    let server = TlsServer::start(&proxy.files, &[]).address();
    call(&node, "ai-proxy", &model_at(&format!("https://{server}/"))).expecting(502);
    eventually(DEADLINE, "the cause is logged", || {
        node.log()
            .find("the proxy refused with status 40")
            .ok_or_else(|| node.log())
    });
    assert!(!node.log().contains("mistyped"));
}

#[test]
#[ignore = "needs tinyproxy"]
fn the_error_page_of_a_proxy_is_not_taken_for_the_answer_of_a_model() {
    let (proxy, provider) = (Tinyproxy::start(), provider());
    for (password, model) in [("mistyped", provider.address()), (PASSWORD, ports::free())] {
        let node = node_with(&[("forward_proxy", &proxy.url(password))], "", "");
        let model = model_at(&format!("http://{model}/"));
        let response = call(&node, "ai-proxy", &model).expecting(502).text();
        assert!(!response.to_lowercase().contains("tinyproxy"), "{response}");
        let response = call(
            &node,
            "ai-request-transformer",
            &json!({"prompt": "p", "llm": model}),
        )
        .text();
        assert!(response.contains("the proxy refused with status"), "{response}");
    }
}

#[test]
fn without_the_setting_calls_stay_direct_and_their_errors_name_it() {
    let (proxy, provider) = (provider(), provider());
    let node = node_with(&[], &format!("http://{}", proxy.address()), "");
    call(
        &node,
        "ai-proxy",
        &model_at(&format!("http://{}/", provider.address())),
    )
    .expecting(200);
    for (url, message) in [
        ("https://unknown.test/".to_owned(), "no address"),
        (format!("https://{}/", ports::free()), "no valid response"),
    ] {
        call(&node, "ai-proxy", &model_at(&url));
        let has_hint = |line: &str| line.contains(message) && line.contains("forward_proxy = env");
        eventually(DEADLINE, message, || {
            node.log().lines().position(has_hint).ok_or_else(|| node.log())
        });
        let response = call(
            &node,
            "ai-request-transformer",
            &json!({"prompt": "p", "llm": model_at(&url)}),
        )
        .text();
        assert!(response.contains("forward_proxy = env"), "{response}");
    }
    assert!(proxy.requests().is_empty());
}

#[test]
fn a_malformed_url_stops_the_start_and_is_not_shown() {
    let refused = Node::new("node", &[("forward_proxy", "http://ann:s3c/ret@proxy")]).start_refused();
    assert!(
        refused.stderr.contains("forward_proxy") && !refused.stderr.contains("s3c"),
        "{refused:?}"
    );
}
