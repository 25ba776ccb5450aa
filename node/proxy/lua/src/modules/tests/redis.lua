local redis = require "resty.redis"
local tests = {}

local function connected()
  local red = redis:new()
  red:set_timeout(50000)
  check({ red:connect("127.0.0.1", ports.redis, { pool = tostring(red) }) }, { 1 })
  check({ red:auth("secret") }, { "OK" })
  return red
end

local UNKNOWN = "ERR unknown command 'NONSENSE', with args beginning with: "

tests["commands return their replies"] = function()
  local red = connected()
  check({ red:auth("wrong") }, { false, "WRONGPASS invalid username-password pair or user is disabled." })
  check({ red:set("key", "one\r\ntwo") }, { "OK" })
  check({ red:get("key") }, { "one\r\ntwo" })
  check(red:get("absent") == ngx.null, true)
  check({ red:incr("count") }, { 1 })
  check({ red:del("key") }, { 1 })
  check({ red:mget("count", "key") }, { { "1", ngx.null } })
  check({ red:nonsense() }, { false, UNKNOWN })
end

tests["tables are written and read as hashes"] = function()
  local red = connected()
  check({ red:hmset("hash", { a = 1, b = "two" }) }, { "OK" })
  check(red:array_to_hash(red:hgetall("hash")), { a = "1", b = "two" })
end

tests["a pipeline sends all commands at once"] = function()
  local red = connected()
  red:init_pipeline()
  red:set("a", 1)
  red:nonsense()
  red:get("a")
  check({ red:commit_pipeline() }, { { "OK", { false, UNKNOWN }, "1" } })
  check({ red:commit_pipeline() }, { nil, "no pipeline" })
end

tests["connections are kept"] = function()
  local red = connected()
  check({ red:set_keepalive(60000, 10) }, { 1 })
  local again = redis:new()
  again:connect("127.0.0.1", ports.redis, { pool = tostring(red) })
  check(again:get_reused_times(), 1)
  check({ again:close() }, { 1 })
end

tests["a subscription reads messages"] = function()
  local red = connected()
  check({ red:subscribe("news") }, { { "subscribe", "news", 1 } })
  check({ connected():publish("news", "hello") }, { 1 })
  check({ red:read_reply() }, { { "message", "news", "hello" } })
  check({ red:get("a") }, { nil, "subscribed state" })
end

return tests
