//! Compose files as people write them for Kong (`tests/compose/`), with nothing changed but the image.

use serde_json::json;
use troop_tests::{
    admin::Admin, deadline::eventually, origin::echoed, program::finish_within, wire::Request,
};

use super::{
    podman::{TIMEOUT, command, path, podman},
    project::{HOST, check, compose_file, exit_code},
};

const KONG_TABLES: &str = include_str!("../../kong_tables/3.9.sql");

#[test]
#[ignore = "needs podman"]
fn a_mounted_file_is_served_and_read_again_at_kong_reload() {
    check("without-database", &[], |project| {
        podman(&["healthcheck", "run", &project.container("kong")]).expecting(0);
        project.exec(&["kong-health"]).expecting(0);
        let log = project.log();
        assert!(
            log.contains("THE ADMIN API IS OPEN"),
            "no warning about the Admin API: {log}"
        );
        let file = compose_file("kong.yml");
        project.write("kong.yml", &file.replace("/hello", "/changed"));
        let reloaded = project.exec(&["kong", "reload"]).expecting(0);
        assert_eq!(reloaded.stdout, "Kong reloaded\n");
        project.wait_served("/changed");
        project.write("kong.yml", &file);
        project.exec(&["kong", "reload"]).expecting(0);
    });
}

#[test]
#[ignore = "needs podman"]
fn migrations_succeed_and_the_configuration_outlives_the_container() {
    check("migrations", &[], |project| {
        assert_eq!(exit_code(&project.container("kong-migrations")), "0");
        let admin = Admin::at(project.admin);
        let service = json!({"name": "backend", "host": HOST, "port": project.backend_port()});
        admin.post("/services", &service).expecting(201);
        admin
            .post("/services/backend/routes", &json!({"paths": ["/hello"]}))
            .expecting(201);
    });
}

#[test]
#[ignore = "needs podman"]
fn the_configuration_in_postgres_is_served() {
    let tables = format!("{KONG_TABLES}\n{}", compose_file("kong.sql"));
    check("postgres", &[("kong.sql", &tables)], |project| {
        podman(&["wait", &project.container("kong-migrations")]).expecting(0);
        assert_eq!(exit_code(&project.container("kong-migrations")), "0");
        let log = project.log();
        assert!(log.contains("Kong's database imported"), "{log}");
        assert!(!log.contains("kong-password"), "{log}");
        Admin::at(project.admin).get("/routes/hello").expecting(200);
    });
}

#[test]
#[ignore = "needs podman"]
fn a_service_that_ends_imports_a_file_into_the_running_gateway() {
    check("import", &[], |project| {
        let import = project.container("kong-import");
        eventually(TIMEOUT, "the import succeeds", || {
            let log = podman(&["logs", &import]);
            let is_done = log.stdout.contains("import successful");
            if is_done { Ok(()) } else { Err(log.stderr) }
        });
    });
}

#[test]
#[ignore = "needs podman"]
fn a_read_only_root_and_secrets_in_files_are_supported() {
    check("read-only", &[("password", "secret\n")], |project| {
        project.exec(&["touch", "/usr/local/kong/file"]).expecting(1);
        assert!(!project.log().contains("secret"), "{}", project.log());
    });
}

#[test]
#[ignore = "needs podman"]
fn any_user_of_group_0_can_run_the_gateway() {
    check("any-user", &[], |project| {
        let ids = project.exec(&["sh", "-c", "id -u; id -g"]).expecting(0);
        assert_eq!(ids.stdout, "1000650000\n0\n");
    });
}

#[test]
#[ignore = "needs podman"]
fn a_script_may_prepare_files_and_call_the_entrypoint() {
    let script = "set -e\n\
        awk '{ gsub(/PLACEHOLDER/, ENVIRON[\"UPSTREAM\"]); print }' /files/template.yml >/home/kong/kong.yml\n\
        exec ./docker-entrypoint.sh kong docker-start --nginx-conf /home/kong/nginx.template\n";
    let template = compose_file("kong.yml").replace("backend.test", "PLACEHOLDER");
    check(
        "wrapper",
        &[("start.sh", script), ("template.yml", &template)],
        |project| {
            let log = project.log();
            assert!(log.contains("troop has no nginx templates"), "{log}");
        },
    );
}

#[test]
#[ignore = "needs podman"]
fn settings_in_kong_conf_are_used() {
    let settings = "database = off\ndeclarative_config = /opt/kong/kong.yml  # mounted\n";
    check("kong-conf", &[("kong.conf", settings)], |_| {});
}

#[test]
#[ignore = "needs podman"]
fn images_can_be_built_on_top() {
    let containerfile = compose_file("built-image/Containerfile");
    check("built-image", &[("Containerfile", &containerfile)], |project| {
        podman(&["healthcheck", "run", &project.container("kong")]).expecting(0);
    });
}

#[test]
#[ignore = "needs podman"]
fn certificates_may_be_text_in_variables() {
    check("certificate", &[], |project| {
        let port = project.proxy_tls.port();
        let mut curl = command("curl", &["--silent", "--show-error", "--fail"]);
        curl.arg("--resolve").arg(format!("shop.test:{port}:127.0.0.1"));
        curl.arg("--cacert").arg(path("tests/clients/deck/shop.crt"));
        curl.arg(format!("https://shop.test:{port}/hello"));
        let answer = finish_within(curl, TIMEOUT).expecting(0);
        assert_eq!(answer.json()["origin"], "backend");
        let log = project.log();
        assert!(!log.contains("PRIVATE KEY"), "{log}");
    });
}

#[test]
#[ignore = "needs podman"]
fn a_load_balancer_in_front_is_configured_as_for_kong() {
    check("behind-load-balancer", &[], |project| {
        project.wait_served("/hello");
        let large = "x".repeat(40_000);
        let request = Request::get("/hello/of-client")
            .header("X-Forwarded-For", "203.0.113.7")
            .header("X-Large", &large);
        let received = project.fetch(&request).expecting(200).json();
        assert_eq!(echoed(&received, "X-Real-IP"), ["203.0.113.7"]);
        assert_eq!(echoed(&received, "X-Forwarded-Port"), ["80"]);
        let line = "203.0.113.7 asked for /hello/of-client: 200";
        eventually(TIMEOUT, "the request is logged in the format", || {
            let log = project.log();
            if log.lines().any(|logged| logged == line) {
                Ok(())
            } else {
                Err(log)
            }
        });
        let status = Admin::at(project.admin);
        status.get("/status/ready").expecting(200);
        status.get("/metrics").expecting(200);
    });
}

#[test]
#[ignore = "needs podman"]
fn a_self_hosted_supabase_can_use_the_image() {
    let script = compose_file("supabase/start.sh");
    let file = compose_file("supabase/kong.yml");
    check(
        "supabase",
        &[("start.sh", &script), ("kong.yml", &file)],
        |project| {
            let get = |path: &str, name: &str, value: &str| {
                let response = project.fetch(&Request::get(path).header(name, value));
                (response.status, response)
            };
            project.wait_served("/hello");
            assert_eq!(get("/rest/v1/things", "apikey", "wrong").0, 401);
            let (status, response) = get("/rest/v1/things", "apikey", "key-of-anon");
            assert_eq!(status, 200, "{response:?}");
            let received = response.json();
            assert_eq!(received["target"], "/things");
            assert_eq!(echoed(&received, "Content-Profile"), ["public"]);
            assert_eq!(get("/pg/tables", "apikey", "key-of-anon").0, 403);
            assert_eq!(get("/pg/tables", "apikey", "key-of-service").0, 200);
            assert_eq!(get("/", "X-None", "").0, 401);
            // admin:a&b/c
            assert_eq!(get("/", "Authorization", "Basic YWRtaW46YSZiL2M=").0, 200);
            eventually(TIMEOUT, "the access log has the request", || {
                let log = project.log();
                let is_logged = log.contains("\"GET /rest/v1/things HTTP/1.1\" 200");
                is_logged.then_some(()).ok_or(log)
            });
        },
    );
}
