-- JSON as OpenResty's cjson reads and writes it. Rust does it for most values. What is special is done here.
local _, native = ...
local buffer = require "string.buffer"

local parse, build, write = native.parse, native.build, native.write
local null = ngx.null
local type, pairs, error, pcall, getmetatable = type, pairs, error, pcall, getmetatable
local tostring, rawget, floor, huge = tostring, rawget, math.floor, math.huge
local find, gsub, format = string.find, string.gsub, string.format

local ESCAPES = {
  ['"'] = '\\"', ["\\"] = "\\\\", ["/"] = "\\/", ["\b"] = "\\b", ["\f"] = "\\f",
  ["\n"] = "\\n", ["\r"] = "\\r", ["\t"] = "\\t", ["\127"] = "\\u007f",
}
for byte = 0, 31 do
  local char = string.char(byte)
  ESCAPES[char] = ESCAPES[char] or format("\\u%04x", byte)
end

-- The same in all instances.
local array_mt, empty_array_mt = {}, {}
local empty_array = native.empty_array

-- Carries values between Lua and Rust. Tables with one of these metatables keep it.
local carrier = buffer.new({ metatable = { array_mt, empty_array_mt } })

local function integer(value, least)
  return type(value) == "number" and value >= least and value < 2 ^ 31 and floor(value) == value
end

-- The number of elements if the table is to be written as an array. Nil for an object.
local function array_length(t, s)
  local most, count = 0, 0
  for key in pairs(t) do
    if type(key) ~= "number" or key < 1 or floor(key) ~= key then
      return nil
    end
    count = count + 1
    if key > most then
      most = key
    end
  end
  if s.sparse_ratio > 0 and most > count * s.sparse_ratio and most > s.sparse_safe then
    if not s.sparse_convert then
      error("Cannot serialise table: excessively sparse array", 0)
    end
    return nil
  end
  return most
end

local put

local function put_string(out, text, s)
  if find(text, s.unsafe) then
    text = gsub(text, s.unsafe, ESCAPES)
  end
  out:put('"', text, '"')
end

local function put_number(out, number, s)
  if number ~= number or number == huge or number == -huge then
    if s.invalid_numbers == "null" then
      out:put("null")
      return
    elseif not s.invalid_numbers then
      error("Cannot serialise number: must not be NaN or Inf", 0)
    end
  end
  if s.precision == 14 then
    out:put(number)
  else
    out:put(format("%." .. s.precision .. "g", number))
  end
end

local function put_array(out, t, length, s, depth)
  out:put("[")
  for i = 1, length do
    if i > 1 then
      out:put(",")
    end
    put(out, t[i], s, depth)
  end
  out:put("]")
end

local function put_object(out, t, s, depth)
  out:put("{")
  local first = true
  for key, value in pairs(t) do
    if not first then
      out:put(",")
    end
    first = false
    local kind = type(key)
    if kind == "string" then
      put_string(out, key, s)
    elseif kind == "number" then
      out:put('"')
      put_number(out, key, s)
      out:put('"')
    else
      error("Cannot serialise table: table key must be a number or string", 0)
    end
    out:put(":")
    put(out, value, s, depth)
  end
  out:put("}")
end

function put(out, value, s, depth)
  local kind = type(value)
  if kind == "string" then
    put_string(out, value, s)
  elseif kind == "number" then
    put_number(out, value, s)
  elseif kind == "boolean" then
    out:put(value and "true" or "false")
  elseif kind == "nil" or value == null then
    out:put("null")
  elseif value == empty_array then
    out:put("[]")
  elseif kind == "cdata" then
    out:put((gsub(tostring(value), "U?LL$", "")))
  elseif kind == "table" then
    depth = depth + 1
    if depth > s.encode_depth then
      error("Cannot serialise, excessive depth (" .. depth .. ")", 0)
    end
    local mt = getmetatable(value)
    if mt == array_mt then
      return put_array(out, value, #value, s, depth)
    end
    local length = array_length(value, s)
    if length == 0 then
      out:put((mt == empty_array_mt or not s.empty_as_object) and "[]" or "{}")
    elseif length then
      put_array(out, value, length, s, depth)
    else
      put_object(out, value, s, depth)
    end
  else
    error("Cannot serialise " .. kind .. ": type not supported", 0)
  end
end

local function serialize(value)
  return carrier:reset():encode(value):get()
end

local function deserialize(bytes)
  return carrier:reset():set(bytes):decode()
end

if jit then
  -- Compiled, these calls crash now and then. Workers have no compiler anyway.
  jit.off(serialize)
  jit.off(deserialize)
end

local instance

local function new(safe)
  local s = {
    unsafe = '[%c"\\/]', empty_as_object = true, encode_depth = 1000, decode_depth = 1000, precision = 14,
    sparse_convert = false, sparse_ratio = 2, sparse_safe = 10, invalid_numbers = false,
  }
  local out = buffer.new()
  local M = {
    _NAME = "cjson", _VERSION = "2.1.0.14", null = null, array_mt = array_mt,
    empty_array_mt = empty_array_mt, empty_array = empty_array,
  }

  local function encode(value)
    -- LuaJIT serializes up to 100 tables within each other, so it would miss a lower limit.
    if s.precision >= 14 and s.encode_depth >= 100 then
      local ok, bytes = pcall(serialize, value)
      local text = ok and write(bytes, s.unsafe == '[%c"\\/]', s.empty_as_object, s.precision)
      if text then
        return text
      end
    end
    out:reset()
    put(out, value, s, 0)
    return out:get()
  end

  local function read(text)
    local kind = type(text)
    if kind ~= "string" and kind ~= "number" then
      return nil, "bad argument #1 to 'decode' (string expected, got " .. kind .. ")"
    end
    local bytes, err = parse(text, s.decode_depth, s.array_metatable ~= nil)
    if not bytes then
      return nil, err
    end
    local ok, value = pcall(deserialize, bytes)
    if ok then
      return value
    end
    return build(text, s.decode_depth, s.array_metatable)
  end

  if safe then
    function M.encode(value)
      local ok, result = pcall(encode, value)
      if ok then
        return result
      end
      return nil, result
    end
    M.decode = read
  else
    function M.encode(value)
      local ok, result = pcall(encode, value)
      if not ok then
        error(result, 2)
      end
      return result
    end
    function M.decode(text)
      local value, err = read(text)
      if err then
        error(err, 2)
      end
      return value
    end
  end

  -- Each setter returns the value that holds from now on.
  local function setter(name, field, valid)
    M[name] = function(value)
      if value ~= nil then
        if not valid(value) then
          error("bad argument #1 to '" .. name .. "' (invalid option)", 2)
        end
        s[field] = value
      end
      return s[field]
    end
  end
  local function boolean(value)
    return type(value) == "boolean"
  end
  local function positive(value)
    return integer(value, 1)
  end
  setter("encode_max_depth", "encode_depth", positive)
  setter("decode_max_depth", "decode_depth", positive)
  setter("encode_empty_table_as_object", "empty_as_object", boolean)
  setter("encode_number_precision", "precision", function(value)
    return integer(value, 1) and value <= 16
  end)
  setter("encode_invalid_numbers", "invalid_numbers", function(value)
    return boolean(value) or value == "null"
  end)
  function M.encode_escape_forward_slash(on)
    if on ~= nil then
      s.unsafe = on and '[%c"\\/]' or '[%c"\\]'
    end
    return s.unsafe == '[%c"\\/]'
  end
  function M.decode_array_with_array_mt(on)
    if on ~= nil then
      s.array_metatable = on and array_mt or nil
    end
    return s.array_metatable ~= nil
  end
  function M.encode_sparse_array(convert, ratio, least)
    if convert ~= nil then
      s.sparse_convert = convert
    end
    if ratio and not integer(ratio, 0) or least and not integer(least, 0) then
      error("bad argument to 'encode_sparse_array' (expected integer between 0 and 2147483647)", 2)
    end
    s.sparse_ratio, s.sparse_safe = ratio or s.sparse_ratio, least or s.sparse_safe
    return s.sparse_convert, s.sparse_ratio, s.sparse_safe
  end
  -- Speaks of a buffer that LuaJIT manages itself. The value is kept for scripts that read it back.
  s.keep_buffer = true
  setter("encode_keep_buffer", "keep_buffer", boolean)
  s.decode_invalid_numbers = false
  setter("decode_invalid_numbers", "decode_invalid_numbers", function(value)
    return value == false
  end)

  function M.new()
    return instance(safe)
  end
  function M._safe()
    return instance(true)
  end
  return M
end
instance = new

return new(false)
