//! The configuration fields of `ai-mcp-proxy`.

use troop_plugins_shared::config::flag;
use troop_schema::{Field, Masking, typedef};

/// The longest timeout is one hour, because a tool call holds two connections while it runs.
const TIMEOUT_MAX_MS: u32 = 3_600_000;

type Fields = Vec<(&'static str, Field)>;

pub(super) fn all() -> Fields {
    let scope = Field::string()
        .default("tools")
        .one_of(["tools"])
        .describe("Kind of MCP object that `allow` and `deny` apply to.");
    vec![
        (
            "mode",
            Field::string()
                .required()
                .one_of([
                    "conversion-listener",
                    "conversion-only",
                    "listener",
                    "passthrough-listener",
                ])
                .describe(
                    "With `conversion-listener`, the plugin is an MCP server for the API operations in \
                     `tools`. With `listener`, it is an MCP server for the tools that other instances of the \
                     plugin define. With `conversion-only`, it only defines tools for a `listener` instance \
                     to serve. With `passthrough-listener`, it forwards requests to an existing MCP server.",
                ),
        ),
        (
            "tools",
            Field::array(Field::record([about_tool(), request_of_tool()].concat())).describe(
                "API operations that are served as MCP tools. In the mode `passthrough-listener`, only the \
                 name and the `acl` of each tool are used.",
            ),
        ),
        (
            "server",
            Field::record(server())
                .describe("Options of the MCP server in the modes `listener` and `conversion-listener`."),
        ),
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
                .describe(
                    "Field by which access lists identify consumers. An instance in the mode `listener` \
                     applies its own value to all tools that it serves, even though other instances define \
                     them.",
                ),
        ),
        (
            "include_consumer_groups",
            flag(false).describe(
                "Whether access lists may contain consumer groups. An instance in the mode `listener` \
                 applies its own value to all tools that it serves, even though other instances define them.",
            ),
        ),
        (
            "allowed_origins",
            Field::array(Field::string()).unlisted().describe(
                "Origins from which web pages may send cross-origin MCP requests, such as \
                 `https://app.example`. `*` allows all origins.",
            ),
        ),
        (
            "forward_client_token",
            Field::boolean().default(false).unlisted().describe(
                "Whether the bearer token of an authenticated MCP client is forwarded to the APIs that the \
                 tools call. The MCP specification forbids this.",
            ).protects_when(false),
        ),
        (
            "logging",
            Field::record(logging())
                .describe("Data that is added to the entries of log plugins, under the key `ai.mcp`."),
        ),
        (
            "max_request_body_size",
            Field::integer()
                .required()
                .default(1 << 20)
                .between(0, u32::MAX)
                .describe(
                    "Maximum size of an MCP request body, in bytes. Larger requests get a 413. With 0, the \
                     node's limit of 8 MiB applies.",
                ),
        ),
    ]
}

fn server() -> Fields {
    vec![
        (
            "tag",
            Field::string().describe(
                "In the mode `listener`, the plugin serves the tools of all plugin instances with this tag. \
                 Other modes ignore this field.",
            ),
        ),
        (
            "timeout",
            Field::number()
                .required()
                .default(10_000)
                .between(1, TIMEOUT_MAX_MS)
                .describe("Timeout for a whole tool call, in ms."),
        ),
        (
            "forward_client_headers",
            flag(true).describe(
                "Whether the headers of a client's tool call are copied to the resulting request to the API.",
            ),
        ),
    ]
}

fn logging() -> Fields {
    vec![
        (
            "log_statistics",
            flag(false)
                .describe("Whether to log the method, tool, latency, size and error of each MCP message."),
        ),
        (
            "log_payloads",
            flag(false)
                .describe("Whether to log the request and response bodies.")
                .protects_when(false),
        ),
        (
            "log_audits",
            flag(false).describe("Whether to log the decisions of the access lists."),
        ),
    ]
}

fn acl() -> Fields {
    let names = || Field::array(Field::string());
    vec![
        (
            "allow",
            names().describe(
                "Consumers and groups that have access. If null, everyone who is not in `deny` has access.",
            ),
        ),
        (
            "deny",
            names().describe("Consumers and groups that are denied access, even if they are in `allow`."),
        ),
    ]
}

/// Returns the fields that describe a tool to clients, and the field that controls which clients may use the tool.
fn about_tool() -> Fields {
    let hint = |text| Field::boolean().describe(text);
    let annotations = vec![
        (
            "title",
            Field::string().describe("Human-readable title of the tool."),
        ),
        ("read_only_hint", hint("Whether the tool only reads data.")),
        (
            "destructive_hint",
            hint("Whether the tool may delete or overwrite data."),
        ),
        (
            "idempotent_hint",
            hint("Whether repeating a call of the tool has no additional effect."),
        ),
        (
            "open_world_hint",
            hint("Whether the tool interacts with external systems, as a web search does."),
        ),
    ];
    vec![
        (
            "name",
            Field::string().describe(
                "Name of the tool. If null, the tool's title is used. A tool without a title is named by \
                 combining its route's name with the tool's position in `tools`, such as `orders-1`.",
            ),
        ),
        (
            "description",
            Field::string()
                .required()
                .describe("Tells the model what the tool does."),
        ),
        (
            "annotations",
            Field::record(annotations)
                .nullable()
                .describe("Hints that tell MCP clients how the tool behaves."),
        ),
        (
            "acl",
            Field::record(acl())
                .nullable()
                .describe("Access lists of this tool, which override `default_acl`."),
        ),
    ]
}

fn request_of_tool() -> Fields {
    let values = || Field::array(Field::string().len_min(0).referenceable());
    vec![
        (
            "method",
            Field::string()
                .one_of(["DELETE", "GET", "PATCH", "POST", "PUT"])
                .describe(
                    "HTTP method of the API request that the tool sends. If the tool is defined on a route \
                     with exactly one method, that method is the default. Otherwise the default is `POST` \
                     for a tool with a `request_body`, and `GET` for other tools.",
                ),
        ),
        (
            "scheme",
            Field::string().one_of(["http", "https"]).describe(
                "Scheme of the API request that the tool sends through the gateway. If null, the scheme \
                 follows the `protocols` of the route on which the tool is defined. If that route accepts \
                 both schemes, the scheme of the client's MCP request is used.",
            ),
        ),
        (
            "host",
            Field::string().describe(
                "Host of the API request that the tool sends through the gateway. The default is the first \
                 non-wildcard host of the route on which the tool is defined. If that route has no such \
                 host, the client's `Host` header is used.",
            ),
        ),
        (
            "path",
            Field::string().masked(Masking::Url).describe(
                "Path that the plugin requests from the gateway when a client calls the tool. Write path \
                 parameters as `{name}`. A path without a leading slash is relative to the path of the route \
                 on which the tool is defined.",
            ),
        ),
        (
            "headers",
            Field::map(typedef::header_name(), values()).describe(
                "Headers that are added to each API request that the tool sends. Clients cannot see or \
                 replace them.",
            ),
        ),
        (
            "query",
            Field::map(Field::string(), values()).masked(Masking::Whole).describe(
                "Query arguments that are added to each API request that the tool sends. Clients cannot see \
                 or replace them.",
            ),
        ),
        (
            "parameters",
            Field::array(Field::json().required()).describe(
                "Parameters of the API operation that the tool calls, in OpenAPI's format. Each becomes an \
                 argument of the tool: the query parameter `id` becomes `query_id`.",
            ),
        ),
        (
            "request_body",
            Field::json().describe(
                "OpenAPI `requestBody` object that describes the JSON or form body of the API operation. MCP \
                 clients pass the body itself in the tool's argument `body`.",
            ),
        ),
        (
            "responses",
            Field::json().describe(
                "OpenAPI `responses` object of the API operation that the tool calls. The first 2xx entry \
                 with JSON content provides the tool's output schema.",
            ),
        ),
    ]
}
