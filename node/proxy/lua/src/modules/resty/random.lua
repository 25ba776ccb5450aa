-- The module resty.random. All random bytes are strong.
local rand = require("resty.openssl.rand").bytes

return {
  bytes = function(length)
    return rand(length)
  end,
}
