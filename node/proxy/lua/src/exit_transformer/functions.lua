-- The scripts of an instance as one function. It gets a body as text, and whether that is JSON. It returns status,
-- headers, what became of the body ("same", "none", "text" or "json"), and its text.
local scripts = ...
local type, error, pcall, rawget, rawset, setmetatable = type, error, pcall, rawget, rawset, setmetatable
local lower = string.lower

-- An instance of its own, so that the settings of other scripts stay as they are.
local json = require("cjson").new()
json.decode_array_with_array_mt(true)
json.encode_number_precision(16)

local function key(name)
  return type(name) == "string" and lower(name) or name
end

local any_case = {
  __index = function(headers, name)
    return rawget(headers, key(name))
  end,
  __newindex = function(headers, name, value)
    rawset(headers, key(name), value)
  end,
  __metatable = false,
}

local functions = {}

local function call(i, ...)
  local transform = functions[i] or scripts[i]()
  if type(transform) ~= "function" then
    error("script " .. i .. " must return a function", 0)
  end
  functions[i] = transform
  local status, body, headers = transform(...)
  if type(status) ~= "number" or status % 1 ~= 0 or status < 200 or status > 599 then
    error("function " .. i .. " must return a status between 200 and 599", 0)
  elseif body ~= nil and type(body) ~= "string" and type(body) ~= "table" then
    error("function " .. i .. " must return nil, a string or a table as body", 0)
  elseif headers ~= nil and type(headers) ~= "table" then
    error("function " .. i .. " must return nil or a table as headers", 0)
  end
  return status, body, headers
end

-- The body for the functions. A table comes with its text, by which changes are noticed.
local function read(text, is_json)
  if is_json then
    local is_read, value = pcall(json.decode, text)
    if is_read and type(value) == "table" then
      local is_written, written = pcall(json.encode, value)
      if is_written then
        return value, written
      end
    end
  end
  return text, text
end

return function(status, text, is_json, headers)
  local body, before = read(text, is_json)
  setmetatable(headers, any_case)
  for i = 1, #scripts do
    status, body, headers = call(i, status, body, headers)
  end
  local kind = "text"
  if type(body) == "table" then
    kind, body = "json", json.encode(body)
  elseif body == nil then
    kind = "none"
  end
  if body == before then
    return status, headers, "same"
  end
  return status, headers, kind, body
end
