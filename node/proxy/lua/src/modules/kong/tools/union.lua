-- The module kong.tools.utils: all functions of the others in one table, as older plugins use them.
local PARTS = { "table", "string", "uuid", "rand", "time", "ip", "http", "sha256", "gzip", "module" }

local M = {}
for _, part in ipairs(PARTS) do
  for name, value in pairs(require("kong.tools." .. part)) do
    M[name] = value
  end
end
return M
