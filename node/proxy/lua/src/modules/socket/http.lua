-- The modules socket.http and ssl.https: the interface of LuaSocket over resty.http, which does not hold the
-- worker.
local http = require "resty.http"
require "ltn12"

local M = { TIMEOUT = 60, USERAGENT = "LuaSocket 3.1.0" }

-- More are a loop.
local REDIRECTS_MAX = 5

-- What another server gets after a redirect. Any other header may be a credential.
local FOR_ANY_SERVER = {
  accept = true, ["accept-encoding"] = true, ["accept-language"] = true, range = true, ["user-agent"] = true,
}

local function server_of(url)
  return url:lower():match("^[^/]*//[^/?#]*")
end

local function redirected(request, location)
  local url = require("socket.url").absolute(request.url, location)
  local headers = {}
  for name, value in pairs(request.headers or {}) do
    if server_of(url) == server_of(request.url) or FOR_ANY_SERVER[name:lower()] then
      headers[name] = value
    end
  end
  return setmetatable({ url = url, headers = headers }, { __index = request })
end

local function send(request, method, body, redirects)
  local client = http.new()
  client:set_timeout((request.timeout or M.TIMEOUT) * 1000)
  local headers = { ["User-Agent"] = M.USERAGENT }
  for name, value in pairs(request.headers or {}) do
    headers[name] = value
  end
  local response, err = client:request_uri(request.url, {
    method = method, headers = headers, body = body, ssl_verify = request.verify ~= "none",
  })
  if not response then
    return nil, err
  end
  local location = response.headers["Location"]
  local follows = request.redirect ~= false and (method == "GET" or method == "HEAD") and location
    and response.status > 300 and response.status < 309 and response.status ~= 304
  if follows and redirects < REDIRECTS_MAX then
    return send(redirected(request, location), method, body, redirects + 1)
  end
  return response
end

local function read_source(source)
  local parts = {}
  for piece in source do
    parts[#parts + 1] = piece
  end
  return table.concat(parts)
end

-- With a URL and a body: the body of the response first. With a table: 1, and the body goes into its `sink`.
function M.request(request, body)
  local is_simple = type(request) == "string"
  if is_simple then
    request = { url = request, method = body and "POST", headers = body and {
      ["Content-Type"] = "application/x-www-form-urlencoded",
    } }
  elseif request.source then
    body = read_source(request.source)
  end
  local response, err = send(request, request.method or "GET", body, 0)
  if not response then
    return nil, err
  end
  local headers = {}
  for name, value in pairs(response.headers) do
    headers[name:lower()] = type(value) == "table" and table.concat(value, ", ") or value
  end
  local line = ("HTTP/%.1f %d %s"):format(response.version, response.status, response.reason)
  if is_simple then
    return response.body, response.status, headers, line
  elseif request.sink then
    request.sink(response.body)
    request.sink(nil)
  end
  return 1, response.status, headers, line
end

return M
