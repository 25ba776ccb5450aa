-- The module kong.db.schema.typedefs: field definitions with names, as data.
-- `typedef` is the name, which stands for the checks that a table cannot express. A definition can be called
-- with a table of further properties, which gives a new definition.
local null = ngx.null

local mt = {}
function mt.__call(definition, properties)
  local copy = {}
  for name, value in pairs(definition) do
    copy[name] = value
  end
  for name, value in pairs(properties or {}) do
    copy[name] = value
  end
  return setmetatable(copy, mt)
end

local M = {}

local function define(name, definition)
  definition.typedef = name
  M[name] = setmetatable(definition, mt)
end

local TEXTS = {
  "host", "host_with_optional_port", "wildcard_host", "ip", "ip_or_cidr", "cidr_v4", "path", "router_path",
  "url", "cookie_name", "header_name", "sni", "certificate", "key", "tag", "semantic_version", "jwk",
  "http_method",
}
for _, name in ipairs(TEXTS) do
  define(name, { type = "string" })
end

define("name", { type = "string", unique = true })
define("utf8_name", { type = "string", unique = true })
define("uuid", { type = "string", uuid = true, auto = true })
define("port", { type = "integer", between = { 0, 65535 } })
define("timeout", { type = "integer", between = { 0, 2 ^ 31 - 2 } })
define("auto_timestamp_s", { type = "integer", timestamp = true, auto = true })
define("auto_timestamp_ms", { type = "number", timestamp = true, auto = true })

local FOREIGN = {
  no_route = "routes", no_service = "services", no_consumer = "consumers",
  no_consumer_group = "consumer_groups",
}
for name, reference in pairs(FOREIGN) do
  define(name, { type = "foreign", reference = reference, eq = null })
end

local HTTP = { "grpc", "grpcs", "http", "https" }
local STREAM = { "tcp", "tls", "tls_passthrough", "udp" }
local ALL = { "grpc", "grpcs", "http", "https", "tcp", "tls", "tls_passthrough", "udp" }

local function protocols(names, default)
  return { type = "set", required = true, default = default, elements = { type = "string", one_of = names } }
end
define("protocol", { type = "string", one_of = ALL })
define("protocols", protocols(ALL, HTTP))
define("protocols_http", protocols(HTTP, HTTP))
define("protocols_stream", protocols(STREAM, STREAM))

define("tags", { type = "set", elements = M.tag })
define("methods", { type = "set", elements = M.http_method })
define("hosts", { type = "array", elements = M.wildcard_host })
define("paths", { type = "array", elements = M.path })
define("router_paths", { type = "array", elements = M.router_path })
local texts = { type = "array", elements = { type = "string" } }
define("headers", { type = "map", keys = M.header_name, values = texts })

local named_text = { type = "string", len_min = 1 }
define("lua_code", { type = "map", keys = named_text, values = named_text })

-- How kong.tools.queue sends entries.
define("queue", {
  type = "record", required = true, default = {},
  fields = {
    { max_batch_size = { type = "integer", default = 1, between = { 1, 1000000 } } },
    { max_coalescing_delay = { type = "number", default = 1, between = { 0, 3600 } } },
    { max_entries = { type = "integer", default = 10000, between = { 1, 1000000 } } },
    { max_bytes = { type = "integer" } },
    { max_retry_time = { type = "number", default = 60 } },
    { initial_retry_delay = { type = "number", default = 0.01, between = { 0.001, 1000000 } } },
    { max_retry_delay = { type = "number", default = 60, between = { 0.001, 1000000 } } },
    { concurrency_limit = { type = "integer", default = 1, one_of = { -1, 1 } } },
  },
})

return setmetatable(M, {
  __index = function(_, name)
    error("schema typedef error: definition " .. tostring(name) .. " does not exist", 2)
  end,
})
