-- kong.client, kong.router and kong.ip.
local kong, native = ...
local client, type, error = native.client, type, error
local certificates, find_consumer, record = client.certificates, client.find_consumer, client.record
local authenticate, ask, disable_resumption = client.authenticate, client.ask, client.disable_resumption
client.certificates, client.find_consumer, client.record = nil, nil, nil
client.ask, client.disable_resumption = nil, nil
kong.client = client

function client.get_forwarded_port()
  return client.get_port()
end

function client.get_protocol(allow_terminated)
  if allow_terminated ~= nil and type(allow_terminated) ~= "boolean" then
    error("allow_terminated must be a boolean", 2)
  end
  if allow_terminated then
    return kong.request.get_forwarded_scheme()
  end
  return kong.request.get_scheme()
end

function client.load_consumer(key, by_username)
  if type(key) ~= "string" then
    error("consumer_id must be a string", 2)
  end
  local consumer, err = find_consumer(key, false)
  if not consumer and not err and by_username then
    consumer, err = find_consumer(key, true)
  end
  return consumer, err
end

function client.authenticate(consumer, credential)
  if consumer ~= nil and type(consumer) ~= "table" then
    error("consumer must be a table or nil", 2)
  elseif credential ~= nil and type(credential) ~= "table" then
    error("credential must be a table or nil", 2)
  elseif consumer == nil and credential == nil then
    error("either credential or consumer must be provided", 2)
  end
  authenticate(consumer, credential)
end

local groups = native.consumer_groups

function client.get_consumer_groups()
  return groups.get()
end

function client.get_consumer_group()
  local all = groups.get()
  return all and all[1]
end

function client.set_authenticated_consumer_groups(list, options)
  if list ~= nil and type(list) ~= "table" then
    error("groups must be a table or nil", 2)
  end
  local mode = options and options.mode or "write"
  if mode ~= "write" and mode ~= "append" then
    error("mode must be 'write' or 'append'", 2)
  end
  local all = mode == "append" and groups.get() or {}
  for _, group in ipairs(list or {}) do
    if type(group) ~= "table" or type(group.id) ~= "string" or type(group.name) ~= "string" then
      error("each group must be a table with an id and a name", 2)
    end
    all[#all + 1] = group
  end
  groups.set(all)
end

function client.set_authenticated_consumer_group(group)
  if group ~= nil and type(group) ~= "table" then
    error("group must be a table or nil", 2)
  end
  client.set_authenticated_consumer_groups({ group })
end

function client.authenticate_consumer_group_by_consumer_id(consumer_id)
  if consumer_id ~= nil and type(consumer_id) ~= "string" then
    error("consumer_id must be a string or nil", 2)
  end
  local found = consumer_id and not groups.get() and groups.of_consumer(consumer_id)
  if found then
    groups.set(found)
  end
end

client.tls = {
  disable_http2_alpn = ngx.unsupported("kong.client.tls.disable_http2_alpn", "remove http2 from proxy_listen"),
  request_client_certificate = function()
    return ask()
  end,
  disable_session_reuse = function()
    return disable_resumption()
  end,
  get_full_client_certificate_chain = function()
    return certificates()
  end,
}

-- The gateway accepts any certificate, so only a plugin can tell that it is good. Log entries and other plugins, which
-- read the context, have its word then.
function client.tls.set_client_verify(result)
  native.require_phase(native.BODY)
  if type(result) ~= "string" then
    error("client verify value must be a string", 2)
  elseif result ~= "SUCCESS" and result ~= "NONE" and result:sub(1, 7) ~= "FAILED:" then
    error("unknown client verify value: " .. result
      .. " accepted values are: \"SUCCESS\", \"NONE\" or \"FAILED:<reason>\"", 2)
  end
  ngx.ctx.CLIENT_VERIFY_OVERRIDE = result
  kong.log.set_serialize_value("request.tls.client_verify", result, { mode = "replace" })
end

-- With all fields, for log entries.
function native.consumer_record()
  return record("consumers")
end

kong.router = {
  get_route = function()
    return record("routes")
  end,
  get_service = function()
    return record("services")
  end,
}

local trusted = native.addresses.networks(native.new_trusted_ips())

kong.ip = {
  is_trusted = function(address)
    local ranges = native.new_trusted_ips()
    if ranges then
      trusted = native.addresses.networks(ranges)
    end
    return (trusted:match(address))
  end,
}
