//! Finds configurations of models that are valid, but that rarely work with a self-hosted server.

use serde_json::Value;
use troop_schema::{Code, InstanceLint, values_at};

pub(crate) fn of_models(instance: &Value) -> InstanceLint {
    let places = [
        ("config", "config.model.options.upstream_url"),
        ("config.llm", "config.llm.model.options.upstream_url"),
        ("config.targets", "config.targets"),
    ];
    for (path, field) in places {
        if values_at(instance, path).into_iter().any(has_base_url) {
            return InstanceLint::warning_if(
                true,
                Code::BaseUrl,
                field,
                "has a URL that ends in /v1, and no path is added to it",
            );
        }
    }
    let (targets, balancer) = (
        values_at(instance, "config.targets"),
        &instance["config"]["balancer"],
    );
    let has_spare = |target: &&Value| {
        let is_alike = |other: &&&Value| {
            other["route_type"] == target["route_type"]
                && other["model"]["model_alias"] == target["model"]["model_alias"]
        };
        target["model"]["options"]["upstream_url"].is_string() && targets.iter().filter(is_alike).count() > 1
    };
    let fails_over = values_at(balancer, "failover_criteria")
        .into_iter()
        .any(|criterion| criterion == "http_503");
    InstanceLint::warning_if(
        !fails_over && balancer["retries"] != 0 && targets.iter().any(has_spare),
        Code::NoFailover,
        "config.balancer.failover_criteria",
        "lets clients get the 503 of a restarting server while another target could answer",
    )
}

fn has_base_url(target: &Value) -> bool {
    let (model, options) = (&target["model"], &target["model"]["options"]);
    let gets_path = target["route_type"] == "preserve"
        || model["provider"] == "huggingface"
        || options["upstream_path"].is_string();
    !gets_path
        && options["upstream_url"]
            .as_str()
            .is_some_and(|url| url.trim_end_matches('/').ends_with("/v1"))
}
