-- The module resty.jwt.
local _, native = ...
local cjson = require "cjson.safe"
local validators = require "resty.jwt-validators"
local base64 = require "ngx.base64"

local M = {
  _VERSION = "0.2.3",
  default_leeway = 0,
}

local function decode_part(text)
  local plain = text and base64.decode_base64url(text)
  return plain and cjson.decode(plain)
end

function M.jwt_encode(_, value)
  return base64.encode_base64url(type(value) == "table" and cjson.encode(value) or value)
end

function M.jwt_decode(_, text, as_json)
  local plain = base64.decode_base64url(text)
  if plain and as_json then
    return cjson.decode(plain)
  end
  return plain
end

-- Only these algorithms are accepted: a table with their names as keys.
function M:set_alg_whitelist(algorithms)
  self.allowed = algorithms
end

-- A table with `header`, `payload` and `signature`; `valid` tells whether it could be read.
function M.load_jwt(_, text)
  local header, payload, signature = tostring(text):match("^([^.]*)%.([^.]*)%.([^.]*)$")
  local object = {
    raw_header = header, raw_payload = payload, signature = signature, valid = false, verified = false,
  }
  if not header then
    object.reason = "invalid jwt string"
    return object
  end
  object.header, object.payload = decode_part(header), decode_part(payload)
  if type(object.header) ~= "table" then
    object.reason = "invalid header: " .. header
  elseif object.payload == nil then
    object.reason = "invalid payload: " .. payload
  else
    object.valid = true
  end
  return object
end

-- The key may be a function that returns the key for `kid`.
local function find_key(secret, object)
  if type(secret) ~= "function" then
    return secret
  end
  local kid = object.header.kid
  local key = secret(kid)
  if not key then
    return nil, "function returned nil for kid: " .. tostring(kid)
  end
  return key
end

-- Options that scripts for older versions give instead of rules. They stand alone in their table.
local OPTIONS = {
  lifetime_grace_period = true, require_exp_claim = true, require_nbf_claim = true, valid_issuers = true,
}

local function as_rules(given)
  for name in pairs(given) do
    if not OPTIONS[name] then
      return given
    end
  end
  local leeway, needs_nbf, needs_exp = given.lifetime_grace_period, given.require_nbf_claim, given.require_exp_claim
  local rules = {}
  if leeway then
    validators.set_system_leeway(leeway)
    if not needs_nbf and not needs_exp then
      rules.__jwt = validators.require_one_of({ "nbf", "exp" })
    end
  end
  if leeway or needs_nbf ~= nil or needs_exp ~= nil then
    rules.nbf = needs_nbf and validators.is_not_before() or validators.opt_is_not_before()
    rules.exp = needs_exp and validators.is_not_expired() or validators.opt_is_not_expired()
  end
  if given.valid_issuers then
    rules.iss = validators.equals_any_of(given.valid_issuers)
  end
  return rules
end

function M:verify_jwt_obj(secret, object, ...)
  if not object.valid then
    return object
  end
  local algorithm = object.header.alg
  if type(algorithm) ~= "string" or self.allowed and not self.allowed[algorithm] then
    object.reason = "whitelist unsupported alg: " .. tostring(algorithm)
    return object
  end
  local key, err = find_key(secret, object)
  if not key then
    object.reason = err or "missing secret"
    return object
  end
  local signature = base64.decode_base64url(object.signature)
  local signed = object.raw_header .. "." .. object.raw_payload
  local ok
  ok, err = native.verify(algorithm, signed, signature or "", key)
  if not ok then
    object.reason = err or "signature mismatch: " .. object.signature
    return object
  end
  -- Without rules of its own a token must not be expired, or too early.
  local rules = { ... }
  if #rules == 0 then
    rules = { { exp = validators.opt_is_not_expired(), nbf = validators.opt_is_not_before() } }
  end
  for _, rule in ipairs(rules) do
    ok, err = validators._apply(as_rules(rule), object)
    if not ok then
      object.reason = err
      return object
    end
  end
  object.verified, object.reason = true, "everything is awesome~ :p"
  return object
end

function M:verify(secret, text, ...)
  return self:verify_jwt_obj(secret, self:load_jwt(text), ...)
end

-- Raises an error table with a `reason`, as scripts expect that use `pcall`.
function M:sign(secret, object)
  local header = object.header or {}
  local signed = self:jwt_encode(header) .. "." .. self:jwt_encode(object.payload)
  local signature, err = native.sign(tostring(header.alg), signed, secret)
  if not signature then
    error({ reason = err })
  end
  return signed .. "." .. base64.encode_base64url(signature)
end

return M
