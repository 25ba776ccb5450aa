-- The module resty.jit-uuid.
local uuids = require "kong.tools.uuid"

local M = { _VERSION = "0.0.7", generate_v4 = uuids.uuid, is_valid = uuids.is_valid_uuid }

-- Random bytes come from the system, so there is nothing to seed.
function M.seed() end

return setmetatable(M, { __call = uuids.uuid })
