//! The libraries of OpenAI, Anthropic, Google, Amazon and others as clients of `ai-proxy`, and as judges of what it sends;
//! and a server of grpcio behind the plugins that translate JSON. The tests themselves are in `clients/models/`.

use super::{file, python_of, run};
use std::{env, path::Path};
use troop_tests::node::Node;

fn passes(modules: &str) {
    let mut node = Node::single(&[]);
    let mut tests = python_of("TROOP_MODELS_PYTHON", "models");
    tests.current_dir(file("models")).args(["-m", "unittest"]);
    tests.args(modules.split(' '));
    // The libraries compile slowly, and nothing may be written into the source tree.
    tests.env(
        "PYTHONPYCACHEPREFIX",
        concat!(env!("CARGO_TARGET_TMPDIR"), "/python"),
    );
    tests.env("TEST_ADMIN", node.admin().address().to_string());
    tests.env("TEST_PROXY", node.addresses().proxy.to_string());
    let usual = || {
        Path::new(&env::var_os("HOME").unwrap_or_default())
            .join(".cache/troop/model-modules")
            .into()
    };
    tests.env(
        "TEST_NODE_DIRECTORY",
        env::var_os("TROOP_MODEL_MODULES").unwrap_or_else(usual),
    );
    tests.env("no_proxy", "*");
    run(tests).expecting(0);
    node.stop();
}

#[test]
#[ignore = "needs the libraries of model providers"]
fn providers_accept_translated_requests() {
    passes("test_requests");
}

#[test]
#[ignore = "needs the libraries of model providers"]
fn openais_library_reads_translated_responses() {
    passes("test_responses");
}

#[test]
#[ignore = "needs the libraries of model providers"]
fn preserved_requests_stay_as_they_are_and_are_counted() {
    passes("test_preserved");
}

#[test]
#[ignore = "needs the libraries of model providers"]
fn libraries_see_no_failover_and_understand_limits_and_budgets() {
    passes("test_limits test_sessions");
}

#[test]
#[ignore = "needs the libraries of model providers for Python and JavaScript"]
fn both_makers_libraries_run_generated_sessions_through_each_pair_of_formats() {
    passes("test_agents");
}

#[test]
#[ignore = "needs the libraries of model providers"]
fn the_sdk_of_mcp_works_as_client_and_as_server() {
    passes("test_mcp");
}

#[test]
#[ignore = "needs the libraries of model providers"]
fn failures_and_enums_of_a_grpc_server_are_transcoded() {
    passes("test_transcoding");
}

#[test]
#[ignore = "needs llama.cpp"]
fn the_libraries_get_the_answers_of_a_real_model() {
    passes("test_real_server");
}
