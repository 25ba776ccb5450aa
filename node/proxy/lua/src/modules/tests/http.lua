local http, cjson = require "resty.http", require "cjson"
local tests = {}

local base = "http://127.0.0.1:" .. ports.http

local function header(answer, name)
  for _, line in ipairs(answer.headers) do
    local value = line:match("^" .. name .. ": (.*)$")
    if value then
      return value
    end
  end
end

tests["request_uri returns status, headers and body"] = function()
  local res, err = http.new():request_uri(base .. "/path?a=1", {
    method = "POST", body = "text", query = { b = "x y" },
    headers = { ["X-One"] = "1", X_List = { "a", "b" } },
  })
  check(err, nil)
  check({ res.status, res.reason, res.has_body }, { 200, "Fine", true })
  check({ res.headers["content-type"], res.headers.Content_Type }, { "application/json", "application/json" })
  local answer = cjson.decode(res.body)
  check(answer.line, "POST /path?b=x%20y HTTP/1.1")
  check(answer.body, "text")
  check(header(answer, "Host"), "127.0.0.1:" .. ports.http)
  check(header(answer, "Content%-Length"), "4")
  check(header(answer, "X%-One"), "1")
  check(header(answer, "User%-Agent"):match("^lua%-resty%-http/"), "lua-resty-http/")
end

tests["headers of a client whose body came in chunks can be sent on"] = function()
  local answer = cjson.decode(http.new():request_uri(base .. "/", {
    method = "POST", headers = { ["transfer-encoding"] = "chunked" }, body = "text",
  }).body)
  check({ answer.body, header(answer, "Content%-Length") }, { "text", "4" })
  check(header(answer, "transfer%-encoding"), nil)
end

tests["connections are used again, unless told otherwise"] = function()
  local function connection(options)
    return cjson.decode(http.new():request_uri(base .. "/", options).body).connection
  end
  local options = { pool = "http test" }
  local first = connection(options)
  check(connection(options), first)
  options.keepalive = false
  check(connection(options), first)
  check(connection(options) ~= first, true)
end

tests["bodies end as the head says"] = function()
  local client = http.new()
  local res = client:request_uri(base .. "/chunked")
  check({ res.body, res.headers["X-Sum"] }, { "Wikipedia ", "10" })
  check(client:request_uri(base .. "/close").body, "until the end")
  res = client:request_uri(base .. "/empty")
  check({ res.status, res.has_body, res.body }, { 204, false, "" })
  check(client:request_uri(base .. "/", { method = "HEAD", keepalive = false }).body, "")
  check(client:request_uri(base .. "/repeated").headers["Set-Cookie"], { "a=1", "b=2" })
end

tests["a body can be read in pieces and sent from a function"] = function()
  local client = http.new()
  check({ client:connect({ scheme = "http", host = "127.0.0.1", port = ports.http }) }, { true })
  local res = client:request({ path = "/chunked" })
  check({ res.body_reader(3), res.body_reader(3), res.body_reader(), res.body_reader() },
    { "Wik", "i", "pedia " })
  local parts = { "one", "two" }
  res = client:request({
    path = "/", method = "PUT", headers = { ["Transfer-Encoding"] = "chunked" },
    body = function()
      return table.remove(parts, 1)
    end,
  })
  check(cjson.decode(res:read_body()).body, "onetwo")
  local expect = { Expect = "100-continue" }
  res = client:request({ path = "/", method = "PUT", headers = expect, body = { "a", "b" } })
  check(cjson.decode(res:read_body()).body, "ab")
  check({ client:set_keepalive() }, { 1 })
  check({ client:request({ body = function() end }) },
    { nil, "Request body is a function but a length or chunked encoding is not specified" })
end

tests["errors are returned"] = function()
  local client = http.new()
  check({ client:request_uri("http://127.0.0.1:" .. ports.closed) }, { nil, "connection refused" })
  check({ client:request_uri("nonsense") }, { nil, "bad uri: nonsense" })
  check({ client:request_uri(base .. "/garbage") }, { nil, "invalid response head" })
  client:set_timeout(50)
  check({ client:request_uri(base .. "/silent") }, { nil, "timeout" })
  client:set_timeout(60000)
  check({ client:request_uri(base .. "/", { headers = { X = "a\r\nY: b" } }) }, { nil, "invalid header X" })
  check({ client:request_uri(base .. "/", { path = "/ HTTP/1.1\r\n" }) }, { nil, "invalid path" })
end

tests["certificates are verified unless told otherwise"] = function()
  local uri = "https://localhost:" .. ports.https .. "/"
  check(http.new():request_uri(uri).status, 200)
  local other = "https://127.0.0.1:" .. ports.https .. "/"
  check({ http.new():request_uri(other) }, { nil, "certificate host mismatch" })
  check(http.new():request_uri(other, { ssl_verify = false }).status, 200)
  check(http.new():request_uri(other, { ssl_server_name = "localhost" }).status, 200)
end

tests["a proxy gets the whole URI"] = function()
  local client = http.new()
  client:set_proxy_options({ http_proxy = "http://user:word@127.0.0.1:" .. ports.http })
  local answer = cjson.decode(client:request_uri("http://service.test/x").body)
  check(answer.line, "GET http://service.test/x HTTP/1.1")
  check(header(answer, "Host"), "service.test")
  check(header(answer, "Proxy%-Authorization"), "Basic " .. ngx.encode_base64("user:word"))
end

tests["the clients of LuaSocket do not hold the worker"] = function()
  local socket_http, ltn12 = require "socket.http", require "ltn12"
  local body, status, headers, line = socket_http.request(base .. "/x")
  check({ cjson.decode(body).line, status, headers["content-type"], line },
    { "GET /x HTTP/1.1", 200, "application/json", "HTTP/1.1 200 Fine" })
  local parts = {}
  check({ require("ssl.https").request({
    url = "https://127.0.0.1:" .. ports.https .. "/y", method = "PUT", source = ltn12.source.string("text"),
    sink = ltn12.sink.table(parts), verify = "none",
  }) ~= nil, cjson.decode(table.concat(parts)).body }, { true, "text" })
  check({ require("ssl.https").request("https://127.0.0.1:" .. ports.https) }, { nil, "certificate host mismatch" })
  check({ socket_http.request("http://127.0.0.1:" .. ports.closed) }, { nil, "connection refused" })
end

tests["credentials follow a redirect only to the same server"] = function()
  local function after_redirect(location)
    local parts = {}
    require("socket.http").request({
      url = base .. "/redirect?" .. location, sink = require("ltn12").sink.table(parts),
      headers = { Authorization = "a", ["X-Key"] = "k", Accept = "text/plain" }, verify = "none",
    })
    local answer = cjson.decode(table.concat(parts))
    return { header(answer, "Authorization") or "", header(answer, "X%-Key") or "", header(answer, "Accept") }
  end
  check(after_redirect("/x"), { "a", "k", "text/plain" })
  check(after_redirect("https://127.0.0.1:" .. ports.https .. "/x"), { "", "", "text/plain" })
end

tests["URIs are taken apart"] = function()
  local client = http.new()
  check(client:parse_uri("https://a.test/b?c=d#e"), { "https", "a.test", 443, "/b?c=d" })
  check(client:parse_uri("http://[::1]:8000?c", false), { "http", "[::1]", 8000, "/", "c" })
  check(client:parse_uri("//a.test"), { "http", "a.test", 80, "/" })
end

return tests
