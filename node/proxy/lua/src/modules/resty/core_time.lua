-- The module resty.core.time.
local _, clocks = ...

return {
  monotonic_time = clocks.monotonic,
  monotonic_msec = function()
    return math.floor(clocks.monotonic() * 1000)
  end,
}
