//! Every dependency of a node, with what the manual says about its failure.

use super::{
    files,
    scene::{
        Scene,
        Traffic::{self, Continues, Fails},
    },
    servers,
};

pub struct Row {
    pub name: &'static str,
    pub effect: &'static str,
    /// Words of the status while the dependency fails. An ellipsis stands for any text.
    pub says: &'static str,
    /// The starts of the paths, below `node/`, of the files that use the dependency.
    pub sources: &'static [&'static str],
    pub check: Check,
}

pub enum Check {
    Here(fn() -> Scene, Traffic),
    WithRedis(fn() -> Scene, Traffic),
    /// The file and the name of a test of its own, for a dependency that does not meet the failures of this table.
    Elsewhere(&'static str, &'static str),
}

pub const ROWS: [Row; 35] = [
    Row {
        name: "A name server",
        effect: "The last addresses stay in use. See [DNS](dns.md).",
        says: "DNS lookups of … fail at",
        sources: &["base/dns/"],
        check: Check::Elsewhere(
            "node/base/dns/src/resolver/tests.rs",
            "a_failure_that_the_last_answer_hides_is_named_until_it_ends",
        ),
    },
    Row {
        name: "A service, a target or the model of `ai-proxy`",
        effect: "Requests are retried elsewhere, or get 502 to 504. [`troop top`](../operate/status.md) shows their causes.",
        says: "",
        sources: &[
            "proxy/backends/",
            "proxy/gateway/src/upstream/",
            "proxy/gateway/src/stream/",
        ],
        check: Check::Elsewhere(
            "node/proxy/backends/tests/changing_world/main.rs",
            "every_caller_follows_a_changing_world",
        ),
    },
    Row {
        name: "The keys of an identity provider",
        effect: "Tokens are verified with the last keys, for up to 7 days after `cache_ttl`. Without keys, requests get 500. A key set without a usable key withdraws all keys, and the status says so.",
        says: "the identity provider … fails",
        sources: &[
            "plugins/auth/src/openid/",
            "plugins/auth/src/openid_connect/",
            "plugins/auth/src/oidc",
            "plugins/auth/src/jwt_keycloak.rs",
        ],
        check: Check::Here(servers::signing_keys, Continues),
    },
    Row {
        name: "The token, introspection or UserInfo endpoint of an identity provider",
        effect: "Requests that need a call fail. Cached results and sessions last until they expire.",
        says: "calls to the identity provider … fail",
        sources: &[],
        check: Check::Here(servers::introspection, Fails),
    },
    Row {
        name: "The authorizer of `forward-auth`",
        effect: "Requests get 500.",
        says: "the authorizer at … fails",
        sources: &["plugins/auth/src/authorizer_client.rs"],
        check: Check::Here(servers::forward_auth, Fails),
    },
    Row {
        name: "OPA",
        effect: "Requests get 500.",
        says: "OPA at … fails",
        sources: &[],
        check: Check::Here(servers::opa, Fails),
    },
    Row {
        name: "An LDAP server",
        effect: "Requests get 500, unless their password was checked within `cache_ttl`.",
        says: "the LDAP server at … fails",
        sources: &["plugins/auth/src/ldap_auth/"],
        check: Check::Here(servers::ldap, Fails),
    },
    Row {
        name: "An OCSP responder or the server of a CRL",
        effect: "A CRL counts until its `nextUpdate`. Without a status, `STRICT` refuses the client and `IGNORE_CA_ERROR` admits it.",
        says: "mtls-auth cannot check revocations",
        sources: &["plugins/auth/src/mtls_auth/"],
        check: Check::Elsewhere(
            "tests/it/mtls_auth/revocation.rs",
            "a_silent_responder_delays_one_request_until_the_timeout",
        ),
    },
    Row {
        name: "Redis",
        effect: "Limits with `fault_tolerant` let requests pass. See [Redis](redis.md) for the other plugins.",
        says: "Redis at … fails",
        sources: &["plugins/shared/src/redis_client"],
        check: Check::WithRedis(servers::redis, Continues),
    },
    Row {
        name: "HashiCorp Vault",
        effect: "The last values stay in use for `resurrect_ttl`. Secrets are read again only if the vault has a `ttl`.",
        says: "the vault … fails",
        sources: &["config/vault/src/hcv"],
        check: Check::Here(servers::hashicorp_vault, Continues),
    },
    Row {
        name: "AWS Secrets Manager",
        effect: "The last values stay in use for `resurrect_ttl`. Secrets are read again only if the vault has a `ttl`.",
        says: "the vault … fails",
        sources: &["config/vault/src/aws.rs"],
        check: Check::Here(servers::secrets_manager, Continues),
    },
    Row {
        name: "STS, or another source of AWS credentials",
        effect: "The last credentials stay in use until they expire. Requests then get 500.",
        says: "a plugin … AWS",
        sources: &["base/aws/"],
        check: Check::Here(servers::aws_credentials, Continues),
    },
    Row {
        name: "Google's token endpoint",
        effect: "The last token stays in use until it expires. Requests then get 500.",
        says: "a plugin cannot call Vertex AI as",
        sources: &["plugins/ai/src/google.rs"],
        check: Check::Here(servers::google_token, Continues),
    },
    Row {
        name: "AWS Lambda",
        effect: "Requests get 500.",
        says: "the Lambda function … cannot be called",
        sources: &["plugins/serverless/src/aws_lambda/"],
        check: Check::Here(servers::lambda, Fails),
    },
    Row {
        name: "Azure Functions",
        effect: "Requests get 500.",
        says: "the Azure function … cannot be called",
        sources: &["plugins/serverless/src/azure_functions/"],
        check: Check::Here(servers::azure_function, Fails),
    },
    Row {
        name: "The model of `ai-request-transformer` or `ai-response-transformer`",
        effect: "Requests fail.",
        says: "cannot call its model",
        sources: &["plugins/ai/src/call.rs"],
        check: Check::Here(servers::transformer_model, Fails),
    },
    Row {
        name: "A plugin server",
        effect: "The requests of its plugins get 500. troop restarts a server that it has started.",
        says: "plugin server",
        sources: &["proxy/plugin-server/"],
        check: Check::Elsewhere(
            "tests/it/clients/plugin_servers.rs",
            "a_node_is_not_ready_before_its_server_listens_and_requests_fail",
        ),
    },
    Row {
        name: "A server that a Lua script calls",
        effect: "The script gets an error, and decides.",
        says: "",
        sources: &["proxy/lua/src/modules/"],
        check: Check::Elsewhere("tests/it/name_servers.rs", "a_script_reaches_its_server"),
    },
    Row {
        name: "An ACME CA or its DNS provider",
        effect: "The present certificates stay in use. The order is repeated after [a pause](../guides/acme.md).",
        says: "acme",
        sources: &["plugins/security/src/acme/"],
        check: Check::Elsewhere(
            "node/plugins/security/src/acme/tests.rs",
            "a_failed_order_is_in_the_verdict_until_its_plugin_is_removed",
        ),
    },
    Row {
        name: "The place for backups",
        effect: "Traffic is unaffected. The backup is repeated after five minutes.",
        says: "backup",
        sources: &["cluster/backup/"],
        check: Check::Elsewhere(
            "tests/it/backups.rs",
            "a_failed_backup_is_visible_and_a_bucket_restores_a_lost_cluster",
        ),
    },
    Row {
        name: "The API server of Kubernetes",
        effect: "The last configuration and endpoints stay in use.",
        says: "changes in Kubernetes are not applied",
        sources: &["control/kubernetes/"],
        check: Check::Elsewhere(
            "tests/it/kubernetes/faults.rs",
            "nodes_serve_and_restart_while_the_api_server_is_dead",
        ),
    },
    Row {
        name: "The server of `http-log`",
        effect: "Traffic is unaffected. Entries wait in the queue for up to `max_retry_time`.",
        says: "http-log … cannot deliver",
        sources: &["plugins/observe/src/log_queue/http_endpoint.rs"],
        check: Check::Here(servers::http_log, Continues),
    },
    Row {
        name: "The collector of `opentelemetry`",
        effect: "Traffic is unaffected. Entries wait in the queue for up to `max_retry_time`.",
        says: "opentelemetry … cannot deliver",
        sources: &["base/export/"],
        check: Check::Here(servers::opentelemetry, Continues),
    },
    Row {
        name: "The collector of `zipkin`",
        effect: "Traffic is unaffected. Entries wait in the queue for up to `max_retry_time`.",
        says: "zipkin … cannot deliver",
        sources: &[],
        check: Check::Here(servers::zipkin, Continues),
    },
    Row {
        name: "The collector at `tracing_endpoint`",
        effect: "Traffic is unaffected. Spans are lost after three attempts.",
        says: "tracing_endpoint cannot deliver",
        sources: &[],
        check: Check::Here(servers::tracing_endpoint, Continues),
    },
    Row {
        name: "The server of `tcp-log`",
        effect: "Traffic is unaffected. Entries are lost.",
        says: "tcp-log … cannot deliver",
        sources: &["plugins/observe/src/log_queue/connection.rs"],
        check: Check::Here(servers::tcp_log, Continues),
    },
    Row {
        name: "The UDP server of `udp-log`, `statsd`, `datadog` or `loggly`",
        effect: "Traffic is unaffected. Entries are lost, which UDP does not report.",
        says: "",
        sources: &["plugins/observe/src/log_queue/datagrams.rs"],
        check: Check::Elsewhere("tests/it/name_servers.rs", "log_entries_are_delivered_over_udp"),
    },
    Row {
        name: "The socket of `syslog`",
        effect: "Traffic is unaffected. Entries are lost.",
        says: "syslog",
        sources: &["plugins/observe/src/syslog/"],
        check: Check::Elsewhere(
            "node/plugins/observe/src/syslog/sink.rs",
            "a_syslog_that_is_not_read_is_an_incident",
        ),
    },
    Row {
        name: "The file of `file-log`",
        effect: "Traffic is unaffected. Entries are lost.",
        says: "file-log … cannot deliver",
        sources: &["plugins/observe/src/file_log/"],
        check: Check::Here(files::file_log, Continues),
    },
    Row {
        name: "An access log",
        effect: "Traffic is unaffected. Lines are lost.",
        says: "access log … cannot be written",
        sources: &["proxy/gateway/src/observe/access_log"],
        check: Check::Here(files::access_log, Continues),
    },
    Row {
        name: "Standard output and standard error",
        effect: "Traffic is unaffected. Lines are lost once their queue is full.",
        says: "has been blocked",
        sources: &["base/telemetry/"],
        check: Check::Elsewhere(
            "tests/it/blocked_logs.rs",
            "a_node_whose_standard_error_is_not_read_serves_says_so_and_stops",
        ),
    },
    Row {
        name: "The audit log",
        effect: "See [auditing](../operate/admin-security.md).",
        says: "the audit log cannot be written",
        sources: &["control/admin/src/audit_log"],
        check: Check::Elsewhere(
            "tests/it/admin_tokens.rs",
            "the_audit_log_survives_a_crash_and_shows_a_changed_line",
        ),
    },
    Row {
        name: "A country database",
        effect: "The last good copy stays in use for up to 30 days, or until a restart. Requests then get 500.",
        says: "the country database … cannot be used",
        sources: &["plugins/security/src/country_restriction/"],
        check: Check::Here(files::country_database, Continues),
    },
    Row {
        name: "A file with CA certificates",
        effect: "The last good certificates stay in use until a restart.",
        says: "the files of … cannot be read again",
        sources: &["src/options/authority_files.rs"],
        check: Check::Here(files::authorities, Continues),
    },
    Row {
        name: "A file with the node's certificate or key",
        effect: "The last good certificate stays in use until a restart.",
        says: "the certificate in … cannot be read again",
        sources: &["proxy/gateway/src/downstream/tls/default_certificate.rs"],
        check: Check::Here(files::certificate, Continues),
    },
];
