-- The handler of one plugin of a plugin server, on one worker. The server has an instance for each configuration, which
-- is started at its first use. Whatever fails, the request fails: it never goes on without the plugin.
--
-- The functions of `protocol` take a socket first, and raise errors:
--   start(name, json)              returns the new instance
--   is_running(instance)           whether its id still means `instance.config`
--   handle(instance, phase)        false if the server lacks it; else true, and maybe a function that responds
--   close(instance)
-- `finish_abandoned()` is called in `log`, for an event that was open when the client left.
local plugin, protocol = ...
local cjson = require("cjson")

-- Kong: for connecting, and for each step of a plugin.
local TIMEOUT_MS = 60000
-- Others wait this long for a request that starts an instance. It may have been abandoned.
local START_WAIT_S, START_CHECK_S = 2, 0.005
-- Idle connections of this worker. A server may have a thread for each.
local POOL = { pool = "plugin server of " .. plugin.name, pool_size = 128 }

-- Both by the number of the configuration.
local instances, starting_until = {}, {}

-- A server that was restarted gives the ids of earlier instances to others. It can only be reached by a new connection,
-- so after each of these the instances are checked before they are used.
local connections = 0

local function connect()
  local socket = ngx.socket.tcp()
  socket:settimeout(TIMEOUT_MS)
  local connected, err = socket:connect("unix:" .. plugin.socket, POOL)
  if connected and socket:getreusedtimes() == 0 then
    connections = connections + 1
  end
  return connected and socket, err
end

local function start(socket, config)
  local number, checked_at = config.__seq__, connections
  starting_until[number] = ngx.now() + START_WAIT_S
  local started, instance = pcall(protocol.start, socket, plugin.name, cjson.encode(config))
  starting_until[number] = nil
  if not started then
    error(instance, 0)
  end
  instance.config, instance.checked_at = config, checked_at
  instances[number] = instance
  return instance
end

-- Returns what `protocol.handle` does.
local function attempt(socket, config, phase)
  local number = config.__seq__
  while not instances[number] and ngx.now() < (starting_until[number] or 0) do
    ngx.sleep(START_CHECK_S)
  end
  local instance, now = instances[number], connections
  local handled, finish = true, nil
  if not instance then
    instance = start(socket, config)
  elseif instance.checked_at < now then
    handled = protocol.is_running(socket, instance)
    instance.checked_at = handled and now or instance.checked_at
  end
  if handled then
    handled, finish = protocol.handle(socket, instance, phase)
  end
  if not handled and instances[number] == instance then
    instances[number] = nil
  end
  return handled, finish
end

local function fail(reason)
  error(("plugin server '%s': %s"):format(plugin.server, tostring(reason)), 0)
end

local function run(config, phase)
  -- The second time with a new instance: servers lose theirs at a restart, and drop old ones.
  for _ = 1, 2 do
    local socket, err = connect()
    if not socket then
      fail(plugin.socket .. ": " .. err)
    end
    local succeeded, handled, finish = pcall(attempt, socket, config, phase)
    if not succeeded then
      socket:close()
      fail(handled)
    end
    socket:setkeepalive()
    if handled then
      return finish and finish()
    end
  end
  fail("it does not run the instance that it has started")
end

local handler = {}

for _, phase in ipairs({ "rewrite", "access", "response" }) do
  handler[phase] = function(_, config)
    run(config, phase)
  end
end

function handler.log(_, config)
  protocol.finish_abandoned()
  if plugin.has_log then
    run(config, "log")
  end
end

function handler.certificate()
  fail("the phase certificate is not supported for plugins in other processes")
end

local function close(socket, instance)
  return protocol.is_running(socket, instance) and protocol.close(socket, instance)
end

-- Closes the instances whose configuration was changed or deleted.
function handler.configure(_, configs)
  local former = instances
  instances = {}
  for _, config in ipairs(configs or {}) do
    instances[config.__seq__], former[config.__seq__] = former[config.__seq__], nil
  end
  for _, instance in pairs(former) do
    local socket = connect()
    if socket then
      pcall(close, socket, instance)
      socket:close()
    end
  end
end

return handler
