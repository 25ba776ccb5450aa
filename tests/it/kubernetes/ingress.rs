//! Ingresses and Kong's resources, from `kubectl apply` to the response of the proxy.

use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use troop_tests::{
    curl::curl,
    deadline::{DEADLINE, eventually},
    kubernetes::{Kubernetes, with_troop},
    origin::{Origin, echoed},
    response::Response,
    tls_files::TlsFiles,
    wire::{Request, send},
};

/// The cluster has a network of its own, so the ports are free.
const PORTS: (&str, &str) = ("proxy_listen", "127.0.0.1:8000, 127.0.0.1:8443 ssl");
const CRDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/package/chart/crds");

/// Each rule is `HOST PATH_TYPE PATH SERVICE`.
fn ingress(name: &str, annotations: Value, rules: &[&str]) -> Value {
    let rule = |text: &&str| {
        let words: Vec<&str> = text.split(' ').collect();
        let path = json!({"pathType": words[1], "path": words[2], "backend": backend(words[3])});
        json!({"host": words[0], "http": {"paths": [path]}})
    };
    json!({
        "kind": "Ingress",
        "metadata": {"namespace": "shop", "name": name, "annotations": annotations},
        "spec": {"ingressClassName": "troop", "rules": rules.iter().map(rule).collect::<Vec<_>>()},
    })
}

fn backend(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

fn origin(kubernetes: &Kubernetes, name: &str) -> Origin {
    let origin = Origin::start(name);
    kubernetes.expose(&format!("shop/{name}"), &[origin.address()]);
    origin
}

/// `url` is `HOST/PATH`.
fn get(url: &str) -> Request {
    let (host, path) = url.split_at(url.find('/').expect("a path"));
    Request::get(path).header("Host", host)
}

/// Waits until the origin of this name responds, or troop with this status.
#[track_caller]
fn served_by(request: &Request, expected: &str) -> Response {
    eventually(DEADLINE, &format!("{expected} for {request:?}"), || {
        let proxy = SocketAddr::from((Ipv4Addr::LOCALHOST, 8000));
        let response = send(proxy, request).map_err(|error| error.to_string())?;
        let got = match response.status {
            200 => response.json()["origin"].as_str().unwrap_or_default().to_owned(),
            status => status.to_string(),
        };
        if got == expected { Ok(response) } else { Err(got) }
    })
}

#[track_caller]
fn wait_event(kubernetes: &Kubernetes, name: &str, text: &str) {
    eventually(DEADLINE, &format!("an Event of {name} with {text:?}"), || {
        let events = json!(kubernetes.events(name)).to_string();
        if events.contains(text) {
            Ok(())
        } else {
            Err(events)
        }
    });
}

#[test]
#[ignore = "needs Kubernetes"]
fn an_ingress_matches_hosts_and_paths_as_kubernetes_specifies() {
    with_troop(1, &[PORTS], |kubernetes, _| {
        let _origins = ["one", "two", "three"].map(|name| origin(kubernetes, name));
        let mut foreign = ingress("foreign", json!({}), &["foreign.test Prefix / one"]);
        foreign["spec"]["ingressClassName"] = "other".into();
        kubernetes.put(&foreign);
        let rules = [
            "exact.test Exact /a one",
            "exact.test Exact /b/ one",
            "prefix.test Prefix /a one",
            "prefix.test Prefix /a/b/ two",
            "prefix.test Exact /a three",
            "prefix.test ImplementationSpecific /c one",
            "prefix.test Prefix /c/d two",
            r"prefix.test ImplementationSpecific /~/a/\d+$ three",
            "prefix.test Prefix /a/gone gone",
            "*.wild.test Prefix / one",
            "own.wild.test Prefix / two",
        ];
        kubernetes.put(&ingress("paths", json!({}), &rules));
        for (url, expected) in [
            ("exact.test/a", "one"),
            ("exact.test/a/", "404"),
            ("exact.test/A", "404"),
            ("exact.test/b/", "one"),
            ("exact.test/b", "404"),
            ("prefix.test/a", "three"),
            ("prefix.test/a/", "one"),
            ("prefix.test/ab", "404"),
            ("prefix.test/A/", "404"),
            ("prefix.test/a/b", "two"),
            ("prefix.test/a/b/c", "two"),
            ("prefix.test/a/bc", "one"),
            ("prefix.test/cd", "one"),
            ("prefix.test/c/d/e", "two"),
            ("prefix.test/a/12", "three"),
            ("prefix.test/a/gone", "503"),
            ("x.wild.test/", "one"),
            ("own.wild.test/", "two"),
            ("y.x.wild.test/", "404"),
            ("wild.test/", "404"),
            ("foreign.test/", "404"),
        ] {
            served_by(&get(url), expected);
        }
        let seen = served_by(&get("x.wild.test/p?q=1"), "one").json();
        assert_eq!(echoed(&seen, "host"), ["x.wild.test"]);
        assert_eq!(seen["target"], "/p?q=1");
        wait_event(kubernetes, "shop/paths", "there is no Service shop/gone");

        let mut fallback = ingress("fallback", json!({}), &[]);
        fallback["spec"] = json!({"ingressClassName": "troop", "defaultBackend": backend("three")});
        kubernetes.put(&fallback);
        served_by(&get("exact.test/b"), "three");
        served_by(&get("exact.test/a"), "one");

        let address = |object: &Value| object["status"]["loadBalancer"]["ingress"][0]["ip"].clone();
        let published = kubernetes.wait("Ingress", "shop/paths", "an address", |it| {
            address(it).is_string()
        });
        assert_eq!(
            address(&published),
            address(&kubernetes.get("Service", "troop/troop"))
        );
        assert_eq!(address(&kubernetes.get("Ingress", "shop/foreign")), Value::Null);
        a_renewed_certificate_is_presented(kubernetes);
    });
}

fn a_renewed_certificate_is_presented(kubernetes: &Kubernetes) {
    let annotations =
        json!({"konghq.com/protocols": "https", "konghq.com/https-redirect-status-code": "308"});
    let mut secure = ingress("secure", annotations, &["secure.test Prefix / one"]);
    secure["spec"]["tls"] = json!([{"hosts": ["secure.test"], "secretName": "tls"}]);
    kubernetes.put(&secure);
    served_by(&get("secure.test/"), "308");
    for files in [TlsFiles::make(), TlsFiles::make()] {
        files.add("leaf", "secure.test");
        kubernetes.put(&json!({
            "kind": "Secret",
            "metadata": {"namespace": "shop", "name": "tls"},
            "stringData": {"tls.crt": files.read("leaf.pem"), "tls.key": files.read("leaf.key")},
        }));
        let authority = files.path("authorities.pem").display().to_string();
        let resolve = "secure.test:8443:127.0.0.1";
        eventually(DEADLINE, "the certificate of the Secret", || {
            curl(&[
                "--fail",
                "--cacert",
                &authority,
                "--resolve",
                resolve,
                "https://secure.test:8443/",
            ])
        });
    }
}

const AUTHENTICATION: &str = r#"
apiVersion: configuration.konghq.com/v1
kind: KongPlugin
metadata: {namespace: shop, name: auth}
plugin: key-auth
---
apiVersion: configuration.konghq.com/v1
kind: KongPlugin
metadata: {namespace: shop, name: tier}
plugin: request-transformer
configPatches:
- {path: /add/headers/-, valueFrom: {secretKeyRef: {name: ann, key: header}}}
---
apiVersion: v1
kind: Secret
metadata: {namespace: shop, name: ann, labels: {konghq.com/credential: key-auth}}
stringData: {key: first, header: '"x-tier:gold"'}
---
apiVersion: configuration.konghq.com/v1beta1
kind: KongConsumerGroup
metadata:
  {namespace: shop, name: gold, annotations: {kubernetes.io/ingress.class: troop, konghq.com/plugins: tier}}
---
apiVersion: configuration.konghq.com/v1
kind: KongConsumer
metadata: {namespace: shop, name: ann, annotations: {kubernetes.io/ingress.class: troop}}
username: ann
credentials: [ann]
consumerGroups: [gold]
---
apiVersion: configuration.konghq.com/v1beta1
kind: KongUpstreamPolicy
metadata: {namespace: shop, name: hashed}
spec: {algorithm: consistent-hashing, hashOn: {input: consumer}}
---
apiVersion: configuration.konghq.com/v1
kind: KongClusterPlugin
metadata: {name: ids, labels: {global: "true"}, annotations: {kubernetes.io/ingress.class: troop}}
plugin: correlation-id
config: {header_name: x-id, echo_downstream: true}
"#;

#[test]
#[ignore = "needs Kubernetes"]
fn kongs_resources_protect_an_ingress_which_is_closed_without_them() {
    with_troop(1, &[PORTS], |kubernetes, cluster| {
        let web = origin(kubernetes, "web");
        let of_service = json!({"konghq.com/path": "/v1", "konghq.com/upstream-policy": "hashed"});
        kubernetes.patch(
            "Service",
            "shop/web",
            &json!({"metadata": {"annotations": of_service}}),
        );
        let annotations = json!({"konghq.com/plugins": "auth", "konghq.com/strip-path": "true"});
        kubernetes.put(&ingress("api", annotations, &["a.test Prefix /api web"]));
        served_by(&get("a.test/api/x"), "503");
        wait_event(kubernetes, "shop/api", "there is no KongPlugin shop/auth");

        kubernetes
            .kubectl(&["apply", "--server-side", "--filename", CRDS])
            .expecting(0);
        kubernetes
            .kubectl(&["wait", "--for=condition=Established", "--filename", CRDS])
            .expecting(0);
        kubernetes.apply(AUTHENTICATION);
        for (kind, name) in [
            ("KongPlugin", "shop/auth"),
            ("KongPlugin", "shop/tier"),
            ("KongConsumer", "shop/ann"),
            ("KongConsumerGroup", "shop/gold"),
            ("KongUpstreamPolicy", "shop/hashed"),
            ("KongClusterPlugin", "ids"),
        ] {
            kubernetes.wait_condition(kind, name, "Programmed", "True");
        }
        served_by(&get("a.test/api/x"), "401");
        assert_eq!(web.hits(), 0);
        let with_key = |key: &str| get("a.test/api/x").header("apikey", key);
        let response = served_by(&with_key("first"), "web");
        response.required_header("x-id");
        let seen = response.json();
        assert_eq!(seen["target"], "/v1/x");
        assert_eq!(echoed(&seen, "x-consumer-username"), ["ann"]);
        assert_eq!(echoed(&seen, "x-tier"), ["gold"]);
        let admin = cluster.node(1).admin();
        assert_eq!(
            admin.get("/upstreams/web.shop.80.svc").json()["hash_on"],
            "consumer"
        );

        kubernetes.patch("Secret", "shop/ann", &json!({"stringData": {"key": "second"}}));
        served_by(&with_key("second"), "web");
        served_by(&with_key("first"), "401");

        kubernetes.patch(
            "KongClusterPlugin",
            "ids",
            &json!({"config": {"generator": "dice"}}),
        );
        kubernetes.wait_condition("KongClusterPlugin", "ids", "Programmed", "False");
        served_by(&with_key("second"), "web").required_header("x-id");

        kubernetes.patch("KongPlugin", "shop/auth", &json!({"config": {"key_name": "k"}}));
        let condition = kubernetes.wait_condition("KongPlugin", "shop/auth", "Programmed", "False");
        assert!(
            condition["message"]
                .to_string()
                .contains("key_name: unknown field"),
            "{condition}"
        );
        served_by(&with_key("second"), "web");
        cluster.kill_all();
        cluster.start_stopped();
        let annotations = json!({"konghq.com/plugins": "auth"});
        let rules = ["a.test Prefix /api web", "a.test Prefix /new web"];
        kubernetes.put(&ingress("api", annotations, &rules));
        cluster.node_mut(1).wait_answering();
        served_by(&get("a.test/new"), "401");
        served_by(&with_key("second"), "web");
        let admin = cluster.node(1).admin();

        kubernetes.delete("KongConsumer", "shop/ann");
        kubernetes.delete("Ingress", "shop/api");
        served_by(&get("a.test/api/x"), "404");
        for collection in ["/consumers", "/key-auths", "/services", "/upstreams"] {
            eventually(DEADLINE, "the entities are deleted", || {
                let left = admin.get(collection).json()["data"].clone();
                if left == json!([]) { Ok(()) } else { Err(left) }
            });
        }
    });
}
