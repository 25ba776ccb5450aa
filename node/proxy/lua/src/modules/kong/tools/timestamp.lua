-- The module kong.tools.timestamp: milliseconds since 1970 at which periods begin, in UTC.
local floor, date = math.floor, os.date

local M = { timestamp_table_fields = { "second", "minute", "hour", "day", "month", "year" } }

-- The year 20000 in seconds: later times are given in milliseconds.
local SECONDS_MAX = 568971820800

function M.get_utc()
  return ngx.time() * 1000
end

function M.get_utc_ms()
  return ngx.now() * 1000
end

local function seconds(now)
  now = now or M.get_utc()
  return now > SECONDS_MAX and now / 1000 or now
end

function M.get_timetable(now)
  return date("!*t", floor(seconds(now)))
end

function M.get_timestamps(now, wanted)
  now = floor(seconds(now))
  local today = date("!*t", now)
  local day = now - now % 86400
  local month = day - (today.day - 1) * 86400
  local begins = {
    second = now, minute = now - now % 60, hour = now - now % 3600, day = day, month = month,
    year = day - (today.yday - 1) * 86400,
  }
  local stamps = {}
  for _, period in ipairs(M.timestamp_table_fields) do
    if not wanted or wanted[period] ~= nil then
      stamps[period] = begins[period] * 1000
    end
  end
  return stamps
end

return M
