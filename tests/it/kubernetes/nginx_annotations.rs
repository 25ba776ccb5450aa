//! What clients and backends get from Ingresses that were written for ingress-nginx.

use serde_json::{Value, json};
use std::net::SocketAddr;
use troop_tests::{
    curl::curl,
    deadline::{DEADLINE, eventually},
    http_server::HttpServer,
    kubernetes::{Kubernetes, with_troop},
    origin::{Origin, echoed},
    ports,
    response::Response,
    tls_files::TlsFiles,
    wire::{Request, send},
};

/// `ann:secret`
const ANN: &str = "Basic YW5uOnNlY3JldA==";

struct Site<'a> {
    kubernetes: &'a Kubernetes,
    plain: SocketAddr,
    tls: SocketAddr,
    files: TlsFiles,
}

impl Site<'_> {
    /// `place` is host and path. The host `tls.test` and those below it have TLS.
    fn add(&self, name: &str, place: &str, service: &str, annotations: &Value) {
        let (host, path) = place.split_at(place.find('/').expect("a path"));
        let annotations = annotations.as_object().into_iter().flatten();
        let annotations =
            annotations.map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), value.clone()));
        let backend = json!({"service": {"name": service, "port": {"number": 80}}});
        let paths = json!([{"path": path, "pathType": "ImplementationSpecific", "backend": backend}]);
        let mut spec =
            json!({"ingressClassName": "nginx", "rules": [{"host": host, "http": {"paths": paths}}]});
        if host.ends_with("tls.test") {
            spec["tls"] = json!([{"hosts": ["tls.test"], "secretName": "site"}, {"secretName": "below"}]);
        }
        let metadata =
            json!({"namespace": "shop", "name": name, "annotations": Value::Object(annotations.collect())});
        self.kubernetes
            .put(&json!({"kind": "Ingress", "metadata": metadata, "spec": spec}));
    }

    fn secret(&self, name: &str, data: &Value) {
        let metadata = json!({"namespace": "shop", "name": name});
        self.kubernetes
            .put(&json!({"kind": "Secret", "metadata": metadata, "stringData": data}));
    }

    /// Waits for a response with this status.
    #[track_caller]
    fn expect(&self, status: u16, request: &Request) -> Response {
        eventually(DEADLINE, &format!("a {status} for {request:?}"), || {
            let response = send(self.plain, request).map_err(|error| error.to_string())?;
            if response.status == status {
                Ok(response)
            } else {
                Err(format!("{} {}", response.status, response.text()))
            }
        })
    }

    #[track_caller]
    fn expect_redirect(&self, status: u16, place: &str, location: &str) {
        assert_eq!(
            self.expect(status, &get(place)).header("location"),
            Some(location)
        );
    }

    /// The head and the body of a response over TLS, once it contains `part`.
    #[track_caller]
    fn expect_over_tls(&self, place: &str, more: &[&str], part: &str) -> String {
        let (to, url) = (format!("::{}", self.tls), format!("https://{place}"));
        eventually(DEADLINE, &format!("{url} responds with {part}"), || {
            let arguments = ["--insecure", "--include", "--connect-to", &to, &url];
            let response = curl(&[more, &arguments].concat()).unwrap_or_default();
            if response.contains(part) {
                Ok(response)
            } else {
                Err(response)
            }
        })
    }
}

fn get(place: &str) -> Request {
    request("GET", place)
}

fn request(method: &str, place: &str) -> Request {
    let (host, target) = place.split_at(place.find('/').expect("a path"));
    Request::new(method, target).header("Host", host)
}

#[test]
#[ignore = "needs Kubernetes"]
fn ingresses_for_ingress_nginx_behave_as_they_did_there() {
    let (plain, tls) = (ports::free(), ports::free());
    let listen = format!("{plain}, {tls} ssl http2");
    let settings = [
        ("kubernetes_ingress_classes", "nginx"),
        // The authorizer is on loopback.
        ("kubernetes_trusted_namespaces", "shop"),
        ("proxy_listen", listen.as_str()),
    ];
    with_troop(1, &settings, |kubernetes, _| {
        let (web, next) = (Origin::on_all_addresses("web"), Origin::on_all_addresses("next"));
        kubernetes.expose("shop/web", &[web.address()]);
        kubernetes.expose("shop/next", &[next.address()]);
        let site = Site {
            kubernetes,
            plain,
            tls,
            files: TlsFiles::make(),
        };
        site.files.add("site", "tls.test");
        site.secret(
            "site",
            &json!({"tls.crt": site.files.read("site.pem"), "tls.key": site.files.read("site.key")}),
        );
        site.files.add("below", "*.tls.test");
        site.secret(
            "below",
            &json!({"tls.crt": site.files.read("below.pem"), "tls.key": site.files.read("below.key")}),
        );
        defaults(&site);
        paths_and_redirects(&site);
        passwords_and_authorizers(&site);
        client_certificates(&site);
        limits(&site);
        snippets(&site);
        canaries(&site, &web, &next);
    });
}

fn defaults(site: &Site<'_>) {
    site.add("tls", "tls.test/", "web", &json!({}));
    site.expect_redirect(308, "tls.test/a?b", "https://tls.test/a?b");
    site.expect_over_tls("tls.test/", &[], "max-age=31536000; includeSubDomains");
    site.add(
        "solver",
        "tls.test/.well-known/acme-challenge/x",
        "web",
        &json!({}),
    );
    site.expect(200, &get("tls.test/.well-known/acme-challenge/x"));

    site.add("plain", "plain.test/dir/", "web", &json!({}));
    let echo = site
        .expect(200, &get("plain.test/dir/a").header("Proxy", "x"))
        .json();
    assert_eq!(
        (echoed(&echo, "host"), echoed(&echo, "proxy")),
        (vec!["plain.test"], vec![])
    );
    site.expect_redirect(301, "plain.test/dir?a", "http://plain.test/dir/?a");
    site.expect(200, &request("POST", "plain.test/dir/").body(vec![b'a'; 1000]));
}

fn paths_and_redirects(site: &Site<'_>) {
    site.add(
        "root",
        "app.test/Docs",
        "web",
        &json!({"app-root": "/Docs", "server-alias": "alias.test"}),
    );
    let rewrite =
        json!({"rewrite-target": "/$2", "x-forwarded-prefix": "/api", "upstream-vhost": "inner:8080"});
    site.add("api", "app.test/api(/|$)(.*)", "web", &rewrite);
    for (place, target) in [
        ("app.test/API/a%20b/c?d", "/a%20b/c?d"),
        ("alias.test/api", "/"),
        ("app.test/docsx", "/docsx"),
    ] {
        assert_eq!(site.expect(200, &get(place)).json()["target"], target);
    }
    let echo = site.expect(200, &get("app.test/api/")).json();
    assert_eq!(
        [echoed(&echo, "host"), echoed(&echo, "x-forwarded-prefix")],
        [["inner:8080"], ["/api"]]
    );
    site.expect(404, &get("app.test/apix"));
    site.expect_redirect(302, "app.test/", "http://app.test/Docs");

    let moved = json!({"permanent-redirect": "https://new.test$request_uri", "from-to-www-redirect": "true"});
    site.add("moved", "old.test/", "none", &moved);
    site.expect_redirect(301, "old.test/a?b", "https://new.test/a?b");
    site.expect_redirect(308, "www.old.test/a?b", "http://old.test/a?b");
    site.add(
        "away",
        "away.test/",
        "none",
        &json!({"temporal-redirect": "https://new.test/x?y=1"}),
    );
    site.expect_redirect(302, "away.test/a?b", "https://new.test/x?y=1");
}

fn passwords_and_authorizers(site: &Site<'_>) {
    site.add("open", "auth.test/", "web", &json!({}));
    site.add(
        "basic",
        "auth.test/basic",
        "web",
        &json!({"auth-type": "basic", "auth-secret": "users"}),
    );
    site.expect(503, &get("auth.test/basic"));
    site.secret("users", &json!({"auth": "ann:{PLAIN}secret\n"}));
    site.expect(401, &get("auth.test/basic"));
    let echo = site
        .expect(200, &get("auth.test/basic").header("Authorization", ANN))
        .json();
    assert!(echoed(&echo, "authorization").is_empty());

    let authorizer = HttpServer::start(|request| {
        let status = if request.header("Cookie").is_some() {
            202
        } else {
            401
        };
        (status, vec![("X-User", "ann".to_owned())], String::new())
    });
    let annotations = json!({
        "auth-url": format!("http://{}/auth", authorizer.address()),
        "auth-signin": "https://$host/start?rd=$escaped_request_uri",
        "auth-response-headers": "X-User",
    });
    site.add("sso", "auth.test/sso", "web", &annotations);
    site.expect_redirect(302, "auth.test/sso?a", "https://auth.test/start?rd=%2Fsso%3Fa");
    let echo = site
        .expect(
            200,
            &get("auth.test/sso")
                .header("Cookie", "a")
                .header("X-User", "root"),
        )
        .json();
    assert_eq!(echoed(&echo, "x-user"), ["ann"]);

    site.add(
        "snippet",
        "auth.test/snippet",
        "web",
        &json!({"configuration-snippet": "internal;"}),
    );
    site.expect(503, &get("auth.test/snippet"));
    eventually(DEADLINE, "an Event names the snippet", || {
        let events = json!(site.kubernetes.events("shop/snippet")).to_string();
        if events.contains("configuration-snippet") {
            Ok(())
        } else {
            Err(events)
        }
    });
    // Only the schema of the plugin refuses this.
    site.add(
        "typo",
        "auth.test/typo",
        "web",
        &json!({"whitelist-source-range": "10.0.0.0/88"}),
    );
    site.expect(503, &get("auth.test/typo"));
    site.expect(200, &get("auth.test/"));
}

fn client_certificates(site: &Site<'_>) {
    site.files.add("client", "ann");
    site.secret("clients", &json!({"ca.crt": site.files.read("authorities.pem")}));
    site.add("sibling", "m.tls.test/sibling", "web", &json!({}));
    site.add(
        "mtls",
        "m.tls.test/own",
        "web",
        &json!({"auth-tls-secret": "shop/clients"}),
    );
    let [certificate, key] =
        ["client.pem", "client.key"].map(|name| site.files.path(name).display().to_string());
    for place in ["m.tls.test/own", "m.tls.test/sibling"] {
        site.expect_over_tls(place, &[], "No required TLS certificate");
        site.expect_over_tls(place, &["--cert", &certificate, "--key", &key], "SUCCESS");
    }
    let misdirected = [
        "--header",
        "Host: m.tls.test",
        "--write-out",
        "status %{http_code}",
    ];
    site.expect_over_tls("tls.test/own", &misdirected, "status 421");
    site.expect_redirect(308, "m.tls.test/own", "https://m.tls.test/own");
}

fn limits(site: &Site<'_>) {
    let far = json!({"whitelist-source-range": "192.0.2.0/24", "auth-type": "basic", "auth-secret": "users"});
    site.add("far", "limits.test/far", "web", &far);
    site.expect(403, &get("limits.test/far"));
    site.expect(403, &get("limits.test/far%2Fusers"));
    let slow = json!({"limit-rpm": "1", "auth-type": "basic", "auth-secret": "users"});
    site.add("slow", "limits.test/slow", "web", &slow);
    site.expect(401, &get("limits.test/slow"));
    assert!(
        site.expect(503, &get("limits.test/slow"))
            .text()
            .contains("rate limit")
    );

    let small =
        json!({"proxy-body-size": "1k", "enable-cors": "true", "cors-allow-origin": "https://*.a.test"});
    site.add("small", "limits.test/small", "web", &small);
    site.expect(413, &request("POST", "limits.test/small").body(vec![b'a'; 1025]));
    for (origin, is_allowed) in [
        ("https://b.a.test", true),
        ("https://c.b.a.test", false),
        ("https://bxa.test", false),
    ] {
        let response = site.expect(200, &get("limits.test/small").header("Origin", origin));
        assert_eq!(
            response.header("access-control-allow-origin"),
            is_allowed.then_some(origin)
        );
    }
}

fn snippets(site: &Site<'_>) {
    let annotations = json!({
        "server-snippet": "rewrite ^/finger /index.php?service=finger last;
            location = /dav { return 301 $scheme://$host/remote.php/dav; }
            location ~ ^/(?:config|data)/ { deny all; }",
        "configuration-snippet": "more_set_headers 'X-Frame-Options: DENY';",
    });
    site.add("cloud", "cloud.test/", "web", &annotations);
    site.expect(403, &get("cloud.test/data%2Fa"));
    site.expect_redirect(301, "cloud.test/dav", "http://cloud.test/remote.php/dav");
    let response = site.expect(200, &get("cloud.test/finger?a"));
    assert_eq!(response.json()["target"], "/index.php?service=finger&a");
    assert_eq!(response.header("x-frame-options"), Some("DENY"));
}

fn canaries(site: &Site<'_>, web: &Origin, next: &Origin) {
    site.add("main", "canary.test/", "web", &json!({"affinity": "cookie"}));
    let response = site.expect(200, &get("canary.test/"));
    assert!(
        response
            .required_header("set-cookie")
            .starts_with("INGRESSCOOKIE=")
    );
    let canary = json!({"canary": "true", "canary-weight": "50", "canary-by-header": "x-new", "canary-by-cookie": "new"});
    site.add("canary", "canary.test/", "next", &canary);
    eventually(DEADLINE, "the canary gets its share", || {
        site.expect(200, &get("canary.test/"));
        if next.hits() > 0 {
            Ok(())
        } else {
            Err("no request")
        }
    });
    for (side, origin) in [("always", next), ("never", web)] {
        let first = site.expect(200, &get("canary.test/").header("X-New", side));
        let cookie = first
            .required_header("set-cookie")
            .split(';')
            .next()
            .expect("a pair");
        let before = origin.hits();
        for _ in 0..12 {
            site.expect(200, &get("canary.test/").header("Cookie", cookie));
        }
        assert_eq!(origin.hits() - before, 12, "{cookie}");
    }
    for (header, cookie, origin) in [
        ("always", "never", next),
        ("never", "always", web),
        ("x", "always", next),
        ("x", "never", web),
    ] {
        let request = get("canary.test/")
            .header("X-New", header)
            .header("Cookie", &format!("a=b; new={cookie}"));
        let before = origin.hits();
        for _ in 0..12 {
            site.expect(200, &request);
        }
        assert_eq!(origin.hits() - before, 12, "{header} {cookie}");
    }
}
