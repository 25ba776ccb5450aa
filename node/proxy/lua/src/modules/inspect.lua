-- The module inspect: any value as text that a human can read.
local type, pairs, rawget, tostring, getmetatable = type, pairs, rawget, tostring, getmetatable
local format, gsub, find, rep = string.format, string.gsub, string.find, string.rep
local floor, huge = math.floor, math.huge

local M = { _VERSION = "inspect.lua 3.1.3", KEY = newproxy(), METATABLE = newproxy() }

local SHORT = {
  ["\a"] = "\\a", ["\b"] = "\\b", ["\f"] = "\\f", ["\n"] = "\\n", ["\r"] = "\\r", ["\t"] = "\\t",
  ["\v"] = "\\v", ["\127"] = "\\127",
}

local function quote(text)
  text = gsub(text, "\\", "\\\\")
  text = gsub(text, "%c", function(char)
    return SHORT[char] or format("\\%03d", char:byte())
  end)
  if find(text, '"', 1, true) and not find(text, "'", 1, true) then
    return "'" .. text .. "'"
  end
  return '"' .. gsub(text, '"', '\\"') .. '"'
end

local ORDER = { number = 1, boolean = 2, string = 3, table = 4, ["function"] = 5, userdata = 6, thread = 7 }

local function before(a, b)
  local ta, tb = type(a), type(b)
  if ta == tb and (ta == "string" or ta == "number") then
    return a < b
  end
  local oa, ob = ORDER[ta] or 8, ORDER[tb] or 8
  if oa == ob then
    return tostring(a) < tostring(b)
  end
  return oa < ob
end

-- The keys that are no part of the list at the beginning, and the length of that list.
local function other_keys(t)
  local length, keys = 0, {}
  while rawget(t, length + 1) ~= nil do
    length = length + 1
  end
  for key in pairs(t) do
    if type(key) ~= "number" or floor(key) ~= key or key < 1 or key > length then
      keys[#keys + 1] = key
    end
  end
  table.sort(keys, before)
  return keys, length
end

local function count_tables(value, counts)
  if type(value) ~= "table" then
    return
  end
  counts[value] = (counts[value] or 0) + 1
  if counts[value] == 1 then
    for key, item in next, value do
      count_tables(key, counts)
      count_tables(item, counts)
    end
    count_tables(getmetatable(value), counts)
  end
end

local function process(value, change, path, done)
  value = change(value, path)
  if type(value) ~= "table" or done[value] then
    return done[value] or value
  end
  local copy = {}
  done[value] = copy
  local function inner(item, step)
    local longer = { unpack(path) }
    longer[#longer + 1] = step
    return process(item, change, longer, done)
  end
  for key, item in next, value do
    local new_key = inner(key, M.KEY)
    if new_key ~= nil then
      copy[new_key] = inner(item, new_key)
    end
  end
  local mt = inner(getmetatable(value), M.METATABLE)
  return setmetatable(copy, type(mt) == "table" and mt or nil)
end

local function writer(options)
  local out, ids, next_id, counts = {}, {}, {}, {}
  local newline, indent, depth = options.newline or "\n", options.indent or "  ", options.depth or huge

  local function id(value)
    if not ids[value] then
      local kind = type(value)
      next_id[kind] = (next_id[kind] or 0) + 1
      ids[value] = next_id[kind]
    end
    return ids[value]
  end

  local function put(text)
    out[#out + 1] = text
  end

  local put_value

  local function put_key(key)
    if type(key) == "string" and find(key, "^[%a_][%w_]*$") then
      put(key)
    else
      put("[")
      put_value(key, 0)
      put("]")
    end
  end

  local function put_table(t, level)
    if ids[t] then
      put("<table " .. ids[t] .. ">")
      return
    elseif level >= depth then
      put("{...}")
      return
    end
    if counts[t] > 1 then
      put("<" .. id(t) .. ">")
    end
    local keys, length = other_keys(t)
    local mt = getmetatable(t)
    local line = newline .. rep(indent, level + 1)
    put("{")
    for i = 1, length do
      put(i > 1 and ", " or " ")
      put_value(rawget(t, i), level + 1)
    end
    for i, key in ipairs(keys) do
      put((length > 0 or i > 1) and "," or "")
      put(line)
      put_key(key)
      put(" = ")
      put_value(rawget(t, key), level + 1)
    end
    if type(mt) == "table" then
      put((length > 0 or #keys > 0) and "," or "")
      put(line .. "<metatable> = ")
      put_value(mt, level + 1)
    end
    if #keys > 0 or type(mt) == "table" then
      put(newline .. rep(indent, level))
    elseif length > 0 then
      put(" ")
    end
    put("}")
  end

  function put_value(value, level)
    local kind = type(value)
    if kind == "string" then
      put(quote(value))
    elseif kind == "table" then
      put_table(value, level)
    elseif kind == "number" or kind == "boolean" or kind == "nil" or kind == "cdata" then
      put(tostring(value))
    else
      put("<" .. kind .. " " .. id(value) .. ">")
    end
  end

  return function(value)
    count_tables(value, counts)
    put_value(value, 0)
    return table.concat(out)
  end
end

function M.inspect(value, options)
  options = options or {}
  if options.process then
    value = process(value, options.process, {}, {})
  end
  return writer(options)(value)
end

return setmetatable(M, {
  __call = function(_, value, options)
    return M.inspect(value, options)
  end,
})
