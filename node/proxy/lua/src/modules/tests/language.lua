local tests = {}

tests["errors of built-in functions are texts with a position"] = function()
  local ok, err = pcall(ngx.re.match, "a", "a", "?")
  check(ok, false)
  check(type(err), "string")
  check(err:find('unknown flag "?" (flags "?")', 1, true) ~= nil, true)
  ok, err = pcall(function()
    ngx.sleep(-1)
  end)
  check({ ok, err }, { false, 'language.lua:9: invalid sleep duration "-1000"' })
end

tests["xpcall gives the handler a text"] = function()
  local _, seen = xpcall(function()
    ngx.escape_uri("a", 7)
  end, function(err)
    return type(err) .. " " .. tostring(debug.traceback(err):find("stack traceback:", 1, true) ~= nil)
  end)
  check(seen, "string true")
end

tests["an error may be any value"] = function()
  local value = { status = 401 }
  check(select(2, pcall(error, value)) == value, true)
  check({ pcall(error) }, { false })
end

tests["coroutines of a script may wait"] = function()
  local order = {}
  local produce = coroutine.wrap(function(first)
    for i = first, 3 do
      ngx.sleep(0.001)
      order[#order + 1] = coroutine.yield(i)
    end
    return "end"
  end)
  check({ produce(2), produce("a"), produce("b") }, { 2, 3, "end" })
  check(order, { "a", "b" })
  local co = coroutine.create(function()
    ngx.sleep(0.001)
    error("late")
  end)
  local ok, err = coroutine.resume(co)
  check({ ok, err:match("late$") }, { false, "late" })
  check(coroutine.status(co), "dead")
end

tests["a call that waits is possible within pcall"] = function()
  check({ pcall(function()
    ngx.sleep(0.001)
    return 1, nil, 3
  end) }, { true, 1, nil, 3 })
end

tests["a call that waits is refused where it cannot"] = function()
  local ok, err = pcall(table.sort, { 2, 1 }, function()
    ngx.sleep(0)
  end)
  check({ ok, err }, { false, "API disabled in the current context" })
end

tests["nothing ends the process"] = function()
  for _, f in ipairs({ os.exit, os.execute, function() assert(io.popen("true")) end }) do
    local ok, err = pcall(f, "true")
    check({ ok, err:match("not available in the gateway$") }, { false, "not available in the gateway" })
  end
end

tests["a function can be looked at"] = function()
  local info = debug.getinfo(1, "Sl")
  check({ info.short_src, info.currentline }, { "language.lua", 71 })
  check(debug.getinfo(tests["nothing ends the process"]).what, "Lua")
  check(debug.getinfo(1000), nil)
end

tests["additions to table are modules and functions"] = function()
  check(require "table.isempty"({}), true)
  check(table.isempty({ 1 }), false)
  check(require "table.nkeys"({ 1, a = 2 }), 2)
  check(require "table.isarray"({ a = 2 }), false)
  local original = { 1, { 2 } }
  local copy = require "table.clone"(original)
  check(copy ~= original and copy[2] == original[2], true)
  check(#require "table.new"(4, 0), 0)
  local filled = { 1, a = 2 }
  require "table.clear"(filled)
  check(next(filled), nil)
  local buffer = require("string.buffer").new()
  check(buffer:put("a", 1):get(), "a1")
  check(bit.band(6, 3), 2)
  check({ table.unpack({ 1, 2, 3 }, 2) }, { 2, 3 })
  check(table.pack("a", nil), { "a", n = 2 })
end

tests["a file with compiled Lua is no module"] = function()
  local usual, path = package.path, os.tmpname()
  -- Compiled Lua is seldom UTF-8, but its header alone is.
  for reason, content in pairs({ ["UTF-8"] = string.dump(function() end) .. "\255", ["wrong mode"] = "\27LJ\2" }) do
    local file = io.open(path, "wb")
    file:write(content)
    file:close()
    package.path = path
    local ok, err = pcall(require, "compiled")
    package.path = usual
    os.remove(path)
    package.loaded.compiled = nil
    check({ ok, err:match("^error loading module 'compiled' from file") ~= nil, err:find(reason, 1, true) ~= nil },
      { false, true, true })
  end
end

tests["the extensions from Lua 5.2 are there, as in OpenResty"] = function()
  local proxy = setmetatable({}, {
    __len = function() return 7 end,
    __pairs = function() return next, { a = 1 } end,
  })
  local seen = {}
  for name, value in pairs(proxy) do
    seen[name] = value
  end
  check({ #proxy, rawlen(proxy), seen, table.pack(1, nil).n, table.unpack({ 5 }) }, { 7, 0, { a = 1 }, 2, 5 })
  check(type(load("while true do break local after end")), "function")
end

return tests
