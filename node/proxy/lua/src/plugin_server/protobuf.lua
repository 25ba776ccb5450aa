-- The protocol of Kong's SDK for Go: protobuf in frames. After an event the server sends name and arguments of each
-- call of the plugin, and at last an empty frame. Its only error is to close the connection. `handler.lua` says what
-- the functions return.
local codec, find = ...

local LIST, STRUCT, VALUE = "google.protobuf.ListValue", "google.protobuf.Struct", "google.protobuf.Value"
local NONE = false

-- The messages with the arguments and the result, and the functions that have them.
local SIGNATURES = {}
for _, row in ipairs({
  { NONE, "String", [[
    client.get_ip client.get_forwarded_ip log.serialize nginx.get_subsystem nginx.get_tls1_version_str node.get_id
    request.get_scheme request.get_host request.get_forwarded_scheme request.get_forwarded_host request.get_method
    request.get_path request.get_path_with_query request.get_raw_query response.get_source]] },
  { NONE, "Int", [[
    client.get_port client.get_forwarded_port request.get_port request.get_forwarded_port response.get_status
    service.response.get_status]] },
  { NONE, "Number", "nginx.req_start_time request.get_http_version" },
  { NONE, "Bytes", "service.response.get_raw_body" },
  { NONE, "RawBody", "request.get_raw_body" },
  { NONE, "Captures", "request.get_uri_captures" },
  { NONE, "Consumer", "client.get_consumer" },
  { NONE, "Credential", "client.get_credential" },
  { NONE, "Memory", "node.get_memory_stats" },
  { NONE, "Route", "router.get_route" },
  { NONE, "Service", "router.get_service" },
  { "String", "String", [[
    nginx.get_var request.get_header request.get_query_arg response.get_header service.response.get_header]] },
  { "String", "Bool", "ip.is_trusted service.set_upstream" },
  { "String", VALUE, "ctx.shared.get nginx.get_ctx" },
  { "String", NONE, [[
    response.clear_header service.request.clear_header service.request.set_method service.request.set_path
    service.request.set_raw_query service.request.set_scheme]] },
  { "Int", STRUCT, "request.get_headers request.get_query response.get_headers service.response.get_headers" },
  { "Int", NONE, "response.set_status" },
  { "Bool", "String", "client.get_protocol" },
  { "Bytes", NONE, "service.request.set_raw_body" },
  { "Pair", NONE, [[
    ctx.shared.set log.set_serialize_value nginx.set_ctx response.add_header response.set_header
    service.request.add_header service.request.set_header]] },
  { STRUCT, NONE, "response.set_headers service.request.set_headers service.request.set_query" },
  { LIST, NONE, "log.alert log.crit log.debug log.err log.info log.notice log.warn" },
  { "ConsumerKey", "Consumer", "client.load_consumer" },
  { "Identity", NONE, "client.authenticate" },
  { "Target", NONE, "service.set_target" },
  { "Exit", NONE, "response.exit" },
}) do
  for name in row[3]:gmatch("%S+") do
    SIGNATURES["kong." .. name] = row
  end
end

local WRAPPERS = { Bool = true, Bytes = true, Int = true, Number = true, String = true }

local function encode_result(message, result, err)
  if not message then
    return ""
  elseif WRAPPERS[message] then
    result = { v = result }
  elseif message == "RawBody" then
    result = { content = result, error = not result and (err or "the request body cannot be read") or nil }
  end
  return codec.encode(message, result)
end

local function try_send(socket, bytes)
  local length = #bytes
  local head = string.char(length % 256, bit.rshift(length, 8) % 256, bit.rshift(length, 16) % 256,
    bit.rshift(length, 24))
  return socket:send({ head, bytes })
end

local function try_receive(socket)
  local head, err = socket:receive(4)
  if not head then
    return nil, err
  end
  local a, b, c, d = head:byte(1, 4)
  return socket:receive(a + 256 * (b + 256 * (c + 256 * d)))
end

local function checked(result, err)
  return result or error(err, 0)
end

-- Returns the first frame of the response, or nil if the server closed the connection.
local function call(socket, request)
  checked(try_send(socket, codec.encode("Call", request)))
  local frame, err = try_receive(socket)
  return err ~= "closed" and checked(frame, err) or nil
end

local function status_of(socket, request)
  local frame = call(socket, request)
  return frame and select(2, codec.decode("Return", frame))
end

local protocol = {}

function protocol.start(socket, name, json)
  local status = status_of(socket, { start = { name = name, config = json } })
  return checked(status, "it does not start the plugin")
end

function protocol.is_running(socket, instance)
  -- Newer versions of the SDK take this number for the id, so no other instance can have it.
  if instance.id == instance.config.__seq__ then
    return true
  end
  local status = status_of(socket, { status = { id = instance.id } })
  return status and status.started_at == instance.started_at
end

function protocol.close(socket, instance)
  call(socket, { close = { id = instance.id } })
end

function protocol.handle(socket, instance, phase)
  local name = call(socket, { event = { id = instance.id, phase = phase } })
  if not name then
    return false
  end
  while name ~= "" do
    local signature = SIGNATURES[name] or error(("the plugin calls %q, which does not exist"):format(name), 0)
    local run, takes, arguments = find(name), signature[1], checked(try_receive(socket))
    if takes == "Exit" then
      -- The SDK closes the connection after it.
      socket:close()
      return true, function()
        run(codec.decode(takes, arguments))
      end
    end
    local result, err
    if takes then
      result, err = run(codec.decode(takes, arguments))
    else
      result, err = run()
    end
    checked(try_send(socket, encode_result(signature[2], result, err)))
    name = checked(try_receive(socket))
  end
  checked(try_receive(socket))
  return true
end

-- The SDK ends an event when its connection closes, which the collector does.
function protocol.finish_abandoned() end

return protocol
