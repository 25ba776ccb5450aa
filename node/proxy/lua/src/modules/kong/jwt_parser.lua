-- The module kong.plugins.jwt.jwt_parser.
local _, native = ...
local cjson = require "cjson.safe"
local base64 = require "ngx.base64"
local add_error = require("kong.tools.table").add_error
local time = ngx.time

local ALGORITHMS = native.algorithms

local M = {}
M.__index = M

-- Kong: either alphabet.
local function decode(text)
  return base64.decode_base64url((text:gsub("%+", "-"):gsub("/", "_")))
end

local function object(text)
  local plain = text and decode(text)
  local value = plain and cjson.decode(plain)
  return type(value) == "table" and value or nil
end

-- The parsed token, whose signature is not verified yet, or nil and an error.
function M:new(token)
  if type(token) ~= "string" then
    error("Token must be a string, got " .. tostring(token), 2)
  end
  local header_64, claims_64, signature_64 = token:match("^([^.]*)%.([^.]*)%.?(.*)$")
  local header, claims = object(header_64), object(claims_64)
  if not header or not claims then
    return nil, "invalid JSON"
  elseif not ALGORITHMS[header.alg] then
    return nil, "invalid alg"
  end
  local signature = signature_64 ~= "" and decode(signature_64)
  if not signature then
    return nil, "invalid signature"
  end
  return setmetatable({
    token = token, header_64 = header_64, claims_64 = claims_64, signature_64 = signature_64,
    header = header, claims = claims, signature = signature,
  }, M)
end

-- With the shared secret, or a public key in PEM.
function M:verify_signature(key)
  local signed = self.header_64 .. "." .. self.claims_64
  return native.verify(self.header.alg, signed, self.signature, key) == true
end

function M.base64_decode(_, text)
  return decode(text)
end

local CLAIMS = {
  nbf = function(value)
    return value > time() and "token not valid yet"
  end,
  exp = function(value)
    return value <= time() and "token expired"
  end,
}

-- True, or false and a table of errors by claim.
function M:verify_registered_claims(names)
  local errors
  for _, name in pairs(names or {}) do
    local value = self.claims[name]
    local err = type(value) ~= "number" and "must be a number" or CLAIMS[name](value)
    if err then
      errors = add_error(errors, name, err)
    end
  end
  return errors == nil, errors
end

function M:check_maximum_expiration(maximum)
  if maximum <= 0 then
    return true
  end
  local exp = self.claims.exp
  if not exp or exp - time() > maximum then
    return false, { exp = "exceeds maximum allowed expiration" }
  end
  return true
end

function M.encode(claims, key, algorithm, header)
  algorithm = algorithm or "HS256"
  if type(claims) ~= "table" then
    error("Argument #1 must be table", 2)
  elseif type(key) ~= "string" then
    error("Argument #2 must be string", 2)
  elseif header and type(header) ~= "table" then
    error("Argument #4 must be a table", 2)
  elseif not ALGORITHMS[algorithm] then
    error("Algorithm not supported", 2)
  end
  header = header or { typ = "JWT", alg = algorithm }
  local encode = base64.encode_base64url
  local signed = encode(cjson.encode(header)) .. "." .. encode(cjson.encode(claims))
  return signed .. "." .. encode(assert(native.sign(algorithm, signed, key)))
end

return M
