//! The Compose example. It finds the image of the program under test, and so compiles nothing.

use troop_tests::{
    deadline::eventually,
    permits::ProcessPermits,
    ports,
    program::finish_within,
    wire::{Request, send},
};

use super::podman::{TIMEOUT, command, image, path, podman, remove, run_name};

#[test]
#[ignore = "needs podman"]
fn the_compose_example_forms_a_cluster_and_serves_its_backend() {
    let _permit = ProcessPermits::take(4);
    let (name, proxy) = (run_name("example"), ports::free());
    let mut up = command("podman-compose", &["--project-name", &name, "--file"]);
    up.arg(path("node/package/compose/compose.yaml"))
        .args(["up", "--detach"])
        .env("IMAGE", image())
        .env("TROOP_CLUSTER_SECRET", "6f1d0c7be2a94853d7c05e19ab38f642")
        .env("PROXY_PORT", proxy.port().to_string())
        .env("TLS_PORT", ports::free().port().to_string());
    finish_within(up, TIMEOUT).expecting(0);

    let echo = eventually(TIMEOUT, "/hello is served", || {
        match send(proxy, &Request::get("/hello")) {
            Ok(response) if response.status == 200 => Ok(response.json()),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(echo["headers"]["x-forwarded-host"], "backend");
    eventually(TIMEOUT, "three nodes vote", || {
        match podman(&["exec", &format!("{name}_troop-0_1"), "troop", "status"]) {
            status if status.stdout.matches(" voter ").count() >= 3 => Ok(()),
            status => Err(format!("{status:?}")),
        }
    });
    remove(&name);
}
