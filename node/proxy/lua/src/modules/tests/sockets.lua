local tests = {}

local function connected(port, options)
  local sock = ngx.socket.tcp()
  check({ sock:connect("127.0.0.1", port or ports.echo, options) }, { 1 })
  return sock
end

tests["lines, lengths and marks are read"] = function()
  local sock = connected()
  check(sock:send({ "one\r\n", { "two", 2, "\n" }, "12345rest--end" }), 24)
  check(sock:receive(), "one")
  check(sock:receive("*l"), "two2")
  check(sock:receive(5), "12345")
  local read = sock:receiveuntil("--")
  check(read(), "rest")
  check(sock:receiveany(10), "end")
  sock:settimeout(50)
  sock:send("part")
  -- On a busy machine it may come after the first timeout.
  local received = ""
  eventually(function()
    local line, err, part = sock:receive()
    check({ line, err }, { nil, "timeout" })
    received = received .. part
    return received == "part"
  end)
  check({ sock:close() }, { 1 })
  check({ sock:receive() }, { nil, "closed" })
  check({ sock:send("x") }, { nil, "closed" })
end

tests["a text up to a mark comes in pieces on request"] = function()
  local sock = connected()
  sock:send("abcdefgh--next--")
  local read = sock:receiveuntil("--")
  check({ read(3), read(3), read(3), read(3) }, { "abc", "def", "gh" })
  check(read(), "next")
end

tests["errors have nginx's texts"] = function()
  local sock = ngx.socket.tcp()
  check({ sock:connect("127.0.0.1", ports.closed) }, { nil, "connection refused" })
  check({ sock:connect("unix:/does/not/exist") }, { nil, "no such file or directory" })
  check({ sock:send("x") }, { nil, "closed" })
  check({ sock:getreusedtimes() }, { nil, "closed" })
  check({ sock:connect("127.0.0.1", 70000) }, { nil, "bad port number: 70000" })
  check({ sock:receiveuntil("") }, { nil, "pattern is empty" })
  check(pcall(sock.send, connected(), print), false)
  local loop = {}
  loop[1] = loop
  check(pcall(sock.send, connected(), loop), false)
  check({ connected():receive(2 ^ 31) }, { nil, "text exceeds the limit of one read" })
end

tests["connections go back to the pool"] = function()
  local options = { pool = "of this test" }
  local sock = connected(nil, options)
  check(sock:getreusedtimes(), 0)
  check({ sock:setkeepalive(60000, 5) }, { 1 })
  check({ sock:send("x") }, { nil, "closed" })
  sock = connected(nil, options)
  check(sock:getreusedtimes(), 1)
  sock:send("unread\n")
  sock:receive(1)
  check({ sock:setkeepalive() }, { nil, "unread data in buffer" })
  check(connected(nil, options):getreusedtimes(), 0)
end

tests["a pool keeps as many connections as connect was told"] = function()
  local options = { pool = "of one", pool_size = 1 }
  local first, second = connected(nil, options), connected(nil, options)
  first:setkeepalive()
  second:setkeepalive()
  check(connected(nil, options):getreusedtimes(), 1)
  check(connected(nil, options):getreusedtimes(), 0)
end

tests["a pool can limit its connections"] = function()
  local options = { pool = "small", pool_size = 1, backlog = 0 }
  local first = connected(nil, options)
  local second = ngx.socket.tcp()
  check({ second:connect("127.0.0.1", ports.echo, options) }, { nil, "too many waiting connect operations" })
  options = { pool = "with a backlog", pool_size = 1, backlog = 1 }
  first = connected(nil, options)
  local waiting = ngx.thread.spawn(function()
    return second:connect("127.0.0.1", ports.echo, options)
  end)
  first:close()
  check({ ngx.thread.wait(waiting) }, { true, 1 })
end

tests["two threads read and write one socket"] = function()
  local sock = connected()
  local reader = ngx.thread.spawn(function()
    return sock:receive()
  end)
  ngx.sleep(0.01)
  sock:send("from the other thread\n")
  check({ ngx.thread.wait(reader) }, { true, "from the other thread" })
end

tests["servers are verified unless the script passes false"] = function()
  local sock = connected(ports.https)
  check({ sock:sslhandshake(nil, "localhost", true) }, { true })
  sock:setkeepalive()
  -- An idle connection to another name is not taken for this one.
  sock = connected(ports.https)
  check(sock:getreusedtimes(), 1)
  check({ sock:sslhandshake(nil, "other.test", true) }, { false, "certificate host mismatch" })
  check({ connected(ports.https):sslhandshake(nil, "other.test", false) }, { true })
  check({ connected(ports.https):sslhandshake(nil, "localhost") }, { true })
  local ok, err = connected(ports.https):sslhandshake(nil, "other.test")
  check({ ok, err:match("not for other.test"), err:match("ssl_verify") }, { false, "not for other.test", "ssl_verify" })
end

tests["a client certificate is given with its key"] = function()
  local ssl = require "ngx.ssl"
  check({ ssl.parse_pem_cert("nonsense") }, { nil, "PEM_read_bio_X509_AUX() failed" })
  check({ ssl.parse_pem_priv_key("nonsense") }, { nil, "PEM_read_bio_PrivateKey() failed" })
  local key = require("resty.openssl.pkey").new({ type = "EC" })
  local sock = connected(ports.https)
  check({ sock:setclientcert(nil, ssl.parse_pem_priv_key(key:to_PEM("private"))) },
    { nil, "client certificate must be supplied with corresponding private key" })
  check({ sock:setclientcert() }, { 1 })
end

tests["datagrams are sent and received"] = function()
  local sock = ngx.socket.udp()
  check({ sock:send("x") }, { nil, "closed" })
  check({ sock:setpeername("127.0.0.1", ports.udp) }, { 1 })
  check({ sock:send("hello") }, { 1 })
  check({ sock:receive() }, { "hello" })
  sock:settimeout(10)
  check({ sock:receive() }, { nil, "timeout" })
end

return tests
