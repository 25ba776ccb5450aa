//! The settings of a plugin that most people fill in. Forms show them first, and the others after a click. A plugin that
//! is not listed here begins with what it requires, and with its first settings.

use crate::schema::{Field, Shape};

/// A configuration with no more settings than this is shown whole.
const SHORT: usize = 8;
const FIRST_OF_UNLISTED: usize = 4;

#[rustfmt::skip]
const ESSENTIAL: [(&str, &str); 25] = [
    ("acme", "account_email tos_accepted domains api_uri"),
    ("ai-proxy-advanced", "targets balancer"),
    ("ai-request-transformer", "prompt llm"),
    ("ai-response-transformer", "prompt llm"),
    ("aws-lambda", "function_name aws_region aws_key aws_secret aws_assume_role_arn"),
    ("azure-functions", "appname functionname apikey clientid"),
    ("canary", "upstream_host upstream_port percentage hash"),
    ("datadog", "host port prefix"),
    ("http-log", "http_endpoint method headers"),
    ("jwt", "claims_to_verify key_claim_name maximum_expiration anonymous"),
    ("jwt-keycloak", "allowed_iss algorithm scope roles"),
    ("ldap-auth", "ldap_host ldap_port base_dn attribute ldaps start_tls"),
    ("mtls-auth", "ca_certificates consumer_by skip_consumer_lookup anonymous"),
    ("oauth2", "enable_authorization_code enable_client_credentials scopes mandatory_scope token_expiration"),
    ("oidc", "discovery client_id client_secret redirect_uri scope bearer_only"),
    ("oidcify", "issuer client_id client_secret redirect_uri scopes"),
    ("opa", "opa_host opa_port opa_path opa_protocol"),
    ("openid-connect", "issuer client_id client_secret redirect_uri scopes audience_required auth_methods"),
    ("opentelemetry", "traces_endpoint logs_endpoint sampling_rate headers"),
    ("proxy-cache", "strategy cache_ttl content_type response_code request_method"),
    ("rate-limiting", "second minute hour day limit_by policy"),
    ("rate-limiting-advanced", "limit window_size window_type identifier strategy"),
    ("session", "secret storage idling_timeout rolling_timeout"),
    ("statsd", "host port prefix"),
    ("zipkin", "http_endpoint sample_ratio local_service_name"),
];

/// Marks them in the field `config`, and puts them first.
pub(crate) fn mark(plugin: &str, fields: &mut [Field]) {
    let config = fields.iter_mut().find(|field| field.name == "config");
    let Some(Shape::Record(members)) = config.map(|config| &mut config.shape) else {
        return;
    };
    let listed = ESSENTIAL.iter().find(|(own, _)| *own == plugin);
    let place = |member: &Field| listed?.1.split(' ').position(|name| name == member.name);
    let is_short = members.len() <= SHORT && listed.is_none();
    for (at, member) in members.iter_mut().enumerate() {
        let is_first = listed.is_none() && at < FIRST_OF_UNLISTED;
        let is_record = matches!(member.shape, Shape::Record(_));
        member.is_essential = place(member).is_some() || is_needed(member) || is_short || is_first;
        // Records stay closed unless something in them is needed.
        member.is_open = is_record && (place(member).is_some() || is_needed(member));
    }
    members.sort_by_key(|member| place(member).unwrap_or(usize::MAX));
}

/// Whether the plugin is refused without it.
fn is_needed(field: &Field) -> bool {
    let is_required = field.is_required && field.default.is_null() && !field.is_generated;
    match &field.shape {
        Shape::Record(members) => is_required && members.iter().any(is_needed),
        _ => is_required,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{example_fields::field, manual};

    fn essential(plugin: &str, members: Vec<Field>) -> Vec<String> {
        let mut fields = [field("config", Shape::Record(members))];
        mark(plugin, &mut fields);
        let Shape::Record(members) = &fields[0].shape else {
            unreachable!()
        };
        let marked = members.iter().filter(|member| member.is_essential);
        marked.map(|member| member.name.clone()).collect()
    }

    #[test]
    fn listed_and_required_settings_are_essential() {
        let mut members: Vec<Field> = (0..9).map(|at| field(&format!("f{at}"), Shape::Text)).collect();
        members[7].is_required = true;
        members.extend(["client_id", "issuer"].map(|name| field(name, Shape::Text)));
        assert_eq!(
            essential("openid-connect", members.clone()),
            ["issuer", "client_id", "f7"]
        );
        assert_eq!(
            essential("my-own", members.clone()),
            ["f0", "f1", "f2", "f3", "f7"]
        );
        assert_eq!(essential("my-own", members[..SHORT].to_vec()).len(), SHORT);
    }

    #[test]
    fn the_listed_settings_are_in_the_reference_of_their_plugin() {
        let reference = manual::page("reference/plugins").unwrap().1.into_string();
        let mut checked = 0;
        for section in reference.split("<h2 id=\"") {
            let listed = ESSENTIAL
                .iter()
                .find(|(plugin, _)| section.starts_with(&format!("{plugin}\"")));
            let Some((plugin, names)) = listed else { continue };
            for name in names.split(' ') {
                assert!(
                    section.contains(&format!("<code>config.{name}</code>")),
                    "{plugin}: {name}"
                );
            }
            checked += 1;
        }
        assert!(checked >= 20, "{checked}");
    }
}
