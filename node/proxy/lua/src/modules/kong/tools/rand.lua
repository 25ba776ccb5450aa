-- The module kong.tools.rand.
local bytes = require("resty.openssl.rand").bytes

local M = {}

function M.get_rand_bytes(length)
  return bytes(length)
end

-- 32 letters and digits.
function M.random_string()
  return (ngx.encode_base64(bytes(24), true):gsub("[+/]", function(char)
    return char == "+" and "a" or "b"
  end))
end

return M
