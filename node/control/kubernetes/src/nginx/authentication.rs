//! Translates `auth-secret`, `auth-url` and `auth-tls-secret` into the plugins `htpasswd-auth`, `forward-auth` and
//! `mtls-auth`. If anything in these annotations is missing or invalid, the rule responds with 503.

use super::{
    annotations::{Annotations, problem},
    context::{Context, Host, field, is_acme_challenge},
    headers::{SENT_TO_AUTHORIZERS, is_sent},
    snippet::{Place, Snippet},
    variables,
};
use crate::{
    ingress_rule::{Plugin, Rule},
    kong::{certificates, privileges},
    model::{ConfigMap, Secret},
};
use serde_json::{Value, json};
use troop_schema::{Record, is_vault_reference};

/// The timeout of a request to the external auth service. It equals nginx's default `proxy_read_timeout`.
const AUTHORIZER_TIMEOUT_MS: u32 = 60_000;

pub fn by_password(cx: &Context<'_, '_>, rule: &mut Rule) -> Result<(), String> {
    let annotations = cx.annotations;
    let is_named = ["auth-type", "auth-secret"]
        .iter()
        .any(|name| annotations.written(name).is_some());
    if !is_named || is_acme_challenge(rule) {
        return Ok(());
    }
    if annotations.text("auth-type") != Some("basic") {
        return Err(problem("auth-type", "must be basic"));
    }
    let secret = cx.named::<Secret>(cx.ingress, annotations, "auth-secret")?;
    let lines = match annotations.text("auth-secret-type").unwrap_or("auth-file") {
        "auth-file" => {
            let file = secret.text("auth");
            file.ok_or_else(|| problem("auth-secret", "names a Secret without the key `auth`"))?
                .to_owned()
        }
        "auth-map" => {
            let line = |name: &str| format!("{name}:{}", secret.text(name).unwrap_or_default().trim());
            secret.keys().map(line).collect::<Vec<_>>().join("\n")
        }
        _ => return Err(problem("auth-secret-type", "must be auth-file or auth-map")),
    };
    let config = json!({
        "htpasswd": literal("auth-secret", &lines)?,
        "realm": annotations.text("auth-realm").unwrap_or("Authentication required"),
        "hide_credentials": true,
    });
    rule.plugins.push(Plugin::new("htpasswd-auth", config));
    Ok(())
}

/// Whether the certificate of the server at `auth-url` is verified. ingress-nginx has no annotation for this. Only the
/// object that names the URL can turn it off, so that an Ingress cannot weaken the check of its IngressClass.
fn verifies_authorizer(annotations: Annotations<'_>) -> bool {
    let owner = annotations.defaults.unwrap_or(annotations.object_meta);
    owner.annotation("troop.internal/auth-ssl-verify") != Some("false")
}

pub fn by_authorizer(cx: &mut Context<'_, '_>, rule: &mut Rule) -> Result<(), String> {
    // An `auth-url` on the Ingress replaces the `auth-url` on its IngressClass, together with all related options.
    let of_ingress = Annotations::of(&cx.ingress.meta);
    let ignores_class =
        of_ingress.written("auth-url").is_some() || cx.flag("enable-global-auth") == Some(false);
    let annotations = if ignores_class { of_ingress } else { cx.annotations };
    let Some(url) = annotations
        .written("auth-url")
        .filter(|_| !is_acme_challenge(rule))
    else {
        return Ok(());
    };
    let (meta, has_tls) = (of_ingress.object_meta, cx.has_tls(rule));
    let per_request = |text: &str| {
        variables::replace(text, |name| match name {
            "pass_access_scheme" => Some("${scheme}".to_owned()),
            "best_http_host" => Some("${http_host}".to_owned()),
            "server_name" => Some("${host}".to_owned()),
            "req_id" => Some("${request_id}".to_owned()),
            _ => variables::of_objects(meta, rule, name),
        })
    };
    // Before the query string, `$host` expands to the rule's host instead of the request's, so that the client cannot
    // choose the auth service.
    let (place, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    let place = variables::replace(place, |name| variables::of_rule(meta, rule, has_tls, name));
    if place.is_empty() {
        return Err(problem("auth-url", "is empty"));
    }
    let config = json!({
        "url": place + &per_request(query),
        "method": annotations.text("auth-method").unwrap_or("GET"),
        "extra_headers": authorizer_headers(cx, annotations, rule, has_tls)?,
        "response_headers": annotations.list("auth-response-headers"),
        "response_cookies": ["*"],
        "refusal": "status",
        "signin_url": annotations.text("auth-signin").map(per_request),
        "signin_redirect_param": annotations.text("auth-signin-redirect-param").unwrap_or("rd"),
        "timeout": AUTHORIZER_TIMEOUT_MS,
        "ssl_verify": verifies_authorizer(annotations),
    });
    // If the host of the URL contains a variable, the Ingress can choose the server even when the URL comes from its
    // IngressClass.
    let after_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = after_scheme.split(['/', '?']).next().unwrap_or_default();
    let is_external_only =
        (ignores_class || authority.contains('$')) && !privileges::is_trusted(cx.view, &meta.namespace);
    if is_external_only && privileges::field_calling_node(&config).is_some() {
        return Err(problem(
            "auth-url",
            "leads to the node itself, which needs kubernetes_trusted_namespaces",
        ));
    }
    rule.plugins.push(Plugin {
        is_external_only,
        ..Plugin::new("forward-auth", config)
    });
    Ok(())
}

fn authorizer_headers(
    cx: &mut Context<'_, '_>,
    annotations: Annotations<'_>,
    rule: &Rule,
    has_tls: bool,
) -> Result<Record, String> {
    const MAP: &str = "auth-proxy-set-headers";
    const REDIRECT: &str = "auth-request-redirect";
    let meta = &cx.ingress.meta;
    let snippet = Snippet::of(annotations, Place::Authorizer)?;
    let mut written = Vec::new();
    if annotations.text(MAP).is_some() {
        let map = cx.named::<ConfigMap>(cx.ingress, annotations, MAP)?;
        written.extend(
            map.data
                .iter()
                .map(|(name, value)| (MAP, name.as_str(), value.trim())),
        );
    }
    written.extend(
        annotations
            .text(REDIRECT)
            .map(|value| (REDIRECT, "X-Auth-Request-Redirect", value)),
    );
    let lines = snippet.request_headers.iter();
    written.extend(lines.map(|(name, value)| ("auth-snippet", name.as_str(), value.as_str())));
    written.retain(|(_, name, value)| !is_sent(&SENT_TO_AUTHORIZERS, name, value));
    let mut headers = Record::new();
    for (annotation, name, value) in written {
        let value = variables::replace(value, |name| variables::of_rule(meta, rule, has_tls, name));
        // It is safe to skip this header. It only says where to return after a login, and the plugin sends the
        // request's URI by default.
        if annotation == REDIRECT && value.contains('$') {
            if !["$request_uri", "$escaped_request_uri"].contains(&value.as_str()) {
                cx.warn(
                    REDIRECT,
                    "has a variable that is not supported, so it is $request_uri",
                );
            }
            continue;
        }
        if value.contains('$') {
            return Err(problem(annotation, "has a variable that is not supported"));
        }
        headers.insert(name.to_owned(), literal(annotation, &value)?);
    }
    Ok(headers)
}

/// Adds client certificate authentication from the `auth-tls-*` annotations. In ingress-nginx they apply to the whole
/// host, so one Ingress also protects the paths of other Ingresses with that host.
pub fn by_certificate(cx: &mut Context<'_, '_>, host: &Host<'_>, rule: &mut Rule) -> Result<(), String> {
    const NAME: &str = "auth-tls-secret";
    let (owner, annotations) = match host.client_certificates {
        Some(other) if cx.annotations.written(NAME).is_none() => (other, Annotations::of(&other.meta)),
        _ => (cx.ingress, cx.annotations),
    };
    let mode = annotations.text("auth-tls-verify-client");
    if mode == Some("off") || is_acme_challenge(rule) {
        return Ok(());
    }
    if annotations.written(NAME).is_none() {
        return match mode {
            Some("on") => Err(problem("auth-tls-verify-client", "needs auth-tls-secret")),
            _ => Ok(()),
        };
    }
    let of_owner = |reason: String| format!("{reason} (on the Ingress {})", owner.meta.key());
    let secret = cx.named::<Secret>(owner, annotations, NAME).map_err(of_owner)?;
    let ca_certificates = certificates::ca_certificates(
        &secret.reference(),
        secret.text("ca.crt").unwrap_or_default(),
        cx.out,
    )
    .map_err(|reason| {
        of_owner(problem(
            NAME,
            &format!("names a Secret whose `ca.crt` cannot be used: {reason}"),
        ))
    })?;
    let revoked = secret
        .bytes("ca.crl")
        .map(|list| literal(NAME, &String::from_utf8_lossy(list)));
    let depth = annotations
        .number("auth-tls-verify-depth")?
        .filter(|depth| *depth > 0);
    let config = json!({
        "ca_certificates": ca_certificates,
        "crl": revoked.transpose()?,
        "verify_client": mode.filter(|mode| ["optional", "optional_no_ca"].contains(mode)).unwrap_or("on"),
        "verify_depth": depth.unwrap_or(1).min(6),
        "subject_regex": annotations.text("auth-tls-match-cn"),
        "error_page": annotations.text("auth-tls-error-page"),
        "pass_certificate": annotations.is_on("auth-tls-pass-certificate-to-upstream"),
        "skip_consumer_lookup": true, "send_ca_dn": true, "ssl_client_headers": true, "revocation_check_mode": "SKIP",
    });
    rule.plugins.push(Plugin::new("mtls-auth", config));
    // Without `snis` on the route, the clients of all hosts would be asked for a certificate.
    if let Some(host) = &rule.host {
        let names: Vec<_> = [host].into_iter().chain(&rule.aliases).cloned().collect();
        *field(rule, "snis") = json!(names);
    }
    Ok(())
}

/// Returns a rule that responds with 421 to requests for an mTLS-protected host that arrive on a connection with a
/// different SNI. They must not fall through to a rule without the certificate check. After a 421, browsers open a new
/// connection.
pub fn for_other_server_names(protected: &Rule) -> Option<Rule> {
    if protected.closed.is_some() || !protected.route.contains_key("snis") {
        return None;
    }
    let mut rule = Rule {
        backend: None,
        plugins: Vec::new(),
        suffix: "misdirected".to_owned(),
        ..protected.clone()
    };
    rule.route
        .retain(|name, _| ["protocols", "https_redirect_status_code"].contains(&name.as_str()));
    *field(&mut rule, "backends") = json!([{ "status": 421 }]);
    Some(rule)
}

/// Returns `text` as the value of a plugin field that resolves vault references. Fails if it is such a reference,
/// because that would let a namespace read the nodes' secrets.
fn literal(annotation: &str, text: &str) -> Result<Value, String> {
    let value = json!(text);
    if is_vault_reference(&value) {
        return Err(problem(
            annotation,
            "leads to a reference to a vault, which is not allowed here",
        ));
    }
    Ok(value)
}
