//! What the Helm chart renders, checked by the API server. `./ci kubelet` runs its pods.

use std::path::Path;
use troop_tests::{
    kubernetes::{Kubernetes, with_kubernetes},
    program::Finished,
};

/// `command` is what comes before the name of the release, and `values` is for `--set`.
fn helm(kubernetes: &Kubernetes, command: &[&str], values: &str) -> Finished {
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/package/chart");
    let rest = [
        "troop",
        chart.to_str().expect("a path"),
        "--namespace=gateway",
        "--set",
        values,
    ];
    kubernetes.helm(&[command, &rest].concat())
}

#[test]
#[ignore = "needs Kubernetes"]
fn every_option_of_the_chart_gives_valid_objects_and_wrong_values_are_refused() {
    with_kubernetes(|kubernetes| {
        kubernetes.create_namespace("gateway");
        let all = "edges.enabled=true,members.proxy=false,members.replicas=5,members.nodeSelector.disk=ssd,\
            admin.service.enabled=true,admin.service.tlsSecret=admin,controller.gatewayAliases=true,\
            ingressClass.default=true,service.externalTrafficPolicy=Local,service.http.nodePort=30080";
        for values in [all, "controller.enabled=false,clusterSecret.existingSecret=own"] {
            let manifest = helm(kubernetes, &["template"], values).expecting(0).stdout;
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, manifest).unwrap();
            let apply = [
                "apply",
                "--server-side",
                "--dry-run=server",
                "--filename",
                file.path().to_str().unwrap(),
            ];
            kubernetes.kubectl(&apply).expecting(0);
        }
        for (values, error) in [
            ("members.replicas=2", "replicas"),
            ("edge.enabled=true", "edge"),
            ("settings.cluster_secret=x", "cluster_secret"),
            ("members.proxy=false", "no pod would get traffic"),
            ("admin.service.enabled=true", "tlsSecret"),
        ] {
            let refused = helm(kubernetes, &["template"], values).expecting(1);
            assert!(refused.stderr.contains(error), "{refused:?}");
        }
    });
}
