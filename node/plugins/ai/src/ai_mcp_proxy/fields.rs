//! The fields of the configuration.

use troop_plugins_shared::config::flag;
use troop_schema::{Field, typedef};

/// An hour. A call holds two connections meanwhile.
const TIMEOUT_MAX_MS: u32 = 3_600_000;

type Fields = Vec<(&'static str, Field)>;

pub(super) fn all() -> Fields {
    let scope = Field::string()
        .default("tools")
        .one_of(["tools"])
        .describe("What the lists are for.");
    vec![
        (
            "mode",
            Field::string()
                .required()
                .one_of(["conversion-listener", "conversion-only", "listener", "passthrough-listener"])
                .describe(
                    "`conversion-listener` serves `tools`; `conversion-only` offers them to a `listener`; \
                     `passthrough-listener` forwards to an MCP server.",
                ),
        ),
        (
            "tools",
            Field::array(Field::record([about_tool(), request_of_tool()].concat()))
                .describe("Operations that are served as tools. With `passthrough-listener`, only their names and `acl` count."),
        ),
        ("server", Field::record(server()).describe("How `listener` and `conversion-listener` call tools.")),
        (
            "default_acl",
            Field::array(Field::record([vec![("scope", scope)], acl()].concat()))
                .describe("Access lists for the tools that have no `acl`."),
        ),
        (
            "consumer_identifier",
            Field::string()
                .required()
                .default("username")
                .one_of(["consumer_id", "custom_id", "username"])
                .describe("Field of consumers that access lists contain. The value of the instance that gets the MCP request counts."),
        ),
        (
            "include_consumer_groups",
            flag(false).describe("Whether access lists may name consumer groups. The value of the instance that gets the MCP request counts."),
        ),
        (
            "allowed_origins",
            Field::array(Field::string())
                .unlisted()
                .describe("Origins of other pages that may send MCP requests, such as `https://app.example`; `*` for all."),
        ),
        (
            "forward_client_token",
            Field::boolean()
                .default(false)
                .unlisted()
                .describe("Whether APIs get the bearer token of an authenticated MCP client, which the protocol forbids."),
        ),
        ("logging", Field::record(logging()).describe("What log plugins get under `ai.mcp`.")),
        (
            "max_request_body_size",
            Field::integer()
                .required()
                .default(1 << 20)
                .between(0, u32::MAX)
                .describe("Size in bytes above which an MCP request gets a 413; 0 for the limit of the node, 8 MiB."),
        ),
    ]
}

fn server() -> Fields {
    vec![
        (
            "tag",
            Field::string().describe(
                "A `listener` serves the tools of the instances that have this tag. Other modes ignore it.",
            ),
        ),
        (
            "timeout",
            Field::number()
                .required()
                .default(10_000)
                .between(1, TIMEOUT_MAX_MS)
                .describe("Milliseconds for the whole call of a tool."),
        ),
        (
            "forward_client_headers",
            flag(true).describe("Whether the request of a tool has the headers of the MCP request."),
        ),
    ]
}

fn logging() -> Fields {
    vec![
        (
            "log_statistics",
            flag(false).describe("Method, tool, latency, size and error of each message."),
        ),
        (
            "log_payloads",
            flag(false).describe("The bodies of request and response."),
        ),
        (
            "log_audits",
            flag(false).describe("What the access lists decided."),
        ),
    ]
}

fn acl() -> Fields {
    let names = || Field::array(Field::string());
    vec![
        (
            "allow",
            names().describe("The only consumers and groups that have access; null for all."),
        ),
        (
            "deny",
            names().describe("Consumers and groups without access, even if `allow` names them."),
        ),
    ]
}

/// What clients learn of a tool, and which of them.
fn about_tool() -> Fields {
    let hint = |text| Field::boolean().describe(text);
    let annotations = vec![
        ("title", Field::string().describe("Name for people.")),
        ("read_only_hint", hint("Whether it changes nothing.")),
        ("destructive_hint", hint("Whether it may delete or overwrite.")),
        (
            "idempotent_hint",
            hint("Whether a repeated call changes nothing more."),
        ),
        (
            "open_world_hint",
            hint("Whether it reaches beyond a closed set of things."),
        ),
    ];
    vec![
        (
            "name",
            Field::string().describe("Name of the tool; null for its title, or else the route's name with its position, as in `orders-1`."),
        ),
        ("description", Field::string().required().describe("Tells the model what the tool does.")),
        ("annotations", Field::record(annotations).nullable().describe("Hints for clients.")),
        ("acl", Field::record(acl()).nullable().describe("Access lists that replace `default_acl`.")),
    ]
}

fn request_of_tool() -> Fields {
    let values = || Field::array(Field::string().len_min(0).referenceable());
    vec![
        (
            "method",
            Field::string()
                .one_of(["DELETE", "GET", "PATCH", "POST", "PUT"])
                .describe("Null for the route's only method, or else `POST` with a `request_body` and `GET` without."),
        ),
        (
            "scheme",
            Field::string()
                .one_of(["http", "https"])
                .describe("Scheme that routes see; null for the client's, if the route has it."),
        ),
        ("host", Field::string().describe("`Host` that routes see; null for one of the route, or else the client's.")),
        (
            "path",
            Field::string().describe("Path that routes see, with `{name}` for parameters. Without a leading slash it follows the route's path."),
        ),
        (
            "headers",
            Field::map(typedef::header_name(), values()).describe("Headers of each call. Clients cannot see or replace them."),
        ),
        (
            "query",
            Field::map(Field::string(), values()).describe("Query arguments of each call. Clients cannot see or replace them."),
        ),
        (
            "parameters",
            Field::array(Field::json().required()).describe("OpenAPI's parameter objects. Each is an argument such as `query_id`."),
        ),
        (
            "request_body",
            Field::json().describe("OpenAPI's request body object, for JSON or a form. It is the argument `body`."),
        ),
        (
            "responses",
            Field::json().describe("OpenAPI's responses object. The JSON schema of its first success is that of the structured result."),
        ),
    ]
}
