-- The module resty.openssl.kdf: PBKDF2 and HKDF.
local _, native = ...

local M = { PBKDF2 = "PBKDF2", HKDF = "HKDF" }

function M.derive(options)
  local length, digest = options.outlen, options.md or "sha1"
  if type(length) ~= "number" then
    return nil, "kdf.derive: outlen is missing"
  end
  if options.type == M.PBKDF2 then
    return native.pbkdf2(digest, options.pass or "", options.salt or "", options.pbkdf2_iter or 1, length)
  elseif options.type == M.HKDF then
    if (options.hkdf_mode or 0) ~= 0 then
      return nil, "kdf.derive: only hkdf_mode 0 is supported"
    end
    return native.hkdf(digest, options.hkdf_key or "", options.salt or "", options.hkdf_info or "", length)
  end
  return nil, "kdf.derive: unsupported type " .. tostring(options.type)
end

return M
