-- Calls whatever a script can reach, with arguments that nobody would write. Errors are fine; the end of the
-- process is not.
local seed, modules, names = ...
local state = seed

-- Its own generator: scripts may change that of the VM.
local function random(n)
  state = (state * 1103515245 + 12345) % 2147483648
  return math.floor(state / 65536) % n + 1
end

local function nested(depth)
  local t = {}
  for _ = 1, depth do
    t = { t }
  end
  return t
end
local cyclic = {}
cyclic[1], cyclic.self = cyclic, cyclic
local odd = (setmetatable or function(t) return t end)({}, {
  __index = function(_, key) return key end,
  __newindex = function() error("odd") end,
  __tostring = function() return 1 end,
  __call = function(...) return ... end,
  __eq = function() error({}) end,
  __lt = function() return nil end,
  __concat = function() return odd end,
  __len = function() return -1 end,
})
local values = {
  0, 1, -1, 2, 3, 0.5, 255, 256, 65536, 2 ^ 31, -2 ^ 31, 2 ^ 32, 2 ^ 53, 1e308, -1e308, 0 / 0, 1 / 0, -1 / 0,
  "", "a", "x=1&y=2", "\0", "%", "%s", "%99d", "%b", "[", "(a*)*b", "(", "\255\254", "é", "GET", "http://127.0.0.1:1/", "127.0.0.1", "::1",
  "r", "w", "k", "v", "{}", '{"a":[1,{"b":null}]}', "[[[[", "set", "sha256", "aes-256-cbc", "RSA", "-----BEGIN", "2020-01-01", "*a", "*l",
  ("a"):rep(100000), ("\0"):rep(5000), ("[" ):rep(20000), ("(a"):rep(3000), true, false, {}, { 1, 2, 3 }, { a = 1 }, { "a", nil, "c" },
  nested(50), nested(20000), cyclic, odd, print, function() end, function(...) return ... end, function() error("no") end,
  function() return ("x"):rep(100) end, coroutine.create(function(...) coroutine.yield(...) end), ngx, kong, ngx.null, _G,
}

-- Those that write files are left out.
if io then
  for name in pairs(io) do
    io[name] = nil
  end
  os.remove, os.rename, os.tmpname = nil, nil, nil
end

-- This cache belongs to the process, so other tests would lose what they have in it.
local _, purge = pcall(function() return kong.cache.purge end)

local functions, seen = {}, {}
local function collect(value, depth)
  if type(value) == "function" then
    if value ~= purge then
      functions[#functions + 1] = value
    end
  elseif type(value) == "table" and depth > 0 and not seen[value] then
    seen[value] = true
    for _, member in next, value do
      collect(member, depth - 1)
    end
    local meta = getmetatable and getmetatable(value)
    if type(meta) == "table" then
      collect(meta, depth - 1)
    end
  end
end
collect(_G, 5)
-- The tables of the sandbox do not show their members.
for table, members in names:gmatch("([%w_.]+): ([^\n]+)") do
  for name in members:gmatch("%S+") do
    pcall(function()
      local value = _G
      for part in (table .. "." .. name):gmatch("[^.]+") do
        value = value[part]
      end
      collect(value, 1)
    end)
  end
end
if require then
  for name in modules:gmatch("%S+") do
    local ok, module = pcall(require, name)
    if ok then
      collect(module, 4)
    end
  end
end

-- For the test, which must not pass because nothing is called.
local set_header = kong.service.request.set_header
pcall(set_header, "x-functions", #functions)

-- Methods of objects that have no table to look into.
local METHODS = {
  "new", "update", "final", "reset", "get", "set", "put", "encode", "decode", "send", "receive", "connect", "close", "settimeout",
  "setkeepalive", "read", "write", "lines", "seek", "setvbuf", "sign", "verify", "encrypt", "decrypt", "to_PEM", "incr", "delete",
  "flush_all", "lpush", "rpop", "ttl", "wait", "post", "match", "skip", "tostring", "ref", "commit", "reserve", "select", "each", "page",
}

local function argument(count)
  if count == 0 then
    return
  end
  local pick = random(#values + 8)
  return values[pick], argument(count - 1)
end

local function keep(ok, ...)
  if not ok then
    return
  end
  for i = 1, math.min(select("#", ...), 3) do
    local value = (select(i, ...))
    local kind = type(value)
    if kind == "userdata" or kind == "table" or kind == "thread" or kind == "function" then
      values[#values - random(20)] = value
      if kind == "function" then
        functions[#functions + 1] = value
      end
    end
  end
end

for i = 1, 400 do
  pcall(set_header, "x-calls", i)
  if random(4) == 1 then
    local object = values[random(#values)]
    local ok, method = pcall(function()
      return object[METHODS[random(#METHODS)]]
    end)
    if ok and method then
      keep(pcall(method, object, argument(random(4) - 1)))
    end
  else
    keep(pcall(functions[random(#functions)], argument(random(6) - 1)))
  end
end
