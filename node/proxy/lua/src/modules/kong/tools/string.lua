-- The module kong.tools.string.
local stringx = require "pl.stringx"
local find, sub, gsub, format, lower = string.find, string.sub, string.gsub, string.format, string.lower
local type, tostring, tonumber = type, tostring, tonumber

local M = { join = stringx.join, split = stringx.split }

local function split_once(text, separator, plain)
  if text == nil or separator == nil then
    return text, nil
  elseif separator == "" then
    return "", text
  end
  local first, last = find(text, separator, 1, plain)
  if not first then
    return text, nil
  end
  return sub(text, 1, first - 1), sub(text, last + 1)
end

function M.split_once(text, separator)
  return split_once(text, separator, true)
end

function M.psplit_once(text, pattern)
  return split_once(text, pattern, false)
end

-- The parts and their number; the last of `max` parts is the rest.
local function splitn(text, separator, max, plain)
  max = max or math.huge
  if text == nil or max < 1 then
    return {}, 0
  elseif separator == nil or text == "" then
    return { text }, 1
  end
  local parts, count, from, search = {}, 1, 1, 1
  while count < max and search <= #text + 1 do
    local first, last = find(text, separator, search, plain)
    if not first then
      break
    end
    parts[count], count = sub(text, from, first - 1), count + 1
    from = last + 1
    search = last < first and from + 1 or from
  end
  parts[count] = sub(text, from)
  return parts, count
end

function M.splitn(text, separator, max)
  return splitn(text, separator, max, true)
end

function M.psplitn(text, pattern, max)
  return splitn(text, pattern, max, false)
end

local function iterate(parts)
  local index = 0
  return function()
    index = index + 1
    return parts[index]
  end
end

function M.isplitn(text, separator, max)
  return iterate((splitn(text, separator, max, true)))
end

function M.ipsplitn(text, pattern, max)
  return iterate((splitn(text, pattern, max, false)))
end

function M.strip(value)
  if value == nil then
    return ""
  end
  return (gsub(gsub(tostring(value), "^%s+", ""), "%s+$", ""))
end

-- True, or false and the position of the first invalid byte.
function M.validate_utf8(value)
  local text, at = tostring(value), 1
  while at <= #text do
    local a, b = text:byte(at, at + 1)
    local length = a < 0x80 and 1 or a >= 0xC2 and a < 0xE0 and 2 or a >= 0xE0 and a < 0xF0 and 3
      or a >= 0xF0 and a < 0xF5 and 4
    if not length then
      return false, at
    end
    for i = at + 1, at + length - 1 do
      local byte = text:byte(i)
      if not byte or byte < 0x80 or byte > 0xBF then
        return false, at
      end
    end
    -- Forms that are too long, surrogates, and what lies beyond Unicode.
    if a == 0xE0 and b < 0xA0 or a == 0xED and b > 0x9F
      or a == 0xF0 and b < 0x90 or a == 0xF4 and b > 0x8F then
      return false, at
    end
    at = at + length
  end
  return true
end

local UNITS = { k = { 2 ^ 10, " KiB" }, m = { 2 ^ 20, " MiB" }, g = { 2 ^ 30, " GiB" } }

function M.bytes_to_str(bytes, unit, scale)
  local name = lower(unit or "")
  if name == "" or name == "b" then
    return format("%d", bytes)
  elseif scale and (type(scale) ~= "number" or scale < 0) then
    error("scale must be equal or greater than 0", 2)
  end
  local known = UNITS[name]
  if not known then
    error("invalid unit '" .. unit .. "' (expected 'k/K', 'm/M', or 'g/G')", 2)
  end
  return format("%." .. (scale or 2) .. "f", bytes / known[1]) .. known[2]
end

function M.parse_ngx_size(text)
  local number, unit = text:match("^(%d+)([kKmMgG]?)$")
  return (tonumber(number) or 0) * (UNITS[lower(unit or "")] or { 1 })[1]
end

function M.try_decode_base64(value)
  if type(value) ~= "string" then
    return value
  end
  return ngx.decode_base64(value) or require("ngx.base64").decode_base64url(value) or value
end

function M.replace_dashes(text)
  return (gsub(text, "-", "_"))
end

function M.replace_dashes_lower(text)
  return (gsub(lower(text), "-", "_"))
end

return M
