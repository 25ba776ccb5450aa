-- The module resty.openssl.cipher. Texts are kept until `final`, because the tag covers the whole.
local _, native = ...

local M = {}
local mt = { __index = M }

function M.new(name)
  local key_size, iv_size, block_size = native.sizes(name)
  if not key_size then
    return nil, "cipher.new: invalid cipher type \"" .. tostring(name) .. "\""
  end
  return setmetatable({ name = name, key_size = key_size, iv_size = iv_size, block_size = block_size }, mt)
end

function M.istype(value)
  return type(value) == "table" and getmetatable(value) == mt
end

function M:encrypt(key, iv, text, no_padding, aad)
  local options = { key = key, iv = iv, no_padding = no_padding, aad = aad }
  local encrypted, tag = native.encrypt(self.name, options, text)
  if not encrypted then
    return nil, "cipher:encrypt: " .. tag
  end
  self.tag = tag
  return encrypted
end

function M:decrypt(key, iv, text, no_padding, aad, tag)
  local options = { key = key, iv = iv, no_padding = no_padding, aad = aad, tag = tag }
  local plain, err = native.decrypt(self.name, options, text)
  if not plain then
    return nil, "cipher:decrypt: " .. err
  end
  return plain
end

function M:get_aead_tag(size)
  if not self.tag or self.tag == "" then
    return nil, "cipher:get_aead_tag: there is no tag"
  end
  return self.tag:sub(1, size or 16)
end

function M:set_aead_tag(tag)
  self.given_tag = tag
  return true
end

function M:update_aead_aad(aad)
  self.aad = (self.aad or "") .. aad
  return true
end

function M:init(key, iv, options)
  options = options or {}
  self.key, self.iv, self.parts = key, iv, {}
  self.is_encrypt, self.no_padding = options.is_encrypt, options.no_padding
  self.aad, self.given_tag, self.tag = nil, nil, nil
  return true
end

function M:update(...)
  if not self.parts then
    return nil, "cipher:update: cipher not initalized, call cipher:init first"
  end
  for _, part in ipairs({ ... }) do
    self.parts[#self.parts + 1] = part
  end
  return ""
end

function M:final(last)
  if not self.parts then
    return nil, "cipher:final: cipher not initalized, call cipher:init first"
  end
  local text = table.concat(self.parts) .. (last or "")
  self.parts = nil
  if self.is_encrypt then
    return self:encrypt(self.key, self.iv, text, self.no_padding, self.aad)
  end
  return self:decrypt(self.key, self.iv, text, self.no_padding, self.aad, self.given_tag)
end

return M
