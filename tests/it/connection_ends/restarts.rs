//! A rolling restart of three nodes behind a load balancer, with five kinds of clients on slow lines.

use super::parts::{Part, Site, fetch_all};
use crate::clients::python;
use serde_json::json;
use std::fs;
use tempfile::NamedTempFile;
use troop_tests::{
    background::while_repeating,
    cluster::{Cluster, with_cluster_and},
    curl::curl,
    ports,
};

const RATE: u64 = 200_000;

#[test]
#[ignore = "needs the clients in Go, Python and Chromium"]
fn a_rolling_restart_loses_nothing_under_any_client() {
    // The lines need more time for the open downloads than the short `drain_timeout` of other tests allows.
    let settings = [("drain_notice", "2s"), ("drain_timeout", "30s")];
    with_cluster_and(3, &settings, |cluster| {
        let (site, grpc_address) = (Site::start(), ports::free());
        let restart_all = |cluster: &mut Cluster| {
            for n in cluster.numbers() {
                let node = cluster.node_mut(n);
                assert_eq!(node.stop(), Some(0));
                Site::secure(node);
                node.start();
                node.wait_healthy();
            }
        };
        restart_all(cluster);
        site.publish(cluster.node(1));
        let route = json!({"protocols": ["grpcs"], "paths": ["/grpc.Files"], "strip_path": false});
        let admin = cluster.node(1).admin();
        admin.create(
            "/services",
            &json!({"name": "grpc", "url": format!("grpc://{grpc_address}")}),
        );
        admin.create("/services/grpc/routes?wait=all", &route);
        let target = |n: usize| json!({"proxy": cluster.node(n).addresses().proxy, "status": cluster.node(n).addresses().status});
        let targets = json!(Vec::from_iter(cluster.numbers().into_iter().map(target)));
        let line = || Part::line(&targets, RATE, 40);

        let (certificate, script) = (
            NamedTempFile::new().expect("a file"),
            concat!(env!("CARGO_MANIFEST_DIR"), "/clients/grpc_downloads.py"),
        );
        fs::write(&certificate, site.certificate.cert.pem()).expect("a file");
        let _server = Part::start(python().args([script, "serve", &grpc_address.to_string()]));
        let (_line, address) = line();
        let grpc = Part::start(
            python()
                .args([script, "call", &address.to_string()])
                .arg(certificate.path()),
        );

        let mut clients: Vec<Box<dyn FnMut() + Send>> = Vec::new();
        for version in [1, 2, 3] {
            let exchange = |at: u64| json!({"service": "plain", "kind": if at.is_multiple_of(3) { "upload" } else { "download" }, "bytes": 150_000, "start_ms": at * 500});
            let (line, exchanges) = (line(), json!(Vec::from_iter((0..12).map(exchange))));
            clients.push(Box::new(move || {
                let (_, address) = &line;
                assert_eq!(
                    Part::client(*address, version, 4 << 20, &exchanges).finish(),
                    "",
                    "HTTP/{version}"
                );
            }));
        }
        for option in ["--http1.1", "--http2"] {
            let line = line();
            clients.push(Box::new(move || {
                let (_, address) = &line;
                let url = format!("https://{address}/plain/download?bytes=400000&at=[1-3]");
                assert_eq!(
                    curl(&[option, "-k", "--fail", "--fail-early", "-o", "/dev/null", &url]).map(drop),
                    Ok(()),
                    "{option}"
                );
            }));
        }
        for version in [2, 3] {
            let line = line();
            let browser = site.browser(line.1, version);
            clients.push(Box::new(move || {
                let _line = &line;
                // Chromium fails a request that it is just preparing when a GOAWAY arrives, so these are few and long.
                assert_eq!(
                    fetch_all(&browser, 3, 300_000),
                    json!([]),
                    "Chromium over HTTP/{version}"
                );
            }));
        }
        while_repeating(clients, || (0..2).for_each(|_| restart_all(cluster)));
        assert_eq!(grpc.finish(), "");
    });
}
