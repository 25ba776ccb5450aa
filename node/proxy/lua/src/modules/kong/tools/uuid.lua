-- The module kong.tools.uuid.
local bytes = require("resty.openssl.rand").bytes
local to_hex = require("resty.string").to_hex
local band, bor = bit.band, bit.bor
local find, sub = string.find, string.sub

local M = {}

local PATTERN = "^%x%x%x%x%x%x%x%x%-%x%x%x%x%-%x%x%x%x%-%x%x%x%x%-%x%x%x%x%x%x%x%x%x%x%x%x$"

-- A random UUID, version 4.
function M.uuid()
  local random = bytes(16)
  local version = bor(band(random:byte(7), 0x0f), 0x40)
  local variant = bor(band(random:byte(9), 0x3f), 0x80)
  local hex = to_hex(sub(random, 1, 6) .. string.char(version) .. sub(random, 8, 8) .. string.char(variant)
    .. sub(random, 10))
  local groups = { sub(hex, 1, 8), sub(hex, 9, 12), sub(hex, 13, 16), sub(hex, 17, 20), sub(hex, 21) }
  return table.concat(groups, "-")
end

function M.is_valid_uuid(text)
  return type(text) == "string" and #text == 36 and find(text, PATTERN) ~= nil
end

return M
