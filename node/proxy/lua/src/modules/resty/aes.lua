-- The module resty.aes. A key is derived from a password as OpenSSL's command line does, or given as it is.
local _, native = ...
local ciphers = require "resty.openssl.cipher"

local M = {
  hash = {
    md5 = "md5", sha1 = "sha1", sha224 = "sha224", sha256 = "sha256", sha384 = "sha384", sha512 = "sha512",
  },
}
local mt = { __index = M }

function M.cipher(size, mode)
  size, mode = size or 128, mode or "cbc"
  local cipher = ciphers.new("aes-" .. size .. "-" .. mode)
  return cipher and { size = size, cipher = mode, object = cipher }
end

function M.new(_, key, salt, cipher, hash, rounds)
  cipher = cipher or M.cipher()
  if not cipher then
    return nil, "no cipher"
  end
  local key_size, iv_size = cipher.object.key_size, cipher.object.iv_size
  local iv
  if type(hash) == "table" then
    if hash.method then
      key = hash.method(key)
    end
    if not hash.iv or #hash.iv < iv_size then
      return nil, "bad iv"
    elseif #key ~= key_size then
      return nil, "bad key length"
    end
    iv = hash.iv:sub(1, iv_size)
  else
    if salt and #salt ~= 8 then
      return nil, "salt must be 8 characters or nil"
    end
    local both, err = native.bytes_to_key(hash or "md5", key, salt or "", rounds or 1, key_size + iv_size)
    if not both then
      return nil, err
    end
    key, iv = both:sub(1, key_size), both:sub(key_size + 1)
  end
  return setmetatable({ key = key, iv = iv, object = cipher.object, mode = cipher.cipher }, mt)
end

-- With authentication (gcm) a table of the text and its tag.
function M:encrypt(text)
  local encrypted, err = self.object:encrypt(self.key, self.iv, text)
  if encrypted and self.mode == "gcm" then
    return { encrypted, self.object:get_aead_tag() }
  end
  return encrypted, err
end

function M:decrypt(text, tag)
  return self.object:decrypt(self.key, self.iv, text, false, nil, tag)
end

return M
