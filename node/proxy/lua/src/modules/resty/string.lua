-- The module resty.string.
local format, gsub, byte = string.format, string.gsub, string.byte

local M = {}

function M.to_hex(text)
  return (gsub(text, ".", function(char)
    return format("%02x", byte(char))
  end))
end

function M.atoi(text)
  return tonumber(text) or 0
end

return M
