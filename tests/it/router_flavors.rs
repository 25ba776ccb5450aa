//! Nodes with different `router_flavor` settings are reported.

use serde_json::{Value, json};
use troop_tests::{
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
};

fn restart(cluster: &mut Cluster, n: usize, flavor: &str) {
    let node = cluster.node_mut(n);
    node.stop();
    node.set("router_flavor", flavor);
    node.start();
    node.wait_healthy();
}

/// The flavors of both nodes and the warnings about them, as the first node reports them. A busy machine adds others.
fn flavors_and_warnings(cluster: &Cluster) -> Result<(Vec<Value>, Vec<Value>), String> {
    let status = cluster.node(1).admin().status()?;
    let members = status["members"].as_array().ok_or("no members")?;
    let flavors = members.iter().map(|member| member["router_flavor"].clone());
    let warnings = status["warnings"].as_array().ok_or("no warnings")?;
    let is_own = |warning: &&Value| warning.to_string().contains("router_flavor");
    Ok((
        flavors.collect(),
        warnings.iter().filter(is_own).cloned().collect(),
    ))
}

/// Waits until both flavors are known.
fn wait_known(cluster: &Cluster) -> (Vec<Value>, Vec<Value>) {
    eventually(DEADLINE, "both flavors are known", || {
        let (flavors, warnings) = flavors_and_warnings(cluster)?;
        let are_known = flavors.iter().filter(|flavor| flavor.is_string()).count() == 2;
        are_known
            .then_some((flavors.clone(), warnings))
            .ok_or(format!("{flavors:?}"))
    })
}

#[test]
fn different_router_flavors_are_reported_until_they_match() {
    with_cluster(2, |cluster| {
        let (_, warnings) = wait_known(cluster);
        assert!(warnings.is_empty(), "{warnings:?}");

        restart(cluster, 2, "expressions");
        let (flavors, warnings) = wait_known(cluster);
        assert_eq!(flavors, [json!("traditional_compatible"), json!("expressions")]);
        let warning = warnings[0].as_str().expect("a warning");
        let sides = "expressions (node-2), traditional_compatible (node-1)";
        assert!(warning.contains(sides), "{warning}");
        let line = format!("warning: {warning}\n");
        // A busy node may be late to report.
        eventually(DEADLINE, "the command shows the warning", || {
            let output = cluster.node(1).run_command(&["status"]).expecting(0).stdout;
            let is_shown = output.contains(&line);
            is_shown.then_some(()).ok_or(output)
        });
        eventually(DEADLINE, "the second node logs it", || {
            let log = cluster.node(2).log();
            let is_logged = log.contains("nodes differ in router_flavor");
            is_logged.then_some(()).ok_or(log)
        });

        restart(cluster, 2, "traditional_compatible");
        let (_, warnings) = wait_known(cluster);
        assert!(warnings.is_empty(), "{warnings:?}");
    });
}
