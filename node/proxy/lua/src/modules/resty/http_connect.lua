-- Connections of resty.http, also over a proxy.
local encode_base64 = ngx.encode_base64

local M = {}

local PORTS = { http = 80, https = 443 }

local function bypasses(no_proxy, host)
  for entry in (no_proxy or ""):gmatch("[^%s,]+") do
    local domain = entry:gsub("^%.", "")
    if entry == "*" or host == domain or host:sub(-#domain - 1) == "." .. domain then
      return true
    end
  end
  return false
end

-- The proxy for a scheme and a host, parsed, and its credentials.
local function find_proxy(client, options, scheme, host)
  local all = options.proxy_opts or client.proxy_opts
  local uri = all and all[scheme .. "_proxy"]
  if not uri or bypasses(all.no_proxy, host) then
    return nil
  end
  local parsed, err = client:parse_uri(uri)
  if not parsed then
    return nil, err
  end
  local authorization = all[scheme .. "_proxy_authorization"]
  local user = uri:match("^%a+://([^/@]+)@")
  if not authorization and user then
    authorization = "Basic " .. encode_base64(ngx.unescape_uri(user))
  end
  return { host = parsed[2], port = parsed[3], authorization = authorization }
end

-- Asks an HTTP proxy for a connection to the server.
local function tunnel(client, host, port, authorization)
  local response, err = client:request({
    method = "CONNECT",
    path = host .. ":" .. port,
    headers = { Host = host .. ":" .. port, ["Proxy-Authorization"] = authorization },
  })
  if not response then
    return nil, err
  elseif response.status ~= 200 then
    return nil, "proxy connect failed: " .. response.status
  end
  return true
end

function M.connect(client, options)
  local host, port, scheme = options.host, options.port, options.scheme
  if not host then
    return nil, "host is required"
  end
  local is_unix = host:sub(1, 5) == "unix:"
  port = not is_unix and (port or PORTS[scheme] or 80) or nil
  local verify = options.ssl_verify ~= false
  local name = options.ssl_server_name or host
  local proxy, err
  if not is_unix and scheme then
    proxy, err = find_proxy(client, options, scheme, host)
    if err then
      return nil, err
    end
  end
  -- Connections that differ in anything that matters are in different pools.
  local pool = options.pool or table.concat({
    scheme or "", host, port or "", name, tostring(verify), tostring(options.ssl_client_cert or ""),
    proxy and proxy.host .. ":" .. proxy.port .. (proxy.authorization or "") or "",
  }, ":")
  local socket_options = { pool = pool, pool_size = options.pool_size, backlog = options.backlog }

  local sock = client.sock
  local ok
  if is_unix then
    ok, err = sock:connect(host, socket_options)
  elseif proxy then
    ok, err = sock:connect(proxy.host, proxy.port, socket_options)
  else
    ok, err = sock:connect(host, port, socket_options)
  end
  if not ok then
    return nil, err
  end
  client.host, client.port, client.scheme = host, port, scheme
  client.keepalive, client.ssl = true, scheme == "https"
  client.http_proxy_auth = proxy and scheme == "http" and proxy.authorization or nil
  client.path_prefix = nil
  if proxy and scheme == "http" then
    client.path_prefix = "http://" .. host .. (port == 80 and "" or ":" .. port)
  end
  if scheme ~= "https" then
    return true
  end
  if proxy and sock:getreusedtimes() == 0 then
    ok, err = tunnel(client, host, port, proxy.authorization)
    if not ok then
      client:close()
      return nil, err
    end
  end
  if options.ssl_client_cert then
    ok, err = sock:setclientcert(options.ssl_client_cert, options.ssl_client_priv_key)
    if not ok then
      client:close()
      return nil, "could not set client certificate: " .. err
    end
  end
  if not (proxy and sock:getreusedtimes() > 0) then
    ok, err = sock:sslhandshake(false, name, verify)
    if not ok then
      client:close()
      return nil, err
    end
  end
  return true
end

return M
