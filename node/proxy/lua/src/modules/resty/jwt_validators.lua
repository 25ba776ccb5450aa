-- The module resty.jwt-validators: rules for the claims of a token.
-- A rule is a function of a claim, its name and the whole token as JSON. It raises an error, or returns
-- false.
local cjson = require "cjson.safe"
local time = ngx.time

local M = {}
local leeway = 0

function M.set_system_leeway(seconds)
  if type(seconds) ~= "number" or seconds < 0 then
    error("leeway must be a non-negative number", 2)
  end
  leeway = seconds
end

function M.set_system_clock(clock)
  if type(clock) ~= "function" then
    error("clock must be a function", 2)
  end
  time = clock
end

-- Applies a table of rules. `__jwt` is the rule for the token itself.
function M._apply(rules, object)
  local json = cjson.encode({ header = object.header, payload = object.payload })
  for name, rule in pairs(rules) do
    local claim = name == "__jwt" and object or type(object.payload) == "table" and object.payload[name]
    local ok, result = pcall(rule, claim, name, json)
    if not ok then
      -- Without the place in the source.
      return false, (tostring(result):gsub("^[^:]+:%d+: ", ""))
    elseif result == false then
      return false, "Claim '" .. name .. "' ('" .. tostring(claim) .. "') returned failure"
    end
  end
  return true
end

local function fail(message)
  error(message, 0)
end

-- `name` and `opt_name`: the second accepts a claim that is absent.
local function define(name, make)
  M[name] = function(...)
    local rule = make(...)
    return function(value, claim, json)
      if value == nil then
        fail("'" .. claim .. "' claim is required.")
      end
      return rule(value, claim, json)
    end
  end
  M["opt_" .. name] = function(...)
    local rule = make(...)
    return function(value, claim, json)
      return value == nil or rule(value, claim, json)
    end
  end
end

-- With a rule, the claim must also pass that.
function M.required(rule)
  return function(value, claim, json)
    if value == nil then
      fail("'" .. claim .. "' claim is required.")
    end
    return rule == nil or rule(value, claim, json)
  end
end

-- For the token itself.
function M.require_one_of(names)
  return function(object)
    for _, name in ipairs(names) do
      if type(object.payload) == "table" and object.payload[name] ~= nil then
        return true
      end
    end
    fail("Missing one of claims - [ " .. table.concat(names, ", ") .. " ].")
  end
end

function M.chain(...)
  local rules = { ... }
  return function(value, claim, json)
    for _, rule in ipairs(rules) do
      if rule(value, claim, json) == false then
        return false
      end
    end
    return true
  end
end

define("check", function(wanted, compare)
  return function(value)
    return compare(value, wanted)
  end
end)

define("any_of", function(wanted, compare)
  return function(value)
    for _, one in ipairs(wanted) do
      if compare(value, one) then
        return true
      end
    end
    return false
  end
end)

define("equals", function(wanted)
  return function(value)
    return value == wanted
  end
end)

define("equals_any_of", function(wanted)
  return function(value)
    for _, one in ipairs(wanted) do
      if value == one then
        return true
      end
    end
    return false
  end
end)

local function as_list(value)
  return type(value) == "table" and value or { value }
end

define("contains_any_of", function(wanted)
  return function(value)
    for _, one in ipairs(wanted) do
      for _, own in ipairs(as_list(value)) do
        if own == one then
          return true
        end
      end
    end
    return false
  end
end)

define("matches", function(pattern)
  return function(value)
    return type(value) == "string" and value:match(pattern) ~= nil
  end
end)

define("matches_any_of", function(patterns)
  return function(value)
    for _, pattern in ipairs(patterns) do
      if type(value) == "string" and value:match(pattern) then
        return true
      end
    end
    return false
  end
end)

local COMPARISONS = {
  greater_than = function(a, b) return a > b end,
  greater_than_or_equal = function(a, b) return a >= b end,
  less_than = function(a, b) return a < b end,
  less_than_or_equal = function(a, b) return a <= b end,
}
for name, compare in pairs(COMPARISONS) do
  define(name, function(wanted)
    return function(value)
      return type(value) == "number" and compare(value, wanted)
    end
  end)
end

local function number(value, claim)
  if type(value) ~= "number" then
    fail("'" .. claim .. "' is malformed.  Expected to be a positive numeric value.")
  end
  return value
end

define("is_not_before", function()
  return function(value, claim)
    if number(value, claim) > time() + leeway then
      fail("'" .. claim .. "' claim not valid until " .. ngx.http_time(value))
    end
    return true
  end
end)

define("is_not_expired", function()
  return function(value, claim)
    if number(value, claim) <= time() - leeway then
      fail("'" .. claim .. "' claim expired at " .. ngx.http_time(value))
    end
    return true
  end
end)

define("is_at", function()
  return function(value, claim)
    if math.abs(number(value, claim) - time()) > leeway then
      fail("'" .. claim .. "' claim is only valid at " .. ngx.http_time(value))
    end
    return true
  end
end)

return M
