-- The module resty.http: an HTTP/1.1 client over the sockets of ngx.
local connect_to = require("resty.http_connect").connect
local new_headers = require("resty.http_headers").new

local tcp, encode_args = ngx.socket.tcp, ngx.encode_args
local type, pairs, ipairs, tostring, tonumber = type, pairs, ipairs, tostring, tonumber
local concat, min = table.concat, math.min

-- A script holds the whole body in the memory of its worker.
local BODY_MAX_BYTES = 64 * 1024 * 1024
-- One read of a body without a size of the caller's choice.
local CHUNK_BYTES = 64 * 1024

local M = { _VERSION = "0.17.2" }
M._USER_AGENT = "lua-resty-http/" .. M._VERSION .. " (Lua) ngx_lua/" .. ngx.config.ngx_lua_version
local mt = { __index = M }

function M.new()
  return setmetatable({ sock = tcp(), keepalive = true }, mt)
end

function M:set_timeout(milliseconds)
  return self.sock:settimeout(milliseconds)
end

function M:set_timeouts(connect, send, read)
  return self.sock:settimeouts(connect, send, read)
end

function M:set_proxy_options(options)
  self.proxy_opts = options
end

-- With a table of options, or with a host, a port and options of the socket.
function M:connect(host, port, options)
  if type(host) == "table" then
    return connect_to(self, host)
  end
  self.host, self.port, self.keepalive, self.ssl = host, port, true, false
  self.path_prefix, self.http_proxy_auth = nil, nil
  if type(port) == "table" or port == nil then
    return self.sock:connect(host, port)
  end
  return self.sock:connect(host, port, options)
end

function M:ssl_handshake(session, name, verify)
  self.ssl = true
  return self.sock:sslhandshake(session, name or self.host, verify)
end

function M:set_keepalive(...)
  if self.keepalive then
    return self.sock:setkeepalive(...)
  end
  local ok, err = self.sock:close()
  if not ok then
    return nil, err
  end
  return 2, "connection must be closed"
end

function M:get_reused_times()
  return self.sock:getreusedtimes()
end

function M:close()
  return self.sock:close()
end

-- { scheme, host, port, path, query }. The query is part of the path unless told otherwise.
function M.parse_uri(_, uri, query_in_path)
  local scheme, rest = tostring(uri):match("^(%a*):?//(.*)$")
  local authority, path = (rest or ""):match("^([^/?#]*)(.*)$")
  authority = authority and authority:gsub("^.*@", "")
  local host, port = (authority or ""):match("^(%[[%x:.]+%]):?(%d*)$")
  if not host then
    host, port = (authority or ""):match("^([^:]+):?(%d*)$")
  end
  scheme = scheme and (scheme == "" and "http" or scheme:lower())
  if not host or scheme ~= "http" and scheme ~= "https" then
    return nil, "bad uri: " .. tostring(uri)
  end
  path = path:gsub("#.*$", "")
  if path:sub(1, 1) ~= "/" then
    path = "/" .. path
  end
  local query
  if query_in_path == false then
    local before, after = path:match("^([^?]*)%??(.*)$")
    path, query = before, after
  end
  return { scheme, host, tonumber(port) or (scheme == "https" and 443 or 80), path, query }
end

local function body_length(body)
  if type(body) ~= "table" then
    return #tostring(body)
  end
  local length = 0
  for _, part in ipairs(body) do
    length = length + #tostring(part)
  end
  return length
end

local function default_host(self)
  if not self.host or self.host:sub(1, 5) == "unix:" then
    return "localhost"
  elseif self.port and self.port ~= (self.ssl and 443 or 80) then
    return self.host .. ":" .. self.port
  end
  return self.host
end

local function add_header(lines, name, value)
  value = tostring(value)
  -- A line end would start another header, or another request.
  if name:find("[%c%s:]") or value:find("[\r\n%z]") then
    return "invalid header " .. name:gsub("%c", "?")
  end
  lines[#lines + 1] = name .. ": " .. value .. "\r\n"
end

local function format_request(self, params, headers)
  local path = params.path or "/"
  if path:find("[%c ]") then
    return nil, "invalid path"
  end
  local query = params.query
  if type(query) == "table" then
    query = encode_args(query)
  end
  if query and query ~= "" then
    path = path .. (query:sub(1, 1) == "?" and "" or path:find("?", 1, true) and "&" or "?") .. query
  end
  local line = (params.method or "GET") .. " " .. (self.path_prefix or "") .. path .. " HTTP/"
    .. (params.version == 1 and "1.0" or "1.1")
  -- The method or the query may have a line end too.
  if line:find("%c") then
    return nil, "invalid request line"
  end
  local lines = { line .. "\r\n" }
  for name, values in pairs(headers) do
    for _, value in pairs(type(values) == "table" and values or { values }) do
      local err = add_header(lines, tostring(name), value)
      if err then
        return nil, err
      end
    end
  end
  lines[#lines + 1] = "\r\n"
  return lines
end

local function send_body(sock, body, chunked)
  if type(body) ~= "function" then
    return sock:send(body)
  end
  while true do
    local part, err = body()
    if err then
      return nil, err
    elseif part == nil then
      break
    elseif part ~= "" then
      local ok
      ok, err = sock:send(chunked and { ("%x\r\n"):format(#part), part, "\r\n" } or part)
      if not ok then
        return nil, err
      end
    end
  end
  return chunked and sock:send("0\r\n\r\n") or true
end

local function receive_head(sock)
  -- Interim responses come before the final one. More than a few are a broken server.
  for _ = 1, 8 do
    local head, err = sock:receivehead()
    if not head then
      return nil, err
    elseif head.status >= 200 or head.status == 101 then
      return head
    end
  end
  return nil, "too many interim responses"
end

local function add_trailer(headers, line)
  local name, value = line:match("^([^:]+):%s*(.-)%s*$")
  if name then
    headers[name] = value
  end
end

local function chunked_reader(sock, headers)
  local left, ended = 0, false
  return function(max)
    if ended then
      return nil
    end
    if left == 0 then
      local line, err = sock:receive("*l")
      if not line then
        return nil, err
      end
      left = tonumber(line:match("^%s*(%x+)") or "", 16)
      if not left then
        return nil, "unable to read chunksize"
      end
    end
    if left == 0 then
      ended = true
      for _ = 1, 256 do
        local line, err = sock:receive("*l")
        if not line then
          return nil, err
        elseif line == "" then
          return nil
        end
        add_trailer(headers, line)
      end
      return nil, "too many trailers"
    end
    local chunk, err = sock:receive(min(left, max or CHUNK_BYTES))
    if not chunk then
      return nil, err
    end
    left = left - #chunk
    if left == 0 then
      local ok
      ok, err = sock:receive(2)
      if not ok then
        return nil, err
      end
    end
    return chunk
  end
end

local function length_reader(sock, left)
  return function(max)
    if left == 0 then
      return nil
    end
    local chunk, err, partial = sock:receive(min(left, max or CHUNK_BYTES))
    if not chunk then
      return nil, err, partial
    end
    left = left - #chunk
    return chunk
  end
end

-- The body ends with the connection.
local function open_reader(sock)
  local ended = false
  return function(max)
    if ended then
      return nil
    end
    local chunk, err = sock:receiveany(max or CHUNK_BYTES)
    if err == "closed" then
      ended = true
      return nil
    end
    return chunk, err
  end
end

local function no_body()
  return nil
end

local function read_body(response)
  local parts, length = {}, 0
  while true do
    local chunk, err = response.body_reader()
    if err then
      return nil, err, concat(parts)
    elseif not chunk then
      return concat(parts)
    end
    length = length + #chunk
    if length > BODY_MAX_BYTES then
      return nil, "response body too large"
    end
    parts[#parts + 1] = chunk
  end
end

-- Trailers are added to the headers when the body has been read.
local function read_trailers(response)
  return response.headers
end

local function new_response(self, method, head)
  local headers = new_headers()
  for i = 1, #head, 2 do
    local name, value = head[i], head[i + 1]
    local known = headers[name]
    if known == nil then
      headers[name] = value
    elseif type(known) == "table" then
      known[#known + 1] = value
    else
      headers[name] = { known, value }
    end
  end
  local connection = headers["Connection"]
  connection = type(connection) == "table" and concat(connection, ",") or connection or ""
  connection = connection:lower()
  self.keepalive = not connection:find("close", 1, true)
    and (head.version == 1.1 or connection:find("keep-alive", 1, true) ~= nil)
  local status = head.status
  local has_body = method ~= "HEAD" and status ~= 204 and status ~= 304 and status >= 200
    and not (method == "CONNECT" and status < 300)
  local reader = no_body
  if has_body then
    local encoding, length = headers["Transfer-Encoding"], tonumber(headers["Content-Length"])
    if type(encoding) == "string" and encoding:lower():find("chunked", 1, true) then
      reader = chunked_reader(self.sock, headers)
    elseif length and length >= 0 then
      reader = length_reader(self.sock, length)
    else
      reader, self.keepalive = open_reader(self.sock), false
    end
  end
  return {
    status = status, reason = head.reason, version = head.version, headers = headers, has_body = has_body,
    body_reader = reader, read_body = read_body, read_trailers = read_trailers,
  }
end

function M:request(params)
  local headers = new_headers()
  for name, value in pairs(params.headers or {}) do
    headers[name] = value
  end
  local method, body = params.method or "GET", params.body
  local chunked = false
  if body ~= nil and not headers["Content-Length"] then
    chunked = (headers["Transfer-Encoding"] or ""):lower() == "chunked"
    if type(body) ~= "function" then
      headers["Content-Length"], chunked = body_length(body), false
    elseif not chunked then
      return nil, "Request body is a function but a length or chunked encoding is not specified"
    end
  elseif body == nil and (method == "POST" or method == "PUT" or method == "PATCH") then
    headers["Content-Length"] = headers["Content-Length"] or 0
  end
  if type(body) ~= "function" then
    -- Plugins send the headers of their client on, whose body may have come in chunks.
    headers["Transfer-Encoding"] = nil
  end
  headers["Host"] = headers["Host"] or default_host(self)
  headers["User-Agent"] = headers["User-Agent"] or M._USER_AGENT
  if params.version == 1 and not headers["Connection"] then
    headers["Connection"] = "Keep-Alive"
  end
  if self.http_proxy_auth and not headers["Proxy-Authorization"] then
    headers["Proxy-Authorization"] = self.http_proxy_auth
  end

  local lines, err = format_request(self, params, headers)
  if not lines then
    return nil, err
  end
  -- A short body goes out in one piece with the head.
  local expects = (headers["Expect"] or ""):lower() == "100-continue"
  local together = body ~= nil and type(body) ~= "function" and not expects
  if together then
    lines[#lines + 1] = body
  end
  local sock = self.sock
  local ok
  ok, err = sock:send(lines)
  if not ok then
    return nil, err
  end
  if expects and body ~= nil then
    local head
    head, err = sock:receivehead()
    if not head then
      return nil, err
    elseif head.status ~= 100 then
      local response = new_response(self, method, head)
      -- The server may still wait for the body, and would take the next request for it.
      self.keepalive = false
      return response
    end
  end
  if body ~= nil and not together then
    ok, err = send_body(sock, body, chunked)
    if not ok then
      return nil, err
    end
  end
  local head
  head, err = receive_head(sock)
  if not head then
    return nil, err
  end
  return new_response(self, method, head)
end

-- Connects, sends one request, reads the whole response and keeps the connection for the next one.
function M:request_uri(uri, params)
  local parsed, err = self:parse_uri(uri, false)
  if not parsed then
    return nil, err
  end
  local options = {}
  for name, value in pairs(params or {}) do
    options[name] = value
  end
  options.scheme, options.host, options.port = parsed[1], parsed[2], parsed[3]
  options.path = options.path or parsed[4]
  options.query = options.query or parsed[5]
  options.pool = options.keepalive_pool_name or options.pool
  local ok
  ok, err = self:connect(options)
  if not ok then
    return nil, err
  end
  local response
  response, err = self:request(options)
  if not response then
    self:close()
    return nil, err
  end
  local body
  body, err = response:read_body()
  if not body then
    self:close()
    return nil, err
  end
  response.body = body
  if options.keepalive == false then
    self:close()
  else
    self:set_keepalive(options.keepalive_timeout, options.keepalive_pool)
  end
  return response
end

return M
