-- The module kong.tools.time.
local _, clocks = ...

local M = { time_ns = clocks.time_ns }

local function now_ms()
  return ngx.now() * 1000
end
M.get_now_ms, M.get_updated_now_ms = now_ms, now_ms

function M.get_updated_now()
  return ngx.now()
end

function M.get_start_time_ms()
  return ngx.req.start_time() * 1000
end

function M.get_updated_monotonic_ms()
  return math.floor(clocks.monotonic() * 1000)
end

return M
