local tests = {}

tests["an LRU cache forgets what was not used"] = function()
  local cache = require("resty.lrucache").new(2)
  cache:set("a", 1)
  cache:set("b", 2, nil, 5)
  check(cache:get("a"), 1)
  cache:set("c", 3, 0.01)
  check({ cache:get("b") }, {})
  check(cache:get_keys(), { "c", "a" })
  ngx.sleep(0.03)
  check({ cache:get("c") }, { nil, 3, 0 })
  cache:delete("c")
  check(cache:count(), 1)
  cache:flush_all()
  check(cache:count(), 0)
end

tests["a lock has one holder at a time"] = function()
  local locks = require "resty.lock"
  local first, second = locks:new("kong_locks"), locks:new("kong_locks", { timeout = 0.05 })
  check({ first:lock("key") }, { 0 })
  check({ second:lock("key") }, { nil, "timeout" })
  check({ first:lock("other") }, { nil, "locked" })
  local waiting = ngx.thread.spawn(function()
    return (locks:new("kong_locks"):lock("key") or 0) > 0
  end)
  check({ first:unlock() }, { 1 })
  check({ ngx.thread.wait(waiting) }, { true, true })
  check({ first:unlock() }, { nil, "unlocked" })
  check({ locks:new("unknown") }, { nil, "dictionary not found" })
end

tests["a value is computed once and found in both levels"] = function()
  local new = require("resty.mlcache").new
  local cache, other = assert(new("test", "kong_db_cache")), assert(new("test", "kong_db_cache"))
  local calls = 0
  local function load(name)
    calls = calls + 1
    ngx.sleep(0.02)
    return { name = name }
  end
  local a = ngx.thread.spawn(cache.get, cache, "key", nil, load, "x")
  local b = ngx.thread.spawn(other.get, other, "key", nil, load, "x")
  check({ ngx.thread.wait(a) }, { true, { name = "x" }, nil, 3 })
  check({ ngx.thread.wait(b) }, { true, { name = "x" }, nil, 2 })
  check({ calls, select(3, cache:get("key", nil, load)) }, { 1, 1 })
  cache:delete("key")
  check({ select(3, other:get("key", nil, load, "y")) }, { 3 })
  check(calls, 2)
end

tests["a value that expires while it is read is loaded again"] = function()
  local cache = require("resty.mlcache").new("expiring", "kong_db_cache")
  cache:set("key", nil, "old")
  local dictionary = cache.dictionary
  cache.dictionary = setmetatable({
    ttl = function()
      return -0.001
    end,
  }, {
    __index = function(_, name)
      return function(_, ...)
        return dictionary[name](dictionary, ...)
      end
    end,
  })
  check({ cache:get("key", nil, function()
    return "new"
  end) }, { "new", nil, 3 })
end

tests["nothing is remembered too, errors are not"] = function()
  local cache = require("resty.mlcache").new("absent", "kong_db_cache", { neg_ttl = 10 })
  local calls = 0
  local function nothing()
    calls = calls + 1
  end
  check({ cache:get("key", nil, nothing) }, { nil, nil, 3 })
  check({ cache:get("key", nil, nothing) }, { nil, nil, 1 })
  check(calls, 1)
  check({ cache:get("bad", nil, function()
    return nil, "no database"
  end) }, { nil, "no database" })
  local _, err = cache:get("bad", nil, error, "broken")
  check(err, "callback threw an error: broken")
  check({ cache:get("bad", nil, function()
    return "now", nil, 5
  end) }, { "now", nil, 3 })
  cache:set("bad", nil, "set")
  check({ cache:peek("bad") ~= nil, select(3, cache:peek("bad")) }, { true, "set" })
  cache:purge()
  check({ cache:peek("bad") }, {})
end

return tests
