-- resty.md5, resty.sha1, resty.sha224, resty.sha256, resty.sha384 and resty.sha512.
local name = ...
local new = require("resty.openssl.digest").new
local algorithm = name:match("[^.]+$")

return {
  _VERSION = "0.15",
  new = function()
    return new(algorithm)
  end,
}
