-- kong.log: each plugin has the same functions; the runtime knows which plugin calls.
local kong, native = ...
local log, write = native.log, native.log.write
local select, type, rawget = select, type, rawget

-- Tables are converted here: a conversion that logs again would use up the stack of the thread in Rust.
local function texts(count, value, ...)
  if count == 0 then
    return
  elseif type(value) == "table" or type(value) == "userdata" then
    value = tostring(value)
  end
  return value, texts(count - 1, ...)
end

local LEVELS = { emerg = 1, alert = 2, crit = 3, err = 4, warn = 5, notice = 6, info = 7, debug = 8 }

local functions = {}
for name, level in pairs(LEVELS) do
  functions[name] = function(...)
    write(level, 2, texts(select("#", ...), ...))
  end
end

local is_inspecting = true
functions.inspect = setmetatable({
  on = function()
    is_inspecting = true
  end,
  off = function()
    is_inspecting = false
  end,
}, {
  __call = function(_, ...)
    if not is_inspecting then
      return
    end
    local inspect, texts = require("inspect"), {}
    for i = 1, select("#", ...) do
      texts[i] = inspect((select(i, ...)))
    end
    write(LEVELS.notice, 2, table.concat(texts, "\n"))
  end,
})

function functions.deprecation(message)
  write(LEVELS.warn, 2, message)
end

local MODES = { set = true, add = true, replace = true }

function functions.set_serialize_value(path, value, options)
  local mode = options and options.mode or "set"
  if not MODES[mode] then
    error("mode must be 'set', 'add' or 'replace'", 2)
  elseif type(path) ~= "string" or path == "" then
    error("key must be a string", 2)
  end
  local kind = type(value)
  if kind ~= "number" and kind ~= "string" and kind ~= "boolean" and kind ~= "table" and kind ~= "nil" then
    error("value must be nil, a number, string, boolean or a table", 2)
  end
  log.set_value(path, value, mode)
end

local function apply(record, path, value, mode)
  local parent = record
  for name, rest in path:gmatch("([^.]+)()") do
    if rest > #path then
      local exists = parent[name] ~= nil
      if mode == "set" or (mode == "add" and not exists) or (mode == "replace" and exists) then
        parent[name] = value
      end
    else
      if type(parent[name]) ~= "table" then
        if mode == "replace" then
          return
        end
        parent[name] = {}
      end
      parent = parent[name]
    end
  end
end

--- The filters of a route may set secrets in headers, and Kong's routes have neither of these fields.
local function without_filters(route)
  if not route or not (route.filters or route.backends) then
    return route
  end
  local copy = {}
  for name, value in pairs(route) do
    copy[name] = value
  end
  copy.filters, copy.backends = nil, nil
  return copy
end

function functions.serialize()
  local fields = log.record()
  local request = kong.request
  local uri = fields.uri
  local consumer, credential = native.consumer_record(), kong.client.get_credential()
  local record = {
    request = {
      id = fields.request_id, uri = uri, method = request.get_method(), querystring = ngx.decode_args(fields.query),
      url = request.get_scheme() .. "://" .. fields.host .. ":" .. fields.port .. uri,
      headers = fields.request_headers, size = fields.request_size, tls = fields.tls,
    },
    response = { status = fields.status, headers = fields.response_headers, size = fields.response_size },
    latencies = {
      request = fields.request_ms, kong = fields.kong_ms, proxy = fields.proxy_ms, receive = fields.receive_ms,
    },
    tries = fields.tries, upstream_uri = fields.upstream_uri, upstream_status = fields.upstream_status,
    client_ip = fields.client_ip, started_at = fields.started_at, consumer = consumer,
    route = without_filters(kong.router.get_route()), service = kong.router.get_service(),
    source = kong.response.get_source() == "service" and "upstream" or "kong",
    workspace = "00000000-0000-0000-0000-000000000000", workspace_name = "default",
    authenticated_entity = credential and { id = credential.id } or nil,
  }
  for _, entry in ipairs(log.values()) do
    apply(record, entry[1], entry[2], entry[3])
  end
  return record
end

-- The node has one format for all of its log.
function functions.set_format() end

function functions.new()
  return kong.log
end

kong.log = setmetatable(functions, {
  __call = function(_, ...)
    write(LEVELS.notice, 2, texts(select("#", ...), ...))
  end,
})

function ngx.log(level, ...)
  write(level, 2, texts(select("#", ...), ...))
end

function print(...)
  write(LEVELS.notice, 2, texts(select("#", ...), ...))
end
