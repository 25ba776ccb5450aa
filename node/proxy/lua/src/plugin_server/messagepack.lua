-- The protocol of Kong's SDKs for JavaScript and Python: MessagePack-RPC. The server responds to an event with the
-- plugin's first call, and to the result of a call with the next one. `handler.lua` says what the functions return.
local codec, find = ...
local lists = require("cjson").array_mt

local REQUEST, RESPONSE = 0, 1
local RECEIVE_BYTES = 1024 * 1024

-- Plugins get every value of these as a list.
local MULTIMAPS = {
  ["kong.request.get_headers"] = true,
  ["kong.request.get_query"] = true,
  ["kong.response.get_headers"] = true,
  ["kong.service.response.get_headers"] = true,
}

local BODIES = {
  ["kong.request.get_raw_body"] = true,
  ["kong.response.get_raw_body"] = true,
  ["kong.service.response.get_raw_body"] = true,
}

-- The plugin waits for no result of these.
local EXITS = { ["kong.response.error"] = true, ["kong.response.exit"] = true }

local sequence = 0

local function send(event, method, argument, is_binary)
  sequence = sequence % 2 ^ 31 + 1
  event.sequence, event.read = sequence, codec.reader()
  local sent, err = event.socket:send(codec.encode({ REQUEST, sequence, "plugin." .. method, { argument } }, is_binary))
  if not sent then
    error(err, 0)
  end
end

-- Returns the result, or nil and the server's error.
local function receive(event)
  local message = event.read("")
  -- Notifications say nothing that a node needs.
  while not message or message[1] ~= RESPONSE do
    local more, err = "", nil
    if not message then
      more, err = event.socket:receiveany(RECEIVE_BYTES)
    end
    message = event.read(more or error(err, 0))
  end
  if message[2] ~= event.sequence then
    error("a response to another request", 0)
  elseif message[3] ~= nil or type(message[4]) ~= "table" then
    return nil, tostring(message[3] or "an empty response")
  end
  return message[4]
end

local function call(socket, method, argument)
  local event = { socket = socket }
  send(event, method, argument)
  return receive(event)
end

local function multimap(values)
  local map = {}
  for name, value in pairs(values) do
    map[name] = type(value) == "table" and value or setmetatable({ value ~= true and value or nil }, lists)
  end
  return map
end

local function result_of(name, arguments)
  -- Kong: a second result, the error, does not reach the plugin.
  local result, err = find(name)(unpack(arguments, 1, table.maxn(arguments)))
  if BODIES[name] and not result then
    error("the plugin cannot get the body: " .. tostring(err), 0)
  end
  return MULTIMAPS[name] and multimap(result) or result
end

local function result_or_nil(name, arguments)
  local succeeded, result = pcall(result_of, name, arguments)
  if succeeded then
    return result
  end
end

-- Responds to the calls of the plugin. `event.step` is the one that waits, if it has arrived.
local function serve(event, answer)
  while true do
    local step, err = event.step, nil
    if not step then
      step, err = receive(event)
    end
    if not step then
      return nil, err
    elseif step.Data == "ret" then
      return true
    elseif type(step.Data) ~= "table" then
      return nil, "a response that is neither a call nor the end"
    end
    local name, arguments = step.Data.Method, step.Data.Args or {}
    if EXITS[name] then
      return true, function()
        result_of(name, arguments)
      end
    end
    event.step, event.has_begun = step, true
    local result = answer(name, arguments)
    event.step = nil
    send(event, "Step", { EventId = step.EventId, Data = result }, BODIES[name])
  end
end

local protocol = {}

function protocol.start(socket, name, json)
  local status, err = call(socket, "StartInstance", { Name = name, Config = json })
  if not status then
    error("it does not start the plugin: " .. err, 0)
  end
  return { id = status.Id }
end

function protocol.is_running(socket, instance)
  local status = call(socket, "InstanceStatus", instance.id)
  local own, config = status and status.Config, instance.config
  return type(own) == "table" and own.__plugin_id == config.__plugin_id and own.__seq__ == config.__seq__
end

function protocol.close(socket, instance)
  call(socket, "CloseInstance", instance.id)
end

-- The server for Python has a thread for each event, until the plugin returns. So an event goes on to its end also if
-- its request has failed, or its client has left. Calls that are no longer possible give nil then.
local function finish(event)
  pcall(serve, event, result_or_nil)
  event.socket:close()
end

-- By the id of the request, because `kong.ctx` is lost with a phase that is abandoned. An event is forgotten if no
-- `log` comes for it, after at least the time that a script may take.
local open_events, earlier_events, earlier_until = {}, {}, 0
local OPEN_MAX_S = 600

local function set_open(request, event)
  local now = ngx.now()
  if now > earlier_until then
    open_events, earlier_events, earlier_until = {}, open_events, now + OPEN_MAX_S
  end
  open_events[request], earlier_events[request] = event, nil
end

function protocol.handle(socket, instance, phase)
  local event, request = { socket = socket }, ngx.var.kong_request_id
  send(event, "HandleEvent", { InstanceId = instance.id, EventName = phase })
  set_open(request, event)
  local succeeded, handled, detail = pcall(serve, event, result_of)
  if event.step then
    finish(event)
  end
  set_open(request, nil)
  if not succeeded then
    error(handled, 0)
  elseif not handled and (event.has_begun or detail:find("no plugin instance", 1, true) ~= 1) then
    error(detail, 0)
  end
  return handled or false, handled and detail
end

function protocol.finish_abandoned()
  local request = ngx.var.kong_request_id
  local event = open_events[request] or earlier_events[request]
  if event then
    set_open(request, nil)
    finish(event)
  end
end

return protocol
