-- The module resty.hmac.
local new = require("resty.openssl.hmac").new
local to_hex = require("resty.string").to_hex

local M = { ALGOS = { MD5 = "md5", SHA1 = "sha1", SHA256 = "sha256", SHA384 = "sha384", SHA512 = "sha512" } }
local mt = { __index = M }

function M.new(_, key, algorithm)
  local mac, err = new(key, algorithm or "md5")
  if not mac then
    return nil, err
  end
  return setmetatable({ mac = mac }, mt)
end

function M:update(text)
  return self.mac:update(text)
end

function M:final(text, hex)
  local digest = self.mac:final(text)
  return hex and to_hex(digest) or digest
end

function M:reset()
  return self.mac:reset()
end

return M
