-- ngx.ctx.balancer_data: where the request goes, and after `access` where it was sent. Kong's own functions only write
-- this table, so plugins write it too.
local ngx, native = ...
local floor, setmetatable = math.floor, setmetatable

-- By `ngx.ctx`: what scripts chose instead of the settings of the service.
local all_chosen = setmetatable({}, { __mode = "k" })

local function chosen()
  local ctx = ngx.ctx
  all_chosen[ctx] = all_chosen[ctx] or {}
  return all_chosen[ctx]
end
ngx.chosen = chosen

local OF_SERVICE = {
  scheme = "protocol", host = "host", port = "port", retries = "retries", connect_timeout = "connect_timeout",
  send_timeout = "write_timeout", read_timeout = "read_timeout",
}

local function last_try()
  local tries = native.tries()
  return tries[#tries] or {}
end

local COMPUTED = {
  tries = function()
    return setmetatable(native.tries(), require("cjson").array_mt)
  end,
  try_count = function()
    return #native.tries()
  end,
  hash_value = function()
    return native.hash_value() or chosen().hash_value
  end,
  ip = function()
    return last_try().ip
  end,
  hostname = function(data)
    return data.ip and data.host
  end,
  type = function(data)
    return data.host and require("kong.tools.ip").hostname_type(data.host)
  end,
}

local function get(data, name)
  if COMPUTED[name] then
    return COMPUTED[name](data)
  end
  local value = name == "port" and last_try().port or chosen()[name]
  if value == nil and OF_SERVICE[name] then
    return (kong.router.get_service() or {})[OF_SERVICE[name]]
  end
  return value
end

local function set_target(data)
  kong.service.set_target(data.host, tonumber(data.port))
end

local function set_timeouts(data)
  kong.service.set_timeouts(floor(data.connect_timeout), floor(data.send_timeout), floor(data.read_timeout))
end

-- Kong: the protocol is that of `ngx.var.upstream_scheme`, whatever `scheme` says.
local APPLY = {
  host = set_target, port = set_target,
  connect_timeout = set_timeouts, send_timeout = set_timeouts, read_timeout = set_timeouts,
  retries = function(data)
    kong.service.set_retries(data.retries)
  end,
}

local function set(data, name, value)
  name = name == "write_timeout" and "send_timeout" or name
  -- Without a service, or once the request has left, a value changes nothing.
  if APPLY[name] and ngx.get_phase() == "access" and not native.times() and kong.router.get_service() then
    APPLY[name](setmetatable({ [name] = value }, { __index = data }))
  end
  if name == "hash_value" then
    native.set_hash_value(value and tostring(value) or nil)
  end
  chosen()[name] = value
end

local data_mt = { __index = get, __newindex = set }

function native.balancer_data()
  return setmetatable({}, data_mt)
end
